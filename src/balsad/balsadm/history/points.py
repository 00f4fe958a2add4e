"""The values of `--at`, `--from` and `--to`.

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
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.backup.timelines.outcomes import (
    ExactPoint,
    Request,
)
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem, ignored
from balsad.balsadm.base.times import parse_past_time
from balsad.balsadm.history import FileState, LiveState, State, Version
from balsad.balsadm.history.data_dir import db_of_data_dir, log_ahead
from balsad.balsadm.history.kinds import DEFINITIONS
from balsad.balsadm.history.moments import is_unchanged, revisions_at
from balsad.balsadm.history.reporting import record_delivery, record_request, report_choice, time_text
from balsad.balsadm.history.segments import History
from balsad.balsadm.history.snapshot_file import check_hash
from balsad.balsadm.history.sources import (
    BackupSource,
    Sources,
    advising,
    names_source,
    report_log_beside,
    snapshot_file,
)
from balsad.balsadm.history.state import Deletion, merge_deletions

BACKUP: Final = "backup:"
FILE: Final = "file:"
LOOK_BACK_S: Final = 15.0
"""The time limit of a search for old versions of a key."""
_NO_LIVE_READ: Final = ("not-permitted", "user-wanted", "unreachable", "no-answer")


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
            source, request = BackupSource.open(sources, name)
            return _stored_state(files, source, replace(request, revision=revision))
        if when.isdecimal():
            return _at_revision(files, sources, int(when), about)
        return _at_time(files, sources, when, about)


def _at_revision(files: ExitStack, sources: Sources, revision: int, about: bytes) -> State:
    """From the running cluster; a compacted revision comes from the backup target. Raises Problem."""
    if sources.backups.timeline:
        source, request = BackupSource.open(sources)
        return _stored_state(files, source, replace(request, revision=revision))
    try:
        return sources.session.call(LiveState.at(sources.session.client, about, revision))
    except Problem as problem:
        archived = continued_source(sources, needs_segments=False) if problem.id == "compacted" else None
        if archived is None:
            raise
        with ignored("no-chain"):
            return _stored_state(files, archived, Request(revision=revision))
        raise


def _at_time(files: ExitStack, sources: Sources, when: str, about: bytes) -> State:
    """The revision comes from the target or from Kubernetes' leases; the keys from the cluster if it has them."""
    at = parse_past_time(when, datetime.now(UTC))
    request = Request(time_ms=int(at.timestamp() * 1000), timeline=sources.backups.timeline, needs_users=False)
    record_request(sources.output, request)
    session, readable_key = sources.session, b""
    if not request.timeline:
        with ignored(*_NO_LIVE_READ):
            session.call(session.client.kv.get(about or b"\0", count_only=True, timeout=session.timeout_s))
            readable_key = about or b"\0"
    try:
        source = replace(BackupSource.open(sources)[0], readable_key=readable_key)
        point = _resolve_time(source, request, at)
    except Problem:
        revision = _by_leases(sources, when, at, about) if readable_key else 0
        if not revision:
            raise
        sources.output.note("past.moment", time=_local(at), revision=revision)
        sources.output.result["delivered"] = {"revision": revision, "evidence": "kubernetes-lease"}
        return session.call(LiveState.at(session.client, about, revision))
    sources.output.note("past.moment", time=_local(at), revision=point.revision)
    if readable_key and point.stored is source.history.current and source.is_continued():
        with ignored("compacted"):
            record_delivery(sources.output, point)
            return session.call(LiveState.at(session.client, about, point.revision))  # This needs no download.
    return _stored_state(files, source, request)


def _resolve_time(source: BackupSource, request: Request, at: datetime) -> ExactPoint:
    backups = source.history.backups
    if not backups and not source.history.unassigned_manifests:
        raise Problem("no-moment-ever", code=USAGE, time=_local(at))
    try:
        return source.resolve(request)
    except Problem as problem:
        if problem.id != "moment-before" or request.timeline:
            raise
        raise Problem("no-moment", code=USAGE, time=_local(at), oldest=_local(backups[-1].manifest.taken)) from problem


def _by_leases(sources: Sources, when: str, at: datetime, about: bytes) -> int:
    """The revision of a time by Kubernetes' leases; 0 where there are none, or none that the user may read.

    Raises Problem if keys below `about` changed between the two renewals around the time.
    """
    session, root = sources.session, sources.kubernetes_root
    try:
        first, last = session.call(revisions_at(session.client, at, root))
    except Problem as problem:
        if problem.id != "not-permitted":
            raise
        if about.startswith(f"{root}/".encode()):
            sources.output.note("past.no-leases", user=problem.facts["user"], prefix=f"{root}/leases/")
        return 0
    # A custom resource is found through its definition, and may then be anywhere.
    prefix = f"{root}/".encode() if about.startswith(f"{root}/{DEFINITIONS}".encode()) else about
    if first == last or session.call(is_unchanged(session.client, prefix, first, last)):
        return first
    command = sources.command_for(first, when)
    raise Problem("time-between-leases", code=REFUSED, revision=first, unsure=last, command=command)


def _local(at: datetime) -> str:
    return at.astimezone().isoformat(sep=" ", timespec="seconds")


def _split(text: str) -> tuple[str, int]:
    """PATH@REVISION; a path may have an @ of its own."""
    name, at, revision = text.rpartition("@")
    return (name, int(revision)) if at and revision.isdecimal() and not os.path.exists(text) else (text, 0)


def _file(files: ExitStack, sources: Sources, when: str) -> State:
    """A db file or a data dir. For a killed member it includes the changes that only its WAL has."""
    path, revision = _split(when.removeprefix(FILE))
    if not path:
        raise Problem("when", code=USAGE, text=when)
    defect = None
    if not os.path.isdir(path):
        check_hash(path, path)
        report_log_beside(sources, path)
    else:
        FileState(path).close()  # refuses a data dir that is in use
        if (count := log_ahead(path)) != 0:
            try:
                path = files.enter_context(db_of_data_dir(path))
                if count:
                    sources.output.note("past.log-applied", count=count)
            except Problem as problem:
                sources.output.note("past.log-ahead", path=path)
                defect = problem
    state = files.enter_context(closing(FileState(path, revision)))
    state.defect = defect
    return state


# ---- the backup target: exact times, and versions that etcd has compacted


def _stored_state(files: ExitStack, source: BackupSource, request: Request) -> State:
    """A restore point is built in a scratch directory for as long as it is read. Raises Problem."""
    request = replace(request, needs_users=False)
    record_request(source.sources.output, request)
    point, path = files.enter_context(source.built(request))
    base = point.chain.base
    name = base.name if point.revision == base.revision else f"{base.name}@{point.revision}"
    source.sources.output.result["backup"] = name
    record_delivery(source.sources.output, point)
    report_choice(source.sources.output, source.history, request, point)
    return files.enter_context(closing(FileState(path, 0 if point.revision == base.revision else point.revision)))


def continued_source(sources: Sources, *, needs_segments: bool = True) -> BackupSource | None:
    """The backups of the running cluster; None if it has diverged from them, or if the target is slow to respond."""
    try:
        source, _ = BackupSource.open(sources, patient=False)
        if needs_segments and not any(stored.segments for stored in source.history.timelines):
            return None
        return source if source.is_continued() else None
    except Problem:
        return None


def with_stored_deletions(sources: Sources, prefix: bytes, found: Sequence[Deletion], limit: int) -> list[Deletion]:
    """Add to the deletions in the running cluster their times, and those that only the segments still have."""
    source, deletions = continued_source(sources), list(found)
    if source is None:
        return deletions
    stored, deadline = source.history.branches()[-1][-1], time.monotonic() + LOOK_BACK_S
    try:
        history = History(source.store_of(stored), stored.usable_segments)
        archived, ended_ms = history.deletions(prefix, lambda: time.monotonic() > deadline)
        if ended_ms:
            sources.output.note("past.looked-back", time=time_text(ended_ms))
        others = [other for other in archived if not any(own.first <= other.first <= own.last for own in found)]
        deletions = merge_deletions([*found, *others])[:limit]
        times = history.times(deletion.first for deletion in deletions)
    except Problem as problem:
        sources.output.note(f"problem.{problem.id}", **problem.facts)
        return deletions
    return [replace(deletion, time_ms=times.get(deletion.first, 0)) for deletion in deletions]


def with_stored(sources: Sources, key: bytes, found: Sequence[Version], revision: int, limit: int) -> list[Version]:
    """Add to versions of a key of the running cluster their times, and older versions from the segments."""
    source = continued_source(sources)
    versions = list(found)
    if source is None:
        return versions
    deadline = time.monotonic() + LOOK_BACK_S
    times: dict[int, int] = {}
    try:
        for stored in reversed(source.history.branches()[-1]):
            history = History(source.store_of(stored), stored.usable_segments)
            if len(versions) < limit and time.monotonic() < deadline:
                before = versions[-1].revision if versions else revision + 1
                older = history.versions(key, before, limit - len(versions), lambda: time.monotonic() > deadline)
                versions += older.versions
                if older.ended_ms:
                    sources.output.note("past.looked-back", time=time_text(older.ended_ms))
            times |= history.times([version.revision for version in versions if version.revision not in times])
    except Problem as problem:
        sources.output.note(f"problem.{problem.id}", **problem.facts)
    return [replace(version, time_ms=times.get(version.revision, 0)) for version in versions]
