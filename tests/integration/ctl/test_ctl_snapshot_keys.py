"""`etcdutl snapshot get` and `ls`: keys out of a backup, without a server."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from balsad.server.env.real import RealDisk
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from tests.kit.balsadm.snapshot_files import make_db, make_snapshot

ETCDUTL = "import sys; sys.argv[0] = 'etcdutl'; from balsad.ctl.etcdutl import main; main()"


def etcdutl(*args: str) -> tuple[int, bytes, str]:
    result = subprocess.run([sys.executable, "-c", ETCDUTL, *args], capture_output=True, check=False)
    return result.returncode, result.stdout, result.stderr.decode()


def test_the_bytes_of_a_value(tmp_path: Path) -> None:
    path = str(make_snapshot(tmp_path / "s.db"))

    assert etcdutl("snapshot", "get", path, "key7") == (0, b"value 27", "")
    assert etcdutl("snapshot", "get", path, "key7", "--rev=20") == (0, b"value 17", "")


def test_a_deleted_key_is_there_at_an_older_revision(tmp_path: Path) -> None:
    path = str(make_snapshot(tmp_path / "s.db"))

    status, out, error = etcdutl("snapshot", "get", path, "key3")

    assert (status, out) == (1, b"")
    assert error.startswith(f'Error: {path} has no key "key3"')
    assert etcdutl("snapshot", "get", path, "key3", "--rev=31") == (0, b"value 23", "")


def test_keys_one_a_line(tmp_path: Path) -> None:
    path = str(make_snapshot(tmp_path / "s.db"))

    assert etcdutl("snapshot", "ls", path)[1].split() == [b"key%d" % number for number in range(10) if number != 3]
    assert etcdutl("snapshot", "ls", path, "key4") == (0, b"key4\n", "")
    assert etcdutl("snapshot", "ls", path, "other") == (0, b"", "")


def test_a_file_that_is_not_a_snapshot(tmp_path: Path) -> None:
    status, _, error = etcdutl("snapshot", "ls", str(tmp_path / "none.db"))

    assert (status, error) == (1, f"Error: stat {tmp_path}/none.db: no such file or directory\n")


def test_tables_are_those_of_the_release_that_wrote_the_file(tmp_path: Path) -> None:
    make_db(tmp_path / "db")
    assert etcdutl("hashkv", str(tmp_path / "db"), "-w", "table")[1].startswith(b"+---")
    backend = Backend.open(RealDisk(), str(tmp_path / "db"))
    schema.write_storage_version(backend, "3.7.0")
    backend.close()
    assert etcdutl("hashkv", str(tmp_path / "db"), "-w", "table")[1].startswith("┌───".encode())


def test_a_restore_without_a_data_dir_takes_the_members_name(tmp_path: Path) -> None:
    """As from 3.6 on."""
    path = make_snapshot(tmp_path / "s.db")
    command = [sys.executable, "-c", ETCDUTL, "snapshot", "restore", str(path)]
    assert subprocess.run(command, capture_output=True, check=False, cwd=tmp_path).returncode == 0
    assert (tmp_path / "default.etcd/member/snap/db").is_file()
