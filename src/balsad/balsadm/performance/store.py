"""Seven days of samples in an SQLite file of at most 50 MB: `guard/samples/NAME.sqlite` in the state directory.

samples   each `ClusterSample` as zlib-compressed JSON, with its likely cause
points    each member's peaks in five minutes, so that a chart of a week decodes no sample

After a day, or earlier if the file is full, the samples of a minute that have the same cause are merged. The oldest
samples are dropped early only if that is not enough.
"""

from __future__ import annotations

import json
import os
import zlib
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, fields, is_dataclass, replace
from itertools import groupby
from typing import TYPE_CHECKING, Any, Final

from balsad.balsadm.base.files import private_opener
from balsad.balsadm.base.plain import of_plain
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.performance.diagnosis import find_causes
from balsad.balsadm.performance.points import Point, points_of
from balsad.balsadm.performance.samples import ClusterSample, merge

if TYPE_CHECKING:
    from sqlite3 import Connection

RETENTION_S: Final = 7 * 86400
POINT_S: Final = 300
"""The duration of a *slot*. The table `points` has one row for each slot and member."""
DATA_BYTES_MAX: Final = 45_000_000
"""The rest of the 50 MB is for SQLite's write-ahead log."""
_DETAILED_S: Final = 86400
_MERGED_S: Final = 60
_SUMMED: Final = ("slow", "leader_changes")
_PEAKS: Final = (
    *("reads_per_s", "writes_per_s", "apply_s", "sync_s", "commit_s", "peer_s", "size", "in_use", "quota", "taken"),
    *("sent_bytes_per_s", "put_bytes_per_s", "watches"),
)
_COLUMNS: Final = (*_SUMMED, *_PEAKS)
# In WAL mode a commit needs no sync, which would compete with a member on the same disk.
_SCHEMA: Final = f"""
PRAGMA page_size = 16384;
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
PRAGMA wal_autocheckpoint = 128;
PRAGMA journal_size_limit = 3000000;
CREATE TABLE IF NOT EXISTS samples (end_ms INTEGER PRIMARY KEY, start_ms, is_merged, cause, about, data);
CREATE INDEX IF NOT EXISTS detailed ON samples (end_ms) WHERE NOT is_merged;
CREATE TABLE IF NOT EXISTS points (slot, member, {", ".join(_COLUMNS)}, PRIMARY KEY (slot, member)) WITHOUT ROWID;
"""
_ADD_POINT: Final = f"""
INSERT INTO points (slot, member, {", ".join(_COLUMNS)}) VALUES (?, ?{", ?" * len(_COLUMNS)})
ON CONFLICT (slot, member) DO UPDATE SET
{", ".join(f"{name} = {name} + excluded.{name}" for name in _SUMMED)},
{", ".join(f"{name} = coalesce(max({name}, excluded.{name}), {name}, excluded.{name})" for name in _PEAKS)}
"""
_READ_POINTS: Final = f"""
SELECT member, {", ".join(f"sum({name})" for name in _SUMMED)}, {", ".join(f"max({name})" for name in _PEAKS)}
FROM points WHERE slot >= ? GROUP BY member, slot / ? ORDER BY member, max(slot)
"""


class _InvalidSampleError(Exception):
    """SQLite has no checksums, so it does not notice damage within a value."""


class StoreDamaged(Problem):
    """The file is not an intact sample store."""


@dataclass(frozen=True, slots=True)
class Episode:
    """A period with the same likely cause."""

    start: float
    end: float
    cause: str
    about: str


def store_path(cluster: str) -> str:
    """Raises Problem."""
    return os.path.join(state_dir(os.environ, "guard", "samples"), f"{cluster.replace(os.sep, '_')}.sqlite")


@contextmanager
def open_store(path: str, bytes_max: int = DATA_BYTES_MAX) -> Iterator[SampleStore]:
    """Creates the file if necessary. An error of the store, also within the block, becomes a Problem."""
    try:
        import sqlite3  # the guard must also run on a Python that was built without it
    except ImportError as error:
        raise Problem("no-sqlite") from error
    try:
        # Closing a descriptor of an existing file would release the locks of this process's other connections.
        with suppress(FileExistsError):
            os.close(private_opener(path, os.O_CREAT | os.O_EXCL))
        connection = sqlite3.connect(path)
        try:
            connection.executescript(_SCHEMA)
            yield SampleStore(connection, bytes_max)
        finally:
            connection.close()
    except (sqlite3.OperationalError, OSError) as error:
        raise Problem("system", path=path, reason=str(error)) from error
    except (sqlite3.DatabaseError, _InvalidSampleError) as error:
        raise StoreDamaged("samples-damaged", path=path, reason=str(error)) from error


class SampleStore:
    def __init__(self, connection: Connection, bytes_max: int) -> None:
        self._db, self._bytes_max = connection, bytes_max

    def add(self, sample: ClusterSample) -> None:
        """Store a sample and its points, and then merge or drop old samples to keep the limits of age and size."""
        cause, about = next((finding.key for finding in find_causes(sample)), ("", ""))
        with self._db:
            self._insert(sample, cause, about, is_merged=False)
            for name, point in points_of(sample).items():
                values = [getattr(point, column) for column in _COLUMNS]
                self._db.execute(_ADD_POINT, (int(sample.end // POINT_S), name, *values))
            self._drop_until(sample.end - RETENTION_S)
            self._merge_oldest(before=sample.end - _DETAILED_S)
            while self._used_bytes() > self._bytes_max and (span := self.span()):
                if not self._merge_oldest(before=sample.end - _MERGED_S):
                    self._drop_until(span[0] + POINT_S)

    def span(self) -> tuple[float, float] | None:
        """The ends of the first and the last sample."""
        query = "SELECT (SELECT min(end_ms) FROM samples), (SELECT max(end_ms) FROM samples)"
        first, last = self._db.execute(query).fetchone()
        return None if first is None else (first / 1000, last / 1000)

    def between(self, start: float, end: float) -> list[ClusterSample]:
        """The samples that overlap the period, oldest first."""
        query = "SELECT data FROM samples WHERE end_ms >= ? AND start_ms <= ? ORDER BY end_ms"
        return [_decode(data) for (data,) in self._db.execute(query, (1000 * start, 1000 * end)).fetchall()]

    def episodes(self, start: float, end: float) -> list[Episode]:
        """Join the consecutive samples of a period that have the same cause. Those without a cause are left out."""
        query = "SELECT start_ms, end_ms, cause, about FROM samples WHERE end_ms BETWEEN ? AND ? AND cause != ''"
        episodes: list[Episode] = []
        for start_ms, end_ms, cause, about in self._db.execute(f"{query} ORDER BY end_ms", (1000 * start, 1000 * end)):
            last = episodes[-1] if episodes else None
            if last and (last.cause, last.about) == (cause, about) and start_ms / 1000 - last.end < 1:
                episodes[-1] = replace(last, end=end_ms / 1000)
            else:
                episodes.append(Episode(start_ms / 1000, end_ms / 1000, cause, about))
        return episodes

    def points(self, start: float, step_s: float) -> dict[str, list[Point]]:
        """By member name. With a step of POINT_S or more, each point has the peaks of its step."""
        series = defaultdict(list)
        if step_s < POINT_S:
            for sample in self.between(start, float("inf")):
                for name, point in points_of(sample).items():
                    series[name].append(point)
        else:
            for name, *values in self._db.execute(_READ_POINTS, (start // POINT_S, int(step_s // POINT_S))):
                series[name].append(Point(**dict(zip(_COLUMNS, values, strict=True))))
        return dict(series)

    def _insert(self, sample: ClusterSample, cause: str, about: str, *, is_merged: bool) -> None:
        data = zlib.compress(json.dumps(_compact(sample), separators=(",", ":")).encode())
        row = (round(1000 * sample.end), round(1000 * sample.start), is_merged, cause, about, data)
        self._db.execute("INSERT OR REPLACE INTO samples VALUES (?, ?, ?, ?, ?, ?)", row)

    def _drop_until(self, time: float) -> None:
        self._db.execute("DELETE FROM samples WHERE end_ms <= ?", (1000 * time,))
        self._db.execute("DELETE FROM points WHERE slot < ?", (time // POINT_S,))

    def _merge_oldest(self, *, before: float) -> bool:
        """Merge the oldest minute of detailed samples. False if none begins before that time."""
        (first_ms,) = self._db.execute("SELECT min(end_ms) FROM samples WHERE NOT is_merged").fetchone()
        if first_ms is None or first_ms >= 1000 * before:
            return False
        selection, limit = "FROM samples WHERE NOT is_merged AND end_ms < ?", (first_ms + 1000 * _MERGED_S,)
        rows = self._db.execute(f"SELECT cause, about, data {selection} ORDER BY end_ms", limit).fetchall()
        self._db.execute(f"DELETE {selection}", limit)
        for (cause, about), group in groupby(rows, key=lambda row: row[:2]):
            self._insert(merge([_decode(data) for _, _, data in group]), cause, about, is_merged=True)
        return True

    def _used_bytes(self) -> int:
        names = ("page_count", "freelist_count", "page_size")
        pages, free, page_bytes = (int(self._db.execute(f"PRAGMA {name}").fetchone()[0]) for name in names)
        return (pages - free) * page_bytes


def _compact(value: Any) -> Any:
    """A plain value without the fields that have their defaults, and with fewer digits."""
    if is_dataclass(value):
        items = ((field, getattr(value, field.name)) for field in fields(value))
        return {field.name: _compact(item) for field, item in items if item != field.default}
    if isinstance(value, Mapping):
        return {name: _compact(item) for name, item in value.items()}
    if isinstance(value, tuple):
        return [_compact(item) for item in value]
    if isinstance(value, float):
        return round(value, 4 if value < 10 else 1)
    return value


def _decode(data: bytes) -> ClusterSample:
    try:
        return of_plain(ClusterSample, json.loads(zlib.decompress(data)))
    except (zlib.error, ValueError, TypeError) as error:
        raise _InvalidSampleError(f"invalid sample: {error}") from error
