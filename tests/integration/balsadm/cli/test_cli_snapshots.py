"""Snapshots of `etcdctl snapshot save` in a directory, a bucket or on an SFTP server: list, verify and restore."""

import gzip
import os
import subprocess
import sys
import tarfile
import time
from pathlib import Path

import pytest

from balsad.balsadm.backup.targets import open_target
from balsad.balsadm.config.cluster_file import toml_of
from balsad.testing import Member
from tests.kit.balsadm.backup_places import PLACES
from tests.kit.balsadm.balsadm_kit import balsadm


@pytest.fixture(scope="module")
def snapshot(tmp_path_factory):
    path = tmp_path_factory.mktemp("snapshot") / "snapshot.db"
    with Member() as member:
        member.put("/app/a", "the value")
        etcdctl = Path(sys.executable).with_name("etcdctl")
        subprocess.run([etcdctl, "--endpoints", member.endpoint, "snapshot", "save", path], check=True)
    return path.read_bytes()


@pytest.fixture(autouse=True)
def config(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    return tmp_path / "clusters.toml"


def run(*words, code=0):
    answer = balsadm("-w", "json", *words)
    assert answer.code == code, answer.out + answer.error
    return answer.json


@pytest.mark.long
@pytest.mark.parametrize("place", ["directory", "s3", "sftp"])
def test_snapshots_are_listed_verified_and_restored(place, snapshot, config, tmp_path):
    good = {"2026/etcd-2026-12-18T15:00:00+00:00": snapshot, "nightly.db.gz": gzip.compress(snapshot)}
    bad = {"damaged.db": snapshot.replace(b"the value", b"THE VALUE"), "empty.db": b""}
    with PLACES[place](tmp_path) as (url, settings):
        config.write_text(toml_of("prod", {"endpoints": ["127.0.0.1:1"], "backup": {"target": url, **settings}}))
        target = open_target(url, settings, {})
        for name, data in {**good, **bad, "README": b"text" * 200, "next.db.part": snapshot}.items():
            target.put_new(name, data)
        before = target.list()

        assert {own["name"] for own in run("backup", "list")["result"]["snapshots"]} == {*good, *bad}
        for name in (next(iter(good)), f"{url}/nightly.db.gz"):
            result = run("backup", "verify", name)["result"]
            assert (result["drilled"], result["revision"], result["keys"]) == (True, 2, 1)
        (finding,) = run("backup", "verify", "damaged.db", code=1)["findings"]
        assert (finding["id"], finding["facts"]) == ("snapshot-damaged", {"path": f"{url}/damaged.db"})
        run("backup", "verify", "empty.db", code=1)
        assert run("restore", "latest", "--to-dir", tmp_path / "out", code=2)["findings"][0]["id"] == "only-snapshots"
        run("restore", "nightly.db.gz", "--to-dir", tmp_path / "out")
        assert target.list() == before
    assert run("get", "/app/a", "--at", f"file:{tmp_path}/out")["result"]["value"] == "the value"


def test_the_last_modified_snapshot_is_verified_even_if_a_failing_job_left_it_empty(snapshot, tmp_path):
    (tmp_path / "cron").mkdir()
    for number, (name, data) in enumerate({"b.db": snapshot, "a.db": b""}.items()):
        (tmp_path / "cron" / name).write_bytes(data)
        os.utime(tmp_path / "cron" / name, (number + 1, number + 1))
    (finding,) = run("backup", "verify", "--target", tmp_path / "cron", code=1)["findings"]

    assert finding["facts"]["path"] == f"{tmp_path}/cron/a.db"


@pytest.mark.parametrize("size", [9000, -10])
def test_a_truncated_snapshot_fails_its_check(size, snapshot, tmp_path):
    (tmp_path / "cut.db").write_bytes(snapshot[:size])
    run("backup", "verify", tmp_path / "cut.db", code=1)


@pytest.mark.parametrize(
    ("command", "flag"),
    [
        ("backup verify cron/a.db --identity key", "identity"),
        ("backup verify --target cron --identity key", "identity"),
        ("backup verify cron/a.db --target other", "target"),
        ("restore a.db --target cron --to-dir out --identity key", "identity"),
        ("restore local.db --target cron --to-dir out", "target"),
    ],
)
def test_a_flag_for_backups_is_ignored_with_a_file(command, flag, snapshot, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("cron").mkdir()
    for name in ("cron/a.db", "local.db"):
        Path(name).write_bytes(snapshot)
    answer = balsadm("--endpoints=127.0.0.1:1", *command.split())

    assert answer.code == 0, answer.error
    assert f"--{flag} has no effect" in answer.error


def test_a_cron_job_s_directory_is_understood(snapshot, tmp_path):
    (cron := tmp_path / "cron").mkdir()
    (cron / "20261225T020000Z").write_bytes(snapshot)
    (tmp_path / "ca.crt").write_text("a certificate")
    with tarfile.open(cron / "pki.tar.gz", "w:gz") as archive:
        archive.add(tmp_path / "ca.crt", "ca.crt")
    os.utime(cron / "20261225T020000Z", (time.time() - 7200,) * 2)
    flags = "--endpoints=127.0.0.1:1", f"--target={cron}"

    for name in ("20261225T020000Z", "latest"):
        assert run("backup", "verify", name, *flags)["result"]["name"].endswith("20261225T020000Z")
    run("backup", "list", "--max-age=3h", *flags)
    assert run("backup", "list", "--max-age=1h", *flags, code=1)["findings"][0]["id"] == "snapshot-old"
