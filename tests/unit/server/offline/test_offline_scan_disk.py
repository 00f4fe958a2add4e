"""A copy-on-write disk behaves like a copy, and never changes its source."""

import os
from pathlib import Path
from random import Random

import pytest

from balsad.server.offline.db_store import open_store
from balsad.server.offline.scan_disk import CopyOnWriteDisk, ScanDisk
from balsad.server.offline.shrink import shrink
from tests.kit.processes.large_store import write_db


@pytest.mark.parametrize("moves_source", [False, True])
@pytest.mark.parametrize("seed", range(5))
def test_reads_and_the_saved_file_are_those_of_a_copy(seed: int, moves_source: bool, tmp_path: Path) -> None:
    chance = Random(seed)
    copy = bytearray(chance.randbytes(40 * 1024))
    original = bytes(copy) + b"c" * 32
    (tmp_path / "source").write_bytes(original)

    with CopyOnWriteDisk(str(tmp_path / "source"), str(tmp_path / "db")) as disk:
        fd = disk.open(disk.path, os.O_RDWR)
        for _ in range(15):
            offset, pages = 1024 * chance.randrange(50), chance.randbytes(1024 * chance.randint(1, 3))
            disk.pwritev(fd, [pages[:1024], pages[1024:]], offset)
            copy += bytes(max(0, offset - len(copy)))
            copy[offset : offset + len(pages)] = pages
            start, count = chance.randrange(len(copy)), chance.randint(1, 9000)
            assert disk.pread(fd, count, start) == copy[start : start + count]
            assert disk.map(fd, disk.size(fd))[start : start + count : 16] == copy[start : start + count : 16]
        disk.close(fd)
        assert (tmp_path / "source").read_bytes() == original
        disk.save(str(tmp_path / "saved"), moves_source=moves_source)

    assert (tmp_path / "saved").read_bytes() == copy
    assert (tmp_path / "source").exists() != moves_source


@pytest.mark.parametrize(("versions", "harmless_bytes", "rewrites"), [(1, 1 << 30, 0), (1, 0, 1), (3, 1 << 30, 1)])
def test_a_file_is_rewritten_only_if_that_matters(versions: int, harmless_bytes: int, rewrites: int, tmp_path) -> None:
    source, calls = tmp_path / "source", []
    write_db(source, ((b"key%d" % key, b"%d" % version * 2000) for version in range(versions) for key in range(500)))
    original = source.read_bytes()

    with CopyOnWriteDisk(str(source), str(tmp_path / "db")) as disk:
        shrink(disk.path, disk, harmless_bytes=harmless_bytes, on_rewrite=lambda: calls.append(1))
        disk.save(str(tmp_path / "saved"))

    assert len(calls) == rewrites
    assert source.read_bytes() == original
    with open_store(str(tmp_path / "saved")) as store:
        assert (store.key_count, store.compact_revision) == (500, 500 * versions + 1)


def test_repeated_reads_add_up_to_the_size_of_the_file(tmp_path: Path) -> None:
    (tmp_path / "db").write_bytes(bytes(1 << 20))
    counts = []

    with (tmp_path / "db").open("rb") as file:
        mapping = ScanDisk(counts.append).map(file.fileno(), 1 << 20)
        for offset in 2 * [*range(0, 1 << 20, 24576)]:
            assert mapping[offset : offset + 24576]

    assert sum(counts) == 1 << 20
