"""balsadm on a database of several GiB: each command stays within its memory bound.

BALSAD_SIZE_GIB (8) is the size of the database; four times as much disk space is needed. `recover member` gets a
third of that size, because it needs nine copies. With `-s`, each command prints its duration, CPU time and peak
anonymous memory. To save the filling, BALSAD_SIZE_DATA may name a data dir that `kubeload` has filled to that size.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from bench.harness.cpu import cpu_seconds, memory_mib
from tests.kit.clients import kubeload
from tests.kit.clients.v3 import connect
from tests.kit.hosts.recover_hosts import operated
from tests.kit.processes.servers import balsad, start
from tests.kit.waiting import wait_until

pytestmark = [
    pytest.mark.real,
    pytest.mark.long,
    pytest.mark.timeout(7200),
    pytest.mark.soak(release=False),
]

PODS = int(float(os.environ.get("BALSAD_SIZE_GIB", "8")) * kubeload.PODS_PER_GIB)
BALSADM = (sys.executable, "-P", "-c", "from balsad.balsadm.cli import main; main()")
QUOTA = f"--quota-backend-bytes={64 << 30}"
STEP_S = 1800.0
TEAM = "/registry/pods/team-007/"


class Commands:
    """Runs balsadm as processes, and records the peak anonymous memory of each with its children."""

    def __init__(self, directory: Path, *flags: str) -> None:
        self.peaks_mib: dict[str, float] = {}
        self._output = directory / "output"
        self._flags = flags

    @contextlib.contextmanager
    def running(self, name: str, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
        began, peak_mib, cpu_s = time.monotonic(), 0.0, 0.0
        finished = threading.Event()

        def sample() -> None:
            nonlocal peak_mib, cpu_s
            while not finished.wait(0.25):
                peak_mib = max(peak_mib, memory_mib([process.pid])[1])
                cpu_s = max(cpu_s, cpu_seconds([process.pid]))

        with (
            self._output.open("wb") as output,
            subprocess.Popen([*BALSADM, *self._flags, *arguments], stdout=output) as process,
        ):
            sampler = threading.Thread(target=sample)
            sampler.start()
            try:
                yield process
            finally:
                finished.set()
                sampler.join()
                process.kill()
        self.peaks_mib[name] = peak_mib
        measurements = {"seconds": time.monotonic() - began, "cpu_s": cpu_s, "peak_anon_mib": peak_mib}
        print(json.dumps({"command": name} | {key: round(value) for key, value in measurements.items()}), flush=True)

    def run(self, name: str, *arguments: str) -> str:
        """The standard output of a command that must succeed."""
        with self.running(name, *arguments) as process:
            assert process.wait(STEP_S) == 0, self._output.read_text()[-2000:]
        return self._output.read_text()

    def over_bound(self, keys: int) -> dict[str, float]:
        return {name: peak for name, peak in self.peaks_mib.items() if peak > 300 + 300 * keys / (1 << 20)}


def stored_revision(target: Path) -> int:
    """The last revision that the archiver has stored."""
    return max(timeline.reached for timeline in load_catalog(Archive(DirectoryTarget(str(target)))).timelines)


def test_backups_are_taken_read_and_restored(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    filled, target = os.environ.get("BALSAD_SIZE_DATA"), tmp_path / "target"
    target.mkdir()
    program = kubeload.build(tmp_path)
    flags = (QUOTA, "--force-new-cluster") if filled else (QUOTA,)
    with start(balsad(), Path(filled or tmp_path / "data"), *flags, healthy=False) as member:
        member.wait_healthy(STEP_S)
        load = kubeload.Kubeload(program, member.client_url, PODS)
        if not filled:
            load.fill()
        commands = Commands(tmp_path, f"--endpoints={member.client_url}")
        commands.run("backup run", "backup", "run", f"--target={target}")

        with commands.running("backup follow", "backup", "follow", f"--target={target}") as follow:
            with load.running("-rate=1000", "-list=0", "-compact=0"):
                time.sleep(10)
            with connect(member.address) as v3:
                revision = v3.put(f"{TEAM}stored".encode(), b"").header.revision
                wait_until(
                    lambda: stored_revision(target) >= revision, "all changes are stored", process=follow, interval_s=1
                )
                follow.terminate()
                follow.wait(STEP_S)
                v3.put(f"{TEAM}not-stored".encode(), b"")

        restored = tmp_path / "restored"
        commands.run("restore --to-dir", "restore", "latest", f"--target={target}", f"--to-dir={restored}")
        listed = commands.run("k8s ls, one namespace", "k8s", "ls", "pods", "-n", "team-007", f"--at=file:{restored}")
        assert (listed.count(" web-"), listed.count(" stored"), listed.count("not-stored")) == (PODS // 500, 1, 0)
        assert (
            commands.run("k8s ls, all pods", "k8s", "ls", "pods", "-A", f"--at=file:{restored}").count(" web-") == PODS
        )
        changes = json.loads(commands.run("diff, all keys", "-w", "json", "diff", "/", f"--from=file:{restored}"))
        assert changes["result"]["keys"] == [{"key": f"{TEAM}not-stored", "state": "added"}]
        shutil.rmtree(restored)

        commands.run("backup verify --restore-test", "backup", "verify", "--restore-test", f"--target={target}")

    assert not commands.over_bound(PODS)


def test_member_is_recovered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    program = kubeload.build(tmp_path)
    with operated(tmp_path, "balsad", monkeypatch, QUOTA) as cluster:
        kubeload.Kubeload(program, cluster.leader().client_url, PODS // 3).fill()
        dead = next(host for host in cluster.hosts if host is not cluster.leader())
        dead.kill()
        shutil.rmtree(dead.data_dir / "member" / "wal")
        commands = Commands(tmp_path)

        commands.run("recover member", "recover", "member", dead.name, "--yes")

        assert len(cluster.hashes()) == 1
    assert not commands.over_bound(PODS // 3)
