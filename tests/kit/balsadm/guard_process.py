"""One guard of the cluster `prod` in its own process, with short intervals."""

import os
import subprocess
import sys
from contextlib import contextmanager

from balsad.balsadm.commands import make_root
from balsad.balsadm.guard import state
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.texts import Texts
from balsad.ctl.console import Console
from tests.kit.waiting import wait_until

QUICK = (sys.executable, "-m", "tests.kit.programs.quick_guard")


def guard_context():
    """The context of `balsadm guard`, in this process."""
    command, rest = make_root().find(["guard"])
    command.merged_flags.parse(rest)
    return Context(command, Console(1, 2), Texts("en"), "guard")


class GuardProcess:
    def __init__(self, process, directory):
        self.process, self.directory = process, directory

    def log(self):
        return (self.directory / "guard.log").read_text()

    def state(self):
        return state.read(state.AlertState, str(self.directory / "guard" / "prod.json"))

    def wait(self, condition, timeout_s=180):
        return wait_until(condition, self.log, process=self.process, timeout_s=timeout_s, interval_s=0.2)

    def wait_for_checks(self, count=1):
        for _ in range(count):
            last = self.state().looked
            self.wait(lambda last=last: self.state().looked != last)


@contextmanager
def running_guard(directory, command=QUICK, **environ):
    """`directory` is its state directory. The guard must exit with 0 on SIGTERM, unless the test has ended it."""
    directory.mkdir(exist_ok=True)
    environ = {**os.environ, "BALSAD_STATE_DIR": str(directory), "BALSAD_LANG": "en", **environ}
    with (directory / "guard.log").open("ab") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL, env=environ)
    guard = GuardProcess(process, directory)
    with process:
        try:
            yield guard
            if process.returncode is None:
                process.terminate()
                assert process.wait(120) == 0, guard.log()
        finally:
            process.kill()
