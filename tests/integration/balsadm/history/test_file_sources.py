"""Files and data dirs as sources: all of their data is delivered, or the command says what is missing."""

from __future__ import annotations

import asyncio
import gzip
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.opening.snapshot_file import check_hash, opened_snapshot
from balsad.server.embed import open_member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.damage import flip_byte
from tests.kit.balsadm.snapshot_files import make_snapshot

DB = "member/snap/db"


@pytest.fixture(autouse=True)
def environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A data dir whose db has key=old, and whose WAL also has key=newer."""
    data = tmp_path_factory.mktemp("sources") / "data"

    async def put(value: bytes) -> None:
        async with open_member(str(data)) as client:
            await client.kv.put(b"key", value)
            await client.kv.put(b"other", b"x")

    asyncio.run(put(b"old"))
    old = (data / DB).read_bytes()
    asyncio.run(put(b"newer"))
    (data / DB).write_bytes(old)
    return data


@pytest.fixture
def data(original: Path, tmp_path: Path) -> Path:
    subprocess.run(["cp", "-a", "--sparse=always", original, tmp_path / "data"], check=True)
    return tmp_path / "data"


def archive_of(path: Path, *files: Path) -> Path:
    with tarfile.open(path, "w") as archive:
        for file in files:
            archive.add(file, file.name)
    return path


def test_the_wal_in_an_archive_is_applied(data: Path, tmp_path: Path) -> None:
    archive = archive_of(tmp_path / "data.tar", data)
    assert balsadm("get", "key", "--at", f"file:{archive}").out == "newer\n"


def test_the_wal_of_a_directory_that_a_repair_moved_aside_is_applied(data: Path, tmp_path: Path) -> None:
    aside = (data / "member").rename(data / "member.20261218-150000")
    assert balsadm("get", "key", "--at", f"file:{aside}").out == "newer\n"
    assert balsadm("restore", aside, "--to-dir", tmp_path / "new", "-w", "json").json["result"]["revision"] == 5


def test_the_wal_beside_a_named_db_file_is_applied(data: Path, tmp_path: Path) -> None:
    assert balsadm("get", "key", "--at", f"file:{data / DB}").out == "newer\n"
    assert balsadm("restore", data / DB, "--to-dir", tmp_path / "new", "-w", "json").json["result"]["revision"] == 5


def test_a_damaged_wal_is_reported_when_reading_and_refused_when_restoring(data: Path, tmp_path: Path) -> None:
    flip_byte(next(data.glob("member/wal/*.wal")), b"newer")
    read = balsadm("get", "key", "--at", f"file:{data}")
    assert (read.out, str(data) in read.error) == ("old\n", True)
    assert balsadm("restore", data, "--to-dir", tmp_path / "new").code == 3
    named = balsadm("restore", data / DB, "--to-dir", tmp_path / "new", "-w", "json").json
    assert (named["result"]["revision"], named["findings"][0]["id"]) == (3, "log-not-applied")


def test_the_data_dir_of_a_running_member_is_refused(data: Path, tmp_path: Path) -> None:
    async def restore_while_running() -> str:
        async with open_member(str(data)):
            done = await asyncio.to_thread(balsadm, "restore", data, "--to-dir", tmp_path / "new", "-w", "json")
        return done.json["findings"][-1]["id"]

    assert asyncio.run(restore_while_running()) == "runs-on-it"


@pytest.mark.parametrize("change", [-7, 1, 480])
def test_a_changed_length_does_not_disable_the_checksum(change: int, tmp_path: Path) -> None:
    path = make_snapshot(tmp_path / "snapshot.db")
    flip_byte(path, b"value 21")
    path.write_bytes(path.read_bytes()[:change] if change < 0 else path.read_bytes() + bytes(change))
    with pytest.raises(Problem) as caught:
        check_hash(str(path), "given")
    assert caught.value.id == "snapshot-length"


def test_an_intact_snapshot_may_be_followed_by_a_newline(tmp_path: Path) -> None:
    path = make_snapshot(tmp_path / "snapshot.db")
    path.write_bytes(path.read_bytes() + b"\n")
    assert balsadm("get", "key1", "--at", f"file:{path}").out == "value 21\n"


def test_an_archive_with_several_snapshots_is_refused(tmp_path: Path) -> None:
    first = make_snapshot(tmp_path / "monday.db")
    (tmp_path / "tuesday.gz").write_bytes(gzip.compress(first.read_bytes()))
    archive = archive_of(tmp_path / "all.tar", first, tmp_path / "tuesday.gz")
    with pytest.raises(Problem) as caught, opened_snapshot(str(archive)):
        pass
    assert caught.value.id == "snapshot-several-inside"


def test_another_archive_beside_the_snapshot_is_ignored(tmp_path: Path) -> None:
    snapshot = make_snapshot(tmp_path / "snapshot.db")
    (tmp_path / "pki").mkdir()
    bundle = Path(shutil.make_archive(str(tmp_path / "pki.bundle"), "gztar", tmp_path / "pki"))
    with opened_snapshot(str(archive_of(tmp_path / "all.tar", bundle, snapshot))) as plain:
        assert Path(plain).read_bytes() == snapshot.read_bytes()


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (("restore", ""), "empty-value"),
        (("restore", "latest", "--at", ""), "empty-value"),
        (("restore", "latest", "--only", ""), "empty-value"),
        (("restore", "latest", "--delete-new"), "flag-requires"),
        (("recover", "quorum", "--from", ""), "empty-value"),
        (("recover", "member", "m1", "--print", ""), "empty-value"),
        (("recover", "space", "--keep", ""), "empty-value"),
        (("rollback", "/app/", "--to", "backup:"), "empty-value"),
        (("rollback", "/app/", "--to", "0"), "rollback-when"),
        (("restore", "./missing/snapshot.db"), "unreadable"),
    ],
)
def test_a_command_line_mistake_does_not_select_a_default(arguments: tuple[str, ...], problem: str) -> None:
    done = balsadm(*arguments, "--endpoints", "http://127.0.0.1:1", "--yes", "-w", "json")
    assert (done.code, done.json["findings"][-1]["id"]) == (2, problem)
