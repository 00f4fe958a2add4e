"""Builds one db file from everything that a stopped member's db and write-ahead log hold together.

The result is a base plus the log entries that follow it without a gap. The base is the intact one that gets furthest:

    the db -> a db received from the leader -> an empty db, if the log is complete -> the db's previous transaction

If none reaches the state of the damaged db, the readable part of that db is the base. Entries after a gap are never
applied: their conditions and revisions assume the missing ones. Entries above the commit index are applied, because
some were acknowledged. Whatever is missing from the result is listed in `Loss`.

Valid pages do not show that a db is complete. Its result is therefore compared with that of an earlier base, and is
searched for revisions and logged writes that it lacks. A damaged row gets the key and value of its logged put.
"""

from __future__ import annotations

import glob
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import cache, partial
from typing import Final

from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.problem import REFUSED, Problem, os_errors_as
from balsad.balsadm.history.opening.verifier import MEMBER_ERRORS, run_member
from balsad.balsadm.history.wal_replay.log_entries import (
    append_entries,
    member_rows,
    possible_puts,
    store_request,
    written_keys,
)
from balsad.balsadm.history.wal_replay.logged_puts import LoggedPuts, fingerprint
from balsad.balsadm.history.wal_replay.salvage_check import (
    RowCache,
    ends_with_last_write,
    have_same_content,
    missing_puts,
    missing_revisions,
    summarize_rows,
)
from balsad.balsadm.history.wal_replay.value_check import SuspectRow, suspect_rows
from balsad.balsadm.output.progress import stage
from balsad.client.encoding import decode
from balsad.client.messages import KeyValue
from balsad.server.env.real import UnsyncedDisk
from balsad.server.offline.db_file import compacted_revision, last_revision, open_view
from balsad.server.offline.db_salvage import DamagedDb, Hole, PartialCopy, key_row, open_damaged, readable_rows
from balsad.server.offline.restore import trial_member
from balsad.server.offline.scan_disk import CopyOnWriteDisk, ScanDisk
from balsad.server.offline.wal_scan import ScannedLog, scan_log
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.bolt.meta import Meta, encode_meta
from balsad.server.storage.bolt.tree import View
from balsad.server.storage.datadir import DataDir

WHOLE_LOG: Final = 1 << 64
_MEMBERSHIP: Final = (schema.MEMBERS, schema.MEMBERS_REMOVED, schema.CLUSTER)


class BaseKind(StrEnum):
    """What the log is applied to. The values are JSON output and parts of text IDs."""

    DB = "db"
    RECEIVED = "received-db"
    EMPTY = "log"
    PREVIOUS = "previous-transaction"
    PARTIAL = "partial-db"


@dataclass(frozen=True, slots=True, kw_only=True)
class Loss:
    """What the member had and the result lacks. False if nothing is lost."""

    entries: tuple[tuple[int, int], ...] = ()
    """Ranges (first, last) of log entries that are unreadable."""
    unapplied: tuple[int, ...] = ()
    """Indexes of readable writes that follow an unreadable entry, or that the db has lost."""
    is_end_unknown: bool = False
    """Whether the log may have continued beyond the last known entry."""
    revisions: tuple[tuple[int, int], ...] = ()
    """Ranges (first, last) of revisions that were on broken db pages; `last` is 0 for an open end."""
    buckets: tuple[str, ...] = ()
    """Other buckets with broken pages, such as `lease` or `authUsers`."""

    def __bool__(self) -> bool:
        return bool(self.entries or self.unapplied or self.is_end_unknown or self.revisions or self.buckets)


@dataclass(frozen=True, slots=True, kw_only=True)
class Salvaged:
    """The db file that was built."""

    base: BaseKind
    replayed: int
    """Log entries applied to the base."""
    index: int
    """The index of the last log entry that the result contains."""
    revision: int
    uncommitted: int
    """Applied entries that the member did not yet know to be committed."""
    stray_rows: int
    """Rows that were found outside the db's tree of pages. They may include rows that a compaction had removed."""
    damage: tuple[str, ...]
    """One line for each defect that was found."""
    loss: Loss
    is_checked: bool = False
    """Whether the log confirms the whole result, so that `loss` is everything that it lacks."""

    @property
    def has_holes(self) -> bool:
        """Whether it lacks more than the last writes, so that the member was never in this state."""
        has_skipped_write = any(index <= self.index for index in self.loss.unapplied)
        return has_skipped_write or bool(self.loss.revisions or self.loss.buckets)


@dataclass(frozen=True, slots=True)
class _Base:
    """A db to which the log can be applied. `index` is the last entry that it already contains.

    It has either a `path`, of a file whose pages have been checked, or `write`, a function that creates the file.
    """

    kind: BaseKind
    index: int
    path: str = ""
    meta: Meta | None = None
    """The state of the file, if it is not the newest."""
    write: Callable[[str], PartialCopy | None] | None = None


@dataclass(frozen=True, slots=True)
class _Built:
    """A result, whose db exists only as changes to its base."""

    result: Salvaged
    disk: CopyOnWriteDisk


@dataclass(frozen=True, slots=True)
class _Work:
    """What all builds share."""

    log: ScannedLog
    db: DamagedDb | None
    scratch: str
    files: ExitStack
    """Keeps each build's disk open until the salvage ends."""
    rows: dict[str, RowCache]
    """The cached row summaries by the path of a base. Two bases in one file have most pages in common."""
    last_index: int
    """No later entry is applied."""
    puts: LoggedPuts
    """The logged puts with which the rows are compared. It is empty if the result is no source of data."""


def salvage(data_dir: str, scratch: str, path: str, *, is_source: bool = True, last_index: int = WHOLE_LOG) -> Salvaged:
    """Write the db file to `path`. `data_dir` is not changed; `scratch` is created and removed. Raises Problem.

    `is_source` is False for a result that is only compared. Its values are then not checked against the log, and it is
    built a second time only if its db lacks a write.
    Entries after `last_index` are left out, and are no loss.
    """
    place, disk = DataDir(data_dir), ScanDisk()
    shutil.rmtree(scratch, ignore_errors=True)
    try:
        with os_errors_as("system", path=scratch), ExitStack() as files:
            log, db = files.enter_context(scan_log(place.wal)), files.enter_context(open_damaged(place.db, disk))
            db_bytes = os.path.getsize(place.db) if db else 0
            log_bytes = sum(position.end - position.start for position in log.positions.values())
            require_space(scratch, 2 * db_bytes + 3 * log_bytes)
            os.makedirs(scratch, mode=0o700)
            with _reading(disk, "progress.check-pages", db_bytes):
                db_problem = _db_problem(db)
            damage = [f"{place.db}: {db_problem}"] if db_problem else []
            damage += [f"{defect.path} at offset {defect.offset}: {defect.reason}" for defect in log.damage]
            with _reading(disk, "progress.check-pages", db_bytes):
                bases = _bases(place, db, log, is_db_intact=not db_problem)
            puts = LoggedPuts(files.enter_context(tempfile.TemporaryFile(dir=scratch)))
            if is_source:
                puts.add_entries(log.entries(log.positions))
            work = _Work(log, db, scratch, files, {}, last_index, puts)

            built = _build_first(bases, work, place, damage, is_source=is_source, is_db_intact=not db_problem)
            if built is not None:
                with _reading(built.disk, "progress.write", os.path.getsize(built.disk.path)):
                    built.disk.save(path, moves_source=built.disk.source.startswith(os.path.join(scratch, "")))
                return replace(built.result, damage=tuple(line.replace(f"{data_dir}/", "") for line in damage))
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
    raise Problem("does-not-restore", code=REFUSED, member=data_dir, reason="; ".join(damage[:3]))


def _build_first(
    bases: list[_Base], work: _Work, place: DataDir, damage: list[str], *, is_source: bool, is_db_intact: bool
) -> _Built | None:
    """The result of the first base that can be built; None if none can. A line for each defect is added to `damage`."""
    for base in bases:
        if base.kind is BaseKind.PREVIOUS and is_db_intact:
            continue  # It only serves to check the db.
        try:
            built = _build(base, work)
        except MEMBER_ERRORS as error:
            damage.append(f"{base.kind}: {error}")
            continue
        if base.kind is BaseKind.DB and (is_source or built.result.loss):
            built = _cross_check(built, bases, work)
            has_lost_rows = built.result.loss.revisions and not built.result.damage
            if built.result.base is not BaseKind.DB or has_lost_rows:
                damage.append(f"{place.db}: a page is outdated")
        damage += built.result.damage
        return built
    return None


@contextmanager
def _reading(disk: ScanDisk, text_id: str, size_bytes: int) -> Iterator[None]:
    """Show the reads from a disk as progress."""
    with stage(text_id, size_bytes) as advance:
        disk.reads.restart(advance)
        try:
            yield
        finally:
            disk.reads.restart(int)


def salvage_all(data_dir: str, scratch: str, path: str, *, may_lack_end: bool = False) -> Salvaged:
    """Like `salvage`, but raises Problem if anything would be lost; with `may_lack_end`, more than the last writes."""
    result = salvage(data_dir, scratch, path)
    if result.has_holes or (result.loss and not may_lack_end):
        os.unlink(path)
        reason = "; ".join(result.damage[:3]) or "log entries are missing"
        raise Problem("does-not-restore", code=REFUSED, member=data_dir, reason=reason)
    return result


def _cross_check(built: _Built, bases: list[_Base], work: _Work) -> _Built:
    """Build the result again from an earlier base. That one replaces it if it has the db's rows and others."""
    result, disk = built.result, built.disk
    assert work.db is not None
    for base in bases:
        if base.kind in (BaseKind.EMPTY, BaseKind.PREVIOUS) and work.log.unbroken_until(base.index) == result.index:
            try:
                other = _build(base, work)
                with _reading(disk, "progress.check-rows", os.path.getsize(disk.path)):
                    is_same = have_same_content(disk, other.disk)
                if not is_same and (newest := work.db.newest_view()) is not None:
                    with open_view(other.disk.path, other.disk) as other_view:
                        corrected = _compare_rows(newest, other_view)
                    other = _Built(replace(other.result, damage=corrected), other.disk)
            except MEMBER_ERRORS:
                continue  # This base proves nothing, and the result stays unchecked.
            if is_same and result.loss == other.result.loss:
                return _Built(replace(result, is_checked=result.is_checked or other.result.is_checked), disk)
            if result.loss or not other.result.loss:
                return other
    return built


def _db_problem(db: DamagedDb | None) -> str:
    """Describe what is wrong with the pages of the db's newest transaction. The text is empty if they are intact."""
    if db is None:
        return "the file is missing or empty"
    return db.problem(db.metas[0]) if db.metas else "no valid meta page"


def _bases(place: DataDir, db: DamagedDb | None, log: ScannedLog, *, is_db_intact: bool) -> list[_Base]:
    """The possible bases, the best first."""
    bases = []
    if db is not None and is_db_intact:
        bases.append(_Base(BaseKind.DB, _read_consistent_index(db.newest_view()), place.db))
    for path in glob.glob(os.path.join(glob.escape(place.snap), "*.snap.db")):
        with open_damaged(path) as received:
            if received is not None and not _db_problem(received):
                bases.append(_Base(BaseKind.RECEIVED, _read_consistent_index(received.newest_view()), path))
    if 1 in log.positions and not log.may_be_restored:
        bases.append(_Base(BaseKind.EMPTY, 0, write=partial(_write_empty, log)))
    if db is not None and len(db.metas) > 1 and not db.problem(db.metas[1]):
        meta = db.metas[1]
        bases.append(_Base(BaseKind.PREVIOUS, _read_consistent_index(db.view(meta)), place.db, meta))
    if db is not None:
        view = db.newest_view()
        bases.append(_Base(BaseKind.PARTIAL, _read_consistent_index(view), write=partial(db.copy_readable, view)))

    def reach(base: _Base) -> int:
        # The partial db is incomplete, so its entries are no reason to prefer it to an intact base.
        return base.index if base.kind is BaseKind.PARTIAL else log.unbroken_until(base.index)

    return sorted(bases, key=lambda base: -reach(base))


def _read_consistent_index(view: View | None) -> int:
    """The consistent index; 0 if it is unreadable."""
    rows = {} if view is None else dict(readable_rows(view, schema.META, []))
    return int.from_bytes(rows.get(schema.CONSISTENT_INDEX, b""), "big")


def _write_empty(log: ScannedLog, target: str) -> None:
    """Create the base of kind EMPTY: a db without keys, with the members that the log adds."""
    with closing(Backend.open(UnsyncedDisk(), target, sync=False)) as backend:
        schema.create_all_buckets(backend)
        for key, value in member_rows(log.entries(log.positions)).items():
            backend.put(schema.MEMBERS, key, value)


def _build(base: _Base, work: _Work) -> _Built:
    """Apply the log to a base in an embedded member. Raises one of MEMBER_ERRORS if the base is unusable."""
    log, directory = work.log, tempfile.mkdtemp(dir=work.scratch)
    base_path, member = base.path or os.path.join(directory, "base.db"), DataDir(os.path.join(directory, "data"))

    # Give an embedded member the base, which is written first if it is no existing file.
    copied = (base.write and base.write(base_path)) or PartialCopy()
    is_index_lost = base.kind is BaseKind.PARTIAL and not base.index
    end = base.index if is_index_lost else log.unbroken_until(base.index)
    head = b""
    if base.meta is not None:  # Both meta pages then select the earlier transaction.
        head = b"".join(encode_meta(page, base.meta, base.meta.txid) for page in (0, 1))
    trial = trial_member(base_path, member.path, check_it=None if base.path else True, head=head)
    disk, base_disk = work.files.enter_context(trial), ScanDisk()
    with open_damaged(base_path, base_disk) as file:
        base_view = None if file is None else file.view(base.meta or file.metas[0])
        assert base_view is not None, "it has been restored"

        # Correct the base's damaged rows, and let the member apply the log.
        if end > base.index:
            _check_same_cluster(base_view, base.index, log)
        damaged = [row for row in suspect_rows(base_view, base.index, work.puts) if row.is_damaged]
        corrected = _correct_rows(damaged, log, disk)
        append_entries(member.wal, log.entries(range(base.index + 1, min(end, work.last_index) + 1)))
        run_member(member.path, disk)
        shutil.rmtree(member.wal)
        restore_membership(base_view, disk)

        # Compare the result with the member's own db, and find out what it lacks.
        newest = None if work.db is None else work.db.newest_view()
        with open_view(member.db, disk) as view:
            revision = max(last_revision(view), 1)
            if base.kind is BaseKind.EMPTY and newest is not None:
                corrected = _compare_rows(newest, view)
        if is_index_lost and revision == 1:
            raise ValueError("no key can be read")
        loss = _loss(log, end, _read_consistent_index(newest), copied.holes)
        is_checked = base.kind is BaseKind.EMPTY
        if not copied.holes:
            with _reading(base_disk, "progress.check-rows", os.path.getsize(base_path)):
                rows = summarize_rows(base_view, work.rows.setdefault(base_path, {}))
            repaired = {row.original.entry_index for row in damaged if row.original is not None}
            missing = [index for index in missing_puts(base_view, rows, log, base.index) if index not in repaired]
            unapplied = (*missing, *loss.unapplied)
            loss = replace(loss, revisions=tuple(missing_revisions(base_view, rows)), unapplied=unapplied)
            is_checked |= ends_with_last_write(base_view, rows, log, base.index)
        dropped = [(row.revision, row.revision) for row in damaged if row.original is None]
        loss = replace(loss, revisions=tuple(sorted({*loss.revisions, *dropped})))
    result = Salvaged(
        base=base.kind,
        replayed=end - base.index,
        index=end,
        revision=revision,
        uncommitted=max(0, end - log.commit),
        stray_rows=copied.stray_rows,
        damage=corrected,
        loss=loss,
        is_checked=is_checked,
    )
    return _Built(result, disk)


def _correct_rows(damaged: list[SuspectRow], log: ScannedLog, disk: CopyOnWriteDisk) -> tuple[str, ...]:
    """Write the logged key and value to each row, or drop it if its put is unknown. Returns a line for each."""
    if not damaged:
        return ()
    lines = []
    with closing(Backend.open(disk, disk.path, sync=False, appends=True)) as backend:
        for suspect in damaged:
            if (original := suspect.original) is None:
                backend.delete(schema.KEY, suspect.row)
                lines.append(f"revision {suspect.revision} of the db has a value that no logged write has")
                continue
            request = store_request(next(log.entries([original.entry_index])))
            stored = key_row(suspect.row, backend.get(schema.KEY, suspect.row) or b"")
            if request is None or stored is None:
                raise _not_reproduced(suspect.revision)
            puts = [request.put, *possible_puts(request.txn)]
            put = next(put for put in puts if fingerprint(put.key, put.value) == original.fingerprint)
            stored.key, stored.value = put.key, put.value
            backend.put(schema.KEY, suspect.row, stored.SerializeToString())
            lines.append(_replaced_by_log(suspect.revision))
    return tuple(lines)


def _replaced_by_log(revision: int) -> str:
    return f"revision {revision} of the db differs from the log, whose write replaces it"


def _check_same_cluster(view: View, index: int, log: ScannedLog) -> None:
    """Raises ValueError if the db was copied from another cluster: with this log it would give a state that never was.

    A restore by etcd 3.4 leaves the old members in the db, so an unknown member alone proves nothing.
    """
    members = {key for bucket in _MEMBERSHIP for key, _ in readable_rows(view, bucket, [])}
    if not log.member_id or b"%x" % log.member_id in members:
        return
    last_key = b""
    for row, value in readable_rows(view, schema.KEY, []):
        if value and not schema.decode_revision(row)[2]:
            last_key = decode(KeyValue, value).key
    requests = filter(None, map(store_request, log.entries(number for number in log.positions if number <= index)))
    keys = {key for request in requests for key in written_keys(request)}
    if last_key and keys and last_key not in keys:
        raise ValueError("the db and the WAL belong to different clusters")


def restore_membership(base: View, disk: CopyOnWriteDisk) -> None:
    """Replace the embedded member's membership with that of the base."""
    with closing(Backend.open(disk, disk.path, sync=False, appends=True)) as backend:
        for bucket in _MEMBERSHIP:
            for key, _ in backend.scan(bucket, b"", None):
                backend.delete(bucket, key)
            for key, value in readable_rows(base, bucket, []):
                backend.put(bucket, key, value)
        backend.delete(schema.META, schema.CONF_STATE)
        if conf_state := dict(readable_rows(base, schema.META, [])).get(schema.CONF_STATE):
            backend.put(schema.META, schema.CONF_STATE, conf_state)


def _compare_rows(damaged: View, rebuilt: View) -> tuple[str, ...]:
    """Describe the damaged rows of the db that the log corrects. Raises ValueError if they may be another history.

    Rows have no checksum. A write that the log lacks counts as damage only if it has the logged size and the next row
    is identical again, because histories that have parted stay apart.
    """
    last, compacted = last_revision(rebuilt), compacted_revision(rebuilt)

    @cache
    def logged_writes() -> set[int]:
        """A member that has skipped entries has the later writes at other revisions."""
        return {_hash_write(value) for _, value in readable_rows(rebuilt, schema.KEY, [])}

    corrected = []
    suspect: int | None = None
    for row, value in readable_rows(damaged, schema.KEY, []):
        revision, logged = schema.decode_revision(row)[0], rebuilt.get(schema.KEY, row)
        if revision > last or (logged is not None and len(logged) != len(value)):
            raise _not_reproduced(revision)
        if logged is None and revision <= compacted:
            continue
        if suspect is not None:
            if logged != value:
                raise _not_reproduced(suspect)
            corrected.append(_replaced_by_log(suspect))
            suspect = None
        elif logged != value and _hash_write(value) not in logged_writes():
            if logged is None:
                raise _not_reproduced(revision)
            suspect = revision
    if suspect is not None:
        raise _not_reproduced(suspect)
    return tuple(corrected)


def _hash_write(row_value: bytes) -> int:
    write = decode(KeyValue, row_value)
    return hash((write.key, write.value))


def _not_reproduced(revision: int) -> ValueError:
    return ValueError(f"the log does not reproduce revision {revision} of the db")


def _loss(log: ScannedLog, end: int, db_index: int, holes: list[Hole]) -> Loss:
    """What a result that ends with entry `end` lacks."""
    last = max(log.last_index, db_index)
    only_torn = bool(log.damage) and all(defect.is_torn for defect in log.damage)
    if only_torn and max(log.commit, db_index) <= end:
        last = end  # the remains of one interrupted write, which was never acknowledged
    later = [index for index in log.positions if end < index <= last]
    # A log that ends before its db has lost entries, unless the db came with a leader's snapshot.
    is_cut_short = log.snapshot_index < log.last_index < db_index and not only_torn
    return Loss(
        entries=tuple(_gaps(end, later, last)),
        unapplied=tuple(entry.index for entry in log.entries(later) if store_request(entry) is not None),
        is_end_unknown=is_cut_short or any(not defect.is_torn for defect in log.damage_at_end),
        revisions=tuple(_revisions(hole) for hole in holes if hole.bucket == schema.KEY),
        buckets=tuple(sorted({hole.bucket.decode(errors="replace") for hole in holes if hole.bucket != schema.KEY})),
    )


def _gaps(after: int, present: list[int], last: int) -> Iterator[tuple[int, int]]:
    """The ranges of indexes in (after, last] that are not present."""
    for index in (*present, last + 1):
        if index > after + 1:
            yield after + 1, index - 1
        after = index


def _revisions(hole: Hole) -> tuple[int, int]:
    """The first and last revision that a hole in the bucket `key` may have held; the last is 0 for an open end."""
    first, last = 1, 0
    with suppress(ValueError):
        first = schema.decode_revision(hole.low)[0]
    with suppress(ValueError):
        main, sub, _ = schema.decode_revision(hole.high or b"")
        last = main if sub else main - 1
    return first, last
