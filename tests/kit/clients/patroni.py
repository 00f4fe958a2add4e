"""Real Patroni with real PostgreSQL, as an application of an etcd cluster. CONTRIBUTING.md lists the prerequisites.

    with patroni([host.client_url for host in cluster.hosts]) as service, service.load() as load:
        old = service.primary()
        service.fail_over()
        ...                                 # repair or restore etcd
        load.wait_for_rows()                # the application works again
        load.assert_intact()                # no acknowledged row is lost, and there were never two primaries

With passwords, pass `login=enable_passwords(URL)`. balsadm then needs `--user` with `ROOT_LOGIN`.
"""

from __future__ import annotations

import contextlib
import importlib.util
import json
import os
import pwd
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from itertools import count
from pathlib import Path

import pytest

from tests.kit.processes.servers import HeldPort, clean_environment, log_tail, run_tool
from tests.kit.real import real_etcdctl
from tests.kit.waiting import TIMEOUT_S, wait_until

PREFIX = "/service/pg/"
LEADER_KEY = f"{PREFIX}leader"
ROOT_LOGIN = "root:root-password"
TTL_S = 20
"""Of the leader key; the least that Patroni accepts."""
_SETTINGS = {"ttl": TTL_S, "loop_wait": 2, "retry_timeout": 5}


def _postgres_programs() -> Path:
    """Skips the test if a prerequisite is missing."""
    servers = sorted(Path("/usr/lib/postgresql").glob("*/bin/postgres"))
    if not servers or not all(map(importlib.util.find_spec, ("patroni", "psycopg", "etcd"))):
        pytest.skip("needs PostgreSQL and Patroni: see the release soak in CONTRIBUTING.md")
    if os.geteuid() == 0 and not _can_run_python(pwd.getpwnam("nobody")):
        pytest.skip(f"Patroni runs as nobody, who cannot run {sys.executable}: see the release soak in CONTRIBUTING.md")
    return servers[-1].parent


def _can_run_python(account: pwd.struct_passwd) -> bool:
    command = [sys.executable, "-c", "import patroni"]
    try:
        done = subprocess.run(command, cwd="/", user=account.pw_uid, group=account.pw_gid, extra_groups=[], check=False)
    except PermissionError:
        return False
    return done.returncode == 0


def enable_passwords(endpoint: str) -> tuple[str, str]:
    """Turn on etcd's authentication. Returns the login of a user who may access only Patroni's keys."""
    login = ("patroni", "patroni-password")
    for command in (
        f"user add {ROOT_LOGIN}",
        "role add root",
        "user grant-role root root",
        f"user add {':'.join(login)}",
        "role add patroni",
        f"role grant-permission patroni readwrite {PREFIX} --prefix",
        "user grant-role patroni patroni",
        "auth enable",
    ):
        run_tool(real_etcdctl(), f"--endpoints={endpoint}", f"--command-timeout={TIMEOUT_S}s", *command.split())
    return login


class Node:
    """One Patroni process and its PostgreSQL."""

    def __init__(self, directory: Path, name: str, etcd: dict[str, object], programs: Path, settings: dict) -> None:
        self.name = name
        self._directory = directory
        self._api, self._port = HeldPort(), HeldPort()
        self._process: subprocess.Popen[bytes] | None = None
        api, address = (f"127.0.0.1:{port.number}" for port in (self._api, self._port))
        rules = ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust", "local all all trust"]
        parameters = {"unix_socket_directories": str(directory), "shared_buffers": "16MB", "fsync": "off"}
        config = {
            "scope": "pg",
            "name": name,
            **etcd,
            "restapi": {"listen": api, "connect_address": api},
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": {**settings, "postgresql": {"use_pg_rewind": True}}, "initdb": ["no-sync"]},
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "data_dir": str(directory / name),
                "bin_dir": str(programs),
                "pgpass": str(directory / f"{name}.pgpass"),
                "pg_hba": rules,
                "parameters": parameters,
                "basebackup": {"checkpoint": "fast"},
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": f"for_{name}"}},
            },
        }
        (directory / f"{name}.yml").write_text(json.dumps(config))

    def start(self) -> None:
        owner = self._directory.stat()
        account = {"user": owner.st_uid, "group": owner.st_gid, "extra_groups": []} if os.geteuid() == 0 else {}
        with open(self._directory / f"{self.name}.log", "ab") as log:
            self._process = subprocess.Popen(
                [sys.executable, "-m", "patroni", f"{self.name}.yml"],
                cwd=self._directory,
                env={**clean_environment(), "HOME": str(self._directory)},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                **account,
            )

    def stop(self) -> None:
        """Shut down cleanly. A primary sends all its rows to the standby, and gives up the leader key."""
        self._process.terminate()
        self._process.wait(TIMEOUT_S)

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
        with contextlib.suppress(OSError, ValueError):
            pid = int((self._directory / self.name / "postmaster.pid").read_text().partition("\n")[0])
            if Path(f"/proc/{pid}/cwd").resolve() == self._directory / self.name:
                os.kill(pid, signal.SIGQUIT)
                wait_until(lambda: not Path(f"/proc/{pid}/cwd").exists(), f"PostgreSQL of {self.name} exits")

    def query(self, statement: str) -> list[tuple] | None:
        """The rows of a statement that has been committed; None if the server is down or rejects it."""
        import psycopg

        address = {"host": "127.0.0.1", "port": self._port.number, "user": "postgres", "connect_timeout": 5}
        try:
            with psycopg.connect(**address, autocommit=True) as connection:
                cursor = connection.execute(statement)
                return cursor.fetchall() if cursor.description else []
        except psycopg.Error:
            return None

    @contextlib.contextmanager
    def slow_shutdown(self) -> Iterator[None]:
        """Meanwhile, PostgreSQL cannot finish a shutdown, as if its last checkpoint took long."""
        [(pid,)] = self.query("select pid from pg_stat_activity where backend_type = 'checkpointer'")
        os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """Meanwhile, Patroni does not respond. PostgreSQL keeps running."""
        self._process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._process.send_signal(signal.SIGCONT)

    @property
    def is_primary(self) -> bool:
        return self.query("select pg_is_in_recovery()") == [(False,)]

    def log(self) -> str:
        return log_tail(self.name, self._directory / f"{self.name}.log", 40)


class Patroni:
    """A primary and its standbys."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        self.nodes = nodes

    def logs(self) -> str:
        return "\n".join(node.log() for node in self.nodes)

    def until(self, condition, what: str):
        return wait_until(condition, lambda: f"{what}\n{self.logs()}", interval_s=0.2)

    def primary(self) -> Node:
        """Wait for a primary."""
        return self.until(lambda: next((node for node in self.nodes if node.is_primary), None), "there is a primary")

    def wait_for_standby(self) -> None:
        # pg_basebackup streams too, before the standby has started.
        streaming = "select 1 from pg_stat_replication where state = 'streaming' and application_name like 'db_'"
        self.until(lambda: len(self.primary().query(streaming) or ()) == len(self.nodes) - 1, "the standbys stream")

    def fail_over(self) -> Node:
        """Stop the primary, and start it again as the standby of the other node. Returns the new primary."""
        old = self.primary()
        old.stop()
        new = self.primary()
        old.start()
        self.wait_for_standby()
        return new

    def lock_out(self, node: Node) -> None:
        """From now on, a node cannot begin to replicate."""
        assert self.primary().query(f"set synchronous_commit = local; alter role for_{node.name} nologin") is not None

    def stop_replication(self) -> None:
        """From now on, the standby lags."""
        primary = self.primary()
        for node in self.nodes:
            if node is not primary:
                self.lock_out(node)
        disconnect = "select pg_terminate_backend(pid) from pg_stat_replication"
        self.until(lambda: primary.query(disconnect) == [], "the standby is disconnected")

    @contextlib.contextmanager
    def load(self) -> Iterator[RowLoad]:
        load = RowLoad(self)
        load.thread.start()
        try:
            load.wait_for_rows()
            yield load
        finally:
            load.is_stopped.set()
            load.thread.join()


class RowLoad:
    """Offers ten rows a second to every node. Only a primary accepts them."""

    def __init__(self, service: Patroni) -> None:
        self.acknowledged: dict[int, float] = {}
        """The monotonic time of each row."""
        self.writers: list[str] = []
        """The nodes that have accepted rows, in order. A name is added whenever the writer changes."""
        self.had_two_primaries = False
        self.is_stopped = threading.Event()
        self.thread = threading.Thread(target=self._run)
        self._service = service

    def _run(self) -> None:
        numbers = count()
        while not self.is_stopped.wait(0.1):
            for node in self._service.nodes:
                number = next(numbers)
                if node.query(f"insert into rows values ({number})") is None:
                    continue
                self.acknowledged[number] = time.monotonic()
                if self.writers[-1:] != [node.name]:
                    self.writers.append(node.name)
                # The node is asked again, so that it has been a primary before and after the other one was.
                others = (other for other in self._service.nodes if other is not node)
                self.had_two_primaries |= any(other.is_primary for other in others) and node.is_primary

    def wait_for_rows(self, row_count: int = 10) -> None:
        """Wait until this many further rows have been acknowledged."""
        wanted = len(self.acknowledged) + row_count
        self._service.until(lambda: len(self.acknowledged) >= wanted, "PostgreSQL accepts rows")

    def lost_rows(self) -> set[int]:
        """The acknowledged rows that the primary lacks."""
        acknowledged = set(self.acknowledged.copy())
        rows = self._service.until(lambda: self._service.primary().query("select * from rows"), "the rows are read")
        return acknowledged - {number for (number,) in rows}

    def assert_intact(self) -> None:
        lost = self.lost_rows()
        assert not lost, f"{len(lost)} of {len(self.acknowledged)} rows are lost\n{self._service.logs()}"
        assert not self.had_two_primaries, self._service.logs()


@contextlib.contextmanager
def patroni(
    endpoints: Sequence[str],
    login: tuple[str, str] | None = None,
    *,
    size: int = 2,
    api: str = "v3",
    **settings: object,
) -> Iterator[Patroni]:
    """The primary db1 with the empty table `rows`, and standbys. `endpoints` are etcd's client URLs, without TLS.

    `settings` are added to Patroni's dynamic configuration.
    """
    programs = _postgres_programs()
    etcd: dict[str, object] = {"hosts": [url.removeprefix("http://") for url in endpoints]}
    if login is not None:
        etcd["username"], etcd["password"] = login
    # PostgreSQL refuses to run as root, and another user cannot enter pytest's directories.
    with tempfile.TemporaryDirectory(prefix="patroni-", dir="/tmp") as directory, contextlib.ExitStack() as running:
        if os.geteuid() == 0:
            account = pwd.getpwnam("nobody")
            os.chown(directory, account.pw_uid, account.pw_gid)
        section, names = {"etcd3" if api == "v3" else "etcd": etcd}, [f"db{number + 1}" for number in range(size)]
        service = Patroni([Node(Path(directory), name, section, programs, _SETTINGS | settings) for name in names])
        for node in service.nodes:
            running.callback(node.kill)
        first, *standbys = service.nodes
        first.start()
        roles = "".join(f"create role for_{node.name} replication login;" for node in standbys)
        service.until(
            lambda: first.query(f"{roles} create table rows (number integer primary key)") == [], "db1 starts"
        )
        for node in standbys:
            node.start()
        service.wait_for_standby()
        yield service
