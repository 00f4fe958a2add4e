"""A database that exceeds the page cache is read with pread, with the same results as through a map."""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path

import pytest

from balsad.server.env import real
from balsad.server.env.file_reads import FileReads, fits_page_cache
from balsad.server.storage.backend import Backend


@pytest.mark.parametrize(
    "index", [slice(0, 16), slice(4096, 44_096), slice(16, 400, 16), slice(49_990, 60_000), slice(70_000, 70_016)]
)
def test_slices_are_those_of_the_mapped_bytes(tmp_path: Path, index: slice) -> None:
    data = os.urandom(60_000)
    (tmp_path / "file").write_bytes(data)
    with (tmp_path / "file").open("rb") as file:
        mapping = FileReads(file.fileno(), 50_000)

    with closing(mapping):
        assert mapping[index] == data[:50_000][index]


def test_truncated_file_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(bytes(100))

    with (
        (tmp_path / "file").open("rb") as file,
        closing(FileReads(file.fileno(), 200)) as mapping,
        pytest.raises(OSError, match="truncated"),
    ):
        mapping[50:150]


def test_file_of_the_size_of_the_memory_does_not_fit() -> None:
    memory_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")

    assert (fits_page_cache(1 << 20), fits_page_cache(memory_bytes)) == (True, False)


def test_backend_grows_and_reopens_without_a_map(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(real, "fits_page_cache", lambda size_bytes: False)
    rows = [(b"%04d" % number, os.urandom(number * 100)) for number in range(300)]
    with closing(Backend.open(real.UnsyncedDisk(), str(tmp_path / "db"))) as backend:
        backend.create_bucket(b"rows")
        for key, value in rows:
            backend.put(b"rows", key, value)
            if key.endswith(b"0"):
                backend.commit()

    with closing(Backend.open(real.UnsyncedDisk(), str(tmp_path / "db"))) as backend:
        assert backend.scan(b"rows", b"", None) == rows


def test_commit_prefetches_every_leaf_that_it_deletes_from(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(real, "fits_page_cache", lambda size_bytes: False)
    offsets = []
    prefetch = FileReads.prefetch
    monkeypatch.setattr(FileReads, "prefetch", lambda self, offset: offsets.append(offset) or prefetch(self, offset))
    keys = [b"%04d" % number for number in range(1200)]
    with closing(Backend.open(real.UnsyncedDisk(), str(tmp_path / "db"))) as backend:
        backend.create_bucket(b"rows")
        for key in keys:
            backend.put(b"rows", key, bytes(3000))
        backend.commit()
        offsets.clear()

        for key in keys[::4]:
            backend.delete(b"rows", key)
        backend.commit()

        assert len(set(offsets)) == len(offsets) == 300
        assert len(backend.scan(b"rows", b"", None)) == 900
