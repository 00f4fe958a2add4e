"""The invariants. Each check runs the real commands on a copy of the target, so that no archiver interferes.

1  wrong-data       A restore that exits 0 yields exactly a state that the named cluster had.
2  wrong-point      It is the state of the requested revision or time, with its users.
3  missing-data     `latest` misses nothing that was reported as stored, even with one damaged file.
4  not-restorable   What `backup list` shows can be restored, and `backup verify` exits 0 only if `latest` can.
5  refusal-changed  A refused restore changes nothing but the records of damage.
6  stalled          Once its faults are repaired, an archiver makes the current state restorable.
7  false-lag        An archiver's lag is at least the age of the oldest revision that the target lacks.
8  not-serving      A member that is restored from an accepted source accepts writes.
9  false-refusal    A request that the stored data answers exactly is not refused.
10 dead-end         The command that a refusal prints works.
11 revision-reused  A restore by balsadm continues above every stored revision.
"""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, addresses_of
from balsad.balsadm.backup.restore_points import resolver
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.opening import verifier
from balsad.balsadm.history.opening.v2_keys import V2State
from balsad.balsadm.operations.rebuild.sources import file
from balsad.balsadm.operations.rebuild.sources.file import SourceFile
from balsad.client.encoding import decode
from balsad.client.messages import KeyValue
from balsad.errors import RequestError
from balsad.server.env.real import RealDisk
from balsad.server.lease.lessor import decode_lease
from balsad.server.storage import schema
from balsad.server.storage.bolt.db import Database
from balsad.server.storage.errors import StorageError
from tests.kit.balsadm.model.hosts import Host
from tests.kit.balsadm.model.oracle import Entry, State
from tests.kit.balsadm.model.store import Files, MemoryTarget, damage
from tests.kit.balsadm.model.world import STEP_MS, Cluster, World
from tests.kit.waiting import TIMEOUT_S, WaitTimeout, wait_until

REFUSED = 3
STALLED_S = TIMEOUT_S
_PUT_ROW_BYTES = 17


class Violation(AssertionError):
    def __init__(self, invariant: str, details: object) -> None:
        super().__init__(f"{invariant}: {details}")
        self.invariant = invariant


def require(condition: object, invariant: str, details: object) -> None:
    if not condition:
        raise Violation(invariant, details)


def format_ms(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000, UTC).strftime("%Y-%m-%dT%H:%M:%S.000Z")


def read_state(path: Path, revision: int) -> State:
    with closing(Database.open(RealDisk(), str(path))) as database:
        rows = {
            bucket: dict(zip(*database.view.scan(bucket, b"", None, 0), strict=True))
            for bucket in (schema.KEY, schema.LEASE, schema.AUTH_ROLES, schema.AUTH)
        }
    keys = {}
    for name, row in rows[schema.KEY].items():
        kv = decode(KeyValue, row)
        if len(name) > _PUT_ROW_BYTES:
            keys.pop(kv.key, None)
        elif kv.key:  # A revision bump adds an empty row.
            keys[kv.key] = Entry(kv.value, kv.mod_revision, kv.lease)
    ttls = {lease: ttl_s for lease, ttl_s, _ in map(decode_lease, rows[schema.LEASE].values())}
    return State(
        revision, keys, ttls, frozenset(rows[schema.AUTH_ROLES]), rows[schema.AUTH].get(schema.AUTH_ENABLED) == b"\x01"
    )


@dataclass(frozen=True)
class Result:
    """The outcome of a restore. `matches` are the records of the log that equal `state`."""

    code: int
    findings: list[str]
    state: State | None = None
    matches: tuple[int, ...] = ()


class Checker:
    """Checks one cluster against the target as it is now."""

    def __init__(
        self,
        world: World,
        cluster: Cluster,
        *,
        is_damaged: bool = False,
        accepts: bool = True,
        flags: tuple[str, ...] = (),
        host: Host | None = None,
    ) -> None:
        """With `host`, the commands use its targets instead."""
        self._host = host
        self._accepts, self._flags = accepts, flags
        self._world, self._cluster, self._log = world, cluster, cluster.log
        self._files: Files = host.target.files if host else world.files.copy()
        self._damages = list(world.damages)
        if is_damaged:
            self._damages.append(damage(self._files, world.chance))
            world.trace.append(f"    in a copy: {self._damages[-1]}")
        self.output: dict = {}
        """Of the last command."""
        self.messages = ""
        """All that it printed."""
        self.data_dir = world.directory / "restored"
        self.db = self.data_dir / "member" / "snap" / "db"

    def run(self, *args: object) -> tuple[int, dict, list[str]]:
        host = self._host or self._world.host(self._files)
        outcome = host.balsadm("-C", self._cluster.name, *self._flags, *args)
        output = outcome.json
        findings = [finding["id"] for finding in output["findings"]]
        self.output, self.messages = output, outcome.out + outcome.error
        shown = {
            name: output["result"][name] for name in ("revision", "timeline", "backup") if name in output["result"]
        }
        command = " ".join(str(arg) for arg in args if arg not in ("--to-dir", self.data_dir))
        self._world.trace.append(f"    {command} -> exit {outcome.code} {shown or ''} {findings or ''}")
        return outcome.code, output["result"], findings

    def restore(self, *args: object) -> Result:
        shutil.rmtree(self.data_dir, ignore_errors=True)
        before = _without_damage_records(self._files)
        code, result, findings = self.run("restore", *args, "--to-dir", self.data_dir)
        if code:
            require(
                _without_damage_records(self._files) == before and not self.data_dir.exists(),
                "refusal-changed",
                findings,
            )
            if code == REFUSED and self._accepts and not self._damages and self._world.chance.random() < 0.3:
                self._accept()
            return Result(code, findings)
        try:
            state = read_state(self.db, result["revision"])
        except StorageError as error:
            raise Violation("wrong-data", error) from error
        matches = self._log.matches(state)
        require(matches, "wrong-data", f"{self._cluster.name} never had {state}")
        matches = [index for index in matches if self._log.records[index].state.users == state.users]
        require(matches, "wrong-data", f"revision {state.revision} never had the users {state.users}")
        for lease in {entry.lease for entry in state.keys.values()} - {0}:
            require(lease in state.ttls, "wrong-data", f"lease {lease} is missing")
            if not (self._damages or self._host) and self._log.must_have_ttl(lease, matches[0]):
                ttl_s = self._log.records[matches[0]].state.ttls[lease]
                require(state.ttls[lease] == ttl_s, "wrong-data", f"lease {lease} has the TTL {state.ttls[lease]}")
        return Result(code, findings, state, tuple(matches))

    def _accept(self) -> None:
        """Run the command that the last refusal printed."""
        if command := self.output["findings"][-1]["facts"].get("command"):
            outcome = (self._host or self._world.host(self._files)).balsadm(*shlex.split(command)[1:])
            require(not outcome.code, "dead-end", f"{command}: {outcome.json['findings']}")

    def partly_copied(self) -> None:
        """A copy of the target stopped before `timelines/`. Tools copy in the order of names."""
        names = sorted(name for name in self._files if name < "timelines/")
        self._files = {name: self._files[name] for name in names[: self._world.chance.randint(0, len(names))]}
        self._damages.append("delete the rest of a copy")
        self.verified()

    def latest(self) -> Result:
        result, stored = self.restore("latest"), self._log.stored
        if result.matches and len(self._damages) <= 1:
            require(result.matches[-1] >= stored, "missing-data", f"records {result.matches}, but {stored} was stored")
        if stored >= 0 and not self._damages:
            require(result.code in (0, REFUSED), "missing-data", result.findings)
        if self._log.recorded_latest == len(self._log.records) - 1 and not self._damages:
            is_emptied = self._log.rewinds and result.findings == ["timeline-reset"]
            require(not result.code or is_emptied, "false-refusal", result.findings)
        return result

    def at_time(self, time_ms: int = 0) -> Result:
        log, chance = self._log, self._world.chance
        times = log.recorded_times if chance.random() < 0.5 else []
        time_ms = time_ms or chance.choice(times or [start_ms + STEP_MS // 2 for start_ms in log.traceable_times()])
        result = self.restore("--at", format_ms(time_ms))
        if result.state is None:
            require(self._damages or time_ms not in log.recorded_times, "false-refusal", result.findings)
        else:
            current = log.index_at(time_ms)
            require(current in result.matches, "wrong-point", f"records {result.matches}, but {current} was current")
        return result

    def at_revision(self, revision: int = 0, *flags: str) -> Result:
        revision = revision or self._world.chance.choice(self._log.records).state.revision
        result = self.restore("--at", revision, *flags)
        require(result.state is None or result.state.revision == revision, "wrong-point", result)
        return result

    def listed(self) -> None:
        _, listing, _ = self.run("backup", "list")
        own = [entry for entry in listing.get("timelines", ()) if entry["cluster"] == self._cluster.name]
        ranges = [(entry["timeline"], span["first"], span["last"]) for entry in own for span in entry["ranges"]]
        if not ranges:
            return
        periods = [period for entry in own for period in entry["times"]]
        times = [time_ms + STEP_MS // 2 for time_ms in self._log.traceable_times()]
        times = [time_ms for time_ms in times if any(p["from"] <= format_ms(time_ms) <= p["to"] for p in periods)]
        if times and not self._damages:
            result = self.at_time(self._world.chance.choice(times))
            require(not result.code, "not-restorable", f"listed: {periods}")
        timeline, first, last = self._world.chance.choice(ranges)
        revision = self._world.chance.choice((first, last, self._world.chance.randint(first, last)))
        result = self.at_revision(revision, "--timeline", timeline)
        # A listing cannot see what is inside a file.
        is_visible = all(description.startswith("delete") for description in self._damages)
        is_visible &= result.findings != ["backup-of-other-history"]
        require(not result.code or not is_visible, "not-restorable", f"listed: {first} to {last}")

    def verified(self) -> None:
        code, _, _ = self.run("backup", "verify", *(("--restore-test",) if self._world.chance.random() < 0.2 else ()))
        result = self.latest()
        # After a reset both timelines can be restored, and the user has to choose.
        require(code or not result.code or result.findings == ["timeline-reset"], "not-restorable", "verify passed")

    def serves_under_quota(self, snapshot: Path, quota_bytes: int) -> None:
        """Prepare a source as a restore of the whole cluster does, and start a member on it."""
        server = self._world.server_class(self._world.directory / f"quota-{next(self._world.numbers)}")
        with closing(server):
            source, new_db = SourceFile(str(snapshot), snapshot.name, None), snapshot.with_suffix(".new")
            verifier.verify_source(source.path, source.name)
            file.make_db(source, str(new_db), V2State(), quota_bytes)
            server.restore(new_db)
            server.start(f"--quota-backend-bytes={quota_bytes}")
            response = server.call(lambda client: client.kv.get(b"\0", b"\0"))
            keys = {kv.key: (kv.value, kv.mod_revision, kv.lease) for kv in response.kvs}
            require(keys == self._log.current.keys, "wrong-data", keys)
            try:
                server.call(lambda client: client.kv.put(b"key", b"value"))
            except RequestError as error:
                raise Violation("not-serving", error) from error


def _without_damage_records(files: Files) -> Files:
    return {name: data for name, data in files.items() if not name.startswith("damage/")}


def check_lag(world: World, cluster: Cluster) -> None:
    """Compare the lag of the active archiver, which must have followed this run of the member, with the log."""
    if world.damages:
        return
    for host in cluster.hosts:
        if host.archiver is None or not (status := host.archiver.status()).works:
            continue
        records = cluster.log.records[cluster.log.archived[-1][0] :]
        if missing := [record for record in records if record.state.revision > status.revision]:
            age_s = (world.clock.now_ms - missing[0].time_ms) / 1000
            require(status.behind_s >= age_s, "false-lag", f"{host.name} reports {status}, but {age_s} s are missing")


def wait(condition: Callable[[], object], what: str) -> None:
    try:
        wait_until(condition, what, timeout_s=STALLED_S, interval_s=0.04)
    except WaitTimeout as timeout:
        raise Violation("stalled", timeout) from None


def wait_until_archived(world: World, cluster: Cluster) -> None:
    """Repair the cluster's archivers, and wait until they report its current state as stored."""
    if world.damages:
        return
    for host in cluster.hosts:
        if host.archiver is not None:
            host.host.target.repair()
    if not any(host.archiver for host in cluster.hosts):
        cluster.hosts[0].start()
    is_confirmed = cluster.confirmed_run == cluster.runs and bool(cluster.log.archived)
    # An archiver may still report the same revision of the previous history, and a standby waits for a write.
    if not is_confirmed or not any(host.archiver and host.archiver.status().works for host in cluster.hosts):
        stored = _latest_point(world, cluster)
        world.put(cluster, key=b"marker")
        if stored is not None and stored.stored.segments_end == cluster.log.current.revision:
            world.put(cluster, key=b"marker")  # A standby takes equal revisions for an idle cluster.
    state, tried = cluster.log.current, [()]

    def is_archived() -> bool:
        if not any(host.archiver and host.archiver.status().revision == state.revision for host in cluster.hosts):
            return False
        point = _latest_point(world, cluster)
        if point is None or point.revision != state.revision:
            return False
        if is_confirmed and cluster.log.records[cluster.log.archived[-1][0]].state.users == state.users:
            return True
        if tried[-1] == point.chain:
            return False
        checker = Checker(world, cluster)
        result = checker.latest()
        if result.findings == ["timeline-reset"]:
            result = checker.restore("--timeline", point.stored.label)
        restored = result.state
        tried.append(point.chain if restored else ())
        return restored is not None and (restored.keys, restored.users) == (state.keys, state.users)

    wait(is_archived, f"revision {state.revision} of {cluster.name} is restorable")
    cluster.confirmed_run, cluster.log.stored = cluster.runs, len(cluster.log.records) - 1
    cluster.log.archived.append((cluster.log.stored, world.clock.now_ms))
    cluster.log.recorded_latest = cluster.log.stored


def wait_until_observed(world: World, cluster: Cluster) -> None:
    """After `wait_until_archived`: let a minute pass, and wait until the target shows that the cluster was idle."""
    world.advance_clock()
    if world.damages:
        return
    name = f"{_latest_point(world, cluster).stored.timeline.id}/seen-{world.clock.now_ms}-"
    wait(lambda: any(name in file for file in world.files.copy()), name)
    cluster.log.recorded_times.append(world.clock.now_ms - STEP_MS // 2)


def _latest_point(world: World, cluster: Cluster) -> resolver.RestorePoint | None:
    """What balsadm reports as restorable. This is cheaper to poll than a command."""
    identity = ClusterIdentity(cluster.name, cluster.id, addresses_of([cluster.server.url]))
    history = load_catalog(Archive(MemoryTarget(world.files.copy()))).history_of(identity)
    try:
        return resolver.resolve(history, resolver.Request())
    except Problem as refusal:
        # A cluster that was wiped, or restored to before its backups, stays refused until it has caught up.
        return resolver.furthest(history.current) if history.current and refusal.id == "timeline-reset" else None
