"""What a finished rebuild reports: its JSON result, its closing sentences, and what remains to be done."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.plain import of_plain
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.operations.engine.control_planes import advice_after_rebuild
from balsad.balsadm.operations.engine.data_gate import LOST_WRITES
from balsad.balsadm.operations.engine.steps import Outcome
from balsad.balsadm.operations.membership.change import tolerance_note
from balsad.balsadm.operations.rebuild.plan import ClusterPlan
from balsad.balsadm.operations.rebuild.sources.interface import RebuildSource
from balsad.balsadm.output.report import Detail, Item, NextStep
from balsad.balsadm.survey.table.actions import RecoverMember
from balsad.balsadm.survey.write_loss.lost_writes import LostWrites
from balsad.balsadm.texts import Note


def describe_outcome(source: RebuildSource[Any], journal: Journal, cluster: ClusterClient, name: str) -> Outcome:
    """Describe the new cluster, which messages call `name`."""
    plan = source.plan
    cluster_id = plan.reported_cluster_id or plan.written_cluster_id
    result: dict[str, Any] = {"revision": plan.revision, "members": plan.members, "cluster_id": cluster_id}
    sentences: list[Item] = []
    findings = []
    if plan.uncommitted_entries is not None:  # the source is a surviving member, whose whole log was applied
        result |= {"source": plan.survivor, "tail": plan.uncommitted_entries}
        sentences.append(Detail(Note("rebuild.tail", {"member": plan.survivor, "count": plan.uncommitted_entries})))
    if plan.drops_v2_keys and source.remaining_copy:
        copy = {"path": source.remaining_copy}
        findings.append(Finding(id="v2-left", severity="info", about=plan.survivor, remedy="", facts=copy))
    if plan.was_corrupt:
        findings.append(Finding(id="source-was-corrupt", remedy=balsadm("diff", "--from", "backup:latest")))
    is_full = not plan.lacks_root and not cluster.settled(cluster.accepts_writes)
    if is_full:
        findings.append(Finding(id="restored-over-quota", severity="error", remedy=balsadm("recover space")))
    misconfigured = plan.relocation.misconfigured(plan.joining_hosts)
    findings += misconfigured
    aside = [HostWork(host, plan.stamp).old_data_dir for host in plan.hosts]
    closing = closing_sentences(name, plan.revision, aside, len(plan.members), is_complete=not misconfigured)
    has_gone_back = not source.can_change or bool(of_plain(LostWrites, journal.facts.get(LOST_WRITES, {})).members)
    return Outcome(
        result=result,
        sentences=(*sentences, *closing),
        next_steps=(*advice_after_rebuild(plan.control_planes, has_gone_back=has_gone_back), *steps_to_add(plan)),
        findings=tuple(findings),
        cluster_id=cluster_id,
        known=(*plan.old_members, *plan.relocation.former),
    )


def serving_alone(name: str, member: str) -> Note:
    time_of_day = format_local_time(time.time())[-len("HH:MM:SS") :]
    return Note("rebuild.serves-alone", {"name": name, "member": member, "time": time_of_day})


def steps_to_add(plan: ClusterPlan) -> list[NextStep]:
    """Say how the members that were left out can be added again."""
    steps = []
    for host in plan.hosts:
        if host.name not in plan.members and host.peer_urls:
            command = RecoverMember(host.name, host.peer_urls[0]).line
            steps.append(NextStep.of("rebuild.add-left-out", command, member=host.name))
    for member in plan.gone:
        if member.name in plan.members or not member.peer_urls:
            continue
        command = RecoverMember(member.name, member.peer_urls[0]).line
        steps.append(NextStep.of("rebuild.add-returned", command, member=member.name))
    if plan.gone and len(plan.members) < 3:
        steps.append(NextStep.of("rebuild.add-new", balsadm("member add", "NAME", "--host", "HOST")))
    return steps


def closing_sentences(
    name: str, revision: int, old_data: Sequence[str], member_count: int, *, is_complete: bool = True
) -> list[Item]:
    return [
        Note("rebuild.done" if is_complete else "rebuild.misconfigured", {"name": name}),
        Detail(Note("rebuild.revision", {"revision": revision})),
        Note("rebuild.aside", {"aside": ", ".join(dict.fromkeys(old_data))}),
        tolerance_note(member_count),
    ]
