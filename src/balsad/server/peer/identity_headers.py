"""Identity headers of members, and the check of them.

A member of another cluster, or of an incompatible version, gets status 412 with the reason.
Source: etcd rafthttp util.go (checkVersionCompatibility), http.go (checkClusterCompatibilityFromHeader).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from balsad.server.config.versions import ETCD_VERSION, MIN_CLUSTER_VERSION
from balsad.server.membership.ids import format_id, parse_id
from balsad.server.membership.versions import Version
from balsad.server.observe.logs import get_logger

log = get_logger(__name__)

CLUSTER_ID: Final = "X-Etcd-Cluster-Id"
SERVER_FROM: Final = "X-Server-From"
SERVER_VERSION: Final = "X-Server-Version"
MIN_VERSION: Final = "X-Min-Cluster-Version"
PEER_URLS: Final = "X-Peerurls"
RAFT_TO: Final = "X-Raft-To"
"""In the spelling that Go uses for header names."""
BALSAD_VERSION: Final = "X-Balsad-Version"
"""Sent in both directions when a stream is opened. etcd ignores it."""

INCOMPATIBLE_VERSION: Final = "incompatible version"
CLUSTER_ID_MISMATCH: Final = "cluster ID mismatch"

_OLDEST: Final = "2.0.0"
"""The version of a member that does not send one."""
_LOCAL_MIN: Final = Version.parse(MIN_CLUSTER_VERSION)
# First version with these streams.
_STREAMS_SINCE: Final = Version(2, 1)


class Refusal(Exception):
    """A request is refused, with a status and a text that etcd understands."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status
        self.text = text


class BadIdentityError(Exception):
    """A malformed version; like etcd, close the connection."""


class MemberIdentity:
    """The identity of this member in its requests to others."""

    __slots__ = ("_common", "cluster_id", "cluster_id_text", "member_id", "member_id_text", "server_version")

    def __init__(
        self, member_id: int, cluster_id: int, urls: Iterable[str], server_version: str = ETCD_VERSION
    ) -> None:
        self.member_id = member_id
        self.cluster_id = cluster_id
        self.server_version = server_version
        self.member_id_text = format_id(member_id)
        self.cluster_id_text = format_id(cluster_id)
        self._common = {
            CLUSTER_ID: self.cluster_id_text,
            MIN_VERSION: MIN_CLUSTER_VERSION,
            PEER_URLS: ",".join(urls),
            SERVER_FROM: self.member_id_text,
            SERVER_VERSION: server_version,
        }

    def stream_headers(self, to: int) -> dict[str, str]:
        """The headers of a request for a stream."""
        return {**self._common, RAFT_TO: format_id(to)}

    def post_headers(self, content_type: str) -> dict[str, str]:
        """The headers of posts to /raft and /raft/snapshot."""
        return {"Content-Type": content_type, **self._common}


def check_identity(identity: MemberIdentity, headers: Mapping[str, str]) -> None:
    """Check the identity headers of a request (lower-case names).

    Raises: Refusal; BadIdentityError.
    """
    name = headers.get("x-server-from", "")
    server = _version(headers, "x-server-version")
    min_cluster = _version(headers, "x-min-cluster-version")
    fields = {
        "local-member-id": identity.member_id_text,
        "local-member-cluster-id": identity.cluster_id_text,
        "local-member-server-version": identity.server_version,
        "local-member-server-minimum-cluster-version": MIN_CLUSTER_VERSION,
        "remote-peer-server-name": name,
        "remote-peer-server-version": str(server),
        "remote-peer-server-minimum-cluster-version": str(min_cluster),
    }
    too_low = ""
    if server.minor_only() < _LOCAL_MIN.minor_only():
        too_low = "remote"
    elif Version.parse(identity.server_version).minor_only() < min_cluster.minor_only():
        too_low = "local"
    if too_low:
        problem = f"{too_low} version is too low: remote[{name}]={server}, local={identity.server_version}"
        log.warning("failed to check version compatibility", extra={**fields, "error": problem})
        raise Refusal(412, INCOMPATIBLE_VERSION)
    theirs = headers.get("x-etcd-cluster-id", "")
    if theirs != identity.cluster_id_text:
        log.warning("request cluster ID mismatch", extra={**fields, "remote-peer-cluster-id": theirs})
        raise Refusal(412, CLUSTER_ID_MISMATCH)


def speaks_streams(headers: Mapping[str, str]) -> bool:
    """Whether the member that responded with these headers has the streams. Raises: BadIdentityError."""
    return not _version(headers, "x-server-version").minor_only() < _STREAMS_SINCE


def sender_of(headers: Mapping[str, str]) -> tuple[int, list[str]] | None:
    """Id and peer URLs of the sending member, if both are given."""
    urls = headers.get("x-peerurls", "")
    try:
        sender = parse_id(headers.get("x-server-from", ""))
    except ValueError:
        return None
    return (sender, urls.split(",")) if urls else None


def _version(headers: Mapping[str, str], name: str) -> Version:
    text = headers.get(name) or _OLDEST
    try:
        return Version.parse(text)
    except ValueError as error:
        raise BadIdentityError(f"{name}: {text[:64]!r}") from error
