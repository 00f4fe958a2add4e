"""Consensus: the raft algorithm, as a pure and synchronous state machine. Its interface is in `node`."""
