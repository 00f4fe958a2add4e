"""Sizes as people read them, written as etcdctl does."""

from balsad.base.go.sizes import human_bytes as humanize_bytes

__all__ = ["humanize_bytes"]
