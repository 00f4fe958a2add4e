"""Recognizes etcd's error messages, in a member's log and in any text for `balsadm explain`."""
