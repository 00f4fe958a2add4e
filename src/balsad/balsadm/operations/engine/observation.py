"""The checks of a member that was just restarted, before the next one is changed. All functions raise Problem."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from balsad.balsadm.base.liveness import Liveness
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.process_watch import ProcessWatch
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.operations.engine.intent import MemberChange
from balsad.balsadm.operations.engine.same_keys import check_same_keys
from balsad.errors import CorruptError, NoSpaceError, RequestError


def observe(cluster: ClusterClient, change: MemberChange, duration_s: float) -> None:
    """Require that the member keeps its process for this long, and is healthy at the end.

    A supervisor restarts a crashed member within seconds, so its health alone could hide a crash.
    """
    host, began = change.host, time.monotonic()
    pid = supervisor_of(host).pid()
    while (remaining_s := began + duration_s - time.monotonic()) > 0:
        time.sleep(min(remaining_s, 8 * TIMING.poll_s))
        # The process of a member that a `start` command runs elsewhere is not visible.
        is_running = supervisor_of(host).pid() == pid if pid else _responds(cluster, host.name)
        if not is_running:
            raise Problem("member-crashed", member=host.name, seconds=int(time.monotonic() - began))
    await_healthy(cluster, replace(change, timeout_s=min(change.timeout_s, TIMING.settle_s)))


def _responds(cluster: ClusterClient, name: str) -> bool:
    return any(member.name == name and member.is_alive for member in cluster.probe_if_up())


class ExitCheck:
    """Ends the wait for a member that has exited for good. One in a crash loop may still succeed, and is awaited."""

    def __init__(self, cluster: ClusterClient, host: MemberHost) -> None:
        self._output = cluster.output
        self._name = host.name
        self._watch = ProcessWatch(host)
        self._began = self._polled_at = time.monotonic()
        self._had_exited = False

    @property
    def waited_s(self) -> float:
        return time.monotonic() - self._began

    def require_alive(self) -> None:
        """Raise Problem if two polls in a row find that the member has exited. Most are back before the first."""
        if time.monotonic() - self._polled_at < TIMING.quiet_s:
            return
        has_exited = self._watch.poll_or_unknown() is Liveness.EXITED
        if has_exited and self._had_exited:  # podman shows `exited` for a moment before it restarts a container
            if self._output is not None:
                self._output.add_note("roll.exited", member=self._name)
            raise Problem("roll-timeout", member=self._name, seconds=int(self.waited_s))
        self._had_exited, self._polled_at = has_exited, time.monotonic()


def await_healthy(cluster: ClusterClient, change: MemberChange, old_revision: int = 0) -> None:
    """Wait until the member serves, has caught up, runs what was intended and has the leader's keys.

    `old_revision` is the member's revision before the restart, which it must still have.
    """
    committed = 0  # the leader's index when the member was first seen healthy, which it must then apply

    def check(members: list[MemberStatus]) -> MemberStatus | None:
        nonlocal committed
        member = next((member for member in members if member.name == change.host.name), None)
        leader = next((member.status for member in members if member.role == "leader"), None)
        if member is None or member.status is None or leader is None or not member.is_healthy:
            return None
        committed = committed or leader.raftIndex
        return member if member.status.raftAppliedIndex >= committed else None

    exit_check = ExitCheck(cluster, change.host)
    try:
        member = cluster.await_member(change.host.name, check, change.timeout_s, require_alive=exit_check.require_alive)
    except Problem as problem:
        waited_s = min(exit_check.waited_s, change.timeout_s)
        raise Problem("roll-timeout", member=change.host.name, seconds=int(waited_s)) from problem
    # A sole member is its own leader, so only its past shows that it has started with other data.
    if member.revision < old_revision:
        raise Problem("roll-other-data", member=member.name, found=member.revision, expected=old_revision)
    require_applied(change, member)
    check_same_keys(cluster, member)


def require_usable(cluster: ClusterClient, host: MemberHost, old_urls: Sequence[str]) -> None:
    """Require that clients can find the member and write through it. A member that fails this still serves reads."""

    def check() -> None:
        member = next((member for member in cluster.probe() if member.name == host.name and member.is_alive), None)
        if member is None:
            raise Problem("member-unhealthy-after", member=host.name, state=Health.DOWN.value)
        urls = member.member.clientURLs
        is_unconfirmed = bool(old_urls) and set(urls) != set(old_urls) and member.endpoint not in urls
        # This machine may be outside the clients' network.
        if is_unconfirmed and not any(map(machine_of(host).can_connect, urls)):
            raise Problem("client-url-closed", member=host.name, urls=", ".join(urls))
        try:
            with suppress(NoSpaceError, CorruptError):  # the gate and the verification report alarms
                cluster.at(member.endpoint, cluster.probe_write)
                cluster.at(member.endpoint, cluster.probe_request_limits)
        except RequestError as error:
            raise Problem("member-refuses-writes", member=host.name, reason=error.text) from error

    cluster.settled(check)


def require_applied(change: MemberChange, member: MemberStatus) -> None:
    """Require that the member runs the version and the settings that the change was to give it."""
    assert member.status is not None
    if change.version and not f"{member.status.version}.".startswith(f"{change.version}."):
        raise Problem("roll-version", member=member.name, found=member.status.version, expected=change.version)
    if change.files or change.settings:
        installation = reinspect(change.host)
        if installation.running is None:
            raise installation.problem or Problem("no-server", member=member.name, host=change.host.place)
        remaining = [
            name for name, value in change.settings.items() if value is None and name in installation.running.flags
        ]
        # The start may have generated the edited file again. The process then agrees with it, but not with the request.
        reverted = installation.stored.missing(change.settings) if installation.stored else []
        if names := [*installation.unapplied_settings(), *remaining, *reverted]:
            raise Problem("settings-not-applied", member=member.name, names=", ".join(dict.fromkeys(names)))


def await_dependents(cluster: ClusterClient, host: MemberHost) -> None:
    """Wait until the services that ran before the member was stopped run again."""
    deadline, is_announced = time.monotonic() + TIMING.wait_s, False
    while stopped := supervisor_of(host).stopped_dependents():
        if not is_announced:
            cluster.announce_wait("dependents", TIMING.wait_s, member=host.name)
            is_announced = True
        if time.monotonic() > deadline:
            command = supervisor_of(host).dependents_command(stopped)
            raise Problem("dependents-stopped", host=host.place, units=", ".join(stopped), command=command)
        time.sleep(4 * TIMING.poll_s)
