"""Starts the demo's members, guard and web UI, and removes all of it afterwards."""

from __future__ import annotations

import glob
import json
import logging
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from typing import IO, Final

from balsad.balsadm.base.interpreter import python_command
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.demo.directory import MEMBERS, DemoDirectory
from balsad.balsadm.demo.sample_data import REPORTS_PREFIX, write_order_count, write_sample_data
from balsad.base.ports import HeldPort
from balsad.client.sync import Client
from balsad.errors import RequestError

BALSAD: Final = python_command("-m", "balsad")
_DIE_WITH_PARENT: Final = "import ctypes; ctypes.CDLL(None).prctl(1, 9)"
"""PR_SET_PDEATHSIG with SIGKILL. The guard of a killed demo would otherwise write into the next demo's directory."""
_BALSADM: Final = python_command("-c", f"{_DIE_WITH_PARENT}; from balsad.balsadm.cli import main; main()")
_START_TIMEOUT_S: Final = 180.0
_WRITE_INTERVAL_S: Final = 1.0
_LISTS_PER_WRITE: Final = 10
_END_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class DemoCluster:
    def __init__(self, directory: DemoDirectory, stack: ExitStack, language: str) -> None:
        self.directory = directory
        self._stack = stack
        self._language = language

    def start_members(self, server: Sequence[str]) -> Client:
        """Start the cluster and write the sample data. Raises Problem."""
        client_ports, peer_ports = self._hold_ports(), self._hold_ports()
        self.directory.populate(server, client_ports, peer_ports)
        for member in MEMBERS:
            subprocess.run(self.directory.control(member, "start"), check=True, start_new_session=True)
        client = self._stack.enter_context(self.directory.client())
        self._wait(lambda: self._all_serve(client), "m1")
        write_sample_data(client)
        return client

    def start_guard(self, client: Client) -> None:
        """Start the guard and wait until it has stored a backup and changes. Raises Problem."""
        with self.directory.log_of("guard").open("wb") as log:
            guard = self._start("guard", output=log)

        def has_backup() -> bool:
            if guard.poll() is not None:
                raise self._failure("guard")
            with suppress(RequestError):
                write_order_count(client, 0)
            # A listing needs a new process, which would compete with the guard for the CPU.
            if not glob.glob("backups/**/changes/*/*-*-*", root_dir=self.directory.path, recursive=True):
                return False
            listing = self._start("backup", "list", "-w", "json", output=subprocess.PIPE).communicate()[0]
            return bool(listing and json.loads(listing)["result"].get("changes"))

        self._wait(has_backup, "guard")

    def start_web_ui(self) -> None:
        """The web UI prints its own address."""
        self._start("ui", "--listen=127.0.0.1:0", "--allow-changes", output=None)

    def _hold_ports(self) -> dict[str, int]:
        ports = {member: HeldPort() for member in MEMBERS}
        for port in ports.values():
            self._stack.callback(port.release)
        return {member: port.number for member, port in ports.items()}

    def _start(self, *arguments: str, output: IO[bytes] | int | None) -> subprocess.Popen[bytes]:
        """Start balsadm with these arguments for the demo's cluster. It is killed when the demo ends."""
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ETCDCTL_")}
        process = subprocess.Popen(
            [*_BALSADM, *arguments],
            env={**environment, **self.directory.variables(), "BALSAD_LANG": self._language},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.DEVNULL if output == subprocess.PIPE else output,
            start_new_session=True,
        )
        self._stack.callback(_kill_group, process)
        return process

    def _all_serve(self, client: Client) -> bool:
        for member in MEMBERS:
            if self.directory.pid_of(member) is None and self.directory.log_of(member).stat().st_size:
                raise self._failure(member)
        try:
            return all(member.name for member in client.cluster.members(timeout=2).members)
        except RequestError:
            return False

    def _wait(self, condition: Callable[[], bool], process: str) -> None:
        """Poll until `condition` holds. After the time limit, raise Problem with the end of the log of `process`."""
        deadline = time.monotonic() + _START_TIMEOUT_S
        while True:
            time.sleep(0.5)
            if condition():
                return
            if time.monotonic() > deadline:
                raise self._failure(process)

    def _failure(self, process: str) -> Problem:
        lines = self.directory.log_of(process).read_text(errors="replace").splitlines()
        return Problem("demo-start", process=process, log="\n".join(lines[-5:]))


@contextmanager
def demo_cluster(language: str) -> Iterator[DemoCluster]:
    """An empty demo. SIGTERM and SIGHUP raise KeyboardInterrupt in the block, like Ctrl+C. Raises Problem."""
    directory = DemoDirectory()
    with directory.lock(), ExitStack() as stack:
        for number in _END_SIGNALS:
            stack.callback(signal.signal, number, signal.signal(number, signal.default_int_handler))
        # Members are expected to be unreachable while they start and during a scenario.
        client_log = logging.getLogger("balsad.client")
        stack.callback(client_log.setLevel, client_log.level)
        client_log.setLevel(logging.ERROR)
        _clear(directory)  # A demo that was killed leaves its members running.
        stack.callback(shutil.rmtree, directory.path, ignore_errors=True)
        stack.callback(_clear, directory)
        try:
            yield DemoCluster(directory, stack, language)
        finally:
            for number in _END_SIGNALS:  # A second Ctrl+C must not interrupt the clean-up.
                signal.signal(number, signal.SIG_IGN)


def write_forever(client: Client) -> None:
    """Generate the demo's load: one write each second, and repeated listings of the reports if there are any."""
    for number in count(1):
        due = time.monotonic() + _WRITE_INTERVAL_S
        with suppress(RequestError):  # Writes are expected to fail while a scenario lasts.
            write_order_count(client, number)
            for _ in range(_LISTS_PER_WRITE):
                if not client.kv.get(REPORTS_PREFIX, prefix=True).count:
                    break
        time.sleep(max(0.0, due - time.monotonic()))


def _kill_group(process: subprocess.Popen[bytes]) -> None:
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    process.wait()
    if process.stdout is not None:
        process.stdout.close()


def _clear(directory: DemoDirectory) -> None:
    """Kill the members, and remove everything in the directory except its lock."""
    for member in MEMBERS:
        directory.kill(member)
    for path in directory.path.iterdir():
        if path.is_dir():
            shutil.rmtree(path, ignore_errors=True)
        elif path.name != "lock":
            path.unlink()
