"""Discovery errors, with the messages that etcd's v2 and v3 discovery share."""

from __future__ import annotations

from balsad.server.config.server_config import StartError


class DiscoveryError(StartError):
    """The registry refuses this member."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"failed to join discovery cluster ({reason})")
        self.reason = reason


SIZE_NOT_FOUND = "discovery: size key not found"
BAD_SIZE = "discovery: size key is bad"
FULL = "discovery: cluster is full"
DUPLICATE_ID = "discovery: found duplicate id"
DUPLICATE_NAME = "discovery: found duplicate name"
BAD_ENDPOINT = "discovery: bad discovery endpoint"
