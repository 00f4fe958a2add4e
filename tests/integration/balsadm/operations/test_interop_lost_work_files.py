"""The files beside a journal are empty, cut off or missing, as a power cut leaves those of release 0.6.0."""

import os
import shlex
import shutil

import pytest

from balsad.balsadm.base.timing import TIMING
from tests.integration.balsadm.operations.test_interop_recover_quorum import wait_until_members_are_stored
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.recover_load import keys_of
from tests.kit.hosts.recover_hosts import operated
from tests.kit.processes.balsadm_runs import kill_in_step
from tests.kit.processes.variants import soak

pytestmark = [pytest.mark.slow, pytest.mark.long]
DAMAGES = {
    "empty": lambda path: os.truncate(path, 0),
    "cut": lambda path: os.truncate(path, min(path.stat().st_size // 2, 10_000)),
    "missing": os.unlink,
}


def kill_before_step(number, *command):
    kill_in_step(number, "before", *command, "--yes")


def damage_work_files(cluster, damage, pattern="**/*"):
    paths = [path for path in cluster.state.glob(f"repairs/2*/{pattern}") if path.is_file()]
    paths = [path for path in paths if path.name != "journal.jsonl"]
    assert paths
    for path in paths:
        DAMAGES[damage](path)


def lose(host):
    host.kill()
    shutil.rmtree(host.data_dir / "member")


@pytest.mark.parametrize(
    ("small_data_mib", "step", "damage", "pattern"),
    [
        (0, 6, "empty", "**/*"),
        *soak(
            *((0, step, damage, "**/*") for step in (1, 3, 7) for damage in DAMAGES),
            *((64, step, damage, "**/*") for step in (1, 6) for damage in DAMAGES),
            *((0, 6, "cut", pattern) for pattern in ("*.patch", "*.tar.gz", "*/*.json", "**/*.wal", "balsad-*")),
            *((64, 6, damage, pattern) for pattern in ("new.db", "**/snap/db", "**/*.wal") for damage in DAMAGES),
        ),
    ],
)
def test_a_rebuild_makes_them_again(small_data_mib, step, damage, pattern, tmp_path, monkeypatch):
    monkeypatch.setattr(TIMING, "small_data_mib", small_data_mib)
    monkeypatch.setenv("BALSAD_TIMING", f"observe_s=0,small_data_mib={small_data_mib}")
    with operated(tmp_path, "3.6", monkeypatch, size=2) as cluster:
        cluster.put("load/1", "kept")
        wait_until_members_are_stored(cluster)
        lose(cluster[1])
        kill_before_step(step, "recover", "quorum")
        damage_work_files(cluster, damage, pattern)

        done = balsadm("recover", "--yes")

        assert done.code == 0, done.out + done.error
        assert (keys_of(cluster), sorted(cluster.listed())) == ({b"load/1"}, ["m1", "m2"])


@pytest.mark.parametrize("damage", ["cut", *soak("empty", "missing")])
def test_the_replacement_of_a_member_makes_its_archive_again(damage, tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch) as cluster:
        cluster.put("load/1", "kept")
        cluster[1].kill()
        kill_before_step(4, "recover", "member", "m2")
        damage_work_files(cluster, damage, "*.tar.gz")

        done = balsadm("recover", "--yes")

        assert done.code == 0, done.out + done.error
        assert len(cluster.hashes()) == 1


@pytest.mark.parametrize(
    ("command", "step", "damage"),
    [("restore", 3, "missing"), *soak(("restore", 1, "empty"), ("restore", 3, "cut"), ("space", 1, "empty"))],
)
def test_what_cannot_be_made_again_is_named_with_the_way_out(command, step, damage, tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch, size=1) as cluster:
        cluster.put("load/1", "kept")
        target = f"--target={tmp_path}/backups"
        assert balsadm("backup", "run", target, "--no-restore-test").code == 0
        kill_before_step(step, *(["restore", "latest", target] if command == "restore" else ["recover", "space"]))
        damage_work_files(cluster, damage)

        output = balsadm("recover", "--yes", "-w", "json").json

        assert output["findings"][-1]["id"] == "local-copy-damaged"
        for _ in ("abandon", "again"):
            done = balsadm(*shlex.split(output["next"][0])[1:], "--yes", "-w", "json")
            assert done.code == 0, done.out + done.error
            output = done.json
        assert keys_of(cluster) == {b"load/1"}
