"""The audit log file never blocks the member, and reports dropped entries."""

from __future__ import annotations

import fcntl
import json
import logging
import os
from pathlib import Path

import pytest

from balsad.server.config.log_settings import Rotation
from balsad.server.observe.audit_file import AuditFile
from tests.kit.processes.running_server import wait_for


def entry(number: int) -> bytes:
    return b'{"n":%d}\n' % number


def errors(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno == logging.ERROR]


def test_lines_are_written_in_order_and_none_is_left_behind(tmp_path: Path) -> None:
    path = tmp_path / "new directory" / "audit.log"
    file = AuditFile(str(path), Rotation())
    for number in range(1000):
        file.write(entry(2 * number) + entry(2 * number + 1), 2)
    file.close()
    assert path.read_bytes() == b"".join(map(entry, range(2000)))
    assert path.stat().st_mode & 0o777 == 0o600


def test_a_full_disk_is_reported_once_and_lost_lines_are_counted(caplog: pytest.LogCaptureFixture) -> None:
    file = AuditFile("/dev/full", Rotation(), waiting_max=100)
    for number in range(10):
        file.write(entry(number) * 5, 5)
    wait_for(lambda: bool(errors(caplog)))
    file.close()
    assert file.lost.value == 40  # two of the ten, of 45 bytes each, waited
    assert [text for text in errors(caplog) if "cannot write the audit log" in text] == [
        "cannot write the audit log; the member continues, and entries may be lost"
    ]


def test_a_stalled_disk_does_not_block_and_missing_lines_are_marked(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """An unread pipe simulates a stalled disk."""
    path = tmp_path / "pipe"
    os.mkfifo(path)
    reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    room = fcntl.fcntl(reader, fcntl.F_SETPIPE_SZ, 4096)
    file = AuditFile(str(path), Rotation(), waiting_max=4 * room)
    given = 0
    while not file.lost.value:
        file.write(entry(given), 1)
        given += 1
    file.write(entry(-1), 1)
    lost = int(file.lost.value)
    assert len(errors(caplog)) == 1

    found = b""

    def read() -> bool:
        nonlocal found
        try:
            found += os.read(reader, 1 << 20)
        except BlockingIOError:
            pass
        return found.endswith(entry(given - 2))

    wait_for(read)
    file.write(entry(-2), 1)
    file.close()
    found += os.read(reader, 1 << 20)
    os.close(reader)
    lines = [json.loads(line) for line in found.splitlines()]
    assert [line["n"] for line in lines[:-2]] == list(range(given - 1))
    assert lines[-2]["lost"] == lost == 2
    assert lines[-1] == {"n": -2}


def test_files_are_rotated_by_size_and_their_number_is_limited(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    file = AuditFile(str(path), Rotation(max_size_mb=1, max_backups=2, compress=True))
    line = b'{"x":"%b"}\n' % (b"y" * 990)
    for _ in range(5):
        file.write(line * 1000, 1000)
        # The file is missing for a moment during a rotation, so its size is read only after the write.
        wait_for(lambda: file.waiting == 0)
        assert path.stat().st_size > 900_000
    file.close()
    wait_for(lambda: len(list(tmp_path.glob("audit-*.gz"))) == 2 and len(list(tmp_path.iterdir())) == 3)
