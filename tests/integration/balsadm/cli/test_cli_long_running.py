"""Long-running commands continue after a transient failure of the cluster, the target or the local disk."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from balsad.balsadm.backup.configuration.spool import Spool
from balsad.balsadm.backup.members.source import SourceMember
from balsad.balsadm.cli.app import run
from balsad.ctl.console import Console
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm

pytestmark = pytest.mark.slow
EVERY = ("backup", "run", "--every", "1s", "--no-restore-test", "--command-timeout", "5s")


@pytest.fixture
def etcd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Member]:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")
    with Member() as member:
        settings = f'target = "{tmp_path}/target"\nmetrics-file = "{tmp_path}/backup.prom"'
        text = f'[clusters.prod]\nendpoints = ["{member.endpoint}"]\n[clusters.prod.backup]\n{settings}\n'
        (tmp_path / "clusters.toml").write_text(text)
        yield member


def after_first_round(monkeypatch: pytest.MonkeyPatch, fix: Callable[[], object]) -> None:
    """`fix` runs in place of the first pause, and Ctrl-C comes in the second."""
    real, steps = time.sleep, [fix]

    def sleep(seconds: float) -> None:
        if sys._getframe(1).f_globals["__name__"] != "balsad.balsadm.cli.backup.backups":
            real(seconds)
        elif steps:
            steps.pop()()
        else:
            raise KeyboardInterrupt

    monkeypatch.setattr(time, "sleep", sleep)


def backups_in(directory: Path) -> int:
    return len(list(directory.glob("target/*/manifest.json")))


def test_periodic_backup_survives_a_member_that_exits_before_its_snapshot(
    etcd: Member, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    save, numbers = SourceMember.save, []

    def vanish(*args: object) -> str:
        monkeypatch.setattr(SourceMember, "save", save)
        etcd.kill()
        return save(*args)

    monkeypatch.setattr(SourceMember, "save", vanish)
    after_first_round(monkeypatch, lambda: (numbers.append((tmp_path / "backup.prom").read_text()), etcd.start()))
    result = balsadm(*EVERY)

    assert backups_in(tmp_path) == 1, result.error
    assert 'balsad_backup_last_run_success{cluster="prod"} 0' in numbers[0]


def test_periodic_backup_survives_a_full_spool(etcd: Member, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as full:
        full.setattr(Spool, "record_part", lambda *_: Path("/dev/full").write_text("x"))
        after_first_round(monkeypatch, full.undo)
        result = balsadm(*EVERY)

    assert "no space left on device" in result.error
    assert backups_in(tmp_path) == 1


def test_periodic_backup_survives_a_log_on_a_full_disk(
    etcd: Member, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    after_first_round(monkeypatch, lambda: None)
    with open("/dev/full", "wb") as log:
        code = run(Console(log.fileno(), log.fileno()), list(EVERY))

    assert (code, backups_in(tmp_path) >= 1) == (4, True)


def test_periodic_backup_rereads_the_cluster_file(
    etcd: Member, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A repair may move the members; it notes their addresses there."""
    path = tmp_path / "clusters.toml"
    moved = path.read_text()
    path.write_text(moved.replace("endpoints", "# endpoints"))
    after_first_round(monkeypatch, lambda: path.write_text(moved))
    balsadm(*EVERY)

    assert backups_in(tmp_path) == 1


def test_follow_waits_for_a_cluster_that_is_unreachable_at_startup(etcd: Member, tmp_path: Path) -> None:
    etcd.stop()
    program = [sys.executable, "-P", "-c", "from balsad.balsadm.cli import main; main()"]
    command = [*program, "backup", "follow", "--command-timeout", "200ms"]
    with subprocess.Popen(
        command, stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, start_new_session=True, text=True
    ) as process:
        try:
            assert any("Continuous backup is interrupted" in line for line in process.stderr)
            etcd.start()
            assert any("Keeping all changes" in line for line in process.stderr)
        finally:
            os.killpg(process.pid, signal.SIGKILL)
