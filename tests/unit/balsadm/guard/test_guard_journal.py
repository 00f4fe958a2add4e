"""The journal that guards share is totally ordered and allows one action at a time."""

from __future__ import annotations

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.guard.action_log import ActionLog
from balsad.balsadm.guard.journal import ActionRecord, Entry, Event, LogState, Reason, Result
from tests.kit.fakes.shared_target import SharedTarget


def act(host: str = "a", at: float = 1.0) -> ActionRecord:
    return ActionRecord(
        action="member", about="m2", runner=f"{host}:1", at=at, why=Reason("dead", {"member": "m2", "minutes": 10})
    )


def begin(one: ActionRecord) -> Entry:
    return Entry(event=Event.BEGIN, at=one.at, by=one.runner, act=one)


def end(one: ActionRecord, result: str) -> Entry:
    return Entry(event=Event.END, at=one.at + 1, by=one.runner, act=one, result=result)


def test_only_one_of_two_concurrent_guards_begins_an_action() -> None:
    target = SharedTarget()
    first, other = ActionLog(target, "c1"), ActionLog(target, "c1")
    read = first.read(), other.read()
    begun = first.append(read[0], begin(act("a")))
    assert begun is not None and begun.open == act("a")
    assert other.append(read[1], begin(act("b"))) is None
    assert other.read() == begun
    assert ActionLog(target, "c2").read() == LogState()


@pytest.mark.parametrize(
    ("result", "failed", "stopped"), [(Result.DONE, 0, False), (Result.FAILED, 1, False), (Result.UNHEALTHY, 0, True)]
)
def test_a_failure_is_retained_until_it_is_acknowledged(result: str, failed: int, stopped: bool) -> None:
    log = ActionLog(SharedTarget(), "c1")
    for entry in (begin(act()), end(act(), result)):
        assert log.append(log.read(), entry) is not None
    journal = log.read()
    assert (journal.open, len(journal.failed), journal.stopped is not None) == (None, failed, stopped)
    log.append(journal, Entry(event=Event.RESUME, at=9.0, by="a"))
    assert (log.read().failed, log.read().stopped, log.read().begun) == ((), None, {"member": 1.0})
    assert [entry.event for entry in log.entries(2)] == [Event.RESUME, Event.END]


def test_a_resume_leaves_an_action_that_began_meanwhile() -> None:
    log = ActionLog(SharedTarget(), "c1")
    log.append(log.read(), begin(act()))
    log.append(log.read(), Entry(event=Event.RESUME, at=9.0, by="a"))
    assert log.read().open == act()
    log.append(log.read(), Entry(event=Event.RESUME, at=9.0, by="a", act=act()))
    assert log.read().open is None


def test_an_action_that_was_abandoned_does_not_end_the_next_one() -> None:
    log = ActionLog(SharedTarget(), "c1")
    log.append(log.read(), begin(act("a")))
    log.append(log.read(), Entry(event=Event.RESUME, at=9.0, by="operator", act=act("a")))
    log.append(log.read(), begin(act("b", 10.0)))
    log.append(log.read(), end(act("a"), Result.DONE))
    assert log.read().open == act("b", 10.0)
    log.append(log.read(), end(act("b", 10.0), Result.DONE))
    assert log.read().open is None


def test_no_action_begins_without_conditional_writes() -> None:
    log = ActionLog(SharedTarget(gives_twice=True), "c1")
    with pytest.raises(Problem, match="guard-not-exclusive"):
        log.append(log.read(), begin(act()))
    assert log.read().open is None


def test_an_emptied_target_is_an_error() -> None:
    target = SharedTarget()
    log = ActionLog(target, "c1")
    log.append(log.read(), Entry(event=Event.PAUSE, at=1.0, by="a", until=99.0))
    target.files.clear()
    with pytest.raises(Problem, match="guard-journal-lost"):
        ActionLog(target, "c1", known=log.known).read()


def test_old_entries_are_pruned_and_the_state_is_kept() -> None:
    target = SharedTarget()
    log = ActionLog(target, "c1")
    log.append(log.read(), Entry(event=Event.PAUSE, at=1.0, by="a", until=99.0))
    for at in range(300):
        assert log.append(log.read(), begin(act(at=float(at))))
        assert log.append(log.read(), end(act(at=float(at)), Result.DONE))
    assert log.read().paused_until == 99.0
    assert len(target.files) == 200
