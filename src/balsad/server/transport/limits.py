"""Limits for clients: connections, sizes, times."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

DESCRIPTORS_RESERVED: Final = 150
"""File descriptors kept for the log, the database and other members. Source: etcd embed reservedInternalFDNum."""
PEERS_RESERVED: Final = 64


@dataclass(frozen=True, slots=True)
class Shares:
    """Limits of connections at a time for the client port and the peer port, so that neither takes all descriptors."""

    clients: int
    peers: int


def share_descriptors(limit: int) -> Shares:
    """Divide the process's `limit` of descriptors, which must be above the reserved number."""
    peers = max(PEERS_RESERVED, min(1000, limit // 8))
    return Shares(limit - DESCRIPTORS_RESERVED - (peers - PEERS_RESERVED), peers)


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """Limits of a server's connections; sizes in bytes, times in seconds."""

    message_bytes_max: int = 1536 * 1024 + 512 * 1024
    """Maximum size of a message: etcd's max-request-bytes and 512 KiB."""
    connections_max: int = 1 << 30
    """Connections at a time, including TLS handshakes; other clients wait to be accepted."""
    streams_max: int = 0xFFFFFFFF
    """Concurrent streams of a connection, as configured."""
    streams_hard_max: int = 50_000
    """The upper limit of `streams_max`."""
    header_list_bytes_max: int = 64 * 1024
    header_block_frames_max: int = 64
    """Maximum number of HEADERS and CONTINUATION frames in a block."""
    queue_bytes_max: int = 256 << 20
    """With more unread bytes, no further calls of a connection start; an endless HTTP/1 response is ended."""
    partial_bytes_max: int = 256 << 20
    """Maximum bytes of a connection's incomplete messages."""
    held_bytes_max: int = 1 << 30
    """The client budget, for the requests and responses of all connections."""
    crowd_bytes: int = 64 << 20
    """With more unread bytes on all connections, watches and ranges queue less."""
    behind_bytes: int = 256 << 20
    """Budget for past events: a watch stream gets a 256th of the rest at a time."""
    nuisance_burst: int = 4000
    nuisance_per_s: int = 400
    """Limit for useless frames of a connection: immediate or repeated resets, settings, priorities, empty or unknown
    frames.
    """

    ping_interval_s_min: float = 5.0
    ping_without_calls: bool = False
    """Keepalive enforcement, like grpc-go's EnforcementPolicy."""
    keepalive_time_s: float = 7200.0
    keepalive_timeout_s: float = 20.0

    preface_timeout_s: float = 120.0
    handshake_timeout_s: float = 10.0
    """Source: etcd client/pkg/transport tlsHandshakeTimeout."""

    http_header_bytes_max: int = (1 << 20) + 4096
    http_header_timeout_s: float = 60.0
    http_body_bytes_max: int = 16 << 20
    http_silence_s: float = 0.0
    """Maximum silence of a client that does not wait for a response, also between requests; 0: only
    `http_header_timeout_s` applies, to request heads.
    """
    http_linger_s: float = 10.0
    http_linger_bytes_max: int = 64 << 20
    """Seconds and bytes that a refused client may continue to send until it reads the response."""
