"""The log lines that report the cluster version, which scripts and the tests of etcd 3.4 wait for."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.kit.clients.v3 import connect
from tests.kit.processes.servers import Member, Program, balsad, real, start
from tests.kit.waiting import wait_until

LINES = ("set initial cluster version", "enabled capabilities for version", "starting etcd server")


def told(member: Member) -> list[tuple[str, str]]:
    entries: list[tuple[str, str]] = []
    for line in member.log_path.read_text("utf-8", "replace").splitlines(keepends=True):
        if line.startswith("{") and line.endswith("\n"):  # the last one may be under way
            entry = json.loads(line)
            if entry["msg"] in LINES:
                entries.append((entry["msg"], entry["cluster-version"]))
    return entries


@pytest.mark.parametrize("who", [balsad, real], ids=["ours", "theirs"])
def test_the_cluster_version_is_logged_when_set_and_at_startup(who: Callable[[], Program], tmp_path: Path) -> None:
    flags = ("--snapshot-count=5",)
    with start(who(), tmp_path / "data", *flags) as member:
        first = wait_until(lambda: len(lines := told(member)) >= len(LINES) and lines, member.logs, interval_s=0.01)
        snap_dir = tmp_path / "data" / "member" / "snap"

        def has_snapshot_with_version() -> bool:
            """The newest file does not count, because the WAL may not have its record yet."""
            return any(b"/0/version" in path.read_bytes() for path in sorted(snap_dir.glob("*.snap"))[-2:-1])

        with connect(member.address) as v3:
            wait_until(lambda: v3.put(b"a", b"b") and has_snapshot_with_version(), member.logs, interval_s=0.01)
    with start(who(), tmp_path / "data", *flags) as member:
        again = told(member)
    set_, enabled, starting = LINES
    assert first == [(starting, "to_be_decided"), (set_, "3.5"), (enabled, "3.5")]
    # The second start appends to the same log file, and reads the version from the snapshot.
    assert again[len(first) :][:2] == [(enabled, "3.5"), (starting, "3.5")]
