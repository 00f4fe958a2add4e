"""The outbox: segments on the local disk, until the target has them and until they are merged.

NAME.new      queued             the only copy of these changes outside the cluster
NAME.0, .1    stored, unmerged   compressed but not encrypted, so that merging needs no secret key
seen-, late-  queued             an observation; it is stored before any segment that is queued after it

Consecutive stored segments of one *level* form a *run*, which is merged into one segment of the next level; see
merging.py. A file's numeric suffix is its level. A *record* is an observation (`seen-`) or a delay (`late-`).
"""

from __future__ import annotations

import os
import threading
import time
import zlib
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from balsad.balsadm.backup.catalog.queued import QUEUED
from balsad.balsadm.backup.catalog.segment_store import ChangeStore, ReplacedError, SegmentDamagedError
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.merging import LEVELS, RUN, Merging
from balsad.balsadm.backup.changes.options import Options
from balsad.balsadm.backup.formats.anchor import Anchor, digest_revisions, make_anchor, overlap_start
from balsad.balsadm.backup.formats.observations import Delay, Record, parse_record
from balsad.balsadm.backup.formats.packing import AGE, ZSTD, Packer, best_compression
from balsad.balsadm.backup.formats.segment import HEAD, Segment, SegmentError, parse_name
from balsad.balsadm.base.problem import Problem, os_errors_as
from balsad.base.go.errors import reason

DISCARD_QUEUED = -1
"""For `Outbox.open`: a revision that no segment continues."""


class Outbox:
    """The outbox of one timeline. `send` runs in its own thread, everything else in the archiver's."""

    def __init__(self, directory: str, store: ChangeStore, options: Options, emit: events.Listener) -> None:
        self.directory = directory
        self.stored = 0
        """The last revision that this outbox has stored in the target."""
        self.stored_ms = 0
        self.queued_bytes = 0
        self.error: Problem | None = None
        """Why the oldest queued segment could not be stored."""
        self._store = store
        self._options = options
        self._emit = emit
        self._compressor = Packer((best_compression(),))
        self._merging = Merging()
        self._queue: list[tuple[Segment, Anchor | None]] = []
        self._records: list[Record] = []
        self._last_delay: Delay | None = None
        self._changed = threading.Condition()
        self._is_closing = False
        self._marks = 0
        """How many high-water marks this outbox has written: one for each segment."""
        self._merge_by_s: float | None = None
        """When the unmerged segments must leave the local disk, by the monotonic clock."""
        self._undeleted: list[Segment] = []
        """Segments that were merged, but that the target refused to delete."""

    def open(self, stored_revision: int = 0) -> list[Segment]:
        """Take over the files of an earlier run. Returns the queued segments that continue `stored_revision`.

        Other queued segments are discarded: another writer has extended the timeline, perhaps after a restore.
        With 0, the first queued segment is accepted wherever it begins.
        Raises Problem if the files need a package that is not installed.
        """
        os.makedirs(self.directory, mode=0o700, exist_ok=True)
        levels = {f".{level}": level for level in range(LEVELS)}
        unmerged = []
        for path in sorted(Path(self.directory).iterdir()):
            segment = parse_name(path.stem, path.stat().st_size)
            if record := parse_record(path.name):
                self._records.append(record)
            elif segment is None or not self._is_intact(segment, path):
                path.unlink()
            elif path.suffix == QUEUED and stored_revision in (0, segment.first - 1):
                self._queue.append((segment, None))
                self.queued_bytes += segment.size
                stored_revision = segment.last
            elif path.suffix in levels:
                unmerged.append((segment, levels[path.suffix]))
            else:
                path.unlink()
        for segment, level in unmerged:
            self._add_stored(segment, level, f".{level}")
        return [segment for segment, _ in self._queue]

    def _is_intact(self, segment: Segment, path: Path) -> bool:
        """The files are not synced: a power failure can leave the newest ones empty."""
        try:
            return self._read(segment, path).startswith(HEAD)
        except SegmentDamagedError:
            return False

    def _read(self, segment: Segment, path: Path) -> bytes:
        """Decompress a file. An earlier run may have used another compression. Raises Problem and OSError."""
        return self._store.unpacked(segment, path.read_bytes())

    @property
    def is_full(self) -> bool:
        return self.queued_bytes >= self._options.outbox_bytes_max

    def put(self, segment: Segment, data: bytes, anchor: Anchor | None = None) -> None:
        """Queue a segment. Raises Problem if the local disk fails."""
        packed = self._compressor.pack(data)
        self._write(segment, packed)
        with self._changed:
            self._queue.append((replace(segment, size=len(packed)), anchor))
            self.queued_bytes += len(packed)
            self._changed.notify_all()

    def put_record(self, record: Record) -> None:
        """Queue a record. Raises Problem if the local disk fails."""
        with os_errors_as("spool", path=self.directory):
            Path(self.directory, record.name).touch(0o600)
        with self._changed:
            self._records.append(record)
            self._changed.notify_all()

    def wait_until_empty(self, timeout_s: float) -> bool:
        with self._changed:
            return self._changed.wait_for(lambda: not self._queue and not self._records, timeout_s)

    def close(self) -> None:
        """Make `send` return when the queue is empty, or at the next failure."""
        with self._changed:
            self._is_closing = True
            self._changed.notify_all()

    def finish(self) -> None:
        """Merge the remaining segments, after `send` has returned."""
        self._merge_all()
        if self._marks:
            self._remove_old_marks()

    def _merge_all(self) -> None:
        for level in range(LEVELS):
            self._merge(self._merging.close(level), level)
        self._merge_by_s = None

    def _write(self, segment: Segment, data: bytes) -> None:
        path = self._path(segment, QUEUED)
        with os_errors_as("spool", path=self.directory):
            try:
                with open(os.open(path + "~", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
                    file.write(data)
                os.rename(path + "~", path)
            except OSError:
                Path(path + "~").unlink(missing_ok=True)  # A partial file would keep the disk full.
                raise

    def _path(self, segment: Segment, suffix: str) -> str:
        return os.path.join(self.directory, segment.name + suffix)

    # ---- sending

    def send(self, on_replaced: Callable[[], None] = lambda: None) -> None:
        """Store the queued segments, oldest first, until `close` or until another archiver takes over."""
        timings = self._options.timings
        pause_s = timings.retry_s
        while (send_next := self._next()) is not None:
            try:
                send_next()
            except ReplacedError:
                on_replaced()
                return
            except (Problem, OSError) as error:
                self._report(error)
                with self._changed:
                    if self._is_closing:
                        return
                    self._changed.wait_for(lambda: self._is_closing, pause_s)
                pause_s = min(timings.retry_s_max, 2 * pause_s)
            else:
                pause_s = timings.retry_s
                if self.error is not None:
                    self.error = None
                    self._emit(events.TargetRecovered())

    def _report(self, error: Problem | OSError) -> None:
        problem = error if isinstance(error, Problem) else Problem("spool", path=self.directory, reason=reason(error))
        previous, self.error = self.error, problem
        if previous is None or previous.id != problem.id:
            self._emit(events.TargetUnavailable(problem))

    def _next(self) -> Callable[[], None] | None:
        """Wait for the next piece of work and return it: a due merge, a record or a segment. None after `close`."""
        with self._changed:
            left_s = None if self._merge_by_s is None else self._merge_by_s - time.monotonic()
            has_work = self._changed.wait_for(lambda: self._queue or self._records or self._is_closing, left_s)
            if not has_work or (left_s is not None and left_s <= 0):
                return self._merge_all
            if self._records:
                return partial(self._send_record, self._records[0])
            return partial(self._send, *self._queue[0]) if self._queue else None

    def _send_record(self, record: Record) -> None:
        if isinstance(record, Delay):
            self._send_delay(record)
        else:
            self._store.put_record(record)
        Path(self.directory, record.name).unlink(missing_ok=True)
        with self._changed:
            self._records.pop(0)
            self._changed.notify_all()

    def _send_delay(self, delay: Delay) -> None:
        """Overlapping delays become one file: an overloaded archiver reports one with each segment."""
        previous = self._last_delay
        extended = None
        if previous is not None and previous.since_ms <= delay.since_ms <= previous.time_ms < delay.time_ms:
            extended, delay = previous, Delay(previous.since_ms, delay.time_ms)
        self._store.put_record(delay)
        self._last_delay = delay
        if extended is not None:
            with suppress(Problem):  # Some targets refuse all deletes.
                self._store.remove_records([extended])

    def _send(self, segment: Segment, anchor: Anchor | None) -> None:
        """Store the oldest queued segment and its high-water mark. One from an earlier run has no `anchor`."""
        try:
            packed = Path(self._path(segment, QUEUED)).read_bytes()
        except FileNotFoundError:
            self._emit(events.SegmentLost(segment.first, segment.last))
            self._dequeue()
            return
        anchor = anchor or self._compute_anchor(segment, packed)
        is_encrypted = self._put(segment, packed)
        self._store.put_mark(anchor.for_target(is_encrypted=is_encrypted))
        self.stored, self.stored_ms = segment.last, segment.time_ms
        self._dequeue()
        self._add_stored(segment, 0, QUEUED)
        self._marks += 1
        if self._marks % RUN == 0:
            self._remove_old_marks()

    def _put(self, segment: Segment, packed: bytes) -> bool:
        """Store a compressed segment, encrypted for the current recipients. Returns whether there are any."""
        packer = self._options.packer()
        # The first step is the compression, which the local file already has.
        self._store.put(segment, Packer(packer.steps[1:], packer.recipients).pack(packed))
        return AGE in packer.steps

    def _compute_anchor(self, segment: Segment, packed: bytes) -> Anchor:
        digests = {}
        with suppress(SegmentError):
            data = self._store.unpacked(segment, packed)
            digests = digest_revisions([data], overlap_start(segment.last), segment.last)
        return make_anchor(segment.last, digests)

    def _dequeue(self) -> None:
        with self._changed:
            segment, _anchor = self._queue.pop(0)
            self.queued_bytes -= segment.size
            self._changed.notify_all()

    def _remove_old_marks(self) -> None:
        with suppress(Problem):  # The next call removes them, if the target deletes at all.
            self._store.remove_old_marks()

    # ---- merging

    def _add_stored(self, segment: Segment, level: int, suffix: str) -> None:
        """Keep the local copy of a stored segment for merging, and merge if its run is complete.

        `suffix` is the one that the local file has now.
        """
        run = self._merging.add(segment, level)
        if segment in run or self._merging.needs(segment):
            os.rename(self._path(segment, suffix), self._path(segment, f".{level}"))
            if self._merge_by_s is None:
                self._merge_by_s = time.monotonic() + min(self._options.timings.unmerged_s, self._options.keep_s)
        else:
            os.unlink(self._path(segment, suffix))
        self._merge(run, level)

    def _merge(self, run: Sequence[Segment], level: int) -> None:
        """Replace a run of stored segments by one segment of the next level, in the target and on the local disk."""
        paths = [Path(self._path(segment, f".{level}")) for segment in run]
        try:
            # If the target never deletes, merged files beside the small ones would only take more space.
            # `_delete([])` retries the deletes that were refused before.
            if len(run) < 2 or not self._delete([]):
                return
            packed = _pack_together(lambda: map(self._read, run, paths), self._compressor.steps[0])
            merged = Segment(run[0].first, run[-1].last, run[-1].time_ms, len(packed))
            self._put(merged, packed)
        except (Problem, ReplacedError, FileNotFoundError):
            return  # The small segments remain. The next segment reports a failing target.
        finally:
            for path in paths:
                path.unlink(missing_ok=True)
        self._delete(run)
        self._write(merged, packed)
        self._add_stored(merged, level + 1, QUEUED)

    def _delete(self, segments: Sequence[Segment]) -> bool:
        """Delete merged segments, together with those that were refused before. Returns whether that worked."""
        was_refused = bool(self._undeleted)
        self._undeleted += segments
        try:
            self._store.remove(self._undeleted)
        except Problem as problem:
            if not was_refused:
                self._emit(events.DeleteRefused(problem))
            return False
        self._undeleted.clear()
        return True


def remove_unmerged(directory: str) -> None:
    """Remove the stored segments from all outboxes below a directory, whose archiver will not merge them."""
    for level in range(LEVELS):
        for path in Path(directory).glob(f"*/*.{level}"):
            path.unlink(missing_ok=True)


def _pack_together(read_all: Callable[[], Iterable[bytes]], step: str) -> bytes:
    """Compress the contents of several files as one, with only one of them in memory at a time."""
    if step == ZSTD:
        import zstandard

        size = sum(map(len, read_all()))  # Readers need it in the frame's header.
        stream = zstandard.ZstdCompressor(level=3, write_checksum=True).compressobj(size=size)
        return b"".join([*map(stream.compress, read_all()), stream.flush()])
    gzip = zlib.compressobj(wbits=31)  # 31 selects the gzip format
    return b"".join([*map(gzip.compress, read_all()), gzip.flush()])
