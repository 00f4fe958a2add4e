"""Backoff after failed snapshot transfers: the schedule, and its effect on the reports to raft."""

from __future__ import annotations

import logging
from pathlib import Path

import pytest

from balsad.errors import StoppedError
from balsad.server.peer import snapshot_backoff
from balsad.server.peer.snapshot_backoff import EXPIRY_S, SnapshotBackoff
from balsad.server.raft.messages import Message, MessageType, Snapshot
from tests.integration.server.peer.conftest import Run
from tests.kit.clusters.peers import Db, End, end, join, until

FAILED = "failed to send database snapshot"


def delays(count: int, attempt_s: float) -> list[float]:
    """The delays after `count` consecutive attempts that each fail after `attempt_s`."""
    backoff, now = SnapshotBackoff(), 5000.0
    result = []
    for _ in range(count):
        result.append(backoff.record_failure(started_at=now, failed_at=now + attempt_s))
        now += attempt_s + result[-1]
    return result


def test_the_first_retry_is_immediate_and_later_delays_double() -> None:
    assert delays(8, attempt_s=0.25) == [0, 1, 2, 4, 8, 16, 30, 30]


def test_the_delay_grows_with_the_duration_of_the_attempt() -> None:
    assert delays(6, attempt_s=60) == [0, 60, 120, 240, 300, 300]


@pytest.mark.parametrize(("attempt_s", "limit_s"), [(0, 30), (2 * EXPIRY_S, 300)])
def test_the_delay_stays_at_its_limit(attempt_s: float, limit_s: float) -> None:
    assert set(delays(2000, attempt_s)[6:]) == {limit_s}


def test_old_failures_are_forgotten() -> None:
    backoff = SnapshotBackoff()
    for now in range(5):
        backoff.record_failure(started_at=now, failed_at=now)

    assert backoff.record_failure(started_at=2 * EXPIRY_S, failed_at=2 * EXPIRY_S) == 0
    assert backoff.failures == 1


async def send(sender: End, to: int) -> None:
    """Send a snapshot, and wait until the attempt has ended and every report that is due has arrived."""
    db = Db(b"database")
    sender.transport.send_snapshot(Message(MessageType.SNAP, to=to, from_=sender.id, snapshot=Snapshot(5, 3)), db)
    await until(lambda: db.is_closed, "the end of the attempt")
    # Reports are delivered in order, so this one arrives last.
    marker = (0, True)
    sender.transport.report_snapshot(*marker)
    await until(lambda: marker in sender.inbox.snapshots, "the reports")
    sender.inbox.snapshots.remove(marker)


def failure_fields(caplog: pytest.LogCaptureFixture, name: str) -> list[object]:
    return [vars(record)["fields"][name] for record in caplog.records if record.getMessage() == FAILED]


@pytest.fixture
def long_delays(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    """Make every delay but the first last an hour."""
    monkeypatch.setattr(snapshot_backoff, "UNIT_S_MIN", 3600.0)
    monkeypatch.setattr(snapshot_backoff, "DELAY_S_MAX", 3600.0)
    caplog.set_level(logging.WARNING)


@pytest.mark.usefixtures("long_delays")
def test_no_snapshot_is_sent_during_the_delay(run_once: Run, tmp_path: Path) -> None:
    async def work() -> None:
        async with end(1, tmp_path / "a") as leader, end(2, tmp_path / "b") as failing:
            await join(leader, failing)
            failing.inbox.is_stopped = True
            for _ in range(4):
                await send(leader, 2)

            assert leader.inbox.snapshots == [(2, False)]
            counts = leader.transport.counts[2]
            assert (counts.snapshot_send_failures, counts.snapshot_sends_in_flight) == (2, 0)

    run_once(work())


@pytest.mark.usefixtures("long_delays")
def test_the_delay_applies_to_one_member_only(run_once: Run, tmp_path: Path) -> None:
    async def work() -> None:
        async with end(1, tmp_path / "a") as leader, end(2, tmp_path / "b") as failing, end(3, tmp_path / "c") as other:
            await join(leader, failing)
            await join(leader, other)
            failing.inbox.is_stopped = True
            for to in (2, 2, 3):
                await send(leader, to)

            assert leader.inbox.snapshots == [(2, False), (3, True)]

    run_once(work())


@pytest.mark.usefixtures("long_delays")
def test_the_log_has_the_reason_and_the_delay(run_once: Run, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def work() -> None:
        async with end(1, tmp_path / "a") as leader, end(2, tmp_path / "b") as failing:
            await join(leader, failing)
            failing.inbox.is_stopped = True
            await send(leader, 2)
            await send(leader, 2)

    run_once(work())

    assert failure_fields(caplog, "consecutive-failures") == [1, 2]
    assert failure_fields(caplog, "retry-after") == ["0s", "1h0m0s"]
    assert [StoppedError.message in str(text) for text in failure_fields(caplog, "remote-error")] == [True, True]


def test_sending_resumes_after_the_delay_and_success_resets_it(
    run_once: Run, tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshot_backoff, "DELAY_S_MAX", 0.01)
    caplog.set_level(logging.WARNING)
    results = [False, False, False, True, False]

    async def work() -> None:
        async with end(1, tmp_path / "a") as leader, end(2, tmp_path / "b") as follower:
            await join(leader, follower)
            for ok in results:
                follower.inbox.is_stopped = not ok
                await send(leader, 2)
                await until(lambda: bool(leader.inbox.snapshots), "the report to raft")
                assert leader.inbox.snapshots.pop() == (2, ok)

    run_once(work())

    assert failure_fields(caplog, "retry-after") == ["0s", "10ms", "10ms", "0s"]


@pytest.mark.usefixtures("long_delays")
def test_the_delay_ends_when_the_member_returns(run_once: Run, tmp_path: Path) -> None:
    async def work() -> None:
        async with end(1, tmp_path / "a") as leader, end(2, tmp_path / "b") as follower:
            await join(leader, follower)
            follower.inbox.is_stopped = True
            await send(leader, 2)
            await send(leader, 2)
            assert leader.inbox.snapshots == [(2, False)]

            follower.inbox.is_stopped = False
            follower.transport.remove_peer(1)
            follower.transport.add_peer(1, [leader.url])
            await until(lambda: len(leader.inbox.snapshots) == 2, "the delayed report")
            await send(leader, 2)
            assert leader.inbox.snapshots == [(2, False), (2, False), (2, True)]

    run_once(work())
