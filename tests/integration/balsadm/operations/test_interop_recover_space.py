"""`balsadm recover space` makes a cluster that exceeded its quota writable again."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.balsadm.operations.space import operation as free_space
from balsad.client.sync import Client
from balsad.errors import NoSpaceError
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.recover_load import Load, keys_of
from tests.kit.hosts.recover_hosts import KINDS, operated


@pytest.mark.parametrize("kind", KINDS)
def test_a_full_cluster_accepts_writes_again(kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, kind, monkeypatch, "--quota-backend-bytes=4000000") as cluster:
        load = Load(cluster, writers=2, pause_s=0.01)
        with pytest.raises(NoSpaceError):
            for number in range(200):
                cluster.put(f"/jobs/old/{number % 5}", "x" * 100_000)

        dry_run = balsadm("recover", "space", "--dry-run")
        refused = balsadm("recover", "space")
        done = balsadm("recover", "space", "--yes", "-w", "json")

        assert (dry_run.code, refused.code, done.code) == (0, 3, 0), done.error + cluster.logs()
        assert "/jobs/old/" in dry_run.out and "compact" in dry_run.out
        result = done.json["result"]
        assert result["size_after"] < result["size_before"]
        assert [share["keys"] for share in result["shares"] if share["prefix"] == "/jobs/old/"] == [5]
        cluster.put("/jobs/new", "y" * 100_000)
        load.end()
        assert load.acknowledged <= keys_of(cluster)
        assert not load.went_back
        assert len(cluster.hashes()) == 1


@pytest.mark.long
def test_members_are_defragmented_and_keep_their_history(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "mixed", monkeypatch) as cluster:
        for _ in range(30):
            cluster.put("/jobs/old", "x" * 100_000)
        cluster.delete("/jobs/old")

        done = balsadm("recover", "space", "--keep", "all", "--yes", "-w", "json")

        assert done.code == 0, done.error + cluster.logs()
        assert done.json["result"]["done"] == ["defragment", "clear-alarm"]
        assert balsadm("get", "/jobs/old", "--at", "20").code == 0
        assert len(cluster.hashes()) == 1


def test_live_keys_must_be_deleted_before_space_can_be_recovered(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After the delete, the same command frees the space."""
    with operated(tmp_path, "3.6", monkeypatch, size=1) as cluster:
        for number in range(30):
            cluster.put(f"/jobs/{number}", "x" * 100_000)
        (host,) = cluster.hosts
        host.kill()
        host.flags = ["--quota-backend-bytes=2000000"]
        host.write_script(f"{host.name}={host.peer_url}")
        host.start()
        cluster.leader()  # `wait` needs a write, which exceeds the quota

        full = balsadm("recover", "space", "--yes")
        cluster.delete("/jobs/")
        done = balsadm("recover", "space", "--yes")

        assert (full.code, done.code) == (1, 0), full.error + done.error
        assert "Delete keys" in full.error
        cluster.put("/jobs/new", "y" * 100_000)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """The data dir of m1."""
    directory = tmp_path / "m1"
    directory.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=300m", "tmpfs", directory], capture_output=True).returncode:
        pytest.skip("needs root")
    yield directory
    subprocess.run(["umount", "--lazy", directory], check=True)


@pytest.mark.long
def test_a_defragmentation_never_leaves_the_disk_full(
    tmp_path: Path, small_disk: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fill() -> None:
        with open(small_disk / "other", "wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(small_disk).free - 2_000_000)

    with operated(tmp_path, "3.6", monkeypatch, size=1) as cluster:
        for number in range(8):
            cluster.put(f"/jobs/{number}", "x" * 750_000)
        with Client([cluster[0].client_url], timeout=60) as client:
            client.maintenance.defragment()  # commits, so that the file has stopped growing
        fill()
        refused = balsadm("recover", "space", "--yes", "-w", "json")
        (small_disk / "other").unlink()
        with monkeypatch.context() as patch:  # the disk fills after the last check
            patch.setattr(free_space, "transfer_leadership", lambda *_: fill())
            failed = balsadm("recover", "space", "--yes")
        copies = list(small_disk.glob("member/snap/db.tmp*"))
        (small_disk / "other").unlink()
        (small_disk / "member/snap/db.tmp.1").write_text("left by etcdctl defrag")
        resumed = balsadm("recover", "resume")

        assert (refused.code, refused.json["findings"][-1]["id"]) == (3, "defrag-space")
        assert (failed.code, copies) == (4, []), failed.error
        assert resumed.code == 0, resumed.error
        assert list(small_disk.glob("member/snap/db.tmp*")) == []


@pytest.mark.long
@pytest.mark.parametrize("keep", [[], ["--keep=all"]])
def test_automatic_compaction_is_advised_after_a_compaction_by_hand(
    keep: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with operated(tmp_path, "3.6", monkeypatch, "--quota-backend-bytes=2000000", size=1) as cluster:
        with pytest.raises(NoSpaceError):
            for _ in range(2000):
                cluster.put("/jobs/old", "x" * 100_000)
        with Client([cluster[0].client_url], timeout=60) as client:
            client.kv.compact(client.kv.get("/jobs/old").header.revision, physical=True)

        done = balsadm("recover", "space", "--yes", *keep)

        assert done.code == 0, done.error
        assert "--set auto-compaction-retention=1h" in done.out
