"""`balsadm recover` is killed in every step and continues with `recover resume`."""

from __future__ import annotations

import itertools
import shutil
from pathlib import Path

import pytest

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.recover_load import keys_of
from tests.kit.hosts.recover_hosts import Hosts, operated
from tests.kit.processes.balsadm_runs import kill_in_step, run_until_killed
from tests.kit.processes.variants import soak
from tests.kit.programs.killed_repair import MOMENTS

KINDS = ["mixed", *soak("balsad", "3.5", "3.7", release=False)]


def member_lost(cluster: Hosts) -> list[str]:
    cluster[1].kill()
    shutil.rmtree(cluster[1].data_dir / "member")
    return ["member", "m2"]


def quorum_lost(cluster: Hosts) -> list[str]:
    for host in cluster.hosts:
        host.kill()
    shutil.rmtree(cluster[1].data_dir / "member")
    return ["quorum"]


def no_space(cluster: Hosts) -> list[str]:
    return ["space"]


@pytest.mark.soak
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("disaster", [member_lost, quorum_lost, no_space])
def test_a_repair_killed_in_every_step_resumes(
    kind: str, disaster: object, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with operated(tmp_path, kind, monkeypatch) as cluster:
        for number in range(20):
            cluster.put(f"load/{number}", "kept")
        command = first = [*disaster(cluster), "--yes"]
        codes = []
        for number in itertools.count(1):
            for moment in MOMENTS:
                done = run_until_killed(number, moment, "recover", *command)
                codes.append(done.returncode)
                assert done.returncode in (0, -9), f"{number}, {moment}: {done.stderr}{cluster.logs()}"
                if done.returncode == 0:
                    break
                command = ["resume"] if number % 2 else first
            if codes[-1] == 0:
                break

        assert codes.count(-9) >= 4
        assert len(keys_of(cluster)) == 20
        assert len(cluster.hashes()) == 1


def kill_before_the_stop_and_damage_the_copies(directory: Path, *command: str) -> None:
    kill_in_step(2, "before", "recover", *command, "--yes")
    staged = list(directory.glob("**/repair.*/db.*"))
    local = list(directory.glob("**/repairs/*/new.db"))
    assert staged and local
    for path in (*staged, *local):
        with path.open("r+b") as file:
            file.seek(path.stat().st_size // 2)
            file.write(b"damage")


@pytest.mark.long
def test_a_resume_makes_damaged_copies_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "3.6", monkeypatch) as cluster:
        cluster.put("load/1", "kept")
        kill_before_the_stop_and_damage_the_copies(tmp_path, "reset")

        done = balsadm("recover", "resume", "--yes")

        assert done.code == 0, done.error
        cluster.wait()
        assert len(keys_of(cluster)) == 1


def test_the_same_command_resumes_an_interrupted_repair(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "balsad", monkeypatch, size=1):
        kill_in_step(3, "before", "recover", "space", "--yes")

        status = balsadm("status", "-w", "json")
        other = balsadm("recover", "reset", "--yes")
        dry_run = balsadm("recover", "space", "--dry-run")
        done = balsadm("recover", "space", "--yes")

        assert [finding["id"] for finding in status.json["findings"]] == ["repair-unfinished", "no-backup"]
        assert (other.code, dry_run.code, done.code) == (3, 3, 0), done.error
        assert done.out.startswith("Resuming repair ")
        assert balsadm("recover", "resume").out == "No repair was interrupted. Nothing to do.\n"
