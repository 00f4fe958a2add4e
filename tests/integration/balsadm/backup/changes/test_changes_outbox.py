"""The outbox queues segments on the local disk, stores them with a high-water mark, and merges them."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.merging import RUN
from balsad.balsadm.backup.changes.options import Options
from balsad.balsadm.backup.changes.outbox import Outbox
from balsad.balsadm.backup.formats.packing import make_packer
from balsad.balsadm.backup.formats.segment import HEAD, Segment
from balsad.balsadm.base.problem import Problem
from tests.kit.fakes.shared_target import SharedTarget
from tests.kit.waiting import wait_until

DATA = HEAD + b"\xc2\x0c\x3c" + bytes(range(60))
"""A segment with one unknown field."""


class FaultyTarget(SharedTarget):
    is_down = False
    refusals = 0
    """How many deletes of segments fail."""

    def put_new(self, name: str, data: bytes) -> bool:
        if self.is_down:
            raise Problem("no-folder", path=self.url)
        return super().put_new(name, data)

    def delete(self, names: Sequence[str]) -> None:
        if self.refusals and names[0].endswith("Z"):
            self.refusals -= 1
            raise Problem("target", url=self.url, reason="503 SlowDown")
        super().delete(names)


class World:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.target = FaultyTarget()
        self.store = ChangeStore(self.target, "c1")
        self.events: list[events.Event] = []

    def outbox(self) -> Outbox:
        options = Options(directory=str(self.directory), packer=lambda: make_packer(()), outbox_bytes_max=100)
        return Outbox(str(self.directory), self.store, options, self.events.append)

    def filled(self, count: int) -> Outbox:
        outbox = self.outbox()
        outbox.open()
        for revision in range(1, count + 1):
            outbox.put(Segment(revision, revision, revision * 1000), DATA)
        outbox.close()
        return outbox

    @property
    def stored(self) -> list[tuple[int, int]]:
        return [(segment.first, segment.last) for segment in self.store.segments()]


@pytest.fixture
def world(tmp_path: Path) -> World:
    return World(tmp_path / "outbox")


def test_the_next_run_stores_what_was_queued(world: World) -> None:
    world.target.is_down = True
    first = world.filled(5)
    first.send()
    assert first.is_full and [type(event) for event in world.events] == [events.TargetUnavailable]

    world.target.is_down = False
    second = world.outbox()
    assert [segment.first for segment in second.open()] == [1, 2, 3, 4, 5]
    second.close()
    second.send()
    second.finish()
    assert world.stored == [(1, 5)] and world.store.read_mark(5) is not None
    assert world.store.read(world.store.segments()[0]) == DATA * 5


def test_segments_of_a_run_without_zstandard_are_merged_by_one_with_it(world: World, monkeypatch) -> None:
    with monkeypatch.context() as uninstalled:
        uninstalled.setitem(sys.modules, "zstandard", None)
        world.filled(2).send()

    outbox = world.outbox()
    outbox.open()
    outbox.put(Segment(3, 3, 3000), DATA)
    outbox.close()
    outbox.send()
    outbox.finish()

    assert world.stored == [(1, 3)]
    assert world.store.read(world.store.segments()[0]) == DATA * 3


def test_queued_segments_are_kept_while_zstandard_is_missing(world: World, monkeypatch) -> None:
    world.filled(2)

    with monkeypatch.context() as uninstalled, pytest.raises(Problem) as raised:
        uninstalled.setitem(sys.modules, "zstandard", None)
        world.outbox().open()

    assert raised.value.id == "missing-package"
    assert [segment.first for segment in world.outbox().open()] == [1, 2]


def test_queued_segments_that_do_not_continue_the_target_are_discarded(world: World) -> None:
    world.filled(3)

    assert [segment.first for segment in world.outbox().open(1)] == [2, 3]
    assert world.outbox().open(7) == []


def test_segments_that_a_power_failure_emptied_are_discarded(world: World) -> None:
    world.filled(4)
    first, second, third, _ = sorted(world.directory.iterdir())
    second.write_bytes(b"")
    third.write_bytes(bytes(third.stat().st_size))

    assert [segment.first for segment in world.outbox().open()] == [1]
    assert list(world.directory.iterdir()) == [first]


def test_one_refused_delete_does_not_end_merging(world: World) -> None:
    world.target.refusals = 1
    world.filled(2 * RUN).send()

    assert world.stored == [(1, RUN), (RUN + 1, 2 * RUN)]
    assert [type(event) for event in world.events] == [events.DeleteRefused]


def test_a_target_that_never_deletes_gets_only_one_merged_copy(world: World) -> None:
    world.target.refusals = 1000
    world.filled(3 * RUN).send()

    assert len(world.stored) == 3 * RUN + 1


def test_a_replaced_archiver_stores_nothing_more(world: World) -> None:
    assert world.store.take_turn(1, "a:1", "") and ChangeStore(world.target, "c1").take_turn(2, "b:1", "")
    replaced: list[bool] = []
    world.filled(1).send(lambda: replaced.append(True))

    assert replaced == [True] and world.stored == []


def test_stored_segments_leave_the_disk_of_a_quiet_cluster(world: World) -> None:
    options = Options(directory=str(world.directory), packer=lambda: make_packer(()), keep_s=0.2)
    outbox = Outbox(str(world.directory), world.store, options, world.events.append)
    outbox.open()
    outbox.put(Segment(1, 1, 1000), DATA)
    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(outbox.send)
        try:
            wait_until(lambda: not list(world.directory.iterdir()), "the outbox is empty")
        finally:
            outbox.close()
        sending.result()

    assert world.stored == [(1, 1)]
