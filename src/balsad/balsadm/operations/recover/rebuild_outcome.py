"""What a finished rebuild reports: its JSON result, its closing sentences, and what remains to be done."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.operations.engine.steps import Outcome
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan
from balsad.balsadm.operations.recover.survivors import COPY
from balsad.balsadm.output.report import Detail, Item
from balsad.balsadm.texts import Note


def describe_outcome(plan: ClusterPlan, journal: Journal, cluster: ClusterClient, name: str) -> Outcome:
    """Describe the new cluster, which messages call `name`."""
    cluster_id = plan.reported_cluster_id or plan.written_cluster_id
    result: dict[str, Any] = {"revision": plan.revision, "members": plan.members, "cluster_id": cluster_id}
    sentences: list[Item] = []
    findings = []
    if plan.uncommitted_entries is not None:  # the source is a surviving member, whose whole log was applied
        result |= {"source": plan.survivor, "tail": plan.uncommitted_entries}
        sentences.append(Detail(Note("rebuild.tail", {"member": plan.survivor, "count": plan.uncommitted_entries})))
    if plan.drops_v2_keys and plan.is_from_survivor:  # the local copy of its data dir still has them
        copy = {"path": journal.path(COPY)}
        findings.append(Finding(id="v2-left", severity="info", about=plan.survivor, remedy="", facts=copy))
    if plan.was_corrupt:
        findings.append(Finding(id="source-was-corrupt", remedy=balsadm("diff", "--from", "backup:latest")))
    is_full = not cluster.settled(cluster.accepts_writes)
    if is_full:
        findings.append(Finding(id="restored-over-quota", severity="error", remedy=balsadm("recover space")))
    misconfigured = plan.relocation.misconfigured(plan.joining_hosts)
    findings += misconfigured
    aside = [HostWork(host, plan.stamp).old_data_dir for host in plan.hosts]
    return Outcome(
        result=result,
        sentences=(*sentences, *closing_sentences(name, plan.revision, aside, is_complete=not misconfigured)),
        findings=tuple(findings),
        cluster_id=cluster_id,
        known=(*plan.old_members, *plan.relocation.former),
    )


def closing_sentences(name: str, revision: int, old_data: Sequence[str], *, is_complete: bool = True) -> list[Item]:
    return [
        Note("rebuild.done" if is_complete else "rebuild.misconfigured", {"name": name}),
        Detail(Note("rebuild.revision", {"revision": revision})),
        Note("rebuild.aside", {"aside": ", ".join(dict.fromkeys(old_data))}),
    ]
