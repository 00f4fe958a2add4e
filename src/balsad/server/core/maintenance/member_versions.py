"""Tracks the versions of all members, which determine the entry formats that may be proposed.

    below 3.5    knows members' names and the cluster version only as v2 requests; crashes at the new form
    3.5          knows both forms
    3.6          crashes at a v2 request of a client
    3.7          crashes at any v2 request, and again at every start, until there is a later snapshot

Source: etcd server/etcdserver/apply_v2.go, server.go of 3.6 and 3.7.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.server.config.versions import level_for
from balsad.server.membership.ids import format_id
from balsad.server.membership.versions import MIN_CLUSTER_VERSION, Version

if TYPE_CHECKING:
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.maintenance.newer_peers import NewerPeers
    from balsad.server.core.peer_links import Peers
    from balsad.server.membership.cluster import Cluster
    from balsad.server.v2store.store import Store as V2Store

log = logging.getLogger(__name__)

V3_FORM_SINCE: Final = Version(3, 5)
WITHOUT_V2_SINCE: Final = Version(3, 6)
UNDECIDED: Final = MIN_CLUSTER_VERSION
"""The cluster version before all members are known; it says nothing about them."""


def is_below(text: str | None, limit: Version) -> bool:
    """Whether a server version is known and lower than `limit`."""
    try:
        return text is not None and Version.parse(text) < limit
    except ValueError:
        return False


def _warn_if_outdated(member_id: int, text: str) -> None:
    try:
        minimum = level_for(Version.parse(text).minor).oldest_peer
    except ValueError:
        return
    if is_below(text, Version.parse(minimum)):
        log.warning(
            "a peer runs an etcd release that applies requests which newer releases and this member refuse, for lack "
            "of permission or during an alarm; the members' data can diverge until that peer is updated",
            extra={"remote-peer-id": format_id(member_id), "remote-peer-version": text, "minimum-version": minimum},
        )


class MemberVersions:
    def __init__(
        self, cluster: Cluster, driver: Driver, peers: Peers | None = None, newer_peers: NewerPeers | None = None
    ) -> None:
        self._cluster = cluster
        self._driver = driver
        self._peers = peers
        # The record on disk of the peers that run 3.6 or later, which covers those that are not connected now.
        self._newer_peers = newer_peers
        self._logged: dict[int, str] = {}
        """The version of each peer as of the last `note_changes`."""
        self._warned = False

    def note_changes(self) -> None:
        """React to the releases that members have reported since the last call."""
        versions = self._driver.links.server_versions()
        if versions == self._logged:
            return
        for member_id, text in versions.items():
            if text != self._logged.get(member_id):
                _warn_if_outdated(member_id, text)
                if self._newer_peers is not None:
                    self._newer_peers.record(member_id, is_newer=not is_below(text, WITHOUT_V2_SINCE))
        self._logged = dict(versions)

    @property
    def has_etcd_peers(self) -> bool:
        """Whether another member is known to run etcd."""
        links = self._driver.links
        return not links.balsad_peers().issuperset(links.server_versions())

    @property
    def may_have_etcd_peers(self) -> bool:
        """Whether another member runs etcd, or is not connected: it may return as etcd, and apply today's entries."""
        links = self._driver.links
        balsad_peers = links.balsad_peers()
        return not all(other in balsad_peers and links.active_since(other) for other in self._other_ids())

    def _other_ids(self) -> list[int]:
        return [member_id for member_id in self._cluster.member_ids() if member_id != self._cluster.local_id]

    def ask(self, done: Callable[[list[str | None]], None]) -> None:
        """Ask all members for their server version; `done` gets None for those that do not respond."""
        if self._peers is None or len(self._cluster.members()) < 2:
            done([str(self._cluster.server_version)])
        else:
            self._peers.ask_versions(done)

    def others(self) -> list[str | None]:
        """The server versions of the other members, None for unknown ones."""
        versions = self._driver.links.server_versions()
        return [versions.get(member_id) for member_id in self._other_ids()]

    @property
    def is_settled(self) -> bool:
        """Whether enough versions are known to choose the form of an entry."""
        cluster = self._cluster
        if cluster.version is not None and cluster.version > UNDECIDED:
            return True
        return cluster.member(cluster.local_id) is not None and None not in self.others()

    def needs_v2_form(self, server_versions: list[str | None]) -> bool:
        """Whether the cluster has, or may regain, a member below 3.5, which must be able to read that it is too old."""
        if any(is_below(text, V3_FORM_SINCE) for text in server_versions):
            return True
        version = self._cluster.version
        return version is not None and UNDECIDED < version < V3_FORM_SINCE

    @property
    def forbid_v2(self) -> bool:
        """Whether a v2 request of a client would crash a member."""
        cluster = self._cluster
        if cluster.version is not None and cluster.version >= WITHOUT_V2_SINCE:
            return True
        if cluster.server_version >= WITHOUT_V2_SINCE:
            return True
        members = zip(self._other_ids(), self.others(), strict=True)
        return any(self._lacks_v2(member_id, version) for member_id, version in members)

    def _lacks_v2(self, member_id: int, version: str | None) -> bool:
        """Whether a member runs 3.6 or later. If it has not reported its version, the recorded one counts."""
        if version is None:
            return self._newer_peers is not None and member_id in self._newer_peers
        return not is_below(version, WITHOUT_V2_SINCE)

    def warn_of_v2_content(self, tree: V2Store) -> None:
        """Warn once that there are v2 keys, and a member of 3.6 or later that cannot take them over."""
        if self._warned or not self.forbid_v2:
            return
        self._warned = True
        if not tree.holds_only_cluster():
            log.warning(
                "the cluster has a member of etcd 3.6 or later, which cannot start while v2 keys or users exist; "
                "find them with `etcdutl check v2store`, and delete them before upgrading the next member"
            )
