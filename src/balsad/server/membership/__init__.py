"""Membership of the cluster: ids, members, validation and application of conf changes, versions."""
