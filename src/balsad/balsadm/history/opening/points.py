"""Opens the `State` that a value of `--at`, `--from` or `--to` names.

48211907              a revision of the running cluster
2h, 7d, 90s           a duration before now
2026-12-18T15:00      a local time; with a trailing Z, UTC
backup:latest         everything that the backup target has; backup:NAME is one full backup
file:PATH             a db file, a snapshot, or a stopped member's data dir
backup:NAME@48211907  a revision of that backup's timeline; also file:PATH@REVISION

The command line adds a missing prefix (`commands/flags.py`). The web UI does not, because it must see which are files.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Final

from balsad.balsadm.backup.catalog.archive import LATEST, RESTORABLE
from balsad.balsadm.backup.catalog.model import StoredTimeline
from balsad.balsadm.backup.catalog.segment_store import UNREADABLE
from balsad.balsadm.backup.configuration.selection import Targets, load_targets
from balsad.balsadm.backup.restore_points.outcomes import (
    ExactPoint,
    Request,
)
from balsad.balsadm.base.problem import (
    REFUSED,
    USAGE,
    Compacted,
    DoesNotRestore,
    NoChain,
    NoResponse,
    NotPermitted,
    Problem,
    TimeBeforeBackups,
    Unreachable,
    UserWanted,
)
from balsad.balsadm.base.times import parse_past_time
from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.kubernetes.kinds import DEFINITIONS
from balsad.balsadm.history.kubernetes.moments import is_unchanged, revisions_at
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.opening.data_dir import (
    db_of_data_dir,
    is_running,
    log_ahead,
    member_around,
    member_dir,
    readable_part,
    refuse_running,
)
from balsad.balsadm.history.opening.reporting import record_delivery, record_request, report_choice
from balsad.balsadm.history.opening.snapshot_file import check_hash
from balsad.balsadm.history.opening.sources import (
    BackupSource,
    Sources,
    advising,
    from_backups,
    names_source,
    request_for,
    snapshot_file,
    time_of_path,
)
from balsad.balsadm.history.segments import StoredChanges
from balsad.balsadm.history.state import UNKNOWN_TIME, Period, State

BACKUP: Final = "backup:"
FILE: Final = "file:"


@contextmanager
def open_state(sources: Sources, when: str, about: bytes) -> Iterator[State]:
    """The selected state; `about` is a key that will be read. Raises Problem."""
    with ExitStack() as files:
        if when.startswith(BACKUP) and "://" in when:  # a snapshot of another tool
            when = FILE + files.enter_context(snapshot_file(sources, when))
        yield state_in(files, sources, when, about)


def state_in(files: ExitStack, sources: Sources, when: str, about: bytes) -> State:
    """Like `open_state`; the files that the state is read from exist until `files` is closed."""
    if when.startswith(FILE):
        return _file(files, sources, when)
    if not when or when == "now":
        return sources.session.call(LiveState.at(sources.session.client, about))
    with advising(sources, when):
        if names_source(sources, when):
            name, revision = _split(when.removeprefix(BACKUP))
            return _backup_state(files, sources, name, revision)
        if when.isdecimal():
            return _at_revision(files, sources, int(when), about)
        return _at_time(files, sources, when, about)


def _at_revision(files: ExitStack, sources: Sources, revision: int, about: bytes) -> State:
    """From the running cluster; a compacted revision comes from the backup target. Raises Problem."""
    if sources.backups.timeline:
        return _backup_state(files, sources, LATEST, revision)
    try:
        return sources.session.call(LiveState.at(sources.session.client, about, revision))
    except Compacted:
        if targets := continued_targets(sources, needs_segments=False):
            with suppress(NoChain):
                return from_backups(sources, targets, Request(revision=revision), partial(_stored_state, files))
        raise


def _at_time(files: ExitStack, sources: Sources, when: str, about: bytes) -> State:
    """Translate a time into a revision, and open that. etcd stores no times. Raises Problem.

    The backup target translates the time. If it cannot, the renewals of Kubernetes' leases do.
    The keys are read from the running cluster if it still has that revision, and otherwise from the backups.
    """
    at = parse_past_time(when, datetime.now(UTC))
    request = Request(time_ms=int(at.timestamp() * 1000), timeline=sources.backups.timeline, needs_users=False)
    record_request(sources.output, request)
    session = sources.session
    readable_key = b""  # stays empty if the running cluster cannot be read
    if not request.timeline:
        with suppress(NotPermitted, UserWanted, Unreachable, NoResponse):
            session.call(session.client.kv.get(about or b"\0", count_only=True, timeout=session.timeout_s))
            readable_key = about or b"\0"
    is_resolved = False  # Once the target has translated the time, its errors are final.

    def live_state(revision: int, time_s: float) -> State:
        state = session.call(LiveState.at(session.client, about, revision))
        state.time_s = time_s
        return state

    def read(source: BackupSource, target_request: Request) -> State:
        nonlocal is_resolved
        source.readable_key = readable_key
        point = _resolve_time(source, target_request, at)
        is_resolved = True
        sources.output.add_note("past.moment", time=_local(at), revision=point.revision)
        if readable_key and point.stored is source.history.current and source.is_continued():
            with suppress(Compacted):
                record_delivery(sources.output, source.history, point)
                return live_state(point.revision, source.last_current_s(point, target_request))  # no download
        return _stored_state(files, source, target_request)

    try:
        return from_backups(sources, load_targets(sources.backups, scope=RESTORABLE), request, read)
    except Problem:
        revision = _by_leases(sources, when, at, about) if readable_key and not is_resolved else 0
        if not revision:
            raise
        sources.output.add_note("past.moment", time=_local(at), revision=revision)
        sources.output.result["delivered"] = {"revision": revision, "evidence": "kubernetes-lease"}
        return live_state(revision, at.timestamp())


def _resolve_time(source: BackupSource, request: Request, at: datetime) -> ExactPoint:
    """Find the restore point of a time. Raises Problem, such as when no backup is old enough."""
    backups = source.history.backups
    if not backups and not source.history.unassigned_manifests:
        raise Problem("no-moment-ever", code=USAGE, time=_local(at))
    try:
        return source.resolve(request)
    except TimeBeforeBackups as problem:
        if request.timeline:
            raise
        raise Problem("no-moment", code=USAGE, time=_local(at), oldest=_local(backups[-1].manifest.taken)) from problem


def _by_leases(sources: Sources, when: str, at: datetime, about: bytes) -> int:
    """The revision of a time by Kubernetes' leases; 0 where there are none, or none that the user may read.

    Raises Problem if keys below `about` changed between the two renewals around the time.
    """
    session, root = sources.session, sources.kubernetes_root
    try:
        first, last = session.call(revisions_at(session.client, at, root))
    except NotPermitted as problem:
        if about.startswith(f"{root}/".encode()):
            sources.output.add_note("past.no-leases", user=problem.facts["user"], prefix=f"{root}/leases/")
        return 0
    # A custom resource is found through its definition, and may then be anywhere.
    prefix = f"{root}/".encode() if about.startswith(f"{root}/{DEFINITIONS}".encode()) else about
    if first == last or session.call(is_unchanged(session.client, prefix, first, last)):
        return first
    command = sources.command_for(first, when, "")
    raise Problem("time-between-leases", code=REFUSED, revision=first, unsure=last, command=command)


def _local(at: datetime) -> str:
    return at.astimezone().isoformat(sep=" ", timespec="seconds")


def _split(text: str) -> tuple[str, int]:
    """Split NAME@REVISION; the revision is 0 without one. The name of an existing file is never split."""
    name, at, revision = text.rpartition("@")
    if at and revision.isdecimal() and not os.path.exists(text):
        return name, int(revision)
    return text, 0


def _file(files: ExitStack, sources: Sources, when: str) -> State:
    """A db file or a data dir. Raises Problem.

    A killed member has changes that only its WAL has, so those are applied to a copy of its db file. That is also done
    if the path names the db file inside a data dir. If the WAL is damaged, the state is what could be read, and its
    `defect` says why.
    """
    path, revision = _split(when.removeprefix(FILE))
    if not path:
        raise Problem("when", code=USAGE, text=when)
    defect, given_path, is_db_named = None, path, False
    if not os.path.isdir(path):
        check_hash(path, path)
        if (member := member_around(path)) is not None and not is_running(member):
            path, is_db_named = member, True
    if os.path.isdir(path) and member_dir(path) is not None:
        refuse_running(path)
        if (count := log_ahead(path)) != 0:  # None means that the log is damaged
            try:
                path = files.enter_context(db_of_data_dir(path))
                if count:
                    sources.output.add_note("past.log-applied", count=count)
            except Problem as problem:
                sources.output.add_note("past.log-ahead", path=path)
                defect = None if is_db_named else problem  # naming the file accepts a damaged log
                if isinstance(problem, DoesNotRestore):
                    path = files.enter_context(readable_part(path))
    state = files.enter_context(closing(FileState(path, revision)))
    state.name, state.defect, state.time_s = given_path, defect, time_of_path(given_path)
    return state


# ---- the backup target


def _backup_state(files: ExitStack, sources: Sources, name: str, revision: int) -> State:
    """Open `backup:NAME@REVISION`. A `revision` of 0 means that none was given. Raises Problem."""
    targets = load_targets(sources.backups, name, scope=RESTORABLE)
    request = replace(request_for(sources, name), revision=revision, needs_users=False)
    return from_backups(sources, targets, request, partial(_stored_state, files))


def time_of_stored(sources: Sources, name: str, revision: int) -> tuple[float, Period]:
    """The times that `backup:NAME@REVISION` gets when it is opened, without fetching it. Raises Problem."""

    def read(source: BackupSource, request: Request) -> tuple[float, Period]:
        point = source.resolve(request)
        return source.last_current_s(source.with_time(point), request), _period(source, point)

    request = replace(request_for(sources, name), revision=revision, needs_users=False)
    return from_backups(sources, load_targets(sources.backups, name, scope=RESTORABLE), request, read)


def changes_of(source: BackupSource, timelines: Sequence[StoredTimeline]) -> StoredChanges:
    """The segments of timelines that continue each other."""
    changes = StoredChanges()
    for stored in timelines:
        changes.add(source.store_of(stored), stored)
    return changes


def _period(source: BackupSource, point: ExactPoint) -> Period:
    """When the cluster had a point's state: at the time of its full backup, or when its revision was written."""
    base = point.chain.base
    if point.revision == base.revision:
        return Period(base.time_ms, base.time_ms)
    for branch in source.history.branches():
        if any(stored.timeline.id == point.stored.timeline.id for stored in branch):
            with suppress(*UNREADABLE):
                return changes_of(source, branch).period(point.revision)
    return UNKNOWN_TIME


def _stored_state(files: ExitStack, source: BackupSource, request: Request) -> State:
    """A restore point is built in a scratch directory for as long as it is read. Raises Problem."""
    request = replace(request, needs_users=False)
    record_request(source.sources.output, request)
    point, path = files.enter_context(source.built(request))
    base = point.chain.base
    name = base.name if point.revision == base.revision else f"{base.name}@{point.revision}"
    source.sources.output.result["backup"] = name
    record_delivery(source.sources.output, source.history, point)
    report_choice(source.sources.output, source.history, request, point)
    state = files.enter_context(closing(FileState(path, 0 if point.revision == base.revision else point.revision)))
    state.name, state.time_s, state.period = name, source.last_current_s(point, request), _period(source, point)
    return state


def continued_targets(sources: Sources, *, needs_segments: bool) -> Targets | None:
    """The targets that respond quickly, and from whose backups the running cluster has not diverged.

    Returns None if there is no such target. With `needs_segments`, a target that has only full backups is left out.
    """
    try:
        targets = load_targets(sources.backups, scope=RESTORABLE, patient=False)
    except Problem:
        return None
    continued, problems = [], dict(targets.problems)
    for target in targets.readable:
        if not needs_segments or any(stored.listed_segments for stored in target.history.timelines):
            try:
                if BackupSource.of(sources, target).is_continued():
                    continued.append(target)
            except Problem as problem:
                problems[target.url] = problem
    return Targets(continued, problems) if continued else None
