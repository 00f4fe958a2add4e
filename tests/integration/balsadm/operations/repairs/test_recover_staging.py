"""A database reaches all hosts intact, or none of them has it."""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import nullcontext
from pathlib import Path
from random import Random

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts import placement, staging
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import HostFailed
from balsad.balsadm.operations.member_data.archives import packed
from balsad.balsadm.output.progress import ProgressMeter, showing_stages
from balsad.balsadm.texts import Texts
from tests.kit.hosts.toolboxes import use_toolbox

STAMP = "20260101-000000"
PAGES = Random(1).randbytes(3 << 20)
LOG = b"log" + bytes(5 << 20)


@pytest.fixture
def hosts(tmp_path: Path, monkeypatch) -> list[MemberHost]:
    (tmp_path / "bin").mkdir()
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    replace_program(tmp_path, "sync", ":")
    for name in ("m1", "m2"):
        (tmp_path / name / "member/snap").mkdir(parents=True)
        (tmp_path / name / "member/snap/db").write_text("old")
    return [MemberHost(name=name, data_dir=str(tmp_path / name)) for name in ("m1", "m2")]


@pytest.fixture
def db(tmp_path: Path) -> str:
    """A snapshot, which ends with a checksum."""
    (tmp_path / "db").write_bytes(PAGES + b"c" * 32)
    return str(tmp_path / "db")


def replace_program(root: Path, name: str, script: str) -> None:
    (root / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
    (root / "bin" / name).chmod(0o755)


def place(host: MemberHost, db: str) -> None:
    with packed(f"{db}.tar.gz", db, staging.identify(db)) as data_dir:
        os.mkdir(data_dir.wal)
        Path(data_dir.wal, "0-0.wal").write_bytes(LOG)
    placement.place(host, f"{db}.tar.gz", STAMP)


def require_nothing_staged(host: MemberHost, db: str) -> None:
    assert not list(Path(host.data_dir).glob("repair.*/db.*"))
    with pytest.raises(HostFailed):
        place(host, db)
    assert Path(host.data_dir, "member/snap/db").read_text() == "old"


@pytest.mark.parametrize("has_cksum", [True, False])
@pytest.mark.parametrize("tools", ["system", "uutils"])
def test_each_host_gets_the_pages_and_its_whole_log(has_cksum: bool, tools, hosts, db, tmp_path, monkeypatch) -> None:
    if tools != "system":
        use_toolbox(tools, tmp_path / "tools", monkeypatch)
    if not has_cksum:
        monkeypatch.setattr(shutil, "which", lambda _: None)

    staging.ensure_staged(hosts, STAMP, db, staging.identify(db))

    for host in hosts:
        assert Path(host.data_dir, "member/snap/db").read_text() == "old"
        place(host, db)
        assert Path(host.data_dir, "member/snap/db").read_bytes() == PAGES
        assert Path(host.data_dir, "member/snap/db").stat().st_mode & 0o777 == 0o600
        assert Path(host.data_dir, "member/wal/0-0.wal").read_bytes() == LOG
        assert sorted(os.listdir(host.data_dir)) == ["member", f"member.{STAMP}"]


def test_the_file_is_read_once_for_all_hosts_and_not_sent_again(hosts, db: str) -> None:
    db_id, meters = staging.identify(db), []

    def display(text_id: str, total_bytes: int):
        meters.append(ProgressMeter(text_id, total_bytes, Texts("en"), None))
        return nullcontext(meters[-1])

    with showing_stages(display):
        for _ in range(2):
            staging.ensure_staged(hosts, STAMP, db, db_id)

    assert [(meter.done_bytes, meter.total_bytes) for meter in meters] == [(len(PAGES) + 32,) * 2]


@pytest.mark.parametrize("has_cksum", [True, False])
@pytest.mark.parametrize("damaged", ["db.*", "checksum"])
def test_a_copy_that_was_damaged_on_its_host_is_sent_again(
    damaged: str, has_cksum: bool, hosts, db: str, monkeypatch
) -> None:
    if not has_cksum:
        monkeypatch.setattr(shutil, "which", lambda _: None)
    staging.ensure_staged(hosts, STAMP, db, staging.identify(db))
    (path,) = Path(hosts[0].data_dir).glob(f"repair.*/{damaged}")
    path.write_bytes(path.read_bytes()[::-1])

    with staging.uploading(hosts, STAMP, staging.identify(db)) as upload:
        assert upload.hosts == hosts[:1]
    staging.ensure_staged(hosts, STAMP, db, staging.identify(db))

    place(hosts[0], db)
    assert Path(hosts[0].data_dir, "member/snap/db").read_bytes() == PAGES


def test_a_local_file_that_is_missing_is_reported_like_a_damaged_one(hosts, db: str) -> None:
    with pytest.raises(Problem, match="local-copy-damaged"):
        staging.ensure_staged(hosts, STAMP, f"{db}.missing", staging.identify(db))


def test_a_local_file_that_has_changed_is_not_staged(hosts, db: str) -> None:
    db_id = staging.identify(db)
    Path(db).write_bytes(PAGES + b"d" * 32)

    with pytest.raises(Problem, match="local-copy-damaged"):
        staging.ensure_staged(hosts, STAMP, db, db_id)

    require_nothing_staged(hosts[0], db)


@pytest.mark.parametrize(
    ("damage", "problem"),
    [("tr a b", "transfer-damaged"), ("head -c 1048576", "transfer-damaged"), ("false", "host-failed")],
)
def test_a_damaged_transfer_is_not_staged(damage: str, problem: str, hosts, db: str, tmp_path: Path) -> None:
    receives_db = "case $(readlink /proc/$$/fd/1) in */db.part-*) true ;; *) false ;; esac"
    replace_program(tmp_path, "cat", f'if {receives_db}; then exec {damage}; fi; exec {shutil.which("cat")} "$@"')

    with pytest.raises(Problem, match=problem):
        staging.ensure_staged(hosts, STAMP, db, staging.identify(db))

    for host in hosts:
        require_nothing_staged(host, db)


def test_renames_beside_the_placed_db_are_synchronous_where_the_file_system_allows_it(hosts, db, tmp_path) -> None:
    def attributes(path: Path) -> str:
        return subprocess.run(["sh", "-c", 'lsattr -d "$0"', path], capture_output=True, text=True).stdout[:22]

    (probe := tmp_path / "probe").mkdir()
    subprocess.run(["sh", "-c", 'chattr +D "$0"', probe], capture_output=True)
    staging.ensure_staged(hosts, STAMP, db, staging.identify(db))

    place(hosts[0], db)

    assert ("D" in attributes(Path(hosts[0].data_dir, "member/snap"))) == ("D" in attributes(probe))
