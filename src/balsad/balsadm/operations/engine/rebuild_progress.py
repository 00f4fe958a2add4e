"""Keeps the hosts' record of a rebuild up to date, so that no survey waits for a member that has joined or left.

Any operation may be the one that adds or removes a waiting member, so the runner calls `record_membership` for all.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.identity import is_among
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.data_origin import SettledRecord, write_record
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.retirement import read_records
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.intent import Baseline, Intent
from balsad.balsadm.output.reporter import Reporter


def record_membership(output: Reporter, intent: Intent, baseline: Baseline) -> None:
    """After an operation's last step. A host that fails is named; the records of the others then decide."""
    if not (intent.joined or intent.removed) or intent.is_manual:
        return
    kept = [member for member in baseline.members if int(member.id, 16) not in intent.removed]
    voters = [member for member in (*kept, *intent.joined) if not member.is_learner]
    removed = [member for member in baseline.members if member not in kept]

    def update(host: MemberHost) -> Problem | None:
        try:
            stop_waiting(host, voters, removed)
            if host in intent.hosts:  # a control plane that the plan has not restarted was not running
                record_control_plane_restart(host)
        except Problem as problem:
            return problem
        return None

    for host, problem in zip(baseline.hosts, on_all(baseline.hosts, update), strict=True):
        if problem is not None:
            output.add_note("copy.unrecorded", host=host.place, reason=output.text.reason(problem.id, problem.facts))


def stop_waiting(host: MemberHost, voters: Sequence[KnownMember], removed: Sequence[KnownMember]) -> None:
    """Keep in one host's record only the members that are neither voters nor removed. Raises Problem."""

    def change(settled: SettledRecord) -> SettledRecord:
        assert settled.rebuild is not None
        missing = settled.rebuild.missing_from(voters)
        names = [member.name for member in missing if not is_among(member, removed)]
        return replace(settled, rebuild=replace(settled.rebuild, waiting=tuple(names)))

    _update(host, change)


def record_control_plane_restart(host: MemberHost) -> None:
    """Raises Problem."""
    _update(host, lambda settled: replace(settled, is_control_plane_restarted=True))


def _update(host: MemberHost, change: Callable[[SettledRecord], SettledRecord]) -> None:
    settled = read_records(host).settled
    if settled is not None and settled.rebuild is not None and (changed := change(settled)) != settled:
        write_record(host, changed)
