"""The WAL sync strategy is chosen at run time from recent sync latencies."""

from __future__ import annotations

import os
import select
import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from balsad.server.env.protocols import Disk
from balsad.server.env.real import RealDisk
from balsad.server.raft.messages import ConfState, Entry, HardState
from balsad.server.storage.errors import StorageError
from balsad.server.storage.wal.options import AUTO, WalOptions
from balsad.server.storage.wal.record import WalSnapshot
from balsad.server.storage.wal.replay import read_log, valid_snapshot_entries
from balsad.server.storage.wal.sync_choice import (
    HOLD_MAX_S,
    HOLD_S,
    INLINE_SECONDS_MAX,
    QUICK_S,
    ROW,
    SLOW_S,
    SyncChoice,
)
from balsad.server.storage.wal.waiter import HelperProcess
from balsad.server.storage.wal.writer import Wal
from tests.kit.waiting import TIMEOUT_S

DISK: Disk = RealDisk()
QUICK = INLINE_SECONDS_MAX / 4


def note(choice: SyncChoice, seconds: float, now: float, count: int = 1) -> None:
    for _ in range(count):
        choice.note(seconds, now)


def test_one_slow_sync_moves_the_next_to_the_helper() -> None:
    choice = SyncChoice(by_helper=False)
    note(choice, SLOW_S * 0.9, 100.0)
    assert not choice.by_helper

    note(choice, SLOW_S, 100.0)

    assert choice.by_helper


def test_consistently_slow_syncs_move_to_the_helper() -> None:
    """A disk that has become slower, without any sync that is felt alone."""
    choice = SyncChoice(by_helper=False)

    note(choice, QUICK_S * 1.1, 100.0, ROW)

    assert choice.by_helper


def test_large_batches_stay_inline_while_some_are_quick() -> None:
    choice = SyncChoice(by_helper=False)

    for _ in range(10):
        note(choice, QUICK_S * 1.5, 100.0, ROW // 2)
        note(choice, QUICK, 100.0)

    assert not choice.by_helper


def test_consecutive_fast_syncs_return_inline_after_the_hold_time() -> None:
    choice = SyncChoice(by_helper=False)
    note(choice, SLOW_S, 100.0)

    note(choice, QUICK, 100.0 + HOLD_S * 0.5, 4 * ROW)
    assert choice.by_helper
    note(choice, QUICK, 100.0 + HOLD_S, ROW)

    assert not choice.by_helper


def test_a_slow_sync_resets_the_streak_and_the_hold_time() -> None:
    choice = SyncChoice(by_helper=False)
    note(choice, SLOW_S, 100.0)
    note(choice, QUICK, 102.0, ROW - 1)

    note(choice, SLOW_S, 102.0)
    note(choice, QUICK, 102.0, 4 * ROW)
    assert choice.by_helper
    note(choice, QUICK, 103.0, ROW - 1)
    assert choice.by_helper
    note(choice, QUICK, 103.0)

    assert not choice.by_helper


def test_returning_inline_too_early_lengthens_the_next_hold_time() -> None:
    choice = SyncChoice(by_helper=False)
    now, holds = 100.0, []
    for _ in range(8):
        note(choice, SLOW_S, now)
        began = now
        while choice.by_helper:
            now += 0.25
            note(choice, QUICK, now, ROW)
        holds.append(now - began)

    assert holds == [1, 2, 4, 8, 16, 30, 30, 30]
    now += HOLD_MAX_S + 1
    note(choice, SLOW_S, now)
    note(choice, QUICK, now + HOLD_S, ROW)
    assert not choice.by_helper


def test_a_disk_that_is_always_slow_stays_with_the_helper() -> None:
    choice = SyncChoice(by_helper=True)

    for second in range(100):
        note(choice, INLINE_SECONDS_MAX * 1.5, 100.0 + second, ROW)

    assert choice.by_helper


def test_a_disk_that_was_slow_only_at_startup_returns_inline() -> None:
    choice = SyncChoice(by_helper=True)

    note(choice, QUICK, 100.0, ROW)

    assert not choice.by_helper


def test_an_expected_burst_moves_syncs_to_the_helper_until_it_ends() -> None:
    choice = SyncChoice(by_helper=False)

    choice.expect(100.0, 3.0)
    assert choice.by_helper
    note(choice, QUICK, 102.9, 4 * ROW)
    assert choice.by_helper
    note(choice, QUICK, 103.0, ROW)

    assert not choice.by_helper


class Clock:
    def __init__(self) -> None:
        self.now = 100.0
        self.waited = 0.0  # for a CPU

    def __call__(self) -> float:
        return self.now


class SlowDisk(RealDisk):
    """Its syncs take so long by the clock, and are counted."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.seconds = QUICK
        self.without_cpu = 0.0
        self.inline = 0

    def fdatasync(self, fd: int) -> None:  # type: ignore[override]
        self.inline += 1
        self.clock.now += self.seconds + self.without_cpu
        self.clock.waited += self.without_cpu
        os.fdatasync(fd)


class Loop:
    """An event loop as far as a log needs one."""

    def __init__(self, wal: Wal) -> None:
        self._wal = wal
        self.watched: list[int] = []
        wal.on_watch(self._watch)

    def _watch(self, fileno: int, is_wanted: bool) -> None:
        if is_wanted:
            self.watched.append(fileno)
        else:
            self.watched.remove(fileno)

    def turn(self) -> None:
        readable, _writable, _other = select.select(self.watched, [], [], TIMEOUT_S)
        assert readable == [self._wal.fileno()]
        self._wal.on_readable()


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def disk(clock: Clock) -> SlowDisk:
    return SlowDisk(clock)


def create(
    tmp_path: Path, disk: SlowDisk, clock: Clock, make_waiter: Callable[[], HelperProcess] = HelperProcess
) -> tuple[Wal, Loop]:
    options = WalOptions(
        sync=AUTO, segment_bytes=4096, clock=clock, make_waiter=make_waiter, cpu_wait_s=lambda pid: clock.waited
    )
    wal = Wal.create(disk, str(tmp_path / "wal"), b"\x08\x01\x10\x02", options)
    assert wal.is_inline
    return wal, Loop(wal)


def test_the_helper_is_started_on_demand_and_used_once_it_runs(tmp_path: Path, disk: SlowDisk, clock: Clock) -> None:
    wal, loop = create(tmp_path, disk, clock)
    completed: list[int] = []
    disk.seconds = SLOW_S

    wal.save(None, [Entry(0, 1, 1, b"a")], True, lambda: completed.append(1))
    assert completed == [1]
    disk.inline = 0
    wal.save(None, [Entry(0, 1, 2, b"b")], True, lambda: completed.append(2))
    assert (completed, disk.inline) == ([1, 2], 1)  # it is only starting
    loop.turn()
    wal.save(None, [Entry(0, 1, 3, b"c")], True, lambda: completed.append(3))
    assert (completed, disk.inline) == ([1, 2], 1)
    assert not wal.is_inline
    loop.turn()

    assert completed == [1, 2, 3]
    wal.close()
    assert [entry.index for entry in read_log(DISK, str(tmp_path / "wal"), WalSnapshot()).entries] == [1, 2, 3]


def test_cpu_wait_during_a_sync_is_not_counted_as_disk_latency(tmp_path: Path, disk: SlowDisk, clock: Clock) -> None:
    disk.without_cpu = 3 * SLOW_S
    wal, loop = create(tmp_path, disk, clock)
    for index in range(1, 4 * ROW):
        wal.save(None, [Entry(0, 1, index, b"a")], True, lambda: None)
        assert wal.is_inline
    assert loop.watched == []

    disk.seconds = 2 * SLOW_S
    for index in (4 * ROW, 4 * ROW + 1):
        wal.save(None, [Entry(0, 1, index, b"a")], True, lambda: None)

    assert loop.watched != []  # a slow disk is found out all the same, and a helper started
    wal.close()


def test_cpu_wait_before_a_slow_sync_excuses_one_sync(tmp_path: Path, disk: SlowDisk, clock: Clock) -> None:
    wal, loop = create(tmp_path, disk, clock)
    clock.waited = 60.0
    disk.seconds = SLOW_S

    for index in (1, 2):
        wal.save(None, [Entry(0, 1, index, b"a")], True, lambda: None)
    assert loop.watched == []
    wal.save(None, [Entry(0, 1, 3, b"a")], True, lambda: None)

    assert loop.watched != []
    wal.close()


def test_the_wal_switches_between_inline_and_helper_across_segment_cuts(
    tmp_path: Path, disk: SlowDisk, clock: Clock
) -> None:
    """The helper syncs the segment that is the last one then, also when others were cut while it had nothing to do."""
    wal, loop = create(tmp_path, disk, clock)
    completed: list[int] = []
    wal.expect_rush(1.0)
    loop.turn()
    inline_flags: list[bool] = []
    for index in range(1, 241):
        if index == 160:
            wal.expect_rush(1.0)
        wal.save(None, [Entry(0, 1, index, bytes(300))], True, lambda at=index: completed.append(at))  # type: ignore[misc]
        inline_flags.append(wal.is_inline)
        if completed[-1:] != [index]:
            loop.turn()
        clock.now += 1.0 if index == 80 else 0.0
        if index == 80:
            # What the real helper's syncs take on a busy machine must not decide here.
            assert wal._syncer.choice is not None
            wal._syncer.choice.by_helper = False

    assert completed == list(range(1, 241))
    assert inline_flags[:80] == [False] * 80
    assert inline_flags[80:159] == [True] * 79
    assert inline_flags[159] is False
    assert wal._segments[-1].sequence > 10
    wal.close()
    assert len(read_log(DISK, str(tmp_path / "wal"), WalSnapshot()).entries) == 240


def test_a_helper_that_ends_at_once_leaves_the_log_inline(tmp_path: Path, disk: SlowDisk, clock: Clock) -> None:
    """Slow, but right: a process that could not be started is no reason to stop."""

    def broken() -> HelperProcess:
        helper = HelperProcess()
        helper._process.kill()
        helper._process.wait()
        return helper

    wal, loop = create(tmp_path, disk, clock, broken)
    completed: list[int] = []

    wal.expect_rush(10.0)
    loop.turn()
    assert loop.watched == []
    wal.save(None, [Entry(0, 1, 1, b"a")], True, lambda: completed.append(1))
    wal.expect_rush(10.0)

    assert completed == [1]
    assert wal.is_inline
    assert wal.fileno() == -1
    wal.close()


def test_losing_the_helper_during_a_sync_fails_the_wal(tmp_path: Path, disk: SlowDisk, clock: Clock) -> None:
    """The outcome of the sync in progress is unknown."""
    wal, loop = create(tmp_path, disk, clock)
    failures: list[StorageError] = []
    wal.failed = failures.append
    wal.expect_rush(10.0)
    loop.turn()
    helper = wal._syncer.waiter
    assert isinstance(helper, HelperProcess)
    helper._process.send_signal(signal.SIGSTOP)

    wal.save(None, [Entry(0, 1, 1, b"a")], True, lambda: pytest.fail("not on disk"))
    helper._process.kill()
    loop.turn()

    assert len(failures) == 1
    wal.close()


def test_a_snapshots_record_waits_for_no_sync_of_its_own_while_the_helper_is_at_one(
    tmp_path: Path, disk: SlowDisk, clock: Clock
) -> None:
    """The sync under way may have begun before the record was written: the next one is what brings it to the disk."""
    wal, loop = create(tmp_path, disk, clock)
    completed: list[str] = []
    wal.expect_rush(10.0)
    loop.turn()
    disk.inline = 0

    def first_saved() -> None:
        completed.append("first")
        wal.save(None, [Entry(0, 1, 2, b"b")], True, lambda: completed.append("second"))

    wal.save(HardState(1, 1, 1), [Entry(0, 1, 1, b"a")], True, first_saved)
    wal.save_snapshot(WalSnapshot(1, 1, ConfState(voters=(1,))), lambda: completed.append("record"))
    loop.turn()
    assert completed == ["first"]
    loop.turn()

    assert completed == ["first", "second", "record"]
    assert disk.inline == 0
    wal.close()
    assert valid_snapshot_entries(DISK, str(tmp_path / "wal"))[-1].index == 1


def test_a_snapshots_record_that_no_save_follows_gets_a_sync_of_its_own(
    tmp_path: Path, disk: SlowDisk, clock: Clock
) -> None:
    wal, loop = create(tmp_path, disk, clock)
    completed: list[str] = []
    wal.expect_rush(10.0)
    loop.turn()
    disk.inline = 0

    wal.save(HardState(1, 1, 1), [Entry(0, 1, 1, b"a")], True, lambda: completed.append("save"))
    wal.save_snapshot(WalSnapshot(1, 1, ConfState(voters=(1,))), lambda: completed.append("record"))
    loop.turn()
    assert (completed, disk.inline) == (["save", "record"], 1)
    wal.save_snapshot(WalSnapshot(1, 1, ConfState(voters=(1,))), lambda: completed.append("at once"))

    assert (completed, disk.inline) == (["save", "record", "at once"], 2)
    wal.close()
