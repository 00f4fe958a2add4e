"""The rules for automatic actions, case by case."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from typing import Any

import pytest

from balsad.balsadm.guard.history import ClusterView, History, Member, Timings, observe
from balsad.balsadm.guard.journal import ActionRecord, LogState, Maintenance, Reason
from balsad.balsadm.guard.rules import RULES, Policy, decide, is_within, parse_hours

NOW = datetime(2026, 12, 24, 3, 0).timestamp()
TIMINGS = Timings()
ALWAYS = Policy(actions={action: parse_hours("always") for action in RULES})
HEALTHY = tuple(
    Member(name=f"m{at}", id=str(at), version="3.5.36", size=100 << 20, in_use=90 << 20) for at in (1, 2, 3)
)
ACT = ActionRecord(action="space", runner="other:1", at=NOW - 60, why=Reason("full"))


def members(**changes: Any) -> ClusterView:
    """Three members, with these changes to the second."""
    return ClusterView(members=(HEALTHY[0], replace(HEALTHY[1], **changes), HEALTHY[2]), revision=50_000)


def since(facts: ClusterView, minutes: float) -> History:
    """The history after observing these facts once a minute."""
    history = History()
    for at in range(int(minutes) + 1):
        history = observe(history, facts, NOW - 60 * (minutes - at), TIMINGS)
    return history


def decided(
    facts: ClusterView, *, minutes: float = 11, journal: LogState | None = LogState(), settings: Policy = ALWAYS
) -> Any:
    """What is due, and what waits for what."""
    decisions = decide(facts, since(facts, minutes), settings, journal, NOW, TIMINGS)
    due = {f"{decision.action} {decision.about}".strip() for decision in decisions if decision.is_due}
    waits = {
        decision.action: decision.wait.id
        for decision in decisions
        if decision.need is not None and decision.wait is not None
    }
    return due or waits


DEAD = members(responds=False, version="")
FULL = replace(members(), is_full=True)


def test_nothing_is_due_in_a_healthy_cluster() -> None:
    assert decided(members()) == {}


def test_a_member_is_replaced_after_ten_minutes_of_being_lost() -> None:
    assert decided(DEAD) == {"member m2"}
    assert decided(members(is_corrupt=True)) == {"member m2"}
    assert decided(DEAD, minutes=9) == {"member": "patience"}
    assert decided(members(responds=False, may_be_running=True)) == {"member": "connected"}
    assert decided(replace(DEAD, obstacles={"member m2": "its host does not answer"})) == {"member": "obstacle"}


def test_a_flapping_member_is_not_considered_lost() -> None:
    history = since(DEAD, 9)
    history = observe(history, members(), NOW - 30, TIMINGS)
    history = observe(history, DEAD, NOW, TIMINGS)
    assert history.lost == {"2": NOW}
    assert observe(since(DEAD, 9), DEAD, NOW + 3600, TIMINGS).lost == {"2": NOW + 3600}, "no observation for an hour"


def test_replacement_needs_a_majority_with_the_same_keys() -> None:
    two = ClusterView(members=DEAD.members[:2])
    assert decided(two) == {"member": "no-quorum"}
    more = (replace(DEAD.members[1], id="4", name="m4"), replace(HEALTHY[0], id="5", name="m5"))
    three_of_five = ClusterView(members=(*DEAD.members, *more))
    assert decided(three_of_five) == {"member m2", "member m4"}
    both = (HEALTHY[0], replace(HEALTHY[1], is_corrupt=True), replace(HEALTHY[2], is_corrupt=True))
    assert decided(ClusterView(members=both)) == {"member": "majority-needed"}
    assert decided(replace(DEAD, has_leader=False)) == {"member": "no-quorum"}


def test_a_partitioned_member_is_neither_replaced_nor_counted_in_the_quorum() -> None:
    assert decided(members(is_degraded=True)) == {}
    assert decided(ClusterView(members=(*DEAD.members[:2], replace(HEALTHY[2], is_degraded=True)))) == {
        "member": "no-quorum"
    }


def test_space_is_recovered_from_a_full_database_at_most_once_an_hour() -> None:
    assert decided(FULL) == {"space"}
    assert decided(FULL, journal=LogState(begun={"space": NOW - 3000})) == {"space": "again"}
    assert decided(FULL, journal=LogState(begun={"space": NOW - 3601})) == {"space"}
    assert decided(replace(DEAD, is_full=True), minutes=5) == {"member": "patience", "space": "spare"}


def test_defragmentation_runs_only_if_it_frees_enough_space() -> None:
    assert decided(members(size=600 << 20, in_use=100 << 20)) == {"defragmentation"}
    assert decided(members(size=600 << 20, in_use=400 << 20)) == {}
    assert decided(members(size=600 << 20, in_use=0)) == {}
    assert decided(members(size=200 << 20, in_use=10 << 20)) == {}
    large = replace(DEAD, members=(replace(HEALTHY[0], size=600 << 20, in_use=1), *DEAD.members[1:]))
    assert decided(large, minutes=1)["defragmentation"] == "unwell"


def test_history_is_compacted_only_if_nothing_else_compacts() -> None:
    before, after = members(), replace(members(), revision=60_000)
    history = observe(observe(History(), before, NOW - 3700, TIMINGS), after, NOW, TIMINGS)
    (compaction,) = (
        decision
        for decision in decide(after, history, ALWAYS, LogState(), NOW, TIMINGS)
        if decision.action == "compaction"
    )
    assert compaction.is_due and compaction.revision == 50_000
    by_api_server = replace(after, compactor="compact_rev_key")
    assert not any(decision.is_due for decision in decide(by_api_server, history, ALWAYS, LogState(), NOW, TIMINGS))


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"repair": "20261224-020000-prod"}, "repair"),
        ({"members": (*HEALTHY, replace(HEALTHY[0], id="4", name="m4", is_learner=True))}, "joins"),
        ({"members": (*HEALTHY, replace(HEALTHY[0], id="4", name="m4", is_started=False))}, "joins"),
        ({"members": (*HEALTHY[:2], replace(HEALTHY[2], version="3.6.1"))}, "upgrade"),
        ({"members": (*HEALTHY[:2], replace(HEALTHY[2], is_foreign=True, responds=False))}, "stranger"),
    ],
)
def test_nothing_is_done_during_another_operation(changes: dict[str, Any], why: str) -> None:
    assert decided(replace(FULL, **changes))["space"] == why


def test_actions_wait_after_a_recent_membership_change() -> None:
    history = observe(
        since(FULL, 5), replace(FULL, members=(*HEALTHY[:2], replace(HEALTHY[2], id="9"))), NOW - 300, TIMINGS
    )
    (decision,) = decide(FULL, history, Policy(actions={"space": parse_hours("always")}), LogState(), NOW, TIMINGS)
    assert decision.wait == Reason("changed")


@pytest.mark.parametrize(
    ("journal", "why"),
    [
        (None, "target"),
        (LogState(paused_until=NOW + 1), "paused"),
        (LogState(maintenance=Maintenance(operation="upgrade", owner="a:1", until=NOW + 1)), "maintenance"),
        (LogState(open=ACT), "acts"),
        (LogState(stopped=ACT), "stopped"),
        (LogState(failed=(ACT,)), "failed"),
        (LogState(ended=NOW - 10), "settles"),
    ],
)
def test_the_journal_blocks_actions(journal: LogState | None, why: str) -> None:
    assert decided(FULL, journal=journal) == {"space": why}


def test_another_action_may_follow_one_that_failed() -> None:
    assert decided(DEAD, journal=LogState(failed=(ACT,))) == {"member m2"}


def test_only_enabled_actions_run_and_only_in_their_hours() -> None:
    nightly = Policy(actions={"space": parse_hours("23:00-02:00, 02:30-02:59")})
    assert decided(FULL, settings=Policy(actions={})) == {}
    assert decided(FULL, settings=nightly) == {"space": "hours"}
    hours = nightly.actions["space"]
    assert [is_within(hours, NOW + 3600 * hour) for hour in (-4, -2, -1, 0)] == [True, True, False, False]
    for text in ("", "night", "1-5", "01:00", "05:00-05:00", "01:00-25:00"):
        with pytest.raises(ValueError):
            parse_hours(text)


def test_guards_that_cannot_see_each_other_do_not_act() -> None:
    assert decided(FULL, settings=replace(ALWAYS, is_shared=False)) == {"space": "host-unset"}
    assert decided(FULL, settings=replace(ALWAYS, is_shared=False, host="a", machine="a")) == {"space"}
    assert decided(FULL, settings=replace(ALWAYS, host="a", machine="b")) == {"space": "other-host"}


def test_expiring_certificates_are_renewed_but_never_the_ca() -> None:
    assert decided(replace(members(), findings=frozenset({("cert-expiry", "m2")}))) == {"certificates"}
    assert decided(replace(members(), findings=frozenset({("ca-expiry", "ca.pem")}))) == {}


def with_slow_disks(*names: str, leader: str = "m2") -> ClusterView:
    voters = tuple(replace(member, is_leader=member.name == leader) for member in HEALTHY)
    return ClusterView(members=voters, findings=frozenset(("disk-slow", name) for name in names))


def test_the_leadership_moves_only_from_the_one_disk_that_stays_slow() -> None:
    assert decided(with_slow_disks("m2")) == {"leader m2"}
    assert decided(with_slow_disks("m2"), minutes=4) == {"leader": "slow-briefly"}
    assert decided(with_slow_disks("m2", "m3")) == {"leader": "also-slow"}
    assert decided(with_slow_disks("m3")) == {}


def test_the_leadership_does_not_oscillate_if_every_leader_becomes_slow() -> None:
    """For two hours each night, except on the fifth. Only that healthy day permits another move."""
    history, journal, leader, moved_on = History(), LogState(), "m1", []
    for minute in range(0, 8 * 1440, 4):
        now, day = NOW + 60 * minute, minute // 1440
        facts = with_slow_disks(*([leader] if minute % 1440 < 120 and day != 4 else []), leader=leader)
        history = observe(history, facts, now, TIMINGS)
        if any(decision.is_due for decision in decide(facts, history, ALWAYS, journal, now, TIMINGS)):
            journal, leader = LogState(begun={"leader": now}), "m2" if leader == "m1" else "m1"
            moved_on.append(day)
    assert moved_on == [0, 5]
