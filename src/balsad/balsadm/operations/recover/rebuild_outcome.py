"""What a finished rebuild reports: its JSON result, its closing sentences, and what remains to be done."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine.steps import Outcome
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan
from balsad.balsadm.operations.recover.survivors import COPY
from balsad.balsadm.texts import Note


def describe_outcome(
    plan: ClusterPlan, journal: Journal, cluster: ClusterClient, joined: Sequence[MemberHost], name: str
) -> Outcome:
    """Describe the new cluster on the hosts `joined`, which messages call `name`."""
    cluster_id = plan.new_cluster_id or plan.made_id
    result: dict[str, Any] = {"revision": plan.revision, "members": plan.members, "cluster_id": cluster_id}
    sentences, findings = [], []
    if plan.tail is not None:
        result |= {"source": plan.source, "tail": plan.tail}
        sentences.append(Note("rebuild.tail", {"member": plan.source, "count": plan.tail}))
    if plan.has_v2_keys and plan.is_from_survivor:
        copy = {"path": journal.path(COPY)}
        findings.append(Finding(id="v2-left", severity="info", about=plan.source, remedy="", facts=copy))
    if plan.was_corrupt:
        findings.append(Finding(id="source-was-corrupt", remedy="balsadm diff --from backup:latest"))
    is_full = not cluster.settled(cluster.accepts_writes)
    if is_full:
        findings.append(Finding(id="restored-over-quota", severity="error", remedy="balsadm recover space"))
    misconfigured = plan.relocation.misconfigured(joined)
    findings += misconfigured
    text_id = "rebuild.misconfigured" if misconfigured else "rebuild.done"
    places = {"name": name, "revision": plan.revision, "aside": f"member.{plan.stamp}"}
    return Outcome(
        result=result,
        sentences=(*sentences, Note(text_id, places)),
        findings=tuple(findings),
        cluster_id=cluster_id,
        known=(*plan.known, *plan.relocation.former),
    )
