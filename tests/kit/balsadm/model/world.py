"""The world of one seed: named clusters with their logs, their archivers, two targets and one clock."""

from __future__ import annotations

import random
import shutil
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from itertools import count
from pathlib import Path
from typing import Any

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.archiver import Archiver
from balsad.balsadm.backup.changes.options import Options, Timings
from balsad.balsadm.backup.changes.scheduler import BackupActions
from balsad.balsadm.backup.formats.packing import make_packer
from balsad.balsadm.backup.members.member_http import MemberHttp
from balsad.balsadm.base.problem import Problem
from balsad.client import Client
from tests.kit.balsadm.model.hosts import Clock, Host
from tests.kit.balsadm.model.oracle import Log, Record, State
from tests.kit.balsadm.model.servers import Server
from tests.kit.balsadm.model.store import COPY_URL, URL, Files, MemoryTarget

NAMES = ("prod", "test", "dev")
STEP_MS = 60_000
SKEWS_MS = (0, 0, -150_000, 150_000, -7_200_000, 7_200_000)
TIMINGS = Timings(
    segment_s=0.04,
    read_pause_s=0.002,
    request_s=60.0,
    revision_poll_s=1.0,
    users_poll_s=0.15,
    election_poll_s=0.1,
    takeover_s=0.8,
    retry_s=0.1,
    retry_s_max=0.4,
    drain_s=0.2,
    timeline_pause_s=0.01,
    backup_retry_s=0.05,
    backup_pause_s=0.0,
)


class ArchiverHost:
    """A host that may run the archiver of one cluster. Its queued segments survive the archiver."""

    def __init__(self, world: World, cluster: Cluster, number: int, url: str = URL) -> None:
        self._url, self._files = url, world.files if url == URL else world.copy_files
        self.name = f"{cluster.name}/{number}"
        self.host = Host(world.clock, MemoryTarget(self._files, url), world.chance.choice(SKEWS_MS))
        self.archiver: Archiver | None = None
        self.has_run = False
        self._world, self._cluster = world, cluster
        self._options = Options(
            directory=str(world.directory / f"outbox-{cluster.name}-{number}"),
            packer=lambda: make_packer(cluster.recipients),
            cluster=cluster.name,
            expected_id=lambda: cluster.id,
            every_s=0,
            catch_up_revisions=world.chance.choice((4, 10_000)),
            timings=TIMINGS,
            clock_ms=self.host.now_ms,
            member_http=lambda: MemberHttp([cluster.server.url], None),
        )

    def start(self) -> None:
        target = self.host.target = MemoryTarget(self._files, self._url)

        def backup_command(*args: str) -> None:
            with self._world.exclusive:
                if target.is_down or target.is_full or not target.is_responding.is_set():
                    raise Problem("follow-run", reason="the target is unavailable")
                host = self._world.host(target.files, self.host.skew_ms, self._url)
                outcome = host.balsadm("-C", self._cluster.name, "backup", *args)
            if outcome.code:
                raise Problem("follow-run", reason=str(outcome.json["findings"]))

        def connect(loop: Any) -> Client:
            return Client([self._cluster.server.url], loop=loop)

        def verify_chain(name: str) -> None:
            backup_command("verify", "--changes", name)

        actions = BackupActions(lambda: backup_command("run", *self._world.backup_flags), verify_chain)
        self.archiver = Archiver(
            connect, Archive(target), replace(self._options, cluster=self._cluster.name), actions, self._log
        )
        self.archiver.start()
        self.has_run = True

    def _log(self, event: events.Event) -> None:
        problem = event.problem if isinstance(event, events.Failure) else None
        text = f"{type(event).__name__} {problem.id} {problem.facts}" if problem else repr(event)
        self._world.trace.append(f"      [{self.name}] {text}")

    def stop(self, *, is_killed: bool) -> None:
        if self.archiver is not None:
            target = self.host.target
            target.is_down |= is_killed
            target.is_responding.set()
            self.archiver.stop()
            target.is_down, self.archiver = True, None


@dataclass
class Cluster:
    name: str
    server: Server
    id: str = ""
    runs: int = 0
    log: Log = field(default_factory=Log)
    hosts: list[ArchiverHost] = field(default_factory=list)
    copy_host: ArchiverHost | None = None
    """It writes to the second target."""
    recipients: list[str] = field(default_factory=list)
    secret_keys: list[str] = field(default_factory=list)
    confirmed_run: int = -1
    """The last run of the member that an archiver is known to have followed."""


class World:
    def __init__(self, seed: int, directory: Path, clock: Clock, server_class: type[Server]) -> None:
        self.seed, self.chance = seed, random.Random(seed)
        self.directory, self.clock = directory, clock
        self.files: Files = {}
        self.copy_files: Files = {}
        self.has_copy = False
        """Whether the cluster file names the second target."""
        self.trace: list[str] = []
        self.damages: list[str] = []
        self.snapshots: list[tuple[Cluster, Path, State]] = []
        self.numbers = count(1)
        self.exclusive = threading.RLock()
        """Held by backup commands. They last no time in the model, and no member is replaced meanwhile."""
        self.backup_flags = ("--no-restore-test",) if self.chance.random() < 0.7 else ()
        self.clusters: list[Cluster] = []
        self.server_class = server_class

    def create_clusters(self) -> None:
        for name in NAMES[: self.chance.choice((2, 2, 2, 3))]:
            is_clone = self.clusters and self.chance.random() < 0.7
            server = self.server_class(self.directory / name, self.clusters[0].server.peer_url if is_clone else "")
            self.clusters.append(cluster := Cluster(name, server))
            cluster.hosts = [ArchiverHost(self, cluster, number) for number in (1, 2)]
            self.start(cluster, State())
            skews = [host.host.skew_ms // 1000 for host in cluster.hosts]
            self.trace.append(f"{name}: ID {cluster.id}, clock skews {skews} s")

    def close(self) -> None:
        for cluster in self.clusters:
            for host in filter(None, [*cluster.hosts, cluster.copy_host]):
                host.stop(is_killed=True)
        with self.exclusive:
            for cluster in self.clusters:
                cluster.server.close()
        shutil.rmtree(self.directory)

    def advance_clock(self, steps: int = 1) -> None:
        with self.exclusive:
            self.clock.now_ms += steps * STEP_MS

    def write_cluster_file(self) -> None:
        copy = f'copy = {{ target = "{COPY_URL}" }}\n' if self.has_copy else ""
        text = "".join(
            f'[clusters.{cluster.name}]\nendpoints = ["{cluster.server.url}"]\nid = "{cluster.id}"\n'
            f'[clusters.{cluster.name}.backup]\ntarget = "{URL}"\n{self._key_settings(cluster)}{copy}'
            for cluster in self.clusters
        )
        (self.directory / "clusters.new").write_text(text)
        (self.directory / "clusters.new").rename(self.directory / "clusters.toml")

    def _key_settings(self, cluster: Cluster) -> str:
        if not cluster.recipients:
            return ""
        path = self.directory / f"keys-{next(self.numbers)}"
        path.write_text("\n".join(cluster.secret_keys))
        return f'recipients = {cluster.recipients}\nidentity = "{path}"\n'

    def host(self, files: Files | None = None, skew_ms: int = 0, url: str = URL) -> Host:
        """A host for one command, on one target or on a copy of its files."""
        target = MemoryTarget(self.files if files is None else files, url)
        return Host(self.clock, target, skew_ms, selected=url if self.has_copy else "")

    # ---- changes of a cluster

    def record(self, cluster: Cluster, state: State) -> None:
        cluster.log.records.append(Record(state, self.clock.now_ms, cluster.runs))

    def start(self, cluster: Cluster, state: State, *flags: str) -> None:
        """Start the member on data that must hold `state`."""
        cluster.server.start(*flags)
        response = cluster.server.call(lambda client: client.kv.get(b"\0", b"\0"))
        keys = {kv.key: (kv.value, kv.mod_revision, kv.lease) for kv in response.kvs}
        assert (response.header.revision, keys) == (state.revision, state.keys), "the member started with other data"
        cluster.id, cluster.runs = f"{response.header.cluster_id:x}", cluster.runs + 1
        self.record(cluster, state)

    @contextmanager
    def replacing(self, cluster: Cluster) -> Iterator[Server]:
        """Kill the member. The block gives it other data and starts it."""
        with self.exclusive:
            cluster.server.kill()
            yield cluster.server
            cluster.log.rewinds.append(len(cluster.log.records) - 1)
            self.write_cluster_file()

    def request(self, cluster: Cluster, call: Callable[[Client], Coroutine[Any, Any, Any]], state: State) -> None:
        """Send a request that must lead to `state`."""
        revision = cluster.server.call(call).header.revision
        assert revision == state.revision, f"the oracle expected revision {state.revision}, not {revision}"
        self.record(cluster, state)

    def new_value(self) -> bytes:
        """A value that no cluster has ever had."""
        return f"value-{next(self.numbers):05}".encode()

    def put(self, cluster: Cluster, lease: int = 0, key: bytes = b"", size: int = 0) -> bytes:
        """Write a new value of at least `size` bytes, and return it."""
        key = key or f"{self.chance.choice('abc')}/{self.chance.randrange(8)}".encode()
        value = self.new_value().ljust(size)
        state = cluster.log.current.put(key, value, lease)
        self.request(cluster, lambda client: client.kv.put(key, value, lease=lease), state)
        return value
