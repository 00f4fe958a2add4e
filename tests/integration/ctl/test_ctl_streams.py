"""Programs started with closed standard streams, as by `2>&-` in a backup script."""

from __future__ import annotations

import itertools
import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.balsadm.snapshot_files import make_snapshot

CLOSED = [closed for count in (1, 2, 3) for closed in itertools.combinations((0, 1, 2), count)]


def run_without(closed: tuple[int, ...], code: str, *arguments: str) -> int:
    """Run Python code whose standard streams `closed` are closed before Python starts."""
    redirections = " ".join(f"{number}>&-" for number in closed)
    command = ["sh", "-c", f'exec "$@" {redirections}', "sh", sys.executable, "-c", code, *arguments]
    return subprocess.run(command, capture_output=True).returncode


@pytest.mark.parametrize("closed", CLOSED, ids=str)
def test_no_file_takes_the_place_of_a_closed_stream(tmp_path: Path, closed: tuple[int, ...]) -> None:
    code = """import balsad, json, os, sys
with open(sys.argv[1], "w") as found:
    print("printed")
    print("said", file=sys.stderr, flush=True)
    json.dump([found.fileno() > 2, [os.readlink(f"/proc/self/fd/{number}") for number in range(3)]], found)
"""
    status = run_without(closed, code, str(tmp_path / "found"))

    is_above, targets = json.loads((tmp_path / "found").read_text())
    assert (status, is_above) == (0, True)
    assert [targets[number] for number in closed] == ["/dev/null"] * len(closed)


def test_a_restore_without_standard_streams_writes_the_same_database(tmp_path: Path) -> None:
    snapshot = make_snapshot(tmp_path / "snapshot.db")
    code = "from balsad.ctl.etcdutl import main; main()"
    for closed in ((), (2,), (0, 1, 2)):
        directory = tmp_path / f"restored{len(closed)}"
        assert run_without(closed, code, "snapshot", "restore", str(snapshot), "--data-dir", str(directory)) == 0

    whole, without_errors, without_any = (
        (tmp_path / f"restored{count}/member/snap/db").read_bytes() for count in (0, 1, 3)
    )
    assert without_errors == whole
    assert without_any == whole
