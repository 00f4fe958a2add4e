"""Applies entries about the cluster: members, versions, and the v2 tree, where members publish themselves.

Source: etcd server/etcdserver/server.go (applyConfChange), apply_v2.go.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final

from balsad.base.error_values import without_frames
from balsad.errors import RequestError
from balsad.server.core.v2.content import check_request
from balsad.server.membership.cluster import Cluster, MemberAdded, MemberPromoted, MemberRemoved, MemberUpdated
from balsad.server.membership.ids import format_id
from balsad.server.membership.member import Attributes, decode_attributes
from balsad.server.membership.member_stores import Downgrade
from balsad.server.membership.versions import Version, parse_cluster_version
from balsad.server.raft.messages import ConfChange, ConfChangeV2, ConfState
from balsad.server.v2store.errors import V2Error
from balsad.server.v2store.requests import ClusterVersionPut, MemberAttributesPut, apply_request, decode_request

if TYPE_CHECKING:
    from balsad.server.config.server_config import ServerConfig
    from balsad.server.core.bootstrap import Booted
    from balsad.server.core.log.propose import Result
    from balsad.server.core.protocols import ClusterListener
    from balsad.server.env.protocols import Clock
    from balsad.server.membership.cluster import MemberChange
    from balsad.server.membership.member import Member as ClusterMember
    from balsad.server.v2store.requests import Request

log = logging.getLogger(__name__)

EXPIRED_AT_ONCE: Final = 1000
"""v2 keys that a SYNC deletes in one loop iteration: 6 ms."""
_CHANGES: Final = {
    MemberAdded: ("added member", "added-peer", "peer-urls"),
    MemberRemoved: ("removed member", "removed-remote-peer", "urls"),
    MemberUpdated: ("updated member", "updated-remote-peer", "urls"),
}
"""Log line, and the first and last words of its fields."""
_CLUSTER_FIELDS = frozenset(
    ("cluster_version_set", "cluster_member_attr_set", "downgrade_info_set", "downgrade_version_test")
)


def note_capabilities(version: Version) -> None:
    """Write the log line by which scripts see that a cluster has formed.

    Source: server/etcdserver/api/capability.go.
    """
    log.info("enabled capabilities for version", extra={"cluster-version": version.short()})


def note_start(cluster: Cluster) -> None:
    """Log this member's start and its cluster's version, if known. Source: server/etcdserver/server.go."""
    version = cluster.version
    if version is not None:
        note_capabilities(version)
    log.info(
        "starting etcd server",
        extra={
            "local-member-id": format_id(cluster.local_id),
            "local-server-version": str(cluster.server_version),
            "cluster-version": "to_be_decided" if version is None else version.short(),
        },
    )


class ClusterApplier:
    """A starting member replays its log from the last snapshot. An entry `is_new` if the backend does not have it yet.

        is_new   members were read from   effect of the entry on members and versions
        yes      anywhere                 in memory, and in the backend (`apply_v3`)
        no       the snapshot             in memory only
        no       the backend              none: it is reflected already

    The v2 tree always comes from the snapshot, so every v2 request is applied to it.
    """

    def __init__(self, config: ServerConfig, booted: Booted, clock: Clock, listener: ClusterListener) -> None:
        """`clock` only shows how long a v2 key has left; it decides nothing."""
        self._are_members_from_db = booted.members_from_db
        self._config = config
        self.cluster = booted.cluster
        self.tree = booted.tree
        self._clock = clock
        self._listener = listener
        self.last_v2_method = ""
        self.last_v2_failed = False
        """Whether the most recently applied v2 request failed."""
        self.expired_at_once = EXPIRED_AT_ONCE
        self._expiry: Iterator[bytes] | None = None

    def _is_reflected(self, is_new: bool) -> bool:
        """Whether the members and versions in memory already include the entry: the last row of the table above."""
        return self._are_members_from_db and not is_new

    def apply_request(self, field: str, request: Any, is_new: bool) -> Result | None:
        """Apply an InternalRaftRequest about the cluster and return an empty response; None for any other request."""
        if field not in _CLUSTER_FIELDS:
            return None
        if self._is_reflected(is_new):
            return b""
        if field == "cluster_version_set":
            self._set_version(request.ver, is_new)
        elif field == "cluster_member_attr_set":
            attributes = request.member_attributes
            self._set_attributes(
                request.member_ID,
                Attributes(name=attributes.name, client_urls=tuple(attributes.client_urls)),
                is_new,
            )
        elif field == "downgrade_info_set":
            downgrade = Downgrade(target=request.ver, enabled=True) if request.enabled else Downgrade()
            self.cluster.set_downgrade(downgrade, apply_v3=is_new)
            if downgrade.enabled:
                versions = {"target-version": downgrade.target, "server-version": str(self.cluster.server_version)}
                log.info("The server is ready to downgrade", extra=versions)
        # The version test changes nothing: a member that can read it has passed.
        return b""

    def apply_conf_change(
        self,
        change: ConfChange | ConfChangeV2,
        apply_to_raft: Callable[[ConfChange | ConfChangeV2], ConfState],
        is_new: bool,
    ) -> tuple[Result, ConfState]:
        """Validate a conf change, then apply it to raft and the membership, or report its refusal to raft."""
        if isinstance(change, ConfChangeV2):
            return b"", apply_to_raft(change)
        if self._is_reflected(is_new):
            change.node_id = 0  # Raft ignores a change without a node.
            return b"", apply_to_raft(change)
        try:
            self.cluster.validate(change)
        except RequestError as refusal:
            change.node_id = 0  # Raft ignores a change without a node.
            return without_frames(refusal), apply_to_raft(change)
        conf_state = apply_to_raft(change)
        outcome = self.cluster.apply(change, apply_v3=is_new)
        self._listener.on_member_change(outcome)
        if outcome.member is not None:
            self._log_change(outcome, outcome.member)
        return b"", conf_state

    def _log_change(self, change: MemberChange, member: ClusterMember) -> None:
        fields: dict[str, object] = {
            "cluster-id": format_id(self.cluster.cluster_id),
            "local-member-id": format_id(self.cluster.local_id),
        }
        if isinstance(change, MemberPromoted):
            log.info("promote member", extra={**fields, "promoted-member-id": format_id(member.id)})
            return
        message, prefix, urls = _CHANGES[type(change)]
        fields[f"{prefix}-id"] = format_id(member.id)
        fields[f"{prefix}-{urls}"] = list(member.peer_urls)
        fields[f"{prefix}-is-learner"] = member.is_learner
        log.info(message, extra=fields)

    def apply_v2(self, data: bytes, is_new: bool) -> tuple[int, Result]:
        """Apply a v2 Request to the tree. Returns its id, and an empty response or the refusal.

        Raises: StartError for a client's request at a level without v2.
        """
        request = decode_request(data)
        if is_new:
            check_request(self._config, request)
        self.last_v2_method = request.method
        before = self.tree.current_index
        # Entries that the backend already has are applied in one step.
        outcome = apply_request(
            self.tree, request, int(self._clock.time() * 1e9), self.expired_at_once if is_new else sys.maxsize
        )
        # A SYNC is the v2 request that deletes expired keys, and each deletion raises the tree's index by one. If it
        # has deleted the maximum, more may be due: `take_expiry` hands the rest to the applier.
        if is_new and request.method == "SYNC" and self.tree.current_index - before == self.expired_at_once:
            self._expiry = self._expire(request)
        self.last_v2_failed = isinstance(outcome, (V2Error, RequestError))
        if self._is_reflected(is_new) and isinstance(outcome, (MemberAttributesPut, ClusterVersionPut)):
            return request.id, b""
        if isinstance(outcome, MemberAttributesPut):
            self._set_attributes(outcome.member_id, decode_attributes(outcome.value), is_new)
        elif isinstance(outcome, ClusterVersionPut):
            self._set_version(outcome.version, is_new)
        elif isinstance(outcome, RequestError):
            return request.id, outcome
        else:
            self._listener.on_v2_outcome(request.id, outcome)
        return request.id, b""

    def _expire(self, request: Request) -> Iterator[bytes]:
        """Apply the rest of a SYNC, some keys at a time: readers in between see the tree at one of its indices."""
        expired = self.expired_at_once
        while expired == self.expired_at_once:
            yield b""
            before = self.tree.current_index
            apply_request(self.tree, request, int(self._clock.time() * 1e9), self.expired_at_once)
            expired = self.tree.current_index - before

    def take_expiry(self) -> Iterator[bytes] | None:
        """The remaining work of the SYNC that was just applied, if any. It must end before the next entry."""
        expiry, self._expiry = self._expiry, None
        return expiry

    def _set_attributes(self, member_id: int, attributes: Attributes, is_new: bool) -> None:
        self.cluster.update_attributes(member_id, attributes, apply_v3=is_new)

    def _set_version(self, text: str, is_new: bool) -> None:
        version = parse_cluster_version(text)
        before = self.cluster.version
        self.cluster.set_version(version, apply_v3=is_new)
        message = "set initial cluster version" if before is None else "updated cluster version"
        log.info(
            message,
            extra={
                "cluster-id": format_id(self.cluster.cluster_id),
                "local-member-id": format_id(self.cluster.local_id),
                "cluster-version": version.short(),
            },
        )
        if version != before:
            note_capabilities(version)
        self._listener.on_cluster_version(is_lower=is_new and before is not None and version < before)
