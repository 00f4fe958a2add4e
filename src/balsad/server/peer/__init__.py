"""The peer protocol between members, compatible with etcd: a cluster may have members of both kinds."""
