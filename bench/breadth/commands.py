"""The CPU time of the commands that read or write keys, on real etcd.

A time includes what the command costs etcd, and excludes the start of Python itself. The peer of a balsadm command is
the way to get the same result with etcd's tools.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from bench.breadth.ranking import Timing
from bench.breadth.requests import Connection, connected, sample_items
from bench.harness.contenders import FLAGS, Contender, etcd
from bench.harness.cpu import cpu_seconds, own_cpu_seconds
from tests.kit.processes.servers import Member, start

_MAIN: Final = {"etcdctl": "balsad.ctl.etcdctl", "etcdutl": "balsad.ctl.etcdutl", "balsadm": "balsad.balsadm.cli"}
_ALL: Final = "get /k/ --prefix"
_ETCDCTL: Final = (
    _ALL,
    f"{_ALL} --keys-only",
    f"{_ALL} --hex",
    f"{_ALL} -w json",
    f"{_ALL} -w fields",
    f"{_ALL} -w protobuf",
    "get /large",
    "get /large --hex",
    "get /large -w json",
    "get /large -w fields",
    "put /small value",
    "lease timetolive 1 --keys",
    "endpoint hashkv",
    "snapshot save {tool}.db",
)
_ETCDUTL: Final = (
    "snapshot status {tool}.db",
    "snapshot restore {tool}.db --data-dir {tool}.etcd",
    "hashkv {tool}.etcd/member/snap/db",
    "defrag --data-dir {tool}.etcd",
)
_OBJECTS: Final = "/registry/configmaps/"


class Site:
    """Runs commands against one etcd, in a directory of their own."""

    def __init__(self, ours: Contender, member: Member, directory: Path) -> None:
        self._python = ours.program.command[: ours.program.command.index(sys.executable) + 1]
        self._member, self._directory = member, directory
        self._environment = {
            "PATH": os.environ["PATH"],
            "ETCDCTL_ENDPOINTS": member.client_url,
            "ETCDCTL_COMMAND_TIMEOUT": "5m",
            "BALSAD_CONFIG": str(directory / "clusters.toml"),
            "BALSAD_STATE_DIR": str(directory / "state"),
        }
        self._python_start_s = min(self.seconds(partial(self._run, [*self._python, "-c", ""])) for _ in range(3))

    def seconds(self, work: Callable[[], object]) -> float:
        def used() -> float:
            return own_cpu_seconds() + cpu_seconds([self._member.process.pid])

        before = used()
        work()
        return used() - before

    def ours(self, program: str, arguments: str, stdin: bytes = b"") -> float:
        main = f"import sys; from {_MAIN[program]} import main; sys.exit(main())"
        command = [*self._python, "-c", main, *arguments.format(tool="ours").split()]
        return self.seconds(partial(self._run, command, stdin)) - self._python_start_s

    def peer(self, program: str, arguments: str, stdin: bytes = b"") -> float:
        command = [str(Path(etcd().etcdutl[0]).with_name(program)), *arguments.format(tool="peer").split()]
        return self.seconds(partial(self._run, command, stdin))

    def both(self, program: str, arguments: str, stdin: bytes = b"") -> Timing:
        name = f"{program} {arguments.format(tool='NAME')}"
        return Timing(name, self.ours(program, arguments, stdin), self.peer(program, arguments, stdin))

    def balsadm(self, name: str, arguments: str, peer_s: float) -> Timing:
        return Timing(f"balsadm {name}", self.ours("balsadm", f"{name.partition(',')[0]} {arguments}"), peer_s)

    def _run(self, command: Sequence[str], stdin: bytes = b"") -> None:
        done = subprocess.run(
            command,
            input=stdin,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            cwd=self._directory,
            env=self._environment,
        )
        if done.returncode:
            raise SystemExit(f"{' '.join(command)} has failed: {done.stderr.decode(errors='replace')}")


def measure(ours: Contender, key_count: int, directory: Path) -> list[Timing]:
    with start(etcd().program, directory / "data", *FLAGS) as member, connected(member.address) as connection:
        site = Site(ours, member, directory)
        write_s = site.seconds(partial(connection.write, sample_items(key_count)))
        return [
            *_etcd_tools(site, connection, key_count),
            *_key_commands(site, connection, key_count, write_s),
            *_kubernetes_commands(site, connection, key_count // 100),
        ]


def _etcd_tools(site: Site, connection: Connection, key_count: int) -> Iterator[Timing]:
    connection.grant(1)
    connection.write(sample_items(key_count // 10, b"/leased/"), lease=1)
    connection.write([(b"/large", os.urandom(min(10 * key_count, 1 << 20)))])
    for arguments in _ETCDCTL:
        yield site.both("etcdctl", arguments)
    yield site.both("etcdctl", "txn", stdin=b"\n" + b"".join(b"put /txn/%d v\n" % n for n in range(128)) + b"\n\n")
    for arguments in _ETCDUTL:
        yield site.both("etcdutl", arguments)
    for tool in (b"ours", b"peer"):
        connection.write(sample_items(key_count // 2, b"/%s/" % tool))
    yield site.both("etcdctl", "del /{tool}/ --prefix --prev-kv")


def _key_commands(site: Site, connection: Connection, key_count: int, write_s: float) -> Iterator[Timing]:
    read_s = site.peer("etcdctl", _ALL)
    yield site.balsadm("status", "", site.peer("etcdctl", "endpoint status") + site.peer("etcdctl", "endpoint health"))
    yield site.balsadm("get", "/k/00000001", site.peer("etcdctl", "get /k/00000001"))
    yield site.balsadm("ls", "/k/ --limit 0", site.peer("etcdctl", f"{_ALL} --keys-only"))
    yield site.balsadm("du", "/k/", read_s)
    restore_s = site.peer("etcdutl", "snapshot restore peer.db --data-dir second.etcd")
    save_s = site.peer("etcdctl", "snapshot save peer.db")
    yield site.balsadm("backup run", "--target backups", save_s + restore_s)
    yield site.balsadm("backup verify", "--restore-test --target backups", restore_s)
    yield site.balsadm("ls, of a file", "/k/ --limit 0 --at file:peer.db", restore_s + read_s)

    before = connection.revision()
    site.peer("etcdctl", "del /k/ --prefix")
    yield site.balsadm("history", "/k/", read_s)
    yield site.balsadm("diff", f"/k/ --from {before}", read_s)
    yield site.balsadm("rollback", f"/k/ --to {before} --yes", read_s + write_s)
    site.peer("etcdctl", "del /k/ --prefix")
    yield site.balsadm("restore, a prefix", "peer.db --prefix /k/ --yes", restore_s + read_s + write_s)


def _kubernetes_commands(site: Site, connection: Connection, object_count: int) -> Iterator[Timing]:
    def config_map(name: str) -> tuple[bytes, bytes]:
        metadata = {"name": name, "namespace": "default", "uid": name}
        value = {"kind": "ConfigMap", "apiVersion": "v1", "metadata": metadata, "data": {"key": name * 10}}
        return f"{_OBJECTS}default/{name}".encode(), json.dumps(value).encode()

    write_s = site.seconds(partial(connection.write, [config_map(f"map-{n}") for n in range(object_count)]))
    read_s = site.peer("etcdctl", f"get {_OBJECTS} --prefix")
    before = connection.revision()
    yield site.balsadm("k8s ls", "configmaps", read_s)
    yield site.balsadm("k8s get", "configmap map-0", site.peer("etcdctl", f"get {_OBJECTS}default/map-0"))
    yield site.balsadm("k8s delete", "configmaps --all -n default --yes", read_s + write_s)
    yield site.balsadm("k8s undo", f"configmap map-0 --at {before} --yes", site.peer("etcdctl", "put /small value"))
