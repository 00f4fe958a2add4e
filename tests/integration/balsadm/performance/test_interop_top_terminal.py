"""`balsadm top` in a real terminal of 80x24, beside a load for which it has no finding."""

import itertools
import os
import re
import shlex
import shutil
import subprocess
import sys
import threading
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.kit.clients.v3 import connect
from tests.kit.processes.servers import clean_environment, program, programs, start
from tests.kit.waiting import wait_until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.skipif(not shutil.which("tmux"), reason="tmux is not installed"),
]


@contextmanager
def granting_leases(member):
    stop = threading.Event()

    def grant():
        with connect(member.address) as client:
            for lease_id in itertools.count(1):
                client.lease_grant(lease_id, 600)
                if stop.wait(0.01):
                    return

    thread = threading.Thread(target=grant)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


@pytest.mark.parametrize("server", programs())
def test_the_busiest_call_is_on_the_first_screen_and_the_keys_work(server, tmp_path):
    environment = clean_environment() | {
        "BALSAD_STATE_DIR": str(tmp_path),
        "BALSAD_CONFIG": os.devnull,
        "BALSAD_LANG": "en",
    }

    def tmux(*arguments):
        command = ["tmux", "-S", "socket", "-f", os.devnull, *arguments]
        return subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=True).stdout

    def wait_for_screen(pattern):
        wait_until(
            lambda: re.search(pattern, tmux("capture-pane", "-p"), re.MULTILINE), lambda: tmux("capture-pane", "-p")
        )

    with start(program(server), tmp_path / "data") as member, granting_leases(member):
        top = shlex.join([str(Path(sys.executable).with_name("balsadm")), "top", f"--endpoints={member.client_url}"])
        tmux(
            "new-session",
            "-d",
            "-x",
            "80",
            "-y",
            "24",
            f'before=$(stty -g); {top}; echo "exit $? $(stty -g | grep -cxF "$before")"; cat',
        )
        try:
            wait_for_screen(r"^  method .*\n  LeaseGrant +\d")
            wait_for_screen(r"^  default \* +\d+ % +[\d.]+ MB +[\d.]+ [kM]B")
            tmux("send-keys", "Tab", "Right")
            wait_for_screen(r"^> method +calls/s\*")
            tmux("send-keys", "?")
            wait_for_screen(r"^Tab: select the next table")
            tmux("send-keys", "q")
            wait_for_screen(r"\Aexit 0 1$")  # the first screen and the terminal's modes are back
        finally:
            tmux("kill-server")
