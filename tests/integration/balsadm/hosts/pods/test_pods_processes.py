"""The child processes around kubectl, with local programs in its place."""

import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from balsad.balsadm.kubectl.companions import Companion
from tests.kit.waiting import wait_until

KILLED = """import os, sys
from balsad.balsadm.kubectl.companions import Cleanup, Companion
cleanup, server = Cleanup(["rmdir", sys.argv[1]]), Companion(["sh", "-c", "echo $$; exec sleep 600"], "[0-9]+")
print(server.ready_text, flush=True)
os.kill(os.getpid(), 9)
"""


def test_a_program_that_does_not_start_reports_its_last_line():
    with pytest.raises(OSError, match=r"^no such context$"):
        Companion(["echo", "error: no such context"], "ready")


def test_a_program_that_reports_a_fatal_error_is_ended():
    with closing(Companion(["sh", "-c", "echo ready; echo stuck; exec sleep 600"], "ready", "stuck")) as program:
        assert program.ends_within(120)


@pytest.mark.slow
def test_a_killed_process_leaves_nothing_behind(tmp_path):
    (directory := tmp_path / "secrets").mkdir()

    pid = int(subprocess.run([sys.executable, "-c", KILLED, directory], capture_output=True).stdout)

    wait_until(lambda: not directory.exists() and not Path(f"/proc/{pid}/exe").exists())
