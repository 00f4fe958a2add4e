"""The v2 tree in memory: its operations, watchers, snapshots, and the requests of the log."""
