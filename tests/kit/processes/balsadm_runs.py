"""Run balsadm in a child process without input. It is forked, because its imports take about a second of CPU."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

from tests.kit.processes import fork_server
from tests.kit.processes.failures import describe


def run_balsadm(*arguments, env=None):
    """Returns a CompletedProcess with text."""
    return _run("plain_command", arguments, env)


def run_until_killed(step, moment, *arguments):
    """Like `run_balsadm`, which is killed at a moment of the step with this number, if it gets there."""
    return _run("killed_repair", (step, moment, *arguments))


def kill_in_step(step, moment, *arguments):
    """`run_until_killed` for a command that must get there."""
    done = run_until_killed(step, moment, *arguments)
    assert done.returncode == -signal.SIGKILL, describe(done)


def _run(program, arguments, env=None):
    command = [sys.executable, "-m", f"tests.kit.programs.{program}", *map(str, arguments)]
    # Pipes end only once the scripts of a killed balsadm have ended too.
    (out, out_end), (errors, errors_end) = os.pipe(), os.pipe()
    with open(out) as stdout, open(errors) as stderr, ThreadPoolExecutor(1) as pool:
        with open(out_end, "wb") as out_file, open(errors_end, "wb") as log:
            process = fork_server.launch(command, log, dict(env or os.environ), out=out_file, is_balsadm=True)
        try:
            error_text = pool.submit(stderr.read)
            output = stdout.read()
            return subprocess.CompletedProcess(command, process.wait(), output, error_text.result())
        finally:
            process.kill()
