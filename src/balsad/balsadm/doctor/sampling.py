"""Samples the members' performance for `doctor`, and adds what the guard has recently read of their hosts.

`health.examine` calls `with_sample`. The *guard* is balsadm's service, which stores its own samples on this machine.
A member's *usage* is that of its host's resources, such as volumes. A *gap* is a part of a sample that was not read.

    the new sample   the guard's recent sample of the same process supplies
    has no usage     the whole usage, with its gaps
    has the usage    only how fast the volumes fill, which the guard has observed for longer
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.doctor.checks import RESOURCES, needs
from balsad.balsadm.performance.sampler import TAIL_PROBES, WINDOW_S, Sampler, reachable_members
from balsad.balsadm.performance.samples import ClusterSample, MemberSample
from balsad.balsadm.performance.store import open_store, store_path
from balsad.balsadm.survey.cluster_survey import ClusterSurvey
from balsad.balsadm.survey.inputs import SurveyInputs
from balsad.balsadm.survey.readings.cluster import Facts, Unread

_SAMPLE_S: Final = 1.1
"""Long enough to notice a client that acts once a second. The sampler observes longer if it sees a problem."""
_RECENT_S: Final = 60.0
"""The guard's samples are used up to this age."""
_SAME_START_S: Final = 2.0
"""By how much two readings of one process's start time may differ."""


def with_sample(sources: SurveyInputs, survey: ClusterSurvey, *, uses_ssh: bool, ids: Sequence[str]) -> Facts:
    """Add a sample of the running members to the facts. It takes longer if checks were requested by their `ids`."""
    facts, session = survey.facts, sources.session
    # A member that hangs on a stalled disk may still serve its metrics.
    running = [status for status in survey.members if status.is_alive or status.health is Health.HUNG]
    members = reachable_members(running)
    if not members:
        return facts
    # Without a cluster file, a login that has failed in the survey is not repeated.
    has_access = not any(member.host.access.has_failed for member in facts.members)
    sampler = Sampler(
        session.client,
        session.connection,
        sources.output.text,
        uses_ssh=uses_ssh and (has_access or session.connection.cluster is not None),
        probes=TAIL_PROBES,
        installations=facts.installations,
    )
    try:
        session.call(sampler.start(members))
        sample = session.call(sampler.observe(WINDOW_S if ids else _SAMPLE_S))
    finally:
        session.call(sampler.close())
    if (recorded := _latest_recorded(session.connection.title, sample.end)) is not None:
        sample = with_recorded_usage(sample, recorded)
    # Unread resources are reported only if one of the checks needs them.
    gaps = [gap for gap in sample.gaps if gap.source == RESOURCES and RESOURCES in needs(ids)]
    unread = (Unread(source=RESOURCES, about=gap.about, reason=gap.reason) for gap in gaps)
    return replace(facts, sample=sample, unread=(*facts.unread, *unread))


def with_recorded_usage(sample: ClusterSample, recorded: ClusterSample) -> ClusterSample:
    """Complete a sample with the hosts' resource usage that the guard has recorded."""
    members, gaps = [], list(sample.gaps)
    for member in sample.members:
        recorded_member = next(
            (
                recorded_member
                for recorded_member in recorded.members
                if _has_usage_of_same_process(member, recorded_member)
            ),
            None,
        )
        if recorded_member is None:
            members.append(member)
            continue
        members.append(_with_recorded(member, recorded_member))
        if member.usage is None:  # the recorded usage comes with its own list of what was not read
            gaps = [gap for gap in gaps if (gap.source, gap.about) != (RESOURCES, member.name)]
            gaps += [gap for gap in recorded.gaps if (gap.source, gap.about) == (RESOURCES, member.name)]
    return replace(sample, members=tuple(members), gaps=tuple(gaps))


def _latest_recorded(cluster: str, now: float) -> ClusterSample | None:
    """Read the guard's last sample, if it is recent."""
    try:
        path = store_path(cluster)
        if not os.path.exists(path):
            return None
        with open_store(path) as store:
            samples = store.between(now - _RECENT_S, now)
    except Problem:  # the guard reports a damaged store, and the new sample keeps its own gaps
        return None
    return samples[-1] if samples else None


def _has_usage_of_same_process(member: MemberSample, recorded: MemberSample) -> bool:
    is_same_start = abs(member.started_at - recorded.started_at) < _SAME_START_S
    return member.name == recorded.name and is_same_start and recorded.usage is not None


def _with_recorded(member: MemberSample, recorded: MemberSample) -> MemberSample:
    """Take the recorded usage if the member has none, and otherwise only the growth of its volumes."""
    if member.usage is None or recorded.usage is None:
        return replace(member, usage=recorded.usage, addresses=recorded.addresses, log_bytes=recorded.log_bytes)
    growing = {volume.path: volume for volume in recorded.usage.volumes if volume.growth_per_s}
    volumes = []
    for volume in member.usage.volumes:
        if (seen := growing.get(volume.path)) is not None:
            volume = replace(volume, growth_per_s=seen.growth_per_s, observed_s=seen.observed_s)
        volumes.append(volume)
    return replace(member, usage=replace(member.usage, volumes=tuple(volumes)))
