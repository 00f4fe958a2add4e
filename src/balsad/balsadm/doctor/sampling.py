"""The sample of `doctor`, with what the guard has recently read of the members' hosts."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.doctor.checks import RESOURCES, needs
from balsad.balsadm.performance.sampler import TAIL_PROBES, WINDOW_S, Sampler, reachable_members
from balsad.balsadm.performance.samples import ClusterSample, MemberSample
from balsad.balsadm.performance.store import open_store, store_path
from balsad.balsadm.survey.cluster_survey import ClusterSurvey, Sources
from balsad.balsadm.survey.readings.cluster import Facts, Unread

_SAMPLE_S: Final = 1.1
"""Long enough to notice a client that acts once a second. Anything suspicious extends it."""
_RECENT_S: Final = 60.0
_SAME_START_S: Final = 2.0


def with_sample(sources: Sources, survey: ClusterSurvey, *, uses_ssh: bool, ids: Sequence[str]) -> Facts:
    """Of the members that respond or hang: one with a stalled disk may still serve its metrics.

    `ids` are the checks that were requested by name.
    """
    facts, session = survey.facts, sources.session
    members = reachable_members(
        [status for status in survey.members if status.is_alive or status.health is Health.HUNG]
    )
    if not members:
        return facts
    sampler = Sampler(
        session.client,
        session.connection,
        sources.output.text,
        uses_ssh=uses_ssh and session.connection.cluster is not None,
        probes=TAIL_PROBES,
        installations={name: visit.installation for name, visit in survey.visits.items()},
    )
    try:
        session.call(sampler.start(members))
        sample = session.call(sampler.observe(WINDOW_S if ids else _SAMPLE_S))
    finally:
        session.call(sampler.close())
    sample = with_recorded_usage(sample, _latest_recorded(session.connection.title, sample.end))
    gaps = [gap for gap in sample.gaps if gap.source == RESOURCES and RESOURCES in needs(ids)]
    unread = (Unread(source=RESOURCES, about=gap.about, reason=gap.reason) for gap in gaps)
    return replace(facts, sample=sample, unread=(*facts.unread, *unread))


def with_recorded_usage(sample: ClusterSample, recorded: ClusterSample) -> ClusterSample:
    """The guard's own check uses no ssh, but its sampler does, and has seen for longer how fast a volume fills."""
    members, gaps = [], list(sample.gaps)
    for member in sample.members:
        other = next((other for other in recorded.members if _is_same_process(member, other)), None)
        members.append(member if other is None else _with_recorded(member, other))
        if other is not None and member.usage is None:
            gaps = [gap for gap in gaps if (gap.source, gap.about) != (RESOURCES, member.name)]
            gaps += [gap for gap in recorded.gaps if (gap.source, gap.about) == (RESOURCES, member.name)]
    return replace(sample, members=tuple(members), gaps=tuple(gaps))


def _latest_recorded(cluster: str, now: float) -> ClusterSample:
    with suppress(Problem):  # the guard reports a damaged store
        if os.path.exists(path := store_path(cluster)):
            with open_store(path) as store:
                if samples := store.between(now - _RECENT_S, now):
                    return samples[-1]
    return ClusterSample(start=now, end=now)


def _is_same_process(member: MemberSample, recorded: MemberSample) -> bool:
    is_same_start = abs(member.started_at - recorded.started_at) < _SAME_START_S
    return member.name == recorded.name and is_same_start and recorded.usage is not None


def _with_recorded(member: MemberSample, recorded: MemberSample) -> MemberSample:
    if member.usage is None or recorded.usage is None:
        return replace(member, usage=recorded.usage, addresses=recorded.addresses, log_bytes=recorded.log_bytes)
    growing = {volume.path: volume for volume in recorded.usage.volumes if volume.growth_per_s}
    volumes = (
        replace(volume, growth_per_s=seen.growth_per_s, observed_s=seen.observed_s)
        if (seen := growing.get(volume.path))
        else volume
        for volume in member.usage.volumes
    )
    return replace(member, usage=replace(member.usage, volumes=tuple(volumes)))
