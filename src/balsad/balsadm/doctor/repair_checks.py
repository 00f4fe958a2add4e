"""Single checks that run around a repair. `refuse_*` raises Problem before it begins; `report_*` prints findings."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime
from typing import TYPE_CHECKING

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.members import MemberStatus, cluster_health
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.doctor.checks import (
    diagnose,
)
from balsad.balsadm.doctor.gather import with_certificates, with_hashes
from balsad.balsadm.survey.api_facts import initial_facts
from balsad.balsadm.survey.cluster_survey import take_survey
from balsad.balsadm.survey.inputs import Depth, SurveyInputs
from balsad.balsadm.survey.readings.cluster import Facts, members_of

if TYPE_CHECKING:
    from balsad.balsadm.cluster.cluster_client import ClusterClient


def refuse_expired_certificates(sources: SurveyInputs, statuses: Sequence[MemberStatus] = ()) -> None:
    """Raises Problem if a certificate of these members, or else of an endpoint, has expired."""
    facts = Facts(now=time.time(), endpoints=sources.session.connection.endpoints, members=members_of(statuses))
    facts = with_certificates(facts, sources.session.connection)
    for certificate in facts.certificates:
        if certificate.expires_at <= facts.now:
            date = datetime.fromtimestamp(certificate.expires_at).date().isoformat()
            raise Problem("certificate-ended", code=REFUSED, name=certificate.about, date=date)


def refuse_different_keys(sources: SurveyInputs, cluster: ClusterClient) -> None:
    """Raises Problem if the members have different keys. The one with the longest log may be the corrupt one."""
    members = cluster.probe_if_up()
    if not members:
        return
    facts = with_hashes(Facts(now=time.time(), members=members_of(members)), cluster.client, sources.session.loop)
    if facts.divergent or cluster_health(members).has_alarm("CORRUPT"):
        raise Problem("keys-differ", code=REFUSED, name=sources.session.connection.label)
    refuse_unhashed_member(facts)
    for name, unknown in facts.unknown_hashes.items():
        sources.output.add_note("rebuild.keys-uncompared", member=name, reason=unknown.reason)


def refuse_unhashed_member(facts: Facts) -> None:
    """Raises Problem if one serving member fails to hash its keys although another can: its store may be damaged.

    If none can, as without a quorum or after a compaction, no member is suspect, and a rebuild must remain possible.
    """
    serving = {member.name for member in facts.members if member.health is Health.HEALTHY}
    if not any(key_hash.member in serving for key_hash in facts.hashes):
        return
    for name, unknown in facts.unknown_hashes.items():
        if name in serving:
            raise Problem("keys-uncompared", code=REFUSED, member=name, reason=unknown.reason)


def report_hidden(sources: SurveyInputs, statuses: Sequence[MemberStatus]) -> None:
    """Report members that are unreachable from this machine only: replacing their data would not help."""
    facts = replace(initial_facts(sources), members=members_of(statuses))
    sources.output.report(*diagnose(facts, ["member-hidden"]))


def report_removed_pods(sources: SurveyInputs) -> None:
    """Warn of pods that are no longer members.

    A full database fails the probe of Bitnami's chart. The pod is then stopped, and its hook removes the member.
    """
    if sources.session.connection.statefulset is not None:
        for finding in diagnose(take_survey(sources, Depth.LOCAL).facts, ["pod-not-member"]):
            sources.output.report(replace(finding, severity="warning"))
