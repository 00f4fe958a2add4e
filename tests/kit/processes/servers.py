"""Members under test: balsad or real etcd with free ports and a data dir, and the matching etcdctl.

with start(balsad(), tmp_path / "data") as member:
    member.etcdctl("put", "a", "1")
    member.kill()
with start(real(), tmp_path / "data", like=member) as member: ...
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
import weakref
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from balsad.base import ports
from tests.kit.clusters.settling import is_serving, wait_until_settled
from tests.kit.judges import judge, release
from tests.kit.processes.fork_server import launch, run
from tests.kit.processes.variants import soak_except
from tests.kit.real import OLD, etcd_34, real_etcd, real_etcdctl, real_etcdutl, real_release

# A busy machine may take so long.
START_S = 120.0
STOP_S = 120.0


@dataclass(frozen=True)
class Program:
    """A server that can be started: its name in messages and its command."""

    name: str
    command: tuple[str, ...]


def balsad() -> Program:
    """The balsad server.

    With INTEROP_REAL_FOR_OURS=1 the real etcd replaces it, to check that a test expects what etcd does.
    """
    if os.environ.get("INTEROP_REAL_FOR_OURS") == "1":
        return real()
    return Program("balsad", (sys.executable, "-m", "balsad"))


def real(*, recent: bool = False) -> Program:
    """The real etcd, or skip the test. With `recent`, 3.5.1 is not sufficient."""
    return Program(f"etcd {real_release()}", (real_etcd(recent=recent),))


def newest(line: str) -> Program:
    """The newest real etcd of a release line such as "3.5", or skip the test."""
    return Program(f"etcd {release(line)}", (judge(line),))


def programs() -> list[str]:
    """For parametrize: the names that `program` accepts."""
    return ["balsad", "real"]


def subjects() -> list[Any]:
    """For parametrize, where a server is tested alone: balsad, and in the full soak the real etcd.

    The real one shows that the test expects what etcd does, which changes only with the test.
    """
    return soak_except("balsad", programs(), release=False)


def program(name: str) -> Program:
    return balsad() if name == "balsad" else real()


def real_34() -> Program:
    return Program("etcd 3.4", (etcd_34(),))


class HeldPort(ports.HeldPort):
    """A reserved port that is also released with the last reference to it.

    Members that take over a data dir share their ports, so no single owner can release them.
    """

    def __init__(self) -> None:
        super().__init__()
        weakref.finalize(self, self._socket.close)


def clean_environment() -> dict[str, str]:
    """This process's environment without what etcd and its tools would read, in UTC."""
    kept = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("ETCD", "BALSAD")) and "proxy" not in name.lower()
    }
    return {**kept, "TZ": "UTC", "BALSAD_TIMING": os.environ.get("BALSAD_TIMING", "")}


def member_flags(data_dir: Path, client_url: str, peer_url: str, initial_cluster: str) -> list[str]:
    """The flags that every member needs. A later flag overrides an earlier one."""
    return [
        f"--data-dir={data_dir}",
        f"--listen-client-urls={client_url}",
        f"--advertise-client-urls={client_url}",
        f"--listen-peer-urls={peer_url}",
        f"--initial-advertise-peer-urls={peer_url}",
        f"--initial-cluster={initial_cluster}",
    ]


def log_tail(title: str, path: Path, lines: int) -> str:
    """The last lines of a log under a title, for a failure message."""
    text = path.read_text("utf-8", "replace") if path.exists() else ""
    return f"--- {title}\n" + "\n".join(text.splitlines()[-lines:])


class Ports:
    """The ports of a member that has not started yet, and flags that refer to them."""

    flags: tuple[str, ...] = ()

    def __init__(self) -> None:
        self.client_port = HeldPort()
        self.peer_port = HeldPort()


class Member:
    """A running server. `flags` come after the default flags and override them."""

    def __init__(self, program: Program, data_dir: Path, flags: tuple[str, ...], like: Member | Ports | None) -> None:
        self.program = program
        self.data_dir = data_dir
        self.client_port: HeldPort = HeldPort() if like is None else like.client_port
        self.peer_port: HeldPort = HeldPort() if like is None else like.peer_port
        self.client_url = f"http://127.0.0.1:{self.client_port.number}"
        self.peer_url = f"http://127.0.0.1:{self.peer_port.number}"
        self.log_path = data_dir.parent / f"{data_dir.name}.{program.name.replace(' ', '-')}.log"
        self.command = [
            *program.command,
            *member_flags(data_dir, self.client_url, self.peer_url, f"default={self.peer_url}"),
            # A single member cannot lose an election, and waits for this timeout before it starts its first.
            "--election-timeout=100",
            "--heartbeat-interval=20",
            "--bcrypt-cost=4",
            *flags,
        ]
        with self.log_path.open("ab") as log:
            self.process = launch(self.command, log, clean_environment())

    @property
    def address(self) -> str:
        """host:port for gRPC."""
        return f"127.0.0.1:{self.client_port.number}"

    def logs(self, lines: int = 60) -> str:
        return log_tail(f"{self.program.name}, {self.log_path}", self.log_path, lines)

    def wait_healthy(self, seconds: float = START_S) -> None:
        """Wait until this member has settled, ignoring alarms. The error contains the member's log."""
        wait_until_settled([self.client_url], partial=True, logs=self.logs, processes=[self.process], timeout_s=seconds)

    def is_healthy(self) -> bool:
        return is_serving(self.client_url)

    def get(self, path: str) -> Any:
        """The JSON body of an HTTP GET, also for an error status."""
        return self.http("GET", path)[1]

    def metric(self, name: str) -> float:
        return read_metric(f"{self.client_url}/metrics", name)

    def http(
        self, method: str, path: str, body: bytes | None = None, headers: dict[str, str] | None = None
    ) -> tuple[int, Any, dict[str, str]]:
        """Status, JSON body (or None) and headers of one HTTP request."""
        status, data, fields = fetch(self.client_url + path, method, body, headers)
        return status, json.loads(data) if data.strip() else None, fields

    def etcdctl(self, *arguments: str, check: bool = True, env: dict[str, str] | None = None) -> str:
        """The output of the real etcdctl. With `check`, an error fails the test."""
        return run_tool(
            real_etcdctl(), f"--endpoints={self.client_url}", *arguments, check=check, env=env, logs=self.logs
        )

    def stop(self) -> None:
        """Send SIGTERM and wait for the exit."""
        if self.process.poll() is None:
            self.process.terminate()
            try:
                self.process.wait(STOP_S)
            except subprocess.TimeoutExpired:
                self.kill()
                pytest.fail(f"{self.program.name} does not stop on SIGTERM\n{self.logs()}")

    def kill(self) -> None:
        """Send SIGKILL to the member's process group."""
        if self.program.name == f"etcd {OLD}" and self.process.poll() is None:
            # etcd 3.5.0 to 3.5.2 can commit an entry's consistent_index without its data (etcd issue 13766). A kill
            # before the next backend commit, 100 ms later, loses that write.
            time.sleep(1)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait(STOP_S)


@contextlib.contextmanager
def start(
    program: Program, data_dir: Path, *flags: str, like: Member | None = None, healthy: bool = True
) -> Iterator[Member]:
    """Start a member on `data_dir`, and stop it when the block ends.

    `like` is an earlier member whose ports are reused, for a data dir that another program takes over.
    """
    member = Member(program, data_dir, flags, like)
    try:
        if healthy:
            member.wait_healthy()
        yield member
        member.stop()
    except BaseException:
        member.kill()
        raise


def finish(*command: str, env: dict[str, str] | None = None) -> tuple[int, str]:
    """Run a command. Return its exit status and its output, stdout first."""
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=300, env={**clean_environment(), **(env or {})}, check=False
    )
    return done.returncode, done.stdout + done.stderr


def run_tool(
    *command: str, check: bool = True, env: dict[str, str] | None = None, logs: Callable[[], str] | None = None
) -> str:
    """Run a command and return its output. With `check`, a non-zero exit status fails the test."""
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=300, env={**clean_environment(), **(env or {})}, check=False
    )
    if not check:
        return done.stdout + done.stderr
    if done.returncode != 0:
        pytest.fail(
            f"{Path(command[0]).name} {' '.join(command[1:])}: {done.returncode}\n{done.stdout}{done.stderr}"
            + (logs() if logs is not None else "")
        )
    return done.stdout


def fetch(
    url: str,
    method: str = "GET",
    body: bytes | None = None,
    headers: dict[str, str] | None = None,
    *,
    timeout_s: float = 30,
) -> tuple[int, bytes, dict[str, str]]:
    """Status, body and headers of one HTTP request, also for an error status."""
    request = urllib.request.Request(url, data=body, headers=headers or {}, method=method)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(request, timeout=timeout_s) as response:
            return response.status, response.read(), dict(response.headers)
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read(), dict(error.headers)


def read_metric(url: str, name: str) -> float:
    """The value of a metric without labels."""
    for line in fetch(url)[1].decode().splitlines():
        if line.startswith(f"{name} "):
            return float(line.split()[1])
    pytest.fail(f"{url} has no metric {name}")


def our_etcdutl(*arguments: str, check: bool = True) -> str:
    """The output of balsad's etcdutl."""
    if os.environ.get("INTEROP_REAL_FOR_OURS") == "1":
        return etcdutl(*arguments, check=check)
    status, printed = run([sys.executable, "-m", "tests.kit.programs.etcdutl", *arguments], clean_environment(), 300)
    if check and status != 0:
        pytest.fail(f"our etcdutl {' '.join(arguments)}: {status}\n{printed}")
    return printed


def etcdutl(*arguments: str, check: bool = True) -> str:
    """The output of the real etcdutl."""
    return run_tool(real_etcdutl(), *arguments, check=check)


def copy_data_dir(source: Path, target: Path) -> Path:
    """Copy an idle data dir, as a crash would leave it."""
    shutil.copytree(source, target)
    return target
