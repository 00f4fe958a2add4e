"""`balsadm recover --print` writes a script and an archive for each host that balsadm cannot reach."""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.recover_load import keys_of
from tests.kit.hosts.recover_hosts import Host, operated
from tests.kit.processes.servers import HeldPort, balsad, start


def carry(directory: Path, hosts: Sequence[Host]) -> None:
    """What the last lines tell to do."""
    for verb in ("stop", "start"):
        for host in hosts:
            subprocess.run(["sh", directory / f"{host.name}.sh", verb], check=True, capture_output=True)


@pytest.mark.soak
def test_printed_repair_scripts_work_when_run_manually(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "3.7", monkeypatch) as cluster:
        for number in range(20):
            cluster.put(f"load/{number}", "kept")
        dead = cluster[1]
        dead.kill()
        shutil.rmtree(dead.data_dir / "member")

        replaced = balsadm("recover", "member", "m2", "--print", tmp_path / "one", "--yes")

        assert replaced.code == 0, replaced.error
        carry(tmp_path / "one", [dead])
        (advised,) = re.findall(r"`([^`]* alarm list)`", replaced.out)
        subprocess.run(advised, shell=True, check=True, timeout=60)
        cluster.wait()
        assert len(cluster.hashes()) == 1

        for host in cluster.hosts:
            host.kill()
        shutil.copytree(cluster[0].data_dir, tmp_path / "copy")
        rebuilt = balsadm("recover", "quorum", "--from", tmp_path / "copy", "--print", tmp_path / "all")

        assert rebuilt.code == 0, rebuilt.error
        carry(tmp_path / "all", cluster.hosts)
        cluster.wait()
        assert len(keys_of(cluster)) == 20
        assert len(cluster.hashes()) == 1


@pytest.mark.long
@pytest.mark.slow
def test_printed_data_has_the_peer_url_that_changed_after_the_backup(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    port = HeldPort()
    moved = f"http://127.0.0.1:{port.number}"
    unstarted = f"https://127.0.0.1:{port.number}"
    with start(balsad(), tmp_path / "data") as member:
        member.etcdctl("snapshot", "save", str(tmp_path / "backup.db"))
        member_id = member.etcdctl("member", "list").partition(",")[0]
        member.etcdctl("member", "update", member_id, f"--peer-urls={moved}")
        assert balsadm("cluster", "add", "prod", f"--endpoints={member.client_url}").code == 0
        member.etcdctl("member", "add", "new", "--learner", f"--peer-urls={unstarted}")

        running = balsadm("restore", tmp_path / "backup.db", "--print", tmp_path / "running")
    stopped = balsadm("restore", tmp_path / "backup.db", "--print", tmp_path / "stopped")
    port.release()

    assert moved in running.out, running.error
    assert unstarted not in running.out
    assert moved in stopped.out, stopped.error
