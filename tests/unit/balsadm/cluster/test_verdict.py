"""The verdicts of the health model, from probes."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from balsad.balsadm.cluster.verdict import ClusterState, Contact, Health, Probe, Progress, Read, classify
from balsad.balsadm.texts import LANGUAGES, Texts

CURRENT = Progress(leader_id=1, committed=90_000, applied=90_000)
LEADERLESS = replace(CURRENT, leader_id=0)
BEHIND = replace(CURRENT, committed=10, applied=10)


def healthy(member_id: int, **changes: object) -> Probe:
    return replace(Probe(member_id=member_id, contact=Contact.CONNECTED, read=Read.SERVED, progress=CURRENT), **changes)


def waiting(member_id: int) -> Probe:
    return healthy(member_id, read=Read.NO_LEADER, progress=LEADERLESS)


THIRD_MEMBER = [
    (Health.STOPPED, Probe(member_id=3, contact=Contact.REFUSED)),
    (Health.DOWN, Probe(member_id=3, contact=Contact.FAILED, is_heard=False)),
    (Health.UNREACHABLE, Probe(member_id=3, contact=Contact.FAILED, is_heard=True)),
    (Health.UNREACHABLE, Probe(member_id=3, contact=Contact.REFUSED, is_heard=True)),
    (Health.HUNG, Probe(member_id=3, contact=Contact.SILENT)),
    (Health.HUNG, Probe(member_id=3, contact=Contact.CONNECTED, read=Read.TIMED_OUT)),
    (Health.TLS_REJECTED, Probe(member_id=3, contact=Contact.TLS_ERROR, is_heard=True)),
    (Health.UNSTARTED, Probe(member_id=3, contact=Contact.NO_URL)),
    (Health.PARTITIONED, waiting(3)),
    (Health.PARTITIONED, healthy(3, read=Read.TIMED_OUT)),
    (Health.PARTITIONED, healthy(3, read=Read.TIMED_OUT, progress=BEHIND, is_heard=False)),
    (Health.PARTITIONED, healthy(3, read=Read.NO_LEADER, progress=None, is_denied=True)),
    (Health.PARTITIONED, Probe(member_id=3, contact=Contact.PEER_PORT_ONLY)),
    (Health.LAGGING, healthy(3, read=Read.TIMED_OUT, progress=BEHIND)),
    (Health.LAGGING, healthy(3, read=Read.TIMED_OUT, progress=replace(CURRENT, applied=89_990))),
    (Health.FOREIGN, healthy(3, is_foreign=True)),
    (Health.ACCESS_DENIED, healthy(3, progress=None, is_denied=True)),
]


@pytest.mark.parametrize(("expected", "probe"), THIRD_MEMBER)
def test_a_member_that_served_no_read_does_not_count(expected: Health, probe: Probe) -> None:
    cluster = classify([healthy(1), healthy(2), probe])

    assert cluster.members == {1: Health.HEALTHY, 2: Health.HEALTHY, 3: expected}
    assert (cluster.has_quorum, cluster.healthy_voters, cluster.can_lose) == (True, 2, 0)


def test_a_member_with_a_corrupt_alarm_is_corrupt() -> None:
    cluster = classify([healthy(number, alarms=frozenset({(3, "CORRUPT")})) for number in (1, 2, 3)])

    assert (cluster.state, cluster.members[3], cluster.can_lose) == (ClusterState.ALARM, Health.CORRUPT, 0)


def test_an_alarm_that_only_a_partitioned_member_remembers_is_ignored() -> None:
    cluster = classify([healthy(1), healthy(2), replace(waiting(3), alarms=frozenset({(1, "NOSPACE")}))])

    assert cluster.alarms == frozenset()


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, Health.HEALTHY),
        ({"progress": BEHIND}, Health.LAGGING),
        ({"is_heard": False}, Health.PARTITIONED),
        ({"is_heard": False, "progress": None}, Health.PARTITIONED),
    ],
)
def test_a_learner_is_judged_by_its_progress_and_never_counts(changes: dict[str, object], expected: Health) -> None:
    learner = healthy(4, is_learner=True, read=Read.NOT_TRIED, **changes)

    cluster = classify([healthy(1), healthy(2), Probe(member_id=3, contact=Contact.REFUSED), learner])

    assert (cluster.members[4], cluster.voters, cluster.can_lose) == (expected, 3, 0)


@pytest.mark.parametrize(
    ("contact", "expected"),
    [
        (Contact.REFUSED, ClusterState.NO_QUORUM),
        (Contact.FAILED, ClusterState.UNKNOWN),
        (Contact.TLS_ERROR, ClusterState.UNKNOWN),
    ],
)
def test_no_quorum_is_certain_only_if_the_unchecked_members_cannot_form_one(
    contact: Contact, expected: ClusterState
) -> None:
    cluster = classify([waiting(1), Probe(member_id=2, contact=contact), Probe(member_id=3, contact=contact)])

    assert (cluster.state, cluster.members[1], cluster.leader_id) == (expected, Health.NO_QUORUM, 0)


def test_a_read_through_a_load_balancer_shows_that_other_members_run() -> None:
    cluster = classify([healthy(2), *(Probe(member_id=number, contact=Contact.REFUSED) for number in (1, 3))])

    assert cluster.members == {1: Health.UNREACHABLE, 2: Health.HEALTHY, 3: Health.UNREACHABLE}
    assert (cluster.state, cluster.can_lose) == (ClusterState.PARTLY_VISIBLE, 0)


def test_losing_as_many_members_as_promised_leaves_a_majority_that_served_a_read() -> None:
    chance = random.Random(36)
    for _ in range(2000):
        probes = [
            healthy(number) if chance.random() < 0.7 else replace(chance.choice(THIRD_MEMBER)[1], member_id=number)
            for number in range(1, chance.randint(1, 7) + 1)
        ]
        probes += [healthy(9, is_learner=True, read=Read.NOT_TRIED)] * chance.randint(0, 1)
        voters = [probe for probe in probes if not probe.is_learner]
        working = sum(probe == healthy(probe.member_id) for probe in voters)
        tolerated = max((count for count in range(8) if 2 * (working - count) > len(voters)), default=0)

        assert classify(probes).can_lose == tolerated


@pytest.mark.parametrize("language", LANGUAGES)
def test_every_verdict_has_a_text(language: str) -> None:
    text_ids = [*(f"health.{health}" for health in Health), *(f"status.{state}" for state in ClusterState)]

    assert [text_id for text_id in text_ids if text_id not in Texts(language)] == []
