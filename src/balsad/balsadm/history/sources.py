"""The db file that a command reads: a file, a data dir, or a restore point of the backup target."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.backup.archive import LATEST, Archive
from balsad.balsadm.backup.changes.continuity import has_diverged
from balsad.balsadm.backup.changes.member import read_position
from balsad.balsadm.backup.changes.segment import Moment, Segment
from balsad.balsadm.backup.changes.store import ChangeStore, SegmentDamagedError, SegmentGoneError
from balsad.balsadm.backup.changes.times import time_of_revision
from balsad.balsadm.backup.settings import BackupSettings
from balsad.balsadm.backup.timelines.catalog import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.timelines.resolver import (
    Refusal,
    Request,
    RestorePoint,
    check_archiver_gap,
    check_heartbeat,
    furthest,
    replaced_refusal,
    resolve,
)
from balsad.balsadm.backup.timelines.selection import find_backup, load_history
from balsad.balsadm.backup.timelines.store import newest_anchor
from balsad.balsadm.base.problem import USAGE, Problem, ignored
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.base.times import format_local_time, parse_past_time
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history.data_dir import db_of_data_dir, log_beside, member_dir
from balsad.balsadm.history.file import db_path, reading
from balsad.balsadm.history.snapshot_file import check_hash, opened_snapshot
from balsad.balsadm.output.printer import Output
from balsad.server.env.real import real_env
from balsad.server.offline.db_file import open_db

_DAMAGED_BACKUP: Final = ("part-missing", "part-altered", "backup-altered")
_RELOADS_MAX: Final = 3
ARCHIVER_WAIT_S: Final = 20.0
"""How long a request for a time waits for an active archiver to store the changes around it."""
_ARCHIVER_POLL_S: Final = 0.5


@dataclass(frozen=True, slots=True)
class Sources:
    """Where a command finds earlier states of a cluster, and where it reports what it found."""

    session: ClusterSession
    backups: BackupSettings
    output: Output
    command_for: Callable[[RestorePoint, str], str]
    """The command that names a point, in place of the text by which the user requested another."""
    kubernetes_root: str


@dataclass(frozen=True, slots=True)
class _LiveCluster:
    revision: int = 0
    """0 if the cluster cannot be read."""
    is_replaced: bool = False


@dataclass(slots=True)
class BackupSource:
    """The backups of one cluster, and the resolution of a request to a db file."""

    sources: Sources
    archive: Archive
    history: ClusterHistory
    _live: _LiveCluster | None = None

    @classmethod
    def open(cls, sources: Sources, name: str = LATEST, *, patient: bool = True) -> tuple[BackupSource, Request]:
        """The selected cluster's backups, or those of the cluster that has the backup `name`. Raises Problem."""
        archive = sources.backups.archive(patient=patient)
        request = Request(timeline=sources.backups.timeline)
        if name in ("", LATEST):
            return cls(sources, archive, load_history(sources.backups, archive)), request
        history, backup = find_backup(sources.backups, archive, name)
        return cls(sources, archive, history), replace(request, backup=backup.name)

    def store_of(self, stored: StoredTimeline) -> ChangeStore:
        return ChangeStore(self.archive.target, stored.timeline.directory, self.sources.backups.identities())

    def resolve(self, request: Request) -> RestorePoint:
        """Raises Problem, Refusal."""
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

    def wait_for_archiver(self, request: Request) -> None:
        """If a time is after the last stored change, let an active archiver store the next one. Raises Problem."""
        deadline = time.monotonic() + ARCHIVER_WAIT_S
        while (point := self._open_end(request)) is not None and time.monotonic() < deadline:
            if not point.stored.segments or not self.store_of(point.stored).turn().runner:
                return
            live = self._read_cluster()
            if live.is_replaced or live.revision <= point.revision:
                return
            time.sleep(_ARCHIVER_POLL_S)
            self.history = load_history(self.sources.backups, self.archive)

    def check_open_end(self, request: Request, *, may_read_cluster: bool) -> None:
        """Raises Refusal if a time is after the last stored change, and the cluster may have changed in between."""
        point = self._open_end(request)
        if point is None or request.time_ms is None:
            return
        live = self._read_cluster() if may_read_cluster else _LiveCluster()
        if live.is_replaced:
            raise replaced_refusal(point)
        if live.revision:
            check_archiver_gap(point, request.time_ms, live.revision)
        elif point.revision == point.stored.segments_end:
            check_heartbeat(point, request.time_ms, self.store_of(point.stored).complete_ms())
            self.sources.output.note("restore.time-unconfirmed", revision=point.revision)

    def _open_end(self, request: Request) -> RestorePoint | None:
        """The point of a request for a time, if nothing later is stored and the user has not chosen the timeline."""
        if request.timeline or request.backup:
            return None
        point = self.resolve(request)
        return point if point.stored is self.history.current and point.revision == point.stored.reached else None

    def _read_cluster(self) -> _LiveCluster:
        if self._live is None:
            session = self.sources.session
            try:
                revision = session.call(read_position(session.client, session.timeout_s)).revision
                self._live = _LiveCluster(revision, not self.is_continued())
            except Problem:
                self._live = _LiveCluster()  # A restore must work without the cluster.
        return self._live

    def _moments(self, stored: StoredTimeline, segment: Segment) -> Sequence[Moment]:
        return self.store_of(stored).moments(segment)

    def time_of(self, point: RestorePoint) -> int:
        """When the revision of a restore point was reached; 0 if that is not stored."""
        holder = next((one for one in point.stored.usable_segments if one.first <= point.revision <= one.last), None)
        if point.time_ms or holder is None:
            return point.time_ms or (point.chain.base.time_ms if point.revision == point.chain.base.revision else 0)
        with ignored("segment-gone", "segment-broken", "changes-encrypted"):
            moment = time_of_revision(self._moments(point.stored, holder), point.revision)
            return moment.time_ms if moment else 0
        return 0

    @contextmanager
    def built(self, request: Request) -> Iterator[tuple[RestorePoint, str]]:
        """The restore point of a request and its db file, which exists until the block ends. Raises Problem, Refusal.

        If a file turns out to be damaged, the request is resolved again without it: the result is the same data from
        other files, or a refusal.
        """
        from balsad.balsadm.backup.changes.restore import UNKNOWN_TTL_S, OtherHistoryError, build

        output, identities, reloads = self.sources.output, self.sources.backups.identities(), 0
        with scratch_dir(os.environ, "restores") as scratch:
            path = os.path.join(scratch, "snapshot.db")
            while True:
                point = self.resolve(request)
                base = point.chain.base.name
                size = next(one.manifest.file.size for one in point.stored.backups if one.name == base)
                try:
                    with output.progress("restore.progress", size) as meter:
                        store = self.store_of(point.stored)
                        built = build(self.archive, store, point.chain, identities, path, meter.advance)
                    break
                except (SegmentGoneError, SegmentDamagedError) as problem:
                    reloads = self._recover(problem, reloads)
                except OtherHistoryError:
                    self._avoid_base(request, point)
                except Problem as problem:
                    if problem.id not in _DAMAGED_BACKUP or request.backup == base:
                        raise
                    output.note(f"problem.{problem.id}", **problem.facts)
                    self._exclude([base], [])
            if built.unknown_ttls:
                output.note("restore.leases-unknown", count=built.unknown_ttls, seconds=UNKNOWN_TTL_S)
            yield point, path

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
        if isinstance(problem, SegmentDamagedError):
            self.sources.output.note(f"problem.{problem.id}", **problem.facts)
            self._exclude([], [problem.segment])
            return reloads
        if reloads == _RELOADS_MAX:
            raise problem
        # An archiver has merged segments: the same changes have other names now.
        timelines = (
            replace(one, segments=tuple(self.store_of(one).segments())) if one.segments else one
            for one in self.history.timelines
        )
        self.history = replace(self.history, timelines=tuple(timelines))
        return reloads + 1

    def _exclude(self, backups: Sequence[str], segments: Sequence[Segment]) -> None:
        timelines = tuple(stored.without(backups, segments) for stored in self.history.timelines)
        self.history = replace(self.history, timelines=timelines)


@contextmanager
def advising(sources: Sources, given: str) -> Iterator[None]:
    """Add to a Refusal the command that accepts the loss. `given` is the text by which the user chose the source."""
    try:
        yield
    except Refusal as refusal:
        point = refusal.alternative
        if point is not None and not refusal.facts["advice"]:
            command = sources.command_for(point, given)
            advice = sources.output.text(
                "restore.accept", revision=point.revision, timeline=point.stored.label, command=command
            )
            refusal.facts.update(command=command, advice=advice)
        raise


def report_notes(sources: Sources, point: RestorePoint) -> None:
    for note in point.notes:
        sources.output.note(note.text_id, **note.facts)


@contextmanager
def snapshot_file(sources: Sources, name: str, when: str = "") -> Iterator[str]:
    """A db file: the named one, that of a stopped member's data dir, or a restore point. Raises Problem.

    `when` is a time or a revision.
    """
    given, name = name, name.removeprefix("file:").removeprefix("backup:")
    sources.output.result["backup"] = name
    is_path = (
        given.startswith("file:") or "/" in name.rstrip("/") or os.path.isfile(name) or member_dir(name) is not None
    )
    if given.startswith("backup:") or not is_path:
        with advising(sources, given), _restore_point(sources, name, when) as path:
            yield path
    elif when or sources.backups.timeline:
        raise Problem("at-of-file", code=USAGE, path=name)
    elif member_dir(name) is not None:
        with db_of_data_dir(name) as path:
            yield path
    else:
        with opened_snapshot(db_path(name)) as path:
            with reading(name):
                open_db(real_env().disk, path).close()
            check_hash(path, name)
            report_log_beside(sources, name)
            yield path


def report_log_beside(sources: Sources, db_file: str) -> None:
    """Warn if a db file was picked out of a data dir whose WAL has later writes."""
    member, count = log_beside(db_file)
    if count:
        sources.output.note("past.log-left-out", count=count, path=member)


@contextmanager
def _restore_point(sources: Sources, name: str, when: str) -> Iterator[str]:
    backup, at, revision = name.rpartition("@")
    if at and revision.isdecimal() and not when:
        name, when = backup, revision
    source, request = BackupSource.open(sources, name)
    if when.isdecimal():
        if not int(when):
            raise Problem("no-chain", revision=0)
        request = replace(request, revision=int(when))
    elif when:
        request = replace(request, time_ms=int(parse_past_time(when, datetime.now(UTC)).timestamp() * 1000))
        connection = sources.session.connection
        has_endpoints = connection.cluster is not None or connection.is_named
        if has_endpoints:
            source.wait_for_archiver(request)
        source.check_open_end(request, may_read_cluster=has_endpoints)
    with source.built(request) as (point, path):
        sources.output.result.update(backup=point.chain.base.name, revision=point.revision, timeline=point.stored.label)
        _report_point(source, request, point)
        yield path


def _report_point(source: BackupSource, request: Request, point: RestorePoint) -> None:
    """Say what will be restored, and which stored changes come after it."""
    output, stored = source.sources.output, point.stored
    if len(source.history.timelines) > 1:
        is_current = stored.timeline.id == source.history.timelines[-1].timeline.id
        output.note("restore.timeline-current" if is_current else "restore.timeline-earlier", timeline=stored.label)
    if time_ms := source.time_of(point):
        output.note("restore.moment", revision=point.revision, time=time_text(time_ms))
    else:
        output.note("restore.moment-timeless", revision=point.revision)
    report_notes(source.sources, point)
    end = furthest(stored)
    if end is not None and point.revision < end.revision:
        output.note("restore.moment-after", first=point.revision + 1, last=end.revision, time=time_text(end.time_ms))
        if request.backup and not request.revision and request.time_ms is None:
            output.note("restore.moment-named")
    elif point.revision < stored.reached:
        output.note("restore.loss-accepted", first=point.revision + 1, last=stored.reached)
    elif stored.segments:
        output.note("restore.moment-newest")


def time_text(time_ms: int, *, exact: bool = False) -> str:
    """In the local time zone, to the second; with `exact` in RFC 3339 with milliseconds. Empty for an unknown time."""
    if exact:
        return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    return format_local_time(time_ms / 1000) if time_ms else ""
