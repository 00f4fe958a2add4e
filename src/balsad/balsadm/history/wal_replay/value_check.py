"""Compares the rows of a db with the puts in the log that is left. Rows have no checksum, but the log's records do.

The rows that the log covers are a subsequence of its puts, so both are walked from their ends. A put without a row has
failed or was compacted. A row without a put is older than the log, or damaged:

    log            b=2   c=3   b=7   d=4        b=7 is in a transaction whose condition has failed
    rows     a=1   b=2   c=9         d=4        a=1 is older than the log; c=9 is damaged, and was c=3

Only the current row of a key is reported, because a new cluster drops the history.

The puts are numbered in the order of the log; that number is a *position*. Rows and puts are compared by *fingerprint*:
the checksums and sizes of key and value. `SAME_KEY` and `SAME_VALUE` are the slices of it that stay equal if only the
value, or only the key, is damaged. A row with an equal put is a *match*, and any other is a *miss*. The *place* of a
miss is the puts between those of the nearest older and the nearest newer match: above, c=3 and b=7 for the row c=9.
`puts.find(part, start, end)` returns the last position in `range(start, end)` with that part, or -1.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import compress
from operator import attrgetter
from typing import Final

from google.protobuf.message import DecodeError

from balsad.balsadm.history.wal_replay.logged_puts import (
    SAME_KEY,
    SAME_VALUE,
    LoggedPut,
    LoggedPuts,
    fingerprints,
    kept_value_fingerprint,
)
from balsad.server.offline.db_file import compacted_revision
from balsad.server.offline.db_salvage import readable_rows
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import schema
from balsad.server.storage.bolt.page import LEAF, decode_leaf
from balsad.server.storage.bolt.tree import View

_MATCHES_FOR_PROOF: Final = 8
"""This many older matches prove that the log covers a row. Fewer could be old rows that happen to equal failed puts."""
_FLAGS_AT: Final = 8
"""The offset of the page type in a bbolt page."""
_KEY_VALUE_VERSION: Final = attrgetter("key", "value", "version")
_MISSES_MAX: Final = 64
"""After this many misses without a successful put of their key, and no match, the rest is older than the log."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SuspectRow:
    """A row of the db that the log does not confirm. `row` is its name in the bucket `key`: the encoded revision."""

    row: bytes
    is_damaged: bool
    """True if the damage is certain. False if the row is only doubtful, because failed puts could also explain it."""
    original: LoggedPut | None = None
    """The put that has written it, if only one can have."""

    @property
    def revision(self) -> int:
        return schema.decode_revision(self.row)[0]


@dataclass(slots=True)
class _Miss:
    """A row without a put at its place, which is `range(start, end)` among the puts."""

    row: bytes
    key: bytes
    fingerprint: bytes
    end: int
    newer_matches: int
    """How many newer rows have their put."""
    start: int = 0
    """One after the position of the nearest older match; 0 if there is none."""


def suspect_rows(view: View, index: int, puts: LoggedPuts) -> list[SuspectRow]:
    """The current rows that the logged puts contradict.

    `index` is the db's consistent index. Its pages must have been checked.
    """
    if puts.last_index < index:  # the newest rows would seem to contradict the last puts
        return []
    return _Comparison(view, index, puts).suspects()


class _Comparison:
    """One comparison of a db with the log. `_align` pairs rows with puts, and `_judge` examines the rows left over."""

    def __init__(self, view: View, index: int, puts: LoggedPuts) -> None:
        self._view, self._puts = view, puts
        may_reject = any(readable_rows(view, schema.ALARM, [])) or any(readable_rows(view, schema.AUTH_USERS, []))
        self._may_reject_until = index if may_reject else puts.may_reject_until
        """Up to this entry, an alarm or a missing permission may have rejected any put."""
        self._end = puts.count_until(index)
        """Older rows can only match the puts before this position: that of the latest match, or of the db's end."""
        self._misses: list[_Miss] = []
        self._unbounded: list[_Miss] = []
        """The misses whose `start` is set by the next match."""
        self._unlike_rows = 0
        """The number of consecutive rows that resemble no successful put."""
        self._matches = 0
        """The number of rows that `_align` has paired with a put."""

    def suspects(self) -> list[SuspectRow]:
        """Judge the rows without a put, and keep those that are the newest of their key."""
        suspects = {miss.row: (miss.key, suspect) for miss in self._align() if (suspect := self._judge(miss))}
        if not suspects:
            return []
        keys, oldest = {key for key, _ in suspects.values()}, min(suspects)
        current = []
        for row, stored in _newest_rows(self._view):
            if row < oldest:
                break
            if stored.key in keys:
                keys.remove(stored.key)
                if row in suspects:
                    current.append(suspects[row][1])
        return current

    def _align(self) -> list[_Miss]:
        """Give each row the newest put that is left and equals it. Returns the rows for which that fails."""
        for names, stored in _newest_leaves(self._view):
            if self._is_aligned():
                break
            # Rows without a version are deletions, or the empty row of a raised revision.
            keys, values, versions = zip(*map(_KEY_VALUE_VERSION, stored), strict=True)
            found = list(compress(fingerprints(keys, values), versions))
            if found and self._puts.ends_with(found, self._end):  # as in most leaves: each row matches the next put
                self._match(self._end - 1)
                self._end, self._matches = self._end - len(found) + 1, self._matches + len(found) - 1
                continue
            rows = zip(compress(names, versions), compress(keys, versions), found, strict=True)
            for row, key, row_fingerprint in reversed(list(rows)):
                if not self._is_aligned():
                    self._align_row(row, key, row_fingerprint)
        return self._misses

    def _is_aligned(self) -> bool:
        """Whether the remaining rows are older than the log."""
        return not self._end or self._unlike_rows > _MISSES_MAX

    def _align_row(self, row: bytes, key: bytes, row_fingerprint: bytes) -> None:
        puts, end = self._puts, self._end
        position = puts.find(row_fingerprint, 0, end)
        # A put with `ignore_value` logs no value, so it matches any row of its key.
        if puts.has_kept_values:
            position = max(position, puts.find(kept_value_fingerprint(key), position + 1, end))
        if position < end - 1:  # no put matches, or the match would skip newer puts
            similar = puts.find(row_fingerprint[SAME_KEY], position + 1, end)
            # `similar` is a skipped put of the same key. If that has certainly succeeded, the match is false:
            # damage has turned the value into an earlier one of its key.
            if position < 0 or (similar >= 0 and self._has_succeeded(puts[similar])):
                miss = _Miss(row, key, row_fingerprint, end, self._matches)
                self._misses.append(miss)
                self._unbounded.append(miss)
                self._unlike_rows += similar < 0 or not self._has_succeeded(puts[similar])
                return
        self._match(position)

    def _match(self, position: int) -> None:
        """A row matches this put, which is also the lower bound for the misses since the last match."""
        while self._unbounded:
            self._unbounded.pop().start = position + 1
        self._end, self._unlike_rows = position, 0
        self._matches += 1

    def _judge(self, miss: _Miss) -> SuspectRow | None:
        """Classify a miss as damaged, as doubtful (`is_damaged=False`), or as harmless (None).

        It is damaged if the log must have written this row, but has other content at its place. It is harmless if it
        may simply be older than the log.
        """
        puts = self._puts
        # The puts at its place that differ from the row only in the value, and only in the key.
        same_key, same_value = self._similar(miss, SAME_KEY), self._similar(miss, SAME_VALUE)
        # Enough older rows have their puts to prove that the log covers this row.
        is_covered = self._matches - miss.newer_matches >= _MATCHES_FOR_PROOF
        is_logged = puts.find(miss.fingerprint, 0, puts.count) >= 0
        # No damage is provable if an equal put exists elsewhere in the log, or if no row matches at all, in which case
        # the db and the log are of different histories.
        if is_logged or not self._matches:
            return SuspectRow(row=miss.row, is_damaged=False) if same_key else None
        # A put of this key has certainly written a row here, with another value.
        if same_key and self._has_succeeded(same_key[0]):
            return SuspectRow(row=miss.row, is_damaged=True, original=same_key[0])
        # The log covers the row, so one of the puts at its place must have written it. A row that is newer than all
        # matches also needs a put of its key as evidence, because the last rows may be of another history.
        has_matches_on_both_sides = is_covered and miss.newer_matches
        if has_matches_on_both_sides or (same_key and (is_covered or self._follows_success(miss))):
            candidates = same_key or same_value
            return SuspectRow(row=miss.row, is_damaged=True, original=candidates[0] if len(candidates) == 1 else None)
        # Weaker evidence makes the row doubtful. An equal value counts only if the db was never compacted.
        is_between_matches = miss.start > 0
        if same_key or is_between_matches or (same_value and not compacted_revision(self._view)):
            return SuspectRow(row=miss.row, is_damaged=False)
        return None

    def _similar(self, miss: _Miss, part: slice) -> list[LoggedPut]:
        """Return up to two different puts at the row's place that share `part` of its fingerprint, the newest first.

        Two are enough to show that the original is ambiguous.
        """
        by_fingerprint: dict[bytes, LoggedPut] = {}
        end = miss.end
        while len(by_fingerprint) < 2:
            end = self._puts.find(miss.fingerprint[part], miss.start, end, part.start)
            if end < 0:
                break
            put = self._puts[end]
            by_fingerprint.setdefault(put.fingerprint, put)
        return list(by_fingerprint.values())

    def _has_succeeded(self, put: LoggedPut) -> bool:
        """Whether the put is certain to have written a row.

        That holds if it depends on no condition or lease, and no alarm or permission can have rejected it.
        """
        return put.is_unconditional and put.entry_index > self._may_reject_until

    def _follows_success(self, miss: _Miss) -> bool:
        """Whether the row is newer than one that the log has certainly written."""
        if miss.start and self._has_succeeded(self._puts[miss.start - 1]):
            return True
        # If the row were older than the log, and not compacted, every successful put would have a newer row.
        is_uncompacted = schema.decode_revision(miss.row)[0] > compacted_revision(self._view)
        return is_uncompacted and any(map(self._has_succeeded, self._puts.before(miss.end)))


def _newest_rows(view: View) -> Iterator[tuple[bytes, KeyValue]]:
    """The rows of the bucket `key`, the newest first. Raises ValueError."""
    for names, stored in _newest_leaves(view):
        yield from zip(reversed(names), reversed(stored), strict=True)


def _newest_leaves(view: View) -> Iterator[tuple[list[bytes], list[KeyValue]]]:
    """The names and values of the rows of each leaf that has any, the newest leaf first. Raises ValueError."""
    if (bucket := view.buckets.get(schema.KEY)) is None:
        return
    pages = [bucket.root]
    while pages:
        page_id = pages.pop()
        # A small bucket has the root 0: its only leaf is stored inline.
        page = view.page(page_id) if bucket.root else bucket.inline
        if page[_FLAGS_AT] != LEAF:
            pages += view.branch(page_id).pages
            continue
        rows, values = decode_leaf(page)
        try:
            stored = list(map(KeyValue.FromString, values))
        except DecodeError as error:
            raise ValueError(f"page {page_id} has an invalid row") from error
        if stored:
            yield rows, stored
