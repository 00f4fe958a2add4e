"""Damaged snapshots, foreign files in a target, and a full disk: each gets one sentence that names the cause."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.testing import Member
from tests.kit.balsadm.backup_kit import source_of
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.processes.sandbox import why_not

PAGE = 4096


@pytest.fixture(scope="module")
def etcd() -> Iterator[Member]:
    with Member() as member:
        for number in range(20):
            member.put(f"/app/{number:02}", f"value {number:02} " + "x" * 1000)
        yield member


@pytest.fixture
def snapshot(etcd: Member, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")
    (tmp_path / "clusters.toml").write_text(f'[clusters.prod]\nendpoints = ["{etcd.endpoint}"]\n')
    with source_of([etcd.endpoint]) as source:
        source.save(source.choose(), str(tmp_path / "snapshot.db"))
    return tmp_path / "snapshot.db"


def test_a_damaged_value_in_a_snapshot_is_not_restored(etcd: Member, snapshot: Path) -> None:
    snapshot.write_bytes(snapshot.read_bytes().replace(b"value 07", b"vAlue 07"))

    for command in (("rollback", "/app/", "--to", f"file:{snapshot}"), ("restore", snapshot, "--prefix", "/app/")):
        assert balsadm("-w", "json", *command, "--yes").json["findings"][0]["id"] == "snapshot-damaged"
    assert etcd.get("/app/07").startswith(b"value 07")

    os.truncate(snapshot, snapshot.stat().st_size - 32)
    assert balsadm("get", "/app/07", "--at", f"file:{snapshot}").out.startswith("vAlue 07")


@pytest.mark.parametrize("verb", ["ls", "history"])
def test_a_corrupt_page_is_reported(snapshot: Path, verb: str) -> None:
    pages = snapshot.read_bytes()[:-32]
    parts = (pages[at : at + PAGE] for at in range(0, len(pages), PAGE))
    snapshot.write_bytes(b"".join(bytes(PAGE) if b"value 00" in page else page for page in parts))
    result = balsadm(verb, "/app/00", "--at", f"file:{snapshot}")

    assert (result.code, " is broken: " in result.error) == (2, True)


def test_an_empty_snapshot_is_reported_as_empty(snapshot: Path) -> None:
    snapshot.write_bytes(b"")
    assert "it is empty" in balsadm("ls", "--at", f"file:{snapshot}").error


@pytest.mark.parametrize("age", ["infd", "nand", "9999999999d"])
def test_an_unbounded_duration_is_refused(snapshot: Path, age: str) -> None:
    assert balsadm("backup", "list", "--max-age", age).code == 2


def test_file_system_directories_in_a_target_are_ignored(tmp_path: Path) -> None:
    """Only root may read `lost+found`, and `.snapshot` has a filer's copies of everything."""
    for name in ("lost+found", ".snapshot"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "loop").symlink_to("loop")
    assert DirectoryTarget(str(tmp_path)).list() == []


def test_a_partial_upload_of_a_killed_run_is_removed_with_its_backup(tmp_path: Path) -> None:
    target = DirectoryTarget(str(tmp_path))
    for directory, time in (("old", (0, 0)), ("written", None)):
        target.put_new(f"{directory}/part-0001", b"whole")
        (tmp_path / directory / ".aside-1").write_bytes(b"half")
        os.utime(tmp_path / directory / ".aside-1", time)
    target.delete(["old/part-0001", "written/part-0001"])

    assert [path.name for path in tmp_path.iterdir()] == ["written"]


@pytest.mark.slow
def test_a_full_disk_is_not_taken_for_a_bad_snapshot(snapshot: Path, tmp_path: Path) -> None:
    directory = tmp_path / "small"
    directory.mkdir()
    size = snapshot.stat().st_size * 3 // 2
    script = f'mount -t tmpfs -o size={size} tmpfs {directory} && BALSAD_STATE_DIR={directory} exec "$@"'
    program = [sys.executable, "-P", "-c", "from balsad.balsadm.cli import main; main()"]
    command = [*program, "backup", "run", "--target", tmp_path / "target"]
    if why_not():
        pytest.skip(why_not())
    done = subprocess.run(["unshare", "--mount", "sh", "-c", script, "sh", *command], capture_output=True, text=True)

    assert "Not enough disk space" in done.stderr
