"""Large revisions: events that are too many or too large to be sent in one event-loop iteration.

Their watchers wait here while the rows are read back and encoded, a slice at a time. Later writes do not wait; the
watchers catch up with them afterwards. Watchers with the same range and options, an audience, share one message.

    rows of the revision    | a b c | d e f | g h |     chunks; the first audience learns the keys of each
    audience [a, z)           encode  encode  encode
    audience [d, h)           skip    reuse   filter
"""

from __future__ import annotations

from array import array
from collections import deque
from collections.abc import Iterator
from io import BytesIO
from typing import TYPE_CHECKING, Final

from balsad.base.wire import uvarint
from balsad.server.mvcc.event import WatchBatch, delete_event, put_event
from balsad.server.mvcc.key_value import create_and_version, key_of
from balsad.server.mvcc.revision import KEY_BUCKET, is_tombstone, meta_key, revision_key
from balsad.server.mvcc.watcher_group import WAITING, Watcher

if TYPE_CHECKING:
    from balsad.server.mvcc.store import Store
    from balsad.server.mvcc.watch import WatchHub

CHUNK_ROWS: Final = 128
REUSED_BYTES_MAX: Final = 16 << 20
# The cost of work is counted in encoded events.
BYTES_PER_EVENT: Final = 4096
_SEND_COST: Final = 8
_SENT_AT_ONCE_BYTES: Final = 1 << 20
"""About as much of a message as a socket takes at once."""


class _Message:
    """Events as fields of a WatchResponse, and the size of each. BytesIO returns its bytes without a copy."""

    __slots__ = ("body", "sizes")

    def __init__(self) -> None:
        self.body = BytesIO()
        self.sizes = array("I")


class _Chunk:
    """The rows from `start` to before `stop`, whose keys are between `lowest` and `highest`."""

    __slots__ = ("encoded", "highest", "lowest", "start", "stop")

    def __init__(self, rows: list[tuple[bytes, bytes]]) -> None:
        keys = [key_of(kv) for _, kv in rows]
        self.start = rows[0][0]
        self.stop = rows[-1][0] + b"\0"
        self.lowest = min(keys)
        self.highest = max(keys)
        self.encoded: dict[int, _Message] = {}
        """The events of all its rows, by `Watcher.options`, for reuse by audiences that cover the whole chunk."""


class LargeRevision:
    """Sends one revision to its waiting watchers. Its generators yield the cost of their work since the last yield."""

    def __init__(self, hub: WatchHub, store: Store, revision: int) -> None:
        self.revision = revision
        self.oldest_read = max(revision - 1, hub.retention.oldest_revision)
        """The oldest revision that it reads. A compaction of that waits."""
        self._hub = hub
        self._store = store
        self._chunks: list[_Chunk] = []
        self._reused_bytes = 0
        # Each watcher with the revision for its response's header.
        self._audiences: dict[tuple[bytes, bytes, int], deque[tuple[Watcher, int]]] = {}
        self._work: Iterator[int] | None = None

    def add(self, watcher: Watcher) -> None:
        audience = self._audiences.setdefault((watcher.key, watcher.end, watcher.options), deque())
        audience.append((watcher, self._store.current_revision))

    def abandon(self) -> list[Watcher]:
        """Stop; returns the watchers that still wait."""
        self._work = None
        return [watcher for audience in self._audiences.values() for watcher, _ in audience if watcher.state == WAITING]

    def step(self, cost_max: int) -> bool:
        """Do one slice; returns whether no watcher waits any more."""
        if self._work is None:
            self._work = self._serve()
        for cost in self._work:
            cost_max -= cost
            if cost_max <= 0:
                return False
        self._work = None
        return True

    def _serve(self) -> Iterator[int]:
        """Serve the audiences one after the other, including those that are added meanwhile."""
        while self._audiences:
            for name, audience in list(self._audiences.items()):
                yield from self._serve_audience(audience)
                del self._audiences[name]

    def _serve_audience(self, audience: deque[tuple[Watcher, int]]) -> Iterator[int]:
        """Encode the audience's events once, then send them to each of its watchers that still waits."""
        # Nothing is encoded for clients that do not read, or while the memory for responses is used up.
        while audience and not self._hub.keeps_waiting(audience[0][0]):
            audience.popleft()
            yield 1
        if not audience:
            return
        first = audience[0][0]
        message = _Message()
        work = (
            self._encode_range(first, message) if first.end else self._encode(first, self._rows_of(first.key), message)
        )
        for cost in work:
            yield cost
            while audience and audience[0][0].state != WAITING:
                audience.popleft()
            if not audience:
                return
        body = message.body.getvalue()
        while audience:
            watcher, header_revision = audience.popleft()
            batch = WatchBatch(header_revision, [])
            batch.encoded = batch.encoded_with_prev = body
            batch.sizes = message.sizes
            is_sent = watcher.state == WAITING and self._hub.send_encoded(watcher, batch, len(message.sizes))
            if is_sent:
                yield _SEND_COST + min(len(body), _SENT_AT_ONCE_BYTES) // BYTES_PER_EVENT
            else:
                yield 1

    def _rows_of(self, key: bytes) -> list[tuple[bytes, bytes]]:
        """Return the row key and the KeyValue of each change of one key in this revision."""
        names = [
            meta_key(meta) for meta in self._store.index.changes(key, self.revision, 1) if meta[0] == self.revision
        ]
        return [(name, self._store.load(name)) for name in names]

    def _encode_range(self, watcher: Watcher, message: _Message) -> Iterator[int]:
        """Add the events of the watcher's range to `message`: from the known chunks, then from rows not read yet."""
        start, stop = revision_key(self.revision, 0), revision_key(self.revision + 1, 0)
        for chunk in self._chunks:
            if _overlaps(watcher, chunk):
                yield from self._encode_chunk(watcher, chunk, [], message)
            start = chunk.stop
        yield len(self._chunks) // 32
        while rows := self._store.backend.scan(KEY_BUCKET, start, stop, CHUNK_ROWS):
            chunk = _Chunk(rows)
            self._chunks.append(chunk)
            yield len(rows) // 4
            if _overlaps(watcher, chunk):
                yield from self._encode_chunk(watcher, chunk, rows, message)
            start = chunk.stop

    def _encode_chunk(
        self, watcher: Watcher, chunk: _Chunk, rows: list[tuple[bytes, bytes]], message: _Message
    ) -> Iterator[int]:
        """Add the watcher's events in one chunk to `message`, and reuse or cache their encoding where possible.

        `rows` are those of the chunk if the caller has just read them; otherwise it is empty.
        """
        is_whole = watcher.covers(chunk.lowest) and watcher.covers(chunk.highest)
        reused = chunk.encoded.get(watcher.options) if is_whole else None
        if reused is not None:
            message.sizes.extend(reused.sizes)
            yield 1 + message.body.write(reused.body.getvalue()) // BYTES_PER_EVENT
            return
        offset, count = message.body.tell(), len(message.sizes)
        yield from self._encode(watcher, rows or self._store.backend.scan(KEY_BUCKET, chunk.start, chunk.stop), message)
        if is_whole and self._reused_bytes + message.body.tell() - offset <= REUSED_BYTES_MAX:
            kept = chunk.encoded[watcher.options] = _Message()
            with message.body.getbuffer() as view:
                self._reused_bytes += kept.body.write(view[offset:].tobytes())
            kept.sizes = message.sizes[count:]

    def _encode(self, watcher: Watcher, rows: list[tuple[bytes, bytes]], message: _Message) -> Iterator[int]:
        """Append an event to `message` for each row that passes the watcher's range and filters."""
        store, revision = self._store, self.revision
        with_previous = watcher.wants_previous and self.oldest_read < revision
        cost = 0
        for name, kv in rows:
            cost += 1
            key, is_delete = key_of(kv), is_tombstone(name)
            if not watcher.covers(key) or (watcher.no_delete if is_delete else watcher.no_put):
                continue
            encoded = (delete_event(key, kv, revision) if is_delete else put_event(key, kv, revision)).encoded
            if with_previous and (is_delete or create_and_version(kv)[0] != revision):
                # Not `Store.get_at`, which refuses a revision whose compaction waits for this job.
                meta = store.index.at(key, revision - 1)
                if meta is not None:
                    previous = store.look_up(key, meta)
                    encoded = b"%b\x1a%b%b" % (encoded, uvarint(len(previous)), previous)
            # 1a is the tag of Event.prev_kv, 5a that of WatchResponse.events.
            size = message.body.write(b"\x5a%b%b" % (uvarint(len(encoded)), encoded))
            message.sizes.append(size)
            if size >= BYTES_PER_EVENT:
                yield size // BYTES_PER_EVENT
        yield cost


def _overlaps(watcher: Watcher, chunk: _Chunk) -> bool:
    return watcher.key <= chunk.highest and (watcher.end == b"\0" or chunk.lowest < watcher.end)
