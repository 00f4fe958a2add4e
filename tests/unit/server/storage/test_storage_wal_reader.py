"""Entries that were evicted from memory are read back from the WAL."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.server.env.real import RealDisk
from balsad.server.raft.errors import CompactedError
from balsad.server.raft.log_storage import MemoryLog
from balsad.server.raft.messages import Entry, EntryType
from balsad.server.storage.errors import StorageError
from balsad.server.storage.wal.options import NO_SYNC, WalOptions
from balsad.server.storage.wal.reader import EntryReader
from balsad.server.storage.wal.writer import Wal


def entries(term: int, first: int, last: int) -> list[Entry]:
    return [Entry(EntryType.NORMAL, term, index, b"%d/%d" % (term, index) * 40) for index in range(first, last + 1)]


class Log:
    def __init__(self, directory: Path) -> None:
        self.wal = Wal.create(RealDisk(), str(directory), b"metadata", WalOptions(sync=NO_SYNC, segment_bytes=2048))
        self.memory = MemoryLog()
        self.reader = EntryReader(RealDisk(), str(directory), self.memory.term)
        self.memory.read_evicted = self.reader.read

    def append(self, batch: list[Entry]) -> None:
        for entry in batch:
            self.wal.save(None, [entry])
        self.memory.append(batch)

    def read(self, first: int, last: int) -> list[bytes]:
        entries: list[Entry] = []
        for _ in range(100):
            if first + len(entries) <= last:
                entries += self.memory.entries(first + len(entries), last + 1, 500)
        return [entry.data for entry in entries]


@pytest.fixture
def log(tmp_path: Path) -> Iterator[Log]:
    new_log = Log(tmp_path / "wal")
    yield new_log
    new_log.reader.close()
    new_log.wal.close()


@pytest.mark.parametrize("first", [1, 10, 11, 25, 36])
def test_replaced_entries_are_never_returned(log: Log, first: int) -> None:
    log.append(entries(1, 1, 30))
    log.append(entries(2, 11, 20))
    log.append(entries(3, 15, 40))
    log.memory.evict(35)

    expected = entries(1, 1, 10) + entries(2, 11, 14) + entries(3, 15, 40)
    assert log.read(first, 40) == [entry.data for entry in expected[first - 1 :]]
    assert [log.memory.term(entry.index) for entry in expected] == [entry.term for entry in expected]


def test_a_cursor_continues_into_entries_written_after_it_was_opened(log: Log) -> None:
    log.append(entries(1, 1, 3))
    log.memory.evict(3)
    assert len(log.read(1, 3)) == 3
    log.append(entries(1, 4, 30))
    log.memory.evict(30)

    assert log.read(4, 30) == [entry.data for entry in entries(1, 4, 30)]


def test_compaction_removes_evicted_entries_from_the_log(log: Log) -> None:
    log.append(entries(1, 1, 20))
    log.memory.evict(15)
    log.memory.compact(5)

    assert (log.memory.first_index(), log.memory.term(5), len(log.read(6, 20))) == (6, 1, 15)
    with pytest.raises(CompactedError):
        log.memory.entries(5, 10)


def test_a_missing_segment_is_an_error(log: Log) -> None:
    log.append(entries(1, 1, 40))
    log.memory.evict(40)
    Path(log.wal.segment_paths[0]).unlink()

    with pytest.raises(StorageError):
        log.read(1, 40)
