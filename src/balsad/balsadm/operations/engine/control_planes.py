"""Ends a repair for etcd's clients too. A client keeps what it has read from data that the repair has replaced.

Under kubeadm, the plan restarts the *control planes*: on each such host, the static pods of Kubernetes and the kubelet.

    repair                                      restarts
    a rebuild                                   the hosts of the new members, as soon as those have started
    a member that has no writes of its own      its host, whose API server may have read an empty store
    a member that has served another history    its host, and then the others in turn: they may have been its clients

On other installations, the output says which clients the operator must stop or restart.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installers import Installer
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.rebuild_progress import record_control_plane_restart
from balsad.balsadm.operations.engine.steps import Action, Step
from balsad.balsadm.output.report import NextStep
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.texts import Note


@dataclass(frozen=True, slots=True, kw_only=True)
class ControlPlanes:
    """The part of a plan that has the hosts with a control plane. Journals store it."""

    hosts: tuple[MemberHost, ...] = ()
    is_local_checked: bool = False
    """Whether the command checks this machine's API server afterwards, which also finds the cause of a failure."""

    def among(self, hosts: Sequence[MemberHost]) -> list[MemberHost]:
        """Return those of these hosts that have a control plane."""
        names = {host.name for host in hosts}
        return [host for host in self.hosts if host.name in names]

    def restart_steps(self, hosts: Sequence[MemberHost]) -> list[Step]:
        """The step that restarts those of these hosts that have a control plane, all at once. It does not wait."""
        chosen = self.among(hosts)
        if not chosen:
            return []
        step_id = f"restart-control-plane:{chosen[0].name}"
        return [Step(step_id, partial(_restart, chosen), _fields(chosen))]

    def restart_action(self) -> Action:
        """Restart all of them, for a rebuild whose journal is not at hand."""
        return Action(do=lambda _: _restart(self.hosts), verify=lambda _: None, hosts=self.hosts)

    def rolling_steps(self, first: MemberHost) -> list[Step]:
        """The step that restarts all others, after `first`. Each waits for the previous, so the API stays up."""
        others = [host for host in self.hosts if host.name != first.name]
        if not others:
            return []
        return [Step("restart-other-control-planes", partial(_restart_in_turn, first, others), _fields(others))]

    def await_ready(self, output: Reporter, hosts: Sequence[MemberHost]) -> list[Finding]:
        """Wait for the API servers on these hosts, and report those that are not ready in time."""
        awaited = [host for host in self.among(hosts) if host.ssh or not self.is_local_checked]
        if awaited:
            output.status("kubernetes.awaits-hosts", seconds=round(TIMING.wait_s), **_fields(awaited))
        findings = []
        for host, reason in zip(awaited, on_all(awaited, _await_api_server), strict=True):
            if reason is not None:
                remedy, facts = host.command_from_here("balsadm recover"), {"reason": reason}
                findings.append(
                    Finding(id="apiserver-down", about=host.name, severity="error", remedy=remedy, facts=facts)
                )
        return findings


def find_control_planes(hosts: Sequence[MemberHost], *, is_local_checked: bool) -> ControlPlanes:
    """Select the hosts on which kubeadm runs an API server beside the member. Raises Problem."""

    def has_control_plane(host: MemberHost) -> bool:
        return supervisor_of(host).has_api_server() and reinspect(host).installer is Installer.KUBEADM

    found = [host for host, has_one in zip(hosts, on_all(hosts, has_control_plane), strict=True) if has_one]
    return ControlPlanes(hosts=tuple(found), is_local_checked=is_local_checked)


def advise_restart_of_clients(member: str, restarted: Sequence[MemberHost]) -> NextStep:
    """For a member that has served another history. Its clients wait for revisions that may never come."""
    if restarted:
        condition = Note("clients.restart-kubelets", {"member": member, **_fields(restarted)})
        return NextStep(condition, "systemctl restart kubelet")
    return NextStep(Note("clients.restart", {"member": member}))


def advice_before_restore(planes: ControlPlanes) -> list[Note]:
    """An application that keeps running acts on the discarded data as soon as the new cluster serves."""
    return [] if planes.hosts else [Note("clients.before-restore", {})]


def advice_after_rebuild(planes: ControlPlanes, *, has_gone_back: bool) -> list[NextStep]:
    """`has_gone_back`: the new cluster may lack writes that clients have seen. All of its history is compacted."""
    if planes.hosts:
        return []
    return [NextStep(Note("clients.after-restore" if has_gone_back else "clients.after-rebuild", {}))]


def _fields(hosts: Sequence[MemberHost]) -> dict[str, str]:
    return {"members": ", ".join(host.name for host in hosts)}


def _restart(hosts: Sequence[MemberHost]) -> None:
    on_all(hosts, lambda host: supervisor_of(host).restart_control_plane())
    on_all(hosts, record_control_plane_restart)


def _restart_in_turn(previous: MemberHost, hosts: Sequence[MemberHost]) -> None:
    """Restart each host's control plane once the API server of the one before it is ready. Raises Problem."""
    for host in hosts:
        if (reason := _await_api_server(previous)) is not None:
            raise Problem("apiserver-not-back", member=previous.name, other=host.name, reason=reason)
        _restart([host])
        previous = host


def _await_api_server(host: MemberHost) -> str | None:
    """Return why it is not ready at the deadline; None once it is."""
    deadline = time.monotonic() + TIMING.wait_s
    while (reason := supervisor_of(host).why_api_server_not_ready()) is not None and time.monotonic() < deadline:
        time.sleep(4 * TIMING.poll_s)
    return reason
