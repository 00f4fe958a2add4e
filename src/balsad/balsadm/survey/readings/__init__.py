"""What a survey has read, as plain values: `cluster.py` for the cluster and its members, `host.py` for one host."""
