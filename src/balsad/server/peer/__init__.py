"""The peer protocol between members, compatible with etcd: a cluster may have members of both kinds."""

from balsad.server.core.maintenance.corruption import HashKv
from balsad.server.peer.backend import DbSnapshot, LeaseTimes, PeerBackend, RaftBackend
from balsad.server.peer.listener import PeerListener
from balsad.server.peer.metrics import PeerCounts
from balsad.server.peer.peer_client import PeerClient, PeerRequestError, RemoteCluster, Versions
from balsad.server.peer.server import peer_server
from balsad.server.peer.transport import PeerTransport, connect_metrics, copy_peer_counts
from balsad.server.transport import (
    AnswerReader,
    BrokenAnswerError,
    Dialer,
    DialError,
    dial_error,
    go_error,
    request_head,
)
from balsad.server.transport.tls.listeners import client_tls
from balsad.server.transport.tls.peer import PeerTls
from balsad.server.transport.tls.self_signed import self_signed

PeerQuestionError = PeerRequestError
"""The older name."""

__all__ = [
    "AnswerReader",
    "BrokenAnswerError",
    "DbSnapshot",
    "DialError",
    "Dialer",
    "HashKv",
    "LeaseTimes",
    "PeerBackend",
    "PeerClient",
    "PeerCounts",
    "PeerListener",
    "PeerQuestionError",
    "PeerRequestError",
    "PeerTls",
    "PeerTransport",
    "RaftBackend",
    "RemoteCluster",
    "Versions",
    "client_tls",
    "connect_metrics",
    "copy_peer_counts",
    "dial_error",
    "go_error",
    "peer_server",
    "request_head",
    "self_signed",
]
