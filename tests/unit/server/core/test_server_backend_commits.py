"""Backend commits: their timing, notification of waiters, and failures."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from balsad.server.core.maintenance.backend_commits import CHANGE_OVERHEAD, LIGHT_BYTES, BackendCommits
from balsad.server.storage.backend import Backend
from balsad.server.storage.errors import StorageError
from tests.kit.clusters.server_kit import in_loop, until
from tests.kit.fakes.bolt_disks import FaultyDisk

BUCKET = b"key"


class World:
    def __init__(self, directory: Path, *, interval_s: float, operations_max: int) -> None:
        self.disk = FaultyDisk()
        self.backend = Backend.open(self.disk, str(directory / "db"))
        self.backend.create_bucket(BUCKET)
        self.backend.commit()
        self.failures: list[BaseException] = []
        self.seconds: list[float] = []
        self.commits = BackendCommits(
            self.backend,
            interval_s=interval_s,
            operations_max=operations_max,
            failed=self.failures.append,
            observed=lambda all_s, built_s, written_s: self.seconds.append(all_s),
        )

    async def until(self, happened: Callable[[], object]) -> None:
        await until(happened)


@asynccontextmanager
async def world(directory: Path, *, interval_s: float = 3600.0, operations_max: int = 10_000) -> AsyncIterator[World]:
    new_world = World(directory, interval_s=interval_s, operations_max=operations_max)
    yield new_world
    await new_world.commits.stop()
    new_world.backend.close()


def on_disk(directory: Path) -> bytes | None:
    """What another process would read of the key, without waiting for the lock."""
    copy = directory / "copy"
    copy.write_bytes((directory / "db").read_bytes())
    backend = Backend.open(FaultyDisk(), str(copy))
    value = backend.get(BUCKET, b"k")
    backend.close()
    copy.unlink()
    return value


def test_backend_commits_at_the_batch_interval(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with world(tmp_path, interval_s=0.01) as w:
            before = w.backend.commit_count
            w.backend.put(BUCKET, b"k", b"1")
            assert on_disk(tmp_path) is None
            await w.until(lambda: w.backend.commit_count > before)
            assert on_disk(tmp_path) == b"1"
            assert w.seconds

    in_loop(scenario())


def test_backend_commits_early_when_many_writes_are_pending(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with world(tmp_path, operations_max=3) as w:
            before = w.backend.commit_count
            for number in range(3):
                w.commits.after_batch()
                assert not w.backend.committing
                w.backend.put(BUCKET, b"k%d" % number, b"1")
            w.commits.after_batch()
            assert w.backend.committing
            await w.until(lambda: w.backend.commit_count > before)

    in_loop(scenario())


def first_commit_ms(directory: Path, writes: dict[int, list[bytes]], *, may_postpone: bool = True) -> int:
    """When the first commit begins, on a simulated clock. `writes` has the buckets that change at each millisecond."""
    now_ms = 0
    timers: dict[int, Callable[[], None]] = {}

    async def scenario() -> None:
        nonlocal now_ms
        loop = asyncio.get_running_loop()

        def call_later(delay_s: float, callback: Callable[[], None]) -> asyncio.Handle:
            timers[now_ms + round(delay_s * 1000)] = callback
            return asyncio.Handle(callback, (), loop)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(loop, "time", lambda: now_ms / 1000)
            patch.setattr(loop, "call_later", call_later)
            w = World(directory, interval_s=0.1, operations_max=10_000)
            w.backend.create_bucket(b"members")
            w.backend.commit()
            w.commits.may_postpone = lambda: may_postpone
            while not w.backend.committing and now_ms < 2000:
                now_ms += 1
                for number, bucket in enumerate(writes.get(now_ms, ())):
                    w.backend.put(bucket, b"%d-%d" % (now_ms, number), b"1")
                    w.commits.after_batch()
                timers.pop(now_ms, lambda: None)()
        await w.commits.stop()
        w.backend.close()

    in_loop(scenario())
    return now_ms


STEADY = {at_ms: [BUCKET] for at_ms in range(5, 2000, 10)}


@pytest.mark.parametrize(
    ("writes", "expected_ms"),
    [
        pytest.param({60: [BUCKET]}, 160, id="one interval after the only write"),
        pytest.param({60: [BUCKET], 150: [BUCKET]}, 250, id="one interval after the last write"),
        pytest.param(STEADY, 495, id="within five intervals under a light load"),
        pytest.param(STEADY | {120: [b"members"]}, 195, id="within an interval of another kind of change"),
        pytest.param(STEADY | {50: [BUCKET] * (LIGHT_BYTES // CHANGE_OVERHEAD)}, 100, id="on time under a heavy load"),
    ],
)
def test_commit_is_postponed_only_while_few_keys_keep_changing(
    tmp_path: Path, writes: dict[int, list[bytes]], expected_ms: int
) -> None:
    assert first_commit_ms(tmp_path, writes) == expected_ms


def test_commit_is_not_postponed_without_permission(tmp_path: Path) -> None:
    assert first_commit_ms(tmp_path, STEADY, may_postpone=False) == 100


class Value(bytes):
    """Counts how many of them are freed."""

    freed = 0

    def __del__(self) -> None:
        Value.freed += 1


def test_memory_of_a_large_commit_is_freed_one_slice_per_loop_iteration(tmp_path: Path) -> None:
    """To free a million keys takes as long as to make them."""

    async def scenario() -> None:
        async with world(tmp_path) as w:
            Value.freed = 0
            for number in range(60_000):
                w.backend.put(BUCKET, b"k%d" % number, Value(b"1"))
            w.commits.after_batch()
            most = before = 0
            while Value.freed < 60_000:
                await asyncio.sleep(0)
                most = max(most, Value.freed - before)
                before = Value.freed
            assert most <= 10_000
            assert w.failures == []
            assert w.backend.get(BUCKET, b"k7") == b"1"

    in_loop(scenario())


@pytest.mark.parametrize("operations_max", [0, -1, 1])
def test_every_batch_is_committed_when_batching_is_disabled(tmp_path: Path, operations_max: int) -> None:
    """--backend-batch-limit=-1 and the like: every batch of entries is committed."""

    async def scenario() -> None:
        async with world(tmp_path, operations_max=operations_max) as w:
            w.commits.after_batch()
            assert not w.backend.committing
            before = w.backend.commit_count
            w.backend.put(BUCKET, b"k", b"1")
            w.commits.after_batch()
            await w.until(lambda: w.backend.commit_count > before)

    in_loop(scenario())


def test_commit_callback_runs_after_all_earlier_writes_are_on_disk(tmp_path: Path) -> None:
    """Also what was written while another commit was under way; and no commit is under way then."""

    async def scenario() -> None:
        async with world(tmp_path) as w:
            calls: list[tuple[bytes | None, bool]] = []

            def done() -> None:
                calls.append((on_disk(tmp_path), w.backend.committing))

            w.backend.put(BUCKET, b"k", b"1")
            w.commits.commit_then(done)
            w.backend.put(BUCKET, b"k", b"2")  # after the first commit began
            w.commits.commit_then(done)
            await w.until(lambda: len(calls) == 2)
            assert calls == [(b"1", False), (b"2", False)]
            # With nothing to commit it is told all the same.
            w.commits.commit_then(done)
            await w.until(lambda: len(calls) == 3)

    in_loop(scenario())


def test_a_callback_may_ask_for_another_commit(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with world(tmp_path) as w:
            calls: list[str] = []

            def first() -> None:
                calls.append("first")
                w.backend.put(BUCKET, b"k", b"3")
                w.commits.commit_then(lambda: calls.append("second"))

            w.commits.commit_then(first)
            await w.until(lambda: calls == ["first", "second"])
            assert on_disk(tmp_path) == b"3"

    in_loop(scenario())


def test_no_commit_is_in_progress_during_the_callbacks_of_one_commit(tmp_path: Path) -> None:
    """Though the first of them asks for another."""

    async def scenario() -> None:
        async with world(tmp_path) as w:
            calls: list[bool] = []

            def first() -> None:
                w.backend.put(BUCKET, b"k", b"2")
                w.commits.commit_then(second)

            def second() -> None:
                calls.append(w.backend.committing)

            w.backend.put(BUCKET, b"k", b"1")
            w.commits.commit_then(lambda: None)
            w.commits.commit_then(first)
            w.commits.commit_then(second)
            await w.until(lambda: len(calls) == 2)
            assert calls == [False, False]

    in_loop(scenario())


def test_repeated_commit_requests_share_one_timer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with world(tmp_path) as w:
            loop = asyncio.get_running_loop()
            call_later = loop.call_later
            timers: list[asyncio.TimerHandle] = []

            def recording_call_later(delay: float, *args: Any, **kwargs: Any) -> asyncio.TimerHandle:
                timers.append(call_later(delay, *args, **kwargs))
                return timers[-1]

            monkeypatch.setattr(loop, "call_later", recording_call_later)
            calls: list[int] = []

            def again() -> None:
                calls.append(len(calls))
                if len(calls) < 10:
                    w.commits.commit_then(again)

            w.commits.commit_then(again)
            await w.until(lambda: len(calls) == 10)
            assert sum(not timer.cancelled() for timer in timers) <= 1

    in_loop(scenario())


@pytest.mark.parametrize("operation", ["pwritev", "fdatasync", "ftruncate"])
def test_a_failed_commit_is_reported_and_runs_no_callbacks(tmp_path: Path, operation: str) -> None:
    async def scenario() -> None:
        w = World(tmp_path, interval_s=3600.0, operations_max=10_000)
        calls: list[str] = []
        w.disk.fail(operation, errno.EIO)
        for number in range(3000):
            w.backend.put(BUCKET, b"%05d" % number, bytes(100))
        w.commits.commit_then(lambda: calls.append("done"))
        await w.until(lambda: w.failures)
        assert isinstance(w.failures[0], StorageError)
        assert str(tmp_path / "db") in str(w.failures[0])
        assert calls == []
        await w.commits.stop()
        with pytest.raises(StorageError):
            w.backend.commit()
        w.backend.close()

    in_loop(scenario())


def test_a_failed_callback_is_reported(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with world(tmp_path) as w:
            error = StorageError("/some/file", "broken")

            def fail() -> None:
                raise error

            w.commits.commit_then(fail)
            await w.until(lambda: w.failures)
            assert w.failures == [error]

    in_loop(scenario())


def test_stop_waits_for_the_running_commit_and_starts_no_other(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with world(tmp_path, interval_s=0.001) as w:
            w.backend.put(BUCKET, b"k", b"1")
            w.commits.commit_then(lambda: None)
            assert w.backend.committing
            await w.commits.stop()
            assert not w.backend.committing
            assert on_disk(tmp_path) == b"1"
            w.backend.put(BUCKET, b"k", b"2")
            w.commits.commit_then(lambda: None)
            w.commits.after_batch()
            await asyncio.sleep(0.02)
            assert on_disk(tmp_path) == b"1"

    in_loop(scenario())
