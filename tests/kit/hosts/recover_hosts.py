"""Members that balsadm can repair: each has a start command and a stop command.

All hosts are this machine. balsadm finds the commands in a cluster file, as it would find `docker stop etcd`.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import shlex
import shutil
import signal
import ssl
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from balsad.balsadm.hosts import stored_copies
from balsad.client import Client
from balsad.client.loops import SmallLoop
from balsad.errors import RequestError
from tests.kit.checkers.healthy_voters import Voter
from tests.kit.clusters.settling import TIMING_FLAGS, wait_until_settled
from tests.kit.processes.servers import (
    HeldPort,
    Program,
    balsad,
    clean_environment,
    log_tail,
    member_flags,
    newest,
    real_34,
)
from tests.kit.processes.variants import soak
from tests.kit.real import etcd_351
from tests.kit.waiting import wait_for_success, wait_until

KINDS = ["mixed", *soak("balsad", "3.4", "3.5", "3.6", "3.7", release=False)]
READY_S = 120.0
ANSWER_S = 60.0
"""The timeout of one call, long enough for a busy machine."""
_SCRIPT = """process=$(cat {pid} 2> /dev/null || echo none)
arguments=$(cat "/proc/$process/cmdline" 2> /dev/null | tr '\\0' ' ')
# The ID of a member that has ended may belong to another test's process by now.
case $arguments in '' | *{directory}/*) ;; *) process=none arguments= ;; esac
if [ "$1" = stop ]; then
    kill "$process" 2> /dev/null || true
elif [ -z "$arguments" ]; then
    setsid {command} >> {log} 2>&1 < /dev/null & echo $! > {pid}
fi
"""


def programs_of(kind: str) -> list[Program]:
    """The programs of the three members. Skips the test if one is missing."""
    if kind == "mixed":
        return [balsad(), newest("3.5"), balsad()]
    if kind == "3.5.1":
        return [Program("etcd 3.5.1", (etcd_351(),))] * 3
    if kind == "3.4":
        return [real_34()] * 3
    return [balsad() if kind == "balsad" else newest(kind)] * 3


class Host(Voter):
    """One member, its ports and its data."""

    def __init__(self, directory: Path, name: str, program: Program, flags: Sequence[str]) -> None:
        self.client, self.peer = HeldPort(), HeldPort()
        super().__init__(name, f"http://127.0.0.1:{self.client.number}")
        self.directory = directory
        self.data_dir = directory / name
        self.program = program
        self.flags = flags
        self.peer_url = f"http://127.0.0.1:{self.peer.number}"
        self.script = directory / f"{name}.control"
        self.pid_path = directory / f"{name}.pid"
        self._spoiled = 0

    def write_script(self, initial: str) -> None:
        command = [
            *self.program.command,
            f"--name={self.name}",
            *member_flags(self.data_dir, self.client_url, self.peer_url, initial),
            "--initial-cluster-state=new",
            *TIMING_FLAGS,
            "--log-level=warn",
            *self.flags,
        ]
        texts = {"command": shlex.join(command), "log": self.directory / f"{self.name}.log", "pid": self.pid_path}
        self.script.write_text(_SCRIPT.format(directory=self.directory, **texts))

    def start(self) -> None:
        subprocess.run(["sh", self.script, "start"], check=True, env=clean_environment())

    @contextlib.contextmanager
    def delaying_start(self) -> Iterator[None]:
        """The start command waits for the end of the block, so a repair cannot finish within it."""
        marker = self.directory / f"{self.name}.delayed"
        marker.touch()
        wait = f'while [ "$1" = start ] && [ -e {marker} ]; do sleep 0.1; done\n'
        self.script.write_text(wait + self.script.read_text())
        try:
            yield
        finally:
            marker.unlink()

    def kill(self) -> None:
        """Send SIGKILL, as a power cut would, and wait for the process to exit."""
        with self.ended(), self._waiting_for_exit(), contextlib.suppress(OSError, ValueError):
            os.kill(self._pid(), signal.SIGKILL)

    def stop(self) -> None:
        """Run the stop command, as a service manager would, and wait for the process to exit."""
        with self.ended(), self._waiting_for_exit():
            subprocess.run(["sh", self.script, "stop"], check=True, env=clean_environment())

    def _pid(self) -> int:
        """The recorded process ID. Raises OSError if it is unused, or belongs to another program by now."""
        pid = int(self.pid_path.read_text())
        arguments = Path(f"/proc/{pid}/cmdline").read_bytes()
        if arguments and os.fsencode(f"{self.directory}/") not in arguments:
            raise ProcessLookupError(pid)
        return pid

    @contextlib.contextmanager
    def _waiting_for_exit(self) -> Iterator[None]:
        """A process holds its ports and file locks for a while after a signal was sent to it."""
        try:
            process = os.pidfd_open(self._pid())
        except (OSError, ValueError):  # never started, or already gone
            process = None
        if process is None:
            yield
            return
        try:
            yield
            exited = select.poll()
            exited.register(process, select.POLLIN)
            wait_until(lambda: exited.poll(50), f"{self.name} exits", interval_s=0)
        finally:
            os.close(process)

    def spoil(self) -> None:
        """Mark the member's data as damaged, so that a repair may stop the member."""
        self._spoiled = (self.data_dir / "member").stat().st_ino

    @property
    def may_end(self) -> bool:
        """Also true while the member has the damaged data; a repair moves it aside."""
        try:
            return super().may_end or (self.data_dir / "member").stat().st_ino == self._spoiled
        except OSError:
            return False

    def log(self) -> str:
        return log_tail(f"{self.name}, {self.program.name}", self.directory / f"{self.name}.log", 25)


class Hosts:
    """A cluster that balsadm knows as `prod`."""

    def __init__(self, directory: Path, programs: Sequence[Program], flags: Sequence[str], ssh: str = "") -> None:
        self.hosts = [Host(directory, f"m{number}", program, flags) for number, program in enumerate(programs, 1)]
        self.initial = ",".join(f"{host.name}={host.peer_url}" for host in self.hosts)
        for host in self.hosts:
            host.write_script(self.initial)
        self.directory = directory
        self.http_tls: ssl.SSLContext | None = None
        self.loop = SmallLoop()
        self.config = directory / "clusters.toml"
        self.state = directory / "state"
        self.write_config(dict.fromkeys((host.name for host in self.hosts), ssh))

    def write_config(self, ssh: dict[str, str]) -> None:
        """`ssh` is the SSH destination of each host; empty for this machine."""
        lines = ["[clusters.prod]", f"endpoints = {json.dumps([host.client_url for host in self.hosts])}"]
        lines.append("[clusters.prod.hosts]")
        for host in self.hosts:
            control = f"sh {host.script}"
            named = {"data-dir": str(host.data_dir), "stop": f"{control} stop", "start": f"{control} start"}
            named |= {"ssh": ssh[host.name]} if ssh[host.name] else {}
            settings = ", ".join(f"{key} = {json.dumps(value)}" for key, value in named.items())
            lines.append(f"{host.name} = {{ {settings} }}")
        self.config.write_text("\n".join(lines) + "\n")

    def __getitem__(self, at: int) -> Host:
        return self.hosts[at]

    def client(self, *hosts: Host, loop: SmallLoop | None = None) -> Client:
        """Pass `loop` to use the client in another thread."""
        return Client([host.client_url for host in hosts or self.hosts], loop=loop or self.loop)

    def put(self, key: str, value: str, *hosts: Host) -> None:
        async def work() -> None:
            client = self.client(*hosts)
            try:
                await client.kv.put(key, value, timeout=ANSWER_S)
            finally:
                await client.close()

        self.loop.run(work())

    def delete(self, prefix: str) -> None:
        async def work() -> None:
            client = self.client()
            try:
                await client.kv.delete(prefix, prefix=True, timeout=ANSWER_S)
            finally:
                await client.close()

        self.loop.run(work())

    def wait(self, *hosts: Host) -> None:
        """Wait until each host has accepted a write and has settled. The timeout error contains the logs."""
        for host in hosts or self.hosts:
            wait_for_success(
                lambda: self.put("ready", host.name, host),
                RequestError,
                lambda: f"{host.name} accepts writes\n{self.logs()}",
                timeout_s=READY_S,
                interval_s=0.2,
            )
        urls = [host.client_url for host in hosts or self.hosts]
        wait_until_settled(urls, partial=len(urls) < len(self.hosts), tls=self.http_tls, logs=self.logs)

    def leader(self, *hosts: Host) -> Host:
        """Wait for a leader among `hosts` (by default all), and return it."""

        async def leads(host: Host) -> bool:
            client = self.client(host)
            try:
                status = await client.maintenance.status(timeout=10)
                return status.leader == status.header.member_id
            finally:
                await client.close()

        def find_leader() -> Host | None:
            for host in hosts or self.hosts:
                with contextlib.suppress(RequestError):
                    if self.loop.run(leads(host)):
                        return host
            return None

        return wait_until(find_leader, lambda: f"a leader is elected\n{self.logs()}", timeout_s=READY_S)

    def hashes(self) -> set[tuple[int, int]]:
        """The members' key hashes at one revision. The set has one element if they agree."""
        self.put("ready", "hashed")  # a revision that is compacted has no hash

        async def ask(host: Host, revision: int) -> tuple[int, int]:
            client = self.client(host)
            try:
                await client.kv.get("ready", timeout=ANSWER_S)  # linearizable: it has caught up
                response = await client.maintenance.hash_kv(revision, timeout=ANSWER_S)
                return revision or response.header.revision, response.hash
            finally:
                await client.close()

        revision = self.loop.run(ask(self.hosts[0], 0))[0]
        return {self.loop.run(ask(host, revision)) for host in self.hosts}

    def _ask_members(self) -> Any:
        client = self.client()
        listed = self.loop.run(client.cluster.members(timeout=ANSWER_S))
        self.loop.run(client.close())
        return listed

    def listed(self) -> list[str]:
        """The members' names, in the order of the member list."""
        return [member.name for member in self._ask_members().members]

    def note_id(self) -> None:
        """Write the cluster's id into balsadm's file, as `cluster add` does."""
        id = self._ask_members().header.cluster_id
        self.config.write_text(
            self.config.read_text().replace("[clusters.prod]\n", f'[clusters.prod]\nid = "{id:x}"\n')
        )

    def recreate(self, *flags: str, hosts: Sequence[Host] = ()) -> None:
        """Delete the data of `hosts` (by default all) and bootstrap a new cluster with these flags."""
        for host in hosts or self.hosts:
            host.kill()
            shutil.rmtree(host.data_dir)
            host.flags = flags
            host.write_script(self.initial)
        for host in hosts or self.hosts:
            host.start()
        self.wait(*hosts)

    def logs(self) -> str:
        return "\n".join(host.log() for host in self.hosts)


@contextlib.contextmanager
def operated(
    directory: Path, kind: str, monkeypatch: pytest.MonkeyPatch, *flags: str, size: int = 3, ssh: str = ""
) -> Iterator[Hosts]:
    """Start the members, and point balsadm's environment at their cluster file. `ssh` is their SSH destination."""
    cluster = Hosts(directory, programs_of(kind)[:size], flags, ssh)
    monkeypatch.setenv("BALSAD_CONFIG", str(cluster.config))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(cluster.state))
    monkeypatch.setattr(stored_copies, "TEMPORARY_DIRECTORIES", ())  # this machine's may have any snapshot
    try:
        for host in cluster.hosts:
            host.start()
        cluster.wait()
        yield cluster
    finally:
        for host in cluster.hosts:
            host.kill()
