"""Checks of a restore's source, and the files that are made from it."""

from __future__ import annotations

import gzip
import hashlib
import json
import shutil
import zipfile
from contextlib import closing
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.opening.snapshot_file import opened_snapshot
from balsad.balsadm.operations.member_data.db_metadata import members_and_zombies
from balsad.server.env.real import RealDisk
from balsad.server.offline.errors import OpsError
from balsad.server.offline.restore import RestoreOptions, snapshot_restore
from balsad.server.raft.messages import ConfState
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.damage import flip_byte, zero_pages
from tests.kit.balsadm.snapshot_files import make_db, make_snapshot


@pytest.fixture(autouse=True)
def environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))


def unpack_problem(path: Path) -> str:
    with pytest.raises(Problem) as caught, opened_snapshot(str(path)):
        pass
    return caught.value.id


def db_with_members(path: Path, names: list[str], voters: tuple[int, ...]) -> Path:
    make_db(path)
    with closing(Backend.open(RealDisk(), str(path))) as backend:
        for member_id, name in enumerate(names, 1):
            member = {"id": member_id, "name": name, "peerURLs": [f"http://127.0.0.1:{member_id}"]}
            backend.put(schema.MEMBERS, b"%x" % member_id, json.dumps(member).encode())
        schema.write_conf_state(backend, ConfState(voters=voters))
    return path


def test_the_configuration_from_before_a_restore_makes_no_zombie(tmp_path: Path) -> None:
    """m3 was replaced and had the ID 9, until etcdutl gave it its first ID again."""
    source = db_with_members(tmp_path / "db", ["m1", "m2", "m3"], voters=(1, 2, 9))

    membership, zombies = members_and_zombies(str(source))

    assert (list(membership.names), zombies) == (["m1", "m2", "m3"], [])


def test_etcdutl_rejects_a_broken_page_under_a_valid_checksum(tmp_path: Path) -> None:
    path = tmp_path / "db"
    make_db(path, 500)
    zero_pages(path, b"value 250")
    path.write_bytes(path.read_bytes() + hashlib.sha256(path.read_bytes()).digest())

    with pytest.raises(OpsError):
        snapshot_restore(RestoreOptions(snapshot_path=str(path), data_dir=str(tmp_path / "data")))

    assert not (tmp_path / "data").exists()


def test_the_checksum_is_checked_inside_an_archive(tmp_path: Path) -> None:
    snapshot = make_snapshot(tmp_path / "snapshot.db")
    flip_byte(snapshot, b"value 21")
    (tmp_path / "packed").write_bytes(gzip.compress(snapshot.read_bytes()))
    assert unpack_problem(tmp_path / "packed") == "snapshot-damaged"


def test_content_that_is_no_snapshot_is_not_unpacked(tmp_path: Path) -> None:
    # Unpacking it to its end would report the truncation instead.
    (tmp_path / "packed").write_bytes(gzip.compress(bytes(16 << 20), 1)[:-20])
    assert unpack_problem(tmp_path / "packed") == "no-db-file"


def test_an_unsupported_zip_method_is_reported(tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "packed", "w") as archive:
        archive.writestr("db", b"x")
    data = bytearray((tmp_path / "packed").read_bytes())
    data[data.index(b"PK\x01\x02") + 10] = 9  # Deflate64
    (tmp_path / "packed").write_bytes(data)
    assert unpack_problem(tmp_path / "packed") == "snapshot-unpack"


def test_a_full_disk_is_noticed_before_anything_is_written(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    snapshot = make_snapshot(tmp_path / "snapshot.db")
    (tmp_path / "packed").write_bytes(gzip.compress(snapshot.read_bytes()))
    full = shutil.disk_usage(tmp_path)._replace(free=1 << 20)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: full)

    done = balsadm("restore", snapshot, "--to-dir", tmp_path / "data", "-w", "json")

    assert (done.code, done.json["findings"][-1]["id"]) == (3, "disk-space")
    assert unpack_problem(tmp_path / "packed") == "disk-space"


@pytest.mark.long
def test_printed_archives_are_private_and_leave_out_zombies(tmp_path: Path) -> None:
    source = db_with_members(tmp_path / "db", ["real", "zombie"], voters=(1,))
    (tmp_path / "out").mkdir(mode=0o755)

    done = balsadm("restore", source, "--print", tmp_path / "out", "-w", "json")

    assert done.json["result"]["members"] == ["real"], done.error
    assert [(finding["id"], finding["about"]) for finding in done.json["findings"]] == [("zombie-left-out", "zombie")]
    assert (tmp_path / "out/real.tar.gz").stat().st_mode & 0o777 == 0o600


def test_members_with_one_name_are_refused(tmp_path: Path) -> None:
    source = db_with_members(tmp_path / "db", ["m1", "m1"], voters=(1, 2))
    done = balsadm("restore", source, "--print", tmp_path / "out", "-w", "json")
    assert (done.code, done.json["findings"][-1]["id"]) == (3, "duplicate-members")


@pytest.mark.parametrize("command", ["get", "history"])
def test_suggested_commands_quote_the_key(command: str, tmp_path: Path) -> None:
    snapshot = make_snapshot(tmp_path / "snapshot.db")
    done = balsadm(command, "a;touch x", "--at", f"file:{snapshot}", "-w", "json")
    assert done.json["findings"][-1]["facts"]["quoted"] == "'a;touch x'"
