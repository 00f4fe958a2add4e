"""The cluster version: the leader raises it to that of the oldest member, and lowers it in a downgrade.

In the log it is a v3 request, or a v2 request while a member below 3.5 is known (`publish`).

Source: etcd server/etcdserver/server.go (monitorVersions, updateClusterVersionV3; updateClusterVersionV2 of 3.5).
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from balsad.errors import RequestError, StoppedError
from balsad.server.core.maintenance.publish import v2_put
from balsad.server.membership.member_stores import VERSION_PATH
from balsad.server.membership.versions import Version, decide_cluster_version, next_cluster_version
from balsad.server.proto import membership_pb2

if TYPE_CHECKING:
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.log.proposals import Proposals
    from balsad.server.core.log.propose import Result
    from balsad.server.core.maintenance.member_versions import MemberVersions
    from balsad.server.membership.cluster import Cluster

log = logging.getLogger(__name__)


class VersionMonitor:
    def __init__(self, proposals: Proposals, driver: Driver, cluster: Cluster, versions: MemberVersions) -> None:
        self._proposals = proposals
        self._driver = driver
        self._cluster = cluster
        self._versions = versions
        self._proposed: Version | None = None

    def check(self) -> None:
        """Propose a new cluster version, if one is due."""
        if self._driver.is_leader:
            self._versions.ask(self._decide)

    def _decide(self, server_versions: list[str | None]) -> None:
        if not self._driver.is_leader:
            return
        cluster = self._cluster
        current = cluster.version
        wanted = next_cluster_version(
            current,
            decide_cluster_version(server_versions),
            leader=cluster.server_version,
            downgrade_target=cluster.downgrade.target_version,
        )
        if wanted is None or wanted in (current, self._proposed):
            return
        self._proposed = wanted
        in_v2_form = self._versions.needs_v2_form(server_versions)
        api = "v2" if in_v2_form else "v3"
        if current is None:
            log.info(f"setting up initial cluster version using {api} API", extra={"cluster-version": wanted.short()})
        else:
            log.info(f"updating cluster version using {api} API", extra={"from": current.short(), "to": wanted.short()})

        def done(result: Result) -> None:
            self._proposed = None
            if isinstance(result, StoppedError):
                return
            if isinstance(result, RequestError):
                log.warning("failed to update cluster version", extra={"error": result.text})
            else:
                log.info("cluster version is updated", extra={"cluster-version": wanted.short()})

        if in_v2_form:
            request_id = self._proposals.next_id()
            self._proposals.propose_raw(v2_put(request_id, VERSION_PATH, str(wanted)), request_id, done)
        else:
            request = membership_pb2.ClusterVersionSetRequest(ver=str(wanted))
            self._proposals.propose("cluster_version_set", request, done)
