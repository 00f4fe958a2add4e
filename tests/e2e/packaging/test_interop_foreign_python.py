"""balsadm's child processes are not affected by another application's Python settings."""

import subprocess
import sys

import pytest

from tests.kit.processes.servers import balsad, clean_environment, start


@pytest.mark.long
@pytest.mark.slow
def test_a_backup_is_verified_with_a_foreign_python_home(tmp_path):
    command = [sys.executable, "-E", "-c", "from balsad.balsadm.cli import main; main()"]  # as pipx starts it
    variables = {"PYTHONHOME": str(tmp_path), "HOME": str(tmp_path), "BALSAD_STATE_DIR": str(tmp_path / "state")}

    with start(balsad(), tmp_path / "data") as member:
        arguments = ["backup", "run", f"--endpoints={member.client_url}", f"--target={tmp_path / 'backups'}"]
        done = subprocess.run(command + arguments, env=clean_environment() | variables, capture_output=True, text=True)

    assert done.returncode == 0, done.stderr
    assert "verified" in done.stdout
