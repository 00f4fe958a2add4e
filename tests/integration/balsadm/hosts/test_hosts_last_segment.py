"""A WAL arrives unchanged, but its reserved space is not transferred."""

import os
from pathlib import Path

import pytest

from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import configured_host
from balsad.balsadm.hosts.stored_copies import fetch_log, fetched

FIRST, LAST = (f"{number:016x}-{number:016x}.wal" for number in (0, 1))
SEGMENT_BYTES = 2_000_000


def write_log(data_dir, last):
    """The zeros are written, so that the files have no holes."""
    wal = data_dir / "member" / "wal"
    wal.mkdir(parents=True)
    (wal / FIRST).write_bytes(b"first")
    (wal / LAST).write_bytes(last.ljust(SEGMENT_BYTES, b"\0"))
    (wal / "0.tmp").write_bytes(bytes(SEGMENT_BYTES))
    os.utime(wal / LAST, (1000, 1000))
    return wal


def segments(wal):
    return {path.name: (path.read_bytes(), int(path.stat().st_mtime)) for path in wal.glob("*.wal")}


def host_work(data_dir):
    return HostWork(configured_host("m1", [], {"data-dir": str(data_dir)}), "")


@pytest.mark.parametrize("offset", [0, 65_535, 65_536, SEGMENT_BYTES - 1])
def test_a_byte_after_zeros_arrives_by_each_way_of_fetching(tmp_path, monkeypatch, offset):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    data_dir = tmp_path / "it's data"
    wal = write_log(data_dir, bytes(offset) + b"x")

    host_work(data_dir).fetch("wal", str(tmp_path / "log"))
    host_work(data_dir).fetch_data_dir(str(tmp_path / "whole"))
    fetch_log("", str(wal), str(tmp_path / "found"))

    with fetched("", str(data_dir)) as member:
        for copy in (tmp_path / "log", tmp_path / "whole/member/wal", tmp_path / "found", Path(member, "wal")):
            assert segments(copy) == segments(wal), copy


@pytest.mark.parametrize("below", ["wal", "."])
def test_reserved_space_is_not_transferred(tmp_path, below):
    write_log(tmp_path, b"entries")
    archive_blocks = []

    host_work(tmp_path).fetch(below, str(tmp_path / "copy"), archive_blocks.append)

    written_bytes = sum(path.stat().st_blocks * 512 for path in (tmp_path / "copy").rglob("*"))
    assert sum(archive_blocks) + written_bytes < SEGMENT_BYTES / 4
