"""packaging/systemd: systemd accepts the units, and the backup units match `balsadm backup schedule`'s output."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from balsad.balsadm.backup.schedule.job import Job, JobKind
from balsad.balsadm.backup.schedule.systemd import backup_units
from balsad.balsadm.config.cluster_file import KnownCluster
from balsad.server.config.load import load

DIRECTORY = Path(__file__).resolve().parents[2] / "packaging" / "systemd"
BIN = "/usr/local/bin"


def test_systemd_accepts_the_units(tmp_path: Path) -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.skip("no systemd-analyze here: Debian has it in the package systemd")
    units = []
    for path in (*DIRECTORY.glob("*.service"), *DIRECTORY.glob("*.timer")):
        # As an instance where it is a template; what it starts has to be there.
        unit = tmp_path / path.name.replace("@.", "@prod.")
        unit.write_text(re.sub(rf"{BIN}/\w+", sys.executable, path.read_text()))
        units.append(str(unit))
    assert len(units) == 3
    done = subprocess.run(["systemd-analyze", "verify", *units], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


def test_backups_are_scheduled_as_balsadm_does_it() -> None:
    job = Job(kind=JobKind.BACKUP, cluster=KnownCluster(name="%i", path="", settings={}), every="1h")
    texts = backup_units("%i", job.interval, [f"{BIN}/balsadm", *job.arguments])
    assert {suffix: (DIRECTORY / f"balsad-backup@.{suffix}").read_text() for suffix in texts} == texts


def test_the_settings_file_starts_a_member_as_shipped_and_fully_uncommented() -> None:
    lines = (DIRECTORY / "etcd.default").read_text().splitlines()
    settings = dict(line.removeprefix("#").split("=", 1) for line in lines if re.match("#?ETCD_", line))
    assert len(settings) > 10
    for environ in ({}, settings):
        loaded = load([], {"ETCD_DATA_DIR": "/var/lib/etcd/data", **environ}, lambda: "")
        assert loaded.config is not None
        assert not [note for note in loaded.notes if "unrecognized" in str(note)]
    assert loaded.config.name == "etcd01"
    assert loaded.config.audit_log_path == "/var/log/etcd/audit.log"
