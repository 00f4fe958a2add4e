"""The cluster version, which decides which releases may open the members' data. All functions raise Problem.

From 3.6 on, each member's storage version follows the cluster version, and the Status call reports it.

A *series* is a minor release, such as (3, 6). `cluster.until(what, check, timeout_s)` repeats `check` while that
returns None or raises RequestError. `what` names the wait in messages.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts.model.release import series_name, series_of
from balsad.client.messages import DowngradeRequest
from balsad.errors import DowngradeInProcessError, InvalidDowngradeTargetVersionError

Series = tuple[int, ...]
OLDEST_DOWNGRADE: Final = (3, 5)
"""The oldest series to which a cluster can be downgraded."""


def downgrade_target(members: Sequence[MemberStatus]) -> Series:
    """The series of the downgrade that is in progress; empty without one."""
    infos = (member.status.downgradeInfo for member in members if member.status is not None)
    return next((series_of(info.targetVersion) for info in infos if info is not None and info.enabled), ())


def has_risen_above(members: Sequence[MemberStatus], series: Series) -> bool:
    """Whether a member's data is already too new for this series."""
    return any(member.status is not None and series_of(member.status.storageVersion) > series for member in members)


def await_storage_version(cluster: ClusterClient, series: Series, timeout_s: float) -> None:
    """Wait until every member stores its data in the format of this series."""

    def is_reached(member: MemberStatus) -> bool:
        if member.status is None:
            return False
        # A member before 3.6 reports no storage version, so there is nothing to wait for.
        return series_of(member.status.version) < (3, 6) or series_of(member.status.storageVersion) == series

    cluster.until(
        f"storage version {series_name(series)}", lambda: all(map(is_reached, cluster.probe())) or None, timeout_s
    )


def begin_downgrade(cluster: ClusterClient, series: Series, timeout_s: float) -> None:
    """Lower the cluster version, so that members of the previous series can start. May be repeated."""

    def enable() -> bool:
        with suppress(DowngradeInProcessError):  # an earlier attempt may have enabled it
            if downgrade_target(cluster.probe()) != series:
                _request(cluster, DowngradeRequest.VALIDATE, series)
                _request(cluster, DowngradeRequest.ENABLE, series)
        return True

    cluster.until("downgrade enable", enable, timeout_s)
    await_storage_version(cluster, series, timeout_s)


def cancel_downgrade(cluster: ClusterClient, timeout_s: float) -> None:
    """Let the cluster version rise again, if a downgrade is enabled."""

    def cancel() -> bool | None:
        if series := downgrade_target(cluster.probe()):
            _request(cluster, DowngradeRequest.CANCEL, series)
            return None  # check again, until no member reports the downgrade
        return True

    cluster.until("downgrade cancel", cancel, timeout_s)


def await_end_of_downgrade(cluster: ClusterClient, series: Series, timeout_s: float) -> None:
    """Wait until the leader ends the downgrade to `series`, which it does once all members run that series.

    The test is to ask it to validate a further downgrade, which changes nothing. While the first is in progress, it
    refuses with an error that `until` retries. Success, or the answer that the target is invalid, shows the end.
    """

    def has_ended() -> bool:
        with suppress(InvalidDowngradeTargetVersionError):
            _request(cluster, DowngradeRequest.VALIDATE, (series[0], series[1] - 1))
        return True

    cluster.until("end of downgrade", has_ended, timeout_s)


def _request(cluster: ClusterClient, action: int, series: Series) -> None:
    """Send a Downgrade request: VALIDATE, ENABLE or CANCEL. Raises RequestError."""
    cluster.run(cluster.client.maintenance.downgrade(action, series_name(series), timeout=cluster.timeout_s))
