"""A fork server that starts members quickly: they are forked from a process that has imported balsad.

    test process --socket--> template (this module as a program)     one for each test process
                                 |-- fork --> member                 continues as `python -m balsad FLAGS`
                                 `-- exit status, through a pipe, when the member has exited

The imports take half a second of CPU, and the tests start thousands of members. balsadm is forked from a second
template, which has also imported that. In the full soak each program is started normally.
"""

from __future__ import annotations

import array
import atexit
import contextlib
import ctypes
import functools
import gc
import importlib
import json
import os
import runpy
import select
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import weakref
from collections.abc import Sequence
from pathlib import Path
from typing import IO, Any, Final

from tests.kit.processes import started
from tests.kit.processes.preloading import modules_to_preload
from tests.kit.tiers import FULL_SOAK

ROOT: Final = Path(__file__).resolve().parents[3]
LOADED: Final = (
    "balsad.main",
    "balsad.server.env.command_line",
    "balsad.server.env.heap",
    "balsad.ctl.etcd_grpc_proxy",
    "uvloop",
)
REQUEST_BYTES_MAX: Final = 1 << 17
# The kernel shows a command line out of the memory that it was first written to: make room there for longer ones.
ROOM: Final = " " * 8192
CLONE_NEWNET: Final = 0x40000000  # of linux/sched.h
_ONE_AT_A_TIME: Final = threading.Lock()


def launch(
    command: Sequence[str],
    log: IO[bytes],
    environ: dict[str, str],
    directory: str | Path = ".",
    network: str = "",
    *,
    out: IO[bytes] | None = None,
    is_balsadm: bool = False,
) -> Any:
    """Start a process in its own session that writes to `log`. Return a Popen or an equivalent.

    network: the name of its network namespace, as in `ip netns`.
    out: a separate file for its standard output.
    """
    out = out or log
    is_module = list(command[:2]) == [sys.executable, "-m"]
    if not is_module or FULL_SOAK or not hasattr(os, "pidfd_open"):
        command = [*(("ip", "netns", "exec", network) if network else ()), *command]
        return subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=log,
            env=environ,
            cwd=directory,
            start_new_session=True,
        )
    outcome, status_fd = os.pipe()
    try:
        place = {"directory": os.path.abspath(directory), "network": network}
        request = json.dumps({"command": command, "environ": environ, **place}).encode()
        with _ONE_AT_A_TIME:
            socket.send_fds(_template(is_balsadm), [request], [out.fileno(), log.fileno(), status_fd])
    finally:
        os.close(status_fd)
    return Forked(os.fdopen(outcome, "rb", buffering=0), command)


def run(command: Sequence[str], environ: dict[str, str], timeout_s: float) -> tuple[int, str]:
    """Run a program to its end. Return its exit status and its output, stdout first."""
    with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as errors:
        process = launch(command, errors, environ, out=out)
        try:
            status = process.wait(timeout_s)
        finally:
            process.kill()
        out.seek(0)
        errors.seek(0)
        return status, (out.read() + errors.read()).decode()


@functools.cache
def _template(is_balsadm: bool) -> socket.socket:
    ours, its = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with its:
        process = subprocess.Popen(
            [sys.executable, "-m", "tests.kit.processes.fork_server", str(its.fileno()), str(is_balsadm), ROOM],
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
            pass_fds=[its.fileno()],
            start_new_session=True,
        )

    def end() -> None:
        ours.close()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(10)

    atexit.register(end)
    return ours


class Forked:
    """The part of Popen's interface that tests use, for a child of the template."""

    def __init__(self, outcome: IO[bytes], command: Sequence[str]) -> None:
        self._outcome = outcome
        weakref.finalize(self, outcome.close)
        self.args = command
        self.pid: int = self._number()
        self.returncode: int | None = None
        started.record(self)

    def _number(self) -> int:
        data = self._outcome.read(4)
        if len(data) != 4:
            raise RuntimeError("the process that members are forked from has ended")
        return int(struct.unpack("i", data)[0])

    def poll(self) -> int | None:
        with contextlib.suppress(subprocess.TimeoutExpired):
            return self.wait(0)
        return None

    def wait(self, timeout: float | None = None) -> int:
        if self.returncode is None:
            if not select.select([self._outcome], [], [], timeout)[0]:
                raise subprocess.TimeoutExpired(list(self.args), timeout or 0)
            self.returncode = self._number()
            self._outcome.close()
        return self.returncode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def _serve(requests: socket.socket) -> dict[str, Any]:
    """Fork for each request. Returns in the new process, with its request.

    The template ends with the test process, and kills the members that this left.
    """
    children: dict[int, tuple[int, int]] = {}
    poll = select.poll()
    poll.register(requests, select.POLLIN)
    while True:
        for ready, _ in poll.poll():
            if ready != requests.fileno():
                pid, status_fd = children.pop(ready)
                poll.unregister(ready)
                os.close(ready)
                _write_number(status_fd, os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
                os.close(status_fd)
                continue
            request, files, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 3)
            if not request:
                for pid, _ in children.values():
                    with contextlib.suppress(ProcessLookupError):
                        os.killpg(pid, signal.SIGKILL)
                sys.exit()
            out, log, status_fd = files
            pid = os.fork()
            if pid == 0:
                os.setsid()
                _write_number(status_fd, os.getpid())
                os.dup2(out, 1)
                os.dup2(log, 2)
                os.closerange(3, os.sysconf("SC_OPEN_MAX"))
                return dict(json.loads(request))
            os.close(out)
            os.close(log)
            child = os.pidfd_open(pid)
            children[child] = pid, status_fd
            poll.register(child, select.POLLIN)


def _write_number(pipe: int, number: int) -> None:
    with contextlib.suppress(BrokenPipeError):
        os.write(pipe, array.array("i", [number]).tobytes())


def _enter(network: str) -> None:
    with open(f"/run/netns/{network}") as namespace:
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.setns(namespace.fileno(), CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), f"setns {network}")


def _run() -> None:
    for name in (*LOADED, *(modules_to_preload() if sys.argv[2] == "True" else ())):
        importlib.import_module(name)
    gc.collect()
    gc.freeze()
    requests = socket.socket(fileno=int(sys.argv[1]))
    request = _serve(requests)
    requests.detach()
    gc.unfreeze()
    command = request["command"]
    if request["network"]:
        _enter(request["network"])
    os.chdir(request["directory"])
    os.environ.clear()
    os.environ.update(request["environ"])
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    sys.orig_argv = command
    sys.argv = command[2:]
    sys.modules["balsad.server.env.command_line"].show_command_line(command)
    runpy.run_module(command[2], run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    _run()
