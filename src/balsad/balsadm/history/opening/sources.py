"""The db file that a command reads: a file, a data dir, or a restore point of the backup target.

`opened_source` is the entry point. For a restore point, `BackupSource` asks the resolver (backup/restore_points) for
the files, and builds the db from them. If one is damaged or was merged meanwhile, it resolves the request again.
A `Refusal` means that the requested point cannot be delivered exactly; it carries the nearest one.

A *timeline* is one unbroken history of the cluster; a restore begins a new one. A *segment* is a file of stored
changes. A point's *chain* is a full backup, its *base*, and the segments that lead from there to the point.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, TypeVar

from balsad.balsadm.backup.catalog.archive import LATEST, RESTORABLE, Archive, Scope
from balsad.balsadm.backup.catalog.model import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.catalog.segment_store import UNREADABLE, ChangeStore, SegmentDamagedError, SegmentGoneError
from balsad.balsadm.backup.catalog.store import load_catalog, newest_anchor
from balsad.balsadm.backup.changes.observing import read_auth
from balsad.balsadm.backup.configuration.selection import TargetHistory, Targets, load_history, load_targets
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.formats.observations import Observation
from balsad.balsadm.backup.formats.segment import Moment, Segment
from balsad.balsadm.backup.formats.timeline import DIVERGED
from balsad.balsadm.backup.formats.times import Reached, time_of_revision
from balsad.balsadm.backup.members.continuity import compare_cluster, has_diverged
from balsad.balsadm.backup.members.member_http import MemberHttp
from balsad.balsadm.backup.restore_points.by_time import last_seen_ms
from balsad.balsadm.backup.restore_points.outcomes import (
    ExactPoint,
    Refusal,
    Request,
    RestorePoint,
    UnconfirmedTimeError,
)
from balsad.balsadm.backup.restore_points.resolver import may_need_queue, resolve
from balsad.balsadm.backup.targets import BACKUP_NAME, Item
from balsad.balsadm.base.problem import USAGE, BackupDamaged, BackupMissing, DirectoryMissing, DoesNotRestore, Problem
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.base.times import parse_past_time
from balsad.balsadm.cluster.connection import page_tls
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history.file import FileState, db_path, reading
from balsad.balsadm.history.opening.data_dir import (
    data_dir_of,
    db_of_data_dir,
    is_running,
    log_ahead,
    member_around,
    member_dir,
    readable_part,
)
from balsad.balsadm.history.opening.reporting import describe_point, record_request, report_point, time_text
from balsad.balsadm.history.opening.snapshot_file import check_hash, opened_snapshot
from balsad.balsadm.history.opening.stored_snapshots import StoredSnapshot, find_snapshot, list_snapshots, local_file
from balsad.balsadm.history.opening.target_choice import from_best_target
from balsad.balsadm.history.opening.v2_keys import StoredV2, V2State, read_v2, report_v2, stored_v2
from balsad.balsadm.history.writing.lease_rule import time_of_file
from balsad.balsadm.output.reporter import Reporter
from balsad.server.env.real import real_env
from balsad.server.offline.db_file import open_db

T = TypeVar("T")
_RELOADS_MAX: Final = 3
ARCHIVER_WAIT_S: Final = 20.0
"""How long a request for a time waits for an active archiver to store the changes around it."""
_ARCHIVER_POLL_S: Final = 0.5
_LAST_DAY: Final = Scope(86400.0)
"""For the end of a history. It includes the full backup before the newest, in case that is damaged."""


@dataclass(frozen=True, slots=True)
class Sources:
    """Where a command finds earlier states of a cluster, and where it reports what it found."""

    session: ClusterSession
    backups: BackupSettings
    output: Reporter
    command_for: Callable[[RestorePoint | int, str, str], str]
    """The command that names a point or a live revision, in place of the text by which the user requested another.

    The last argument is the backup target that has the point, or empty for the command's own.
    """
    kubernetes_root: str


@dataclass(frozen=True, slots=True)
class _LiveCluster:
    """What the running cluster shows now, compared with the current timeline of the backups."""

    observation: Observation
    is_replaced: bool
    """Whether it provably has another history than the current timeline, as after a restore."""
    is_proved: bool
    """Whether it has the last stored changes, as far as the target knows any."""


@dataclass(slots=True)
class BackupSource:
    """The backups of one cluster in one target, and the resolution of a request to a db file."""

    sources: Sources
    archive: Archive
    history: ClusterHistory
    readable_key: bytes = b""
    """A key that the command has read from the running cluster; empty if it has not."""
    _is_damage_confirmed: bool = False
    """Whether `_notice_repairs` has already read the damaged files again. It does so only once."""
    _stores: dict[str, ChangeStore] = field(default_factory=dict, init=False, repr=False)
    """By directory. They are kept because each remembers the segments that it has searched."""

    @classmethod
    def of(cls, sources: Sources, target: TargetHistory) -> BackupSource:
        return cls(replace(sources, backups=target.settings), target.archive, target.history)

    def store_of(self, stored: StoredTimeline) -> ChangeStore:
        """Open the segments of a timeline."""
        if (directory := stored.timeline.directory) not in self._stores:
            self._stores[directory] = ChangeStore(self.archive.target, directory, self.sources.backups.identities())
        return self._stores[directory]

    def resolve(self, request: Request) -> ExactPoint:
        """The point that a request selects, without fetching it. Raises Problem, Refusal."""
        try:
            return self._resolve_stored(request)
        except UnconfirmedTimeError as refusal:
            return self._confirm_time(request, refusal)
        except Problem:
            if not self._notice_repairs():
                raise
        return self.resolve(request)

    def _notice_repairs(self) -> bool:
        """Before a refusal, read the files that are recorded as damaged once more. Returns whether any is intact."""
        if self._is_damage_confirmed or not self.history.damaged_files:
            return False
        self._is_damage_confirmed, recorded = True, self.archive.damage.files
        for stored in self.history.timelines:
            store = self.store_of(stored)
            for backup in (backup for backup in stored.backups if backup.damaged_files):
                with suppress(Problem):
                    self.archive.read(backup, self.sources.backups.identities(), None)
            for segment in stored.damaged_segments:
                with suppress(Problem):
                    store.check(segment)
                    self.archive.damage.discard(store.prefix + segment.name)
        if recorded <= self.archive.damage.files:
            return False
        reloaded = {stored.timeline.id: stored for stored in load_catalog(self.archive).timelines}
        timelines = (reloaded.get(stored.timeline.id, stored) for stored in self.history.timelines)
        self.history = replace(self.history, timelines=tuple(timelines))
        return True

    def _resolve_stored(self, request: Request) -> ExactPoint:
        """Run the resolver on `history`, and again each time that a segment turns out to be gone or damaged."""
        reloads = 0
        while True:
            try:
                return resolve(self.history, request, self._moments)
            except (SegmentGoneError, SegmentDamagedError) as problem:
                reloads = self._recover(problem, reloads)

    def is_continued(self) -> bool:
        """Whether the running cluster's revision numbers are those of the current timeline. Raises Problem."""
        session, current = self.sources.session, self.history.current
        if current is None:
            return False
        anchor = newest_anchor(self.store_of(current), current)
        return not session.call(has_diverged(session.client, current.timeline.cluster_id, anchor, session.timeout_s))

    def _confirm_time(self, request: Request, refusal: UnconfirmedTimeError) -> ExactPoint:
        """Resolve a time after the last stored change, with what the cluster and its archiver can add."""
        live, point = self._read_cluster(), refusal.alternative
        if live is not None and not live.is_replaced:
            self._wait_for_archiver(live.observation.revision)
        # An observation says that the cluster had a revision at a time. One after the requested time can show that
        # nothing was written in between, so collect them and resolve again.
        *earlier, current = self.history.timelines
        seen = list(current.observations)
        if not seen and current.segments_end and (complete_ms := self.store_of(current).complete_ms()):
            seen.append(Observation(complete_ms, current.segments_end))
        if live is not None and not live.is_replaced:
            is_usable = live.is_proved or live.observation.revision > current.reached
            if is_usable:
                seen.append(live.observation)
        self.history = replace(self.history, timelines=(*earlier, replace(current, observations=tuple(seen))))
        try:
            return self._resolve_stored(request)
        except UnconfirmedTimeError:
            if live is None or point is None or not live.is_replaced:
                raise
        # The cluster has another history by now, so nothing can confirm the time. Offer the last known point.
        fields = {"timeline": current.label, "revision": point.revision, "time": time_text(point.time_ms)}
        raise Refusal("time-after-timeline", point, **fields)

    def _wait_for_archiver(self, revision: int) -> None:
        """If the cluster has a later revision, let an active archiver store the next change with its time."""
        current, max_lag_s = self.history.timelines[-1], self.sources.backups.max_lag_s(self.archive.target.url)
        deadline = time.monotonic() + ARCHIVER_WAIT_S * max(1, max_lag_s / 10)
        store, stored = self.store_of(current), max(current.segments_end, current.timeline.start_revision)
        while revision > stored and (turn := store.turn()).runner and time.monotonic() < deadline:
            if turn.stored >= revision:
                break
            time.sleep(_ARCHIVER_POLL_S)
        if revision > stored:
            reloaded = load_history(self.sources.backups, self.archive)
            if reloaded.current is not None and reloaded.current.timeline.id == current.timeline.id:
                self.history = reloaded

    def _read_cluster(self) -> _LiveCluster | None:
        """None if the cluster cannot be read: a restore must work without it."""
        session, current = self.sources.session, self.history.timelines[-1]
        connection, timeout_s = session.connection, session.timeout_s
        if not (self.readable_key or connection.cluster is not None or connection.is_named):
            return None  # The default endpoint may be any cluster.
        anchor, now_ms = newest_anchor(self.store_of(current), current), int(time.time() * 1000)
        try:
            client, http = session.client, MemberHttp(connection.endpoints, page_tls(connection))
            read = client.kv.get(self.readable_key or b"\0", count_only=True, timeout=timeout_s)
            revision = session.call(read).header.revision
            auth = session.call(read_auth(client, lambda: http, None, timeout_s))
            why = session.call(compare_cluster(client, current.timeline.cluster_id, anchor, timeout_s))
        except Problem:
            return None
        is_replaced = why is not None and why.reason in DIVERGED
        is_proved = why is None or not anchor.digests
        return _LiveCluster(Observation(now_ms, revision, auth), is_replaced=is_replaced, is_proved=is_proved)

    def _moments(self, stored: StoredTimeline, segment: Segment) -> Sequence[Moment]:
        """Read the records of a segment that relate its revisions to times."""
        return self.store_of(stored).moments(segment)

    def with_time(self, point: ExactPoint) -> ExactPoint:
        """Add when the revision of a restore point was reached, if that is stored."""
        if point.time_ms:
            return point
        segments, base = point.stored.usable_segments, point.chain.base
        holder = next((segment for segment in segments if segment.first <= point.revision <= segment.last), None)
        if holder is None:
            return replace(point, time_ms=base.time_ms) if point.revision == base.revision else point
        with suppress(*UNREADABLE):
            if moment := time_of_revision(self._moments(point.stored, holder), point.revision):
                return replace(point, time_ms=moment.time_ms, since_ms=moment.since_ms)
        return point

    def last_current_s(self, point: RestorePoint, request: Request) -> float:
        """When the cluster is last known to have had the state of a point. It may have been idle since a write."""
        base = point.chain.base
        reached_ms = point.since_ms or point.time_ms or (base.time_ms if base.revision == point.revision else 0)
        seen_ms = last_seen_ms(self.history, point.stored, Reached(point.revision, reached_ms))
        if known_ms := max(request.time_ms or 0, reached_ms, seen_ms):
            return known_ms / 1000
        return time_of_file(base.time_ms / 1000)

    @contextmanager
    def built(self, request: Request) -> Iterator[tuple[ExactPoint, str]]:
        """The restore point of a request and its db file, which exists until the block ends. Raises Problem, Refusal.

        If a file turns out to be damaged, the request is resolved again without it: the result is the same data from
        other files, or a refusal.
        """
        from balsad.balsadm.backup.verification.restore import OtherHistoryError, build, replace_users

        output, identities, reloads = self.sources.output, self.sources.backups.identities(), 0
        with scratch_dir(os.environ, "restores") as scratch:
            path = os.path.join(scratch, "snapshot.db")
            while True:
                point = self.resolve(request)
                base = point.chain.base.name
                size = next(backup.manifest.file.size for backup in point.stored.backups if backup.name == base)
                try:
                    with output.progress("restore.progress", size) as meter:
                        store = self.store_of(point.stored)
                        built = build(self.archive, store, point.chain, identities, path, meter.advance)
                    if point.chain.users_base.name != base:
                        base = point.chain.users_base.name
                        replace_users(self.archive, base, identities, path)
                    break
                except (SegmentGoneError, SegmentDamagedError) as problem:
                    reloads = self._recover(problem, reloads)
                except OtherHistoryError:
                    self._avoid_base(request, point)
                except BackupDamaged as problem:
                    if request.backup == base:
                        raise
                    output.add_note(f"problem.{problem.id}", **problem.facts)
                    self._exclude([base], [])
            if request.needs_users:
                self._correct_leases(request, point, built.unknown_leases, path)
            yield self.with_time(point), path

    def _correct_leases(self, request: Request, point: RestorePoint, unknown: set[int], path: str) -> None:
        """Give the built db the leases of its point. `unknown` are those whose TTL the chain's segments lack."""
        from balsad.balsadm.backup.verification.lease_recovery import find_ttls, nearest_lists, read_lists
        from balsad.balsadm.backup.verification.restore import UNKNOWN_TTL_S, correct_leases

        is_backup = point.revision == point.chain.base.revision
        if is_backup and request.backup and request.time_ms is None:
            return  # a full backup that is requested by name keeps its own leases
        output, store = self.sources.output, self.store_of(point.stored)
        stored_lists = read_lists(store, point, lambda name: output.add_note("restore.lease-lists-unread", name=name))
        lists = nearest_lists(stored_lists, point.chain, request.time_ms)
        if is_backup and lists.before is None:
            return
        ttls = {lease: ttl_s for lease, ttl_s in lists.ttls.items() if lease in unknown}
        if missing := unknown - ttls.keys():
            ttls |= find_ttls(self.archive, store, point, self.sources.backups.identities(), missing, f"{path}.leases")
        if removed := correct_leases(path, point.chain, lists, ttls):
            output.add_note("restore.leases-ended", count=removed)
        if len(ttls) < len(unknown):
            output.find("lease-ttls-unknown", count=len(unknown) - len(ttls), seconds=UNKNOWN_TTL_S)

    def _avoid_base(self, request: Request, point: RestorePoint) -> None:
        """The segments do not continue the base. A revision can come from an older backup; all else is ambiguous."""
        base, stored = point.chain.base, point.stored
        backup = self.resolve(Request(backup=base.name))
        refusal = Refusal("backup-of-other-history", backup, name=base.name, timeline=stored.label, last=point.revision)
        if not request.revision:
            raise refusal
        self._exclude([base.name], [])
        try:
            self.resolve(request)
        except Problem as problem:
            raise refusal from problem

    def _recover(self, problem: SegmentGoneError | SegmentDamagedError, reloads: int) -> int:
        """Exclude a damaged segment, or list the segments again if one is gone. Returns the new count of reloads."""
        if isinstance(problem, SegmentDamagedError):
            self.sources.output.add_note(f"problem.{problem.id}", **problem.facts)
            self._exclude([], [problem.segment])
            return reloads
        if reloads == _RELOADS_MAX:
            raise problem
        # An archiver has merged segments: the same changes have other names now.
        self.history = replace(self.history, timelines=tuple(map(self._with_relisted_segments, self.history.timelines)))
        return reloads + 1

    def _with_relisted_segments(self, stored: StoredTimeline) -> StoredTimeline:
        if not stored.segments:
            return stored
        relisted = replace(stored, segments=tuple(self.store_of(stored).segments()))
        return relisted.without(backups=(), segments=stored.damaged_segments)

    def _exclude(self, backups: Sequence[str], segments: Sequence[Segment]) -> None:
        """Remove full backups, by name, and segments from `history`, so that the resolver no longer chooses them."""
        timelines = tuple(stored.without(backups, segments) for stored in self.history.timelines)
        self.history = replace(self.history, timelines=timelines)


def from_backups(sources: Sources, targets: Targets, request: Request, use: Callable[[BackupSource, Request], T]) -> T:
    """The result of `use` for the target that serves a request. Raises Problem, Refusal."""

    def use_target(target: TargetHistory, target_request: Request) -> T:
        return use(BackupSource.of(sources, target), target_request)

    return from_best_target(sources.backups, sources.output, targets, request, use_target)


def request_for(sources: Sources, name: str) -> Request:
    """For `latest`, or for a backup by its name or a prefix of it."""
    return Request(backup="" if name == LATEST else name, timeline=sources.backups.timeline)


@contextmanager
def advising(sources: Sources, given: str) -> Iterator[None]:
    """Add to a Refusal the command that accepts the loss. `given` is the text by which the user chose the source."""
    try:
        yield
    except Refusal as refusal:
        point = refusal.alternative
        if point is not None and not refusal.facts["advice"]:
            command = sources.command_for(point, given, refusal.target)
            advice = sources.output.text(
                "restore.accept", revision=point.revision, timeline=point.stored.label, command=command
            )
            refusal.facts.update(command=command, advice=advice)
        raise


@dataclass(frozen=True, slots=True)
class OpenedSource:
    """The result of `opened_source`. `description` is for messages; `point` is set only for a restore point."""

    path: str
    """Of its db file."""
    name: str
    """Of the file, or of the full backup that it was built from."""
    description: str
    point: ExactPoint | None = None
    time_s: float | None = None
    """When its state was current, at the latest; None if that is not known."""
    stored_v2: V2State = field(default_factory=V2State)
    """The keys of the v2 API in a backup. They are read only together with its users."""

    def read_v2(self) -> V2State:
        """The keys of the v2 API in a backup or a data dir. Raises OSError."""
        return read_v2(data_dir) if (data_dir := data_dir_of(self.path)) else self.stored_v2

    def open_state(self) -> FileState:
        """Open the db file to read its keys. The caller closes the result. Raises Problem."""
        state = FileState(self.path)
        state.name, state.time_s = self.name, self.time_s
        return state


@contextmanager
def snapshot_file(sources: Sources, name: str, when: str = "", *, needs_users: bool = True) -> Iterator[str]:
    """The path of `opened_source`."""
    with opened_source(sources, name, when, needs_users=needs_users, is_restored=False) as source:
        yield source.path


@contextmanager
def opened_source(
    sources: Sources, name: str, when: str = "", *, needs_users: bool = True, is_restored: bool = True
) -> Iterator[OpenedSource]:
    """A db file: the named one, that of a stopped member's data dir, or a restore point. Raises Problem.

    Its checksum has been verified. `when` is a time or a revision. Without `is_restored`, it is only examined.
    """
    given, name = name, name.removeprefix("file:").removeprefix("backup:")
    sources.output.result["backup"] = name
    stored = stored_snapshot(sources.backups, given)
    if stored is None and not is_file(given):
        wanted = Request(needs_users=needs_users, needs_all_targets=is_restored)
        with advising(sources, given), _restore_point(sources, name, when, wanted) as source:
            yield source
    elif when or sources.backups.timeline:
        raise Problem("at-of-file", code=USAGE, path=name)
    elif stored is not None:
        sources.output.result["backup"] = stored.url
        with local_file(stored, sources.output) as file, _checked_file(file) as path:
            yield OpenedSource(path, stored.url, stored.url, time_s=time_of_file(stored.item.modified or time.time()))
    elif member_dir(name) is not None:
        with db_of_data_dir(name) as path:
            yield OpenedSource(path, name, name, time_s=time_of_path(name))
    elif (member := member_around(name)) is not None and (not is_running(member) or log_ahead(member)):
        with _with_log(sources, member, name) as path:
            yield OpenedSource(path, name, name, time_s=time_of_path(member))
    else:
        with _checked_file(name) as path:
            yield OpenedSource(path, name, name, time_s=time_of_path(name))


def time_of_path(path: str) -> float:
    """The latest time of the state of a file or a data dir. Raises OSError."""
    files = Path(member).glob("*/*") if (member := member_dir(path)) is not None else [Path(path)]
    return time_of_file(max((file.stat().st_mtime for file in files if file.exists()), default=time.time()))


def stored_snapshot(backups: BackupSettings, given: str) -> StoredSnapshot | None:
    """The snapshot of another tool that a source names by its URL, or within the target. Raises Problem."""
    return None if given.startswith("file:") else find_snapshot(backups, given.removeprefix("backup:"))


def names_source(sources: Sources, point: str) -> bool:
    """Whether a point is a backup or a file. A backup's name is also a time, and is that unless the backup exists."""
    if point.startswith(("backup:", "file:")):
        return True
    if BACKUP_NAME.fullmatch(name := point.partition("@")[0]):
        with suppress(BackupMissing, DirectoryMissing):
            targets = load_targets(sources.backups, name, scope=_LAST_DAY).readable
            return any(target.named is not None and target.named.name == name for target in targets)
    return False


def is_file(given: str) -> bool:
    """Whether a source is a local file or data dir, rather than a restore point."""
    if given.startswith(("backup:", "file:")):
        return given.startswith("file:")
    return "/" in given.rstrip("/") or os.path.isfile(given) or member_dir(given) is not None


@contextmanager
def _checked_file(name: str) -> Iterator[str]:
    """Yield the plain db file in a snapshot, after checking that it opens and matches its checksum. Raises Problem."""
    file = db_path(name)
    with opened_snapshot(file) as path:
        with reading(name):
            open_db(real_env().disk, path).close()
        if path == file:  # an unpacked one has been checked
            check_hash(path, name)
        yield path


@contextmanager
def _with_log(sources: Sources, member: str, name: str) -> Iterator[str]:
    """A member's db file, which the user has named, with all writes that can be read from the WAL beside it."""
    with ExitStack() as files:
        try:
            path = files.enter_context(db_of_data_dir(member, name))
        except DoesNotRestore:
            path = files.enter_context(readable_part(member))
            sources.output.find("log-not-applied", about=name)
        yield path


@contextmanager
def _restore_point(sources: Sources, name: str, when: str, wanted: Request) -> Iterator[OpenedSource]:
    """Build the db file of a backup, a revision or a time. `wanted` supplies the request's `needs_...` fields."""
    backup, at, revision = name.rpartition("@")
    if at and revision.isdecimal() and not when:
        name, when = backup, revision
    request = replace(
        request_for(sources, name), needs_users=wanted.needs_users, needs_all_targets=wanted.needs_all_targets
    )
    if when.isdecimal():
        if not int(when):
            raise Problem("no-chain", revision=0, advice="")
        request = replace(request, revision=int(when))
    elif when:
        request = replace(request, time_ms=int(parse_past_time(when, datetime.now(UTC)).timestamp() * 1000))
    output = sources.output

    def build(source: BackupSource, own: Request) -> tuple[BackupSource, Request, ExactPoint, str, StoredV2 | None]:
        """`own` is the request with this target's backup name and timeline."""
        archive = source.archive
        if not source.history.timelines and (snapshots := list_snapshots(archive.target, archive.items)):
            # Copying changes the time of a file, so that is no evidence for which one is the latest.
            raise Problem("only-snapshots", code=USAGE, url=archive.target.url, name=snapshots[0].url)
        record_request(output, replace(own, timeline=request.timeline))
        point, path = files.enter_context(source.built(own))
        v2 = stored_v2(archive, point, own, source.sources.backups.identities()) if own.needs_users else None
        return source, own, point, path, v2

    def fetch_queue(target: TargetHistory) -> dict[Item, Path]:
        """A restore also gets the changes that wait on the guard's host, unless it ends before them."""
        from balsad.balsadm.backup.configuration.remote_queue import fetch_queued_files

        if not request.needs_all_targets or not may_need_queue(target.history, request):
            return {}
        scratch = files.enter_context(scratch_dir(os.environ, "restores"))
        return fetch_queued_files(sources.backups.session, output, target.archive.target, target.history, scratch)

    with ExitStack() as files:
        targets = load_targets(sources.backups, name, scope=RESTORABLE if when else _LAST_DAY, fetch_queue=fetch_queue)
        source, own, point, path, v2 = from_backups(sources, targets, request, build)
        output.result.update(backup=point.chain.base.name, revision=point.revision, timeline=point.stored.label)
        report_point(output, source.history, own, point)
        description = describe_point(output, own, point)
        if sources.backups.for_copy() is not None:
            description = output.text("restore.source-target", source=description, url=redact(source.history.url))
        if v2 is not None:
            description = output.text("restore.source-v2", source=description, time=time_text(v2.copy.time_ms))
            report_v2(output, v2)
        time_s = source.last_current_s(point, own)
        yield OpenedSource(path, point.chain.base.name, description, point, time_s, v2.state if v2 else V2State())
