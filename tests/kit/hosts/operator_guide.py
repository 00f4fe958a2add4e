"""The three hosts of the operator's guide, each with a unit file, certificates, a data dir and a shell.

10.0.0.31 m1 --+
10.0.0.32 m2 --+-- bridge -- 10.0.0.254
10.0.0.33 m3 --+
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.kit.certs.authority import Authority
from tests.kit.clusters.settling import TIMING_FLAGS
from tests.kit.hosts.network import Network
from tests.kit.processes.fork_server import launch
from tests.kit.processes.sandbox import ROOT
from tests.kit.processes.servers import START_S, STOP_S, balsad, clean_environment, log_tail, member_flags
from tests.kit.real import etcdctl_34, real_etcdctl
from tests.kit.waiting import wait_until


@dataclass(frozen=True)
class Tool:
    """An etcdctl: its command, and the release whose behaviour it has."""

    command: tuple[str, ...]
    release: str
    """`3.4` or `3.5`."""


def tool(name: str) -> Tool:
    if name == "ours":
        code = "import sys; from balsad.ctl.etcdctl import main; sys.exit(main())"
        return Tool((sys.executable, "-c", code), "3.5")
    return Tool((etcdctl_34(),), "3.4") if name == "3.4" else Tool((real_etcdctl(),), "3.5")


@dataclass(frozen=True)
class Said:
    """What a command printed, and its exit status."""

    status: int
    out: str
    err: str


class Host:
    """One of the machines; commands run in its network namespace."""

    def __init__(self, hosts: Hosts, name: str) -> None:
        self.name = name
        self.address = hosts.network.addresses[name]
        self.directory = hosts.directory / name
        self.directory.mkdir()
        self.data_dir = self.directory / "data"
        cert, key = hosts.authority.issue(name, (self.address, "127.0.0.1", "localhost"))
        self.pki = (f"--cacert={hosts.authority.file}", f"--cert={cert}", f"--key={key}")
        self._pki_v2 = ("--ca-file", hosts.authority.file, "--cert-file", cert, "--key-file", key)
        self.peer_url = f"https://{self.address}:2380"
        self.client_url = f"https://{self.address}:2379"
        self.unit: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None
        self._hosts = hosts
        self._tls = [
            f"--cert-file={cert}",
            f"--key-file={key}",
            f"--trusted-ca-file={hosts.authority.file}",
            "--client-cert-auth",
            f"--peer-cert-file={cert}",
            f"--peer-key-file={key}",
            f"--peer-trusted-ca-file={hosts.authority.file}",
            "--peer-client-cert-auth",
        ]

    # A minimal systemd.

    def edit_unit(self, member: str, cluster: str, state: str) -> None:
        """Write the ExecStart of the unit file."""
        self.unit = [
            f"--name={member}",
            *member_flags(self.data_dir, self.client_url, self.peer_url, cluster),
            f"--listen-client-urls={self.client_url},http://127.0.0.1:2379",
            "--initial-cluster-token=etcd-cluster",
            f"--initial-cluster-state={state}",
            *self._tls,
            *TIMING_FLAGS,
            "--log-level=warn",
        ]

    def systemctl_start(self, *, wait: bool = True) -> Callable[[], None]:
        """Start the unit and wait for READY=1. Without `wait`, return a function that waits."""
        path = self.directory / "notify"
        path.unlink(missing_ok=True)
        notify = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        notify.bind(str(path))
        self._run([*self._hosts.server, *self.unit], {"NOTIFY_SOCKET": str(path)})

        def wait_ready() -> None:
            notify.settimeout(0.2)
            with notify:
                wait_until(
                    lambda: b"READY=1" in notify.recv(4096),
                    lambda: f"{self.name} is ready\n{self.logs()}",
                    timeout_s=START_S,
                    ignoring=TimeoutError,
                    process=self.process,
                )

        if wait:
            wait_ready()
        return wait_ready

    def systemctl_stop(self) -> None:
        """Send SIGTERM, and check that the process exits by that signal."""
        self._end(signal.SIGTERM)

    def run_in_foreground(self, *flags: str) -> None:
        """Run `etcd ...` as from a shell; `ctrl_c` ends it."""
        self._run([*self._hosts.server, *flags, "--log-level=warn"], {})

    def ctrl_c(self) -> None:
        self._end(signal.SIGINT)

    def die(self) -> None:
        """Kill the process without warning, as when the machine is lost."""
        assert self.process is not None
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait(STOP_S)
        self.process = None

    def rm_data(self) -> None:
        shutil.rmtree(self.data_dir)

    def _run(self, command: list[str], more: dict[str, str]) -> None:
        with (self.directory / "log").open("ab") as log:
            self.process = launch(command, log, {**clean_environment(), **more}, self.directory, self.name)

    def _end(self, number: signal.Signals) -> None:
        process, self.process = self.process, None
        assert process is not None
        process.send_signal(number)
        assert process.wait(STOP_S) == -number, f"{self.name}: ended with {process.returncode}\n{self.logs()}"

    def logs(self, lines: int = 30) -> str:
        return log_tail(self.name, self.directory / "log", lines)

    # Shell commands.

    def etcdctl(self, *words: str, status: int = 0) -> Said:
        """Type `etcdctl ...` on this host, which ends with `status`.

        `TLS3`, `EP1` and `EP3` stand for the usual options.
        """
        result = self.try_etcdctl(*words)
        assert result.status == status, f"{self.name}: etcdctl {' '.join(words)}: {result}"
        return result

    def etcdctl_v2(self, *words: str) -> str:
        """Run `ETCDCTL_API=2 etcdctl ...` with certificates against this host, and return its output."""
        command = [*self._hosts.tool.command, *self._pki_v2, f"--endpoints={self.client_url}", *words]
        done = self._inside(command, {"ETCDCTL_API": "2"})
        assert done.returncode == 0, f"{self.name}: {' '.join(words)}: {done}"
        return done.stdout

    def backup(self, directory: str) -> None:
        """Run `ETCDCTL_API=2 etcdctl backup`, which needs no server."""
        args = ("backup", "--data-dir", f"{self.data_dir}/", "-backup-dir", directory)
        done = self._inside([*self._hosts.tool.command, *args], {"ETCDCTL_API": "2"})
        assert done.returncode == 0, f"{self.name}: {' '.join(args)}: {done}"

    def curl(self, method: str, url: str, body: str) -> tuple[int, str]:
        """Status and body of an HTTP request with a JSON body."""
        done = self._inside([sys.executable, "-m", "tests.kit.programs.curl", method, url, body], {})
        assert done.returncode == 0, f"{self.name}: {url}: {done}"
        status, _, text = done.stdout.partition("\n")
        return int(status), text

    def member_add(self, *words: str) -> Said:
        """Run `etcdctl member add`. Repeat it until the members have been connected for the required 5 s."""

        def add() -> Said | None:
            result = self.try_etcdctl(*words)
            assert result.status == 0 or "etcdserver: unhealthy cluster" in result.err, result
            return result if result.status == 0 else None

        # The member that was added before may still be starting. An addition that times out could not be repeated.
        connection = words[: words.index("member")]
        wait_until(lambda: self.try_etcdctl(*connection, "get", "any").status == 0, "the cluster has a quorum")
        return wait_until(add, "the cluster accepts a new member", interval_s=0.5)

    def try_etcdctl(self, *words: str) -> Said:
        spelled: list[str] = []
        for word in words:
            if word == "TLS3":
                spelled += self.pki
            elif word == "EP1":
                spelled.append(f"--endpoints={self.client_url}")
            elif word == "EP3":
                spelled.append("--endpoints=" + ",".join(each.client_url for each in self._hosts.all))
            else:
                spelled.append(word)
        done = self._inside([*self._hosts.tool.command, *spelled], {"ETCDCTL_API": "3"})
        return Said(done.returncode, done.stdout, done.stderr)

    def _inside(self, command: list[str], more: dict[str, str]) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["ip", "netns", "exec", self.name, *command],
            capture_output=True,
            text=True,
            timeout=60,
            stdin=subprocess.DEVNULL,
            env={**clean_environment(), "PYTHONPATH": str(ROOT), **more},
            cwd=self.directory,
            check=False,
        )

    def eventually(self, *words: str, holds: Callable[[str], bool]) -> str:
        """Repeat an etcdctl command until its output satisfies `holds`, and return that output."""
        outputs: list[str] = []

        def is_satisfied() -> bool:
            result = self.try_etcdctl(*words)
            outputs.append(result.err if result.status else result.out)
            return result.status == 0 and holds(result.out)

        wait_until(
            is_satisfied, lambda: f"{self.name}: etcdctl {' '.join(words)} prints\n{outputs[-1]}", interval_s=0.2
        )
        return outputs[-1]


class Hosts:
    """The three hosts, the etcdctl in use, and the CA."""

    def __init__(self, directory: Path, ctl: str) -> None:
        self.directory = directory
        self.server = list(balsad().command)
        self.tool = tool(ctl)
        self.network = Network(("m1", "m2", "m3"), subnet="10.0.0", first=31)
        self.authority = Authority(directory)
        self.all = [Host(self, name) for name in ("m1", "m2", "m3")]

    @contextlib.contextmanager
    def living(self) -> Iterator[None]:
        """Kill all members when the block ends."""
        try:
            yield
        finally:
            for host in self.all:
                if host.process is not None:
                    with contextlib.suppress(Exception):
                        host.die()

    def start_all(self) -> None:
        """`systemctl start etcd` on each: none is ready before there is a quorum."""
        for wait_ready in [host.systemctl_start(wait=False) for host in self.all]:
            wait_ready()

    def stop_all(self) -> None:
        for host in self.all:
            if host.process is not None:
                host.systemctl_stop()
