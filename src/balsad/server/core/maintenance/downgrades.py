"""Downgrades of a cluster by one minor version: checked, recorded in the log, ended when all members are downgraded.

    VALIDATE   checks whether it could begin
    ENABLE     members of the version below may join, and the cluster version follows them
    CANCEL     by an operator; or by the leader, when every member runs the target version

Source: etcd server/etcdserver/v3_server.go (Downgrade), server.go (monitorDowngrade); version/monitor.go of 3.6.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING

from balsad.errors import (
    ClusterVersionUnavailableError,
    DowngradeInProcessError,
    InvalidDowngradeTargetVersionError,
    NoInflightDowngradeError,
    RequestError,
    WrongDowngradeVersionFormatError,
)
from balsad.server.membership.versions import Version, allowed_downgrade, parse_cluster_version
from balsad.server.proto import membership_pb2

if TYPE_CHECKING:
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.log.proposals import Proposals
    from balsad.server.core.maintenance.member_versions import MemberVersions
    from balsad.server.membership.cluster import Cluster

log = logging.getLogger(__name__)

Done = Callable[[RequestError | None], None]


class Downgrades:
    def __init__(self, proposals: Proposals, driver: Driver, cluster: Cluster, versions: MemberVersions) -> None:
        self._proposals = proposals
        self._driver = driver
        self._cluster = cluster
        self._versions = versions
        self._cancelling = False

    def validate(self, version: str, done: Done) -> None:
        """Raises: WrongDowngradeVersionFormatError."""
        target = _parsed(version)
        # Another member may have decided on a downgrade just before.
        self._proposals.linearize(lambda error: done(error or self._refusal(target)))

    def enable(self, version: str, done: Done) -> None:
        """Raises: WrongDowngradeVersionFormatError."""
        target = _parsed(version)

        def proceed(error: RequestError | None) -> None:
            error = error or self._refusal(target)
            if error is None:
                self._propose(membership_pb2.DowngradeInfoSetRequest(enabled=True, ver=str(target)), finish)
            else:
                finish(error)

        def finish(error: RequestError | None) -> None:
            if error is not None:
                log.warning("reject downgrade request", extra={"error": error.text})
            done(error)

        self._proposals.linearize(proceed)

    def cancel(self, done: Done) -> None:
        def proceed(error: RequestError | None) -> None:
            if error is None and not self._cluster.downgrade.enabled:
                error = NoInflightDowngradeError()
            if error is None:
                self._propose(membership_pb2.DowngradeInfoSetRequest(enabled=False), done)
            else:
                done(error)

        self._proposals.linearize(proceed)

    def _refusal(self, target: Version) -> RequestError | None:
        cluster = self._cluster
        if cluster.version is None:
            return ClusterVersionUnavailableError()
        if target != allowed_downgrade(cluster.version):
            return InvalidDowngradeTargetVersionError()
        if cluster.downgrade.enabled:
            return DowngradeInProcessError()
        return None

    def _propose(self, request: membership_pb2.DowngradeInfoSetRequest, done: Done) -> None:
        def finish(result: object) -> None:
            done(result if isinstance(result, RequestError) else None)

        self._proposals.propose("downgrade_info_set", request, finish)

    # Duties of the leader.

    def check(self) -> None:
        """End a downgrade when every member runs the target version."""
        if self._driver.is_leader and self._cluster.downgrade.enabled and not self._cancelling:
            self._versions.ask(self._decide)

    def _decide(self, server_versions: list[str | None]) -> None:
        target = self._cluster.downgrade.target_version
        if target is None or not self._driver.is_leader or not all(_runs(text, target) for text in server_versions):
            return
        log.info("the cluster has been downgraded", extra={"cluster-version": str(target)})
        self._cancelling = True
        self.cancel(self._on_cancelled)

    def _on_cancelled(self, error: RequestError | None) -> None:
        self._cancelling = False
        if error is not None:
            log.warning("failed to cancel downgrade", extra={"error": error.text})


def _parsed(version: str) -> Version:
    try:
        return parse_cluster_version(version)
    except ValueError:
        raise WrongDowngradeVersionFormatError from None


def _runs(text: str | None, target: Version) -> bool:
    if text is None:
        return False
    try:
        return Version.parse(text).minor_only() == target.minor_only()
    except ValueError:
        return False
