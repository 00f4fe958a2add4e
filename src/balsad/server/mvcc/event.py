"""Watch events, one for each change, and their batches.

`kv` is always an encoded KeyValue. Events are encoded by hand as mvccpb.Event, whose fields have these tags:

    [08 01: the type DELETE]   12 LENGTH kv   [1a LENGTH prev_kv]
"""

from __future__ import annotations

from array import array
from typing import TYPE_CHECKING, Final

from balsad.base.wire import read_uvarint, uvarint
from balsad.server.mvcc.key_value import create_and_version, key_of

if TYPE_CHECKING:
    from balsad.server.mvcc.store import Store

# The type of an event, and the tag of its KeyValue. A put's type is 0, which proto3 does not write.
_DELETE_HEAD: Final = b"\x08\x01\x12"
_PUT_HEAD: Final = b"\x12"


class Event:
    """The change of a key, shared by all its watchers.

    `kv` is the event's KeyValue: for a delete it has only key and mod_revision.
    """

    __slots__ = ("_encoded", "_encoded_with_prev", "is_delete", "key", "kv", "mod_revision")

    def __init__(self, is_delete: bool, key: bytes, kv: bytes, mod_revision: int) -> None:
        self.is_delete = is_delete
        self.key = key
        self.kv = kv
        self.mod_revision = mod_revision
        self._encoded: bytes | None = None
        self._encoded_with_prev: bytes | None = None

    def __repr__(self) -> str:
        return f"Event({'delete' if self.is_delete else 'put'} {self.key!r} at {self.mod_revision})"

    @property
    def encoded(self) -> bytes:
        """The bytes of mvccpb.Event without prev_kv."""
        encoded = self._encoded
        if encoded is None:
            kv = self.kv
            head = _DELETE_HEAD if self.is_delete else _PUT_HEAD
            encoded = self._encoded = head + uvarint(len(kv)) + kv
        return encoded

    def encoded_with_prev(self, store: Store) -> bytes:
        """The bytes of mvccpb.Event with the key's previous KeyValue, unless that was compacted."""
        encoded = self._encoded_with_prev
        if encoded is None:
            encoded = self.encoded
            previous = store.get_at(self.key, self.mod_revision - 1)
            if previous is not None:
                encoded = b"".join([encoded, b"\x1a", uvarint(len(previous)), previous])
            self._encoded_with_prev = encoded
        return encoded


class _Creation(Event):
    """A put that creates its key. It has no previous KeyValue, even if its own txn has deleted one."""

    __slots__ = ()

    def encoded_with_prev(self, store: Store) -> bytes:
        return self.encoded


def put_event(key: bytes, kv: bytes, mod_revision: int) -> Event:
    # A put creates its key if the key's create revision is the put's own revision.
    if create_and_version(kv)[0] == mod_revision:
        return _Creation(False, key, kv, mod_revision)
    return Event(False, key, kv, mod_revision)


def delete_event(key: bytes, tombstone: bytes, mod_revision: int) -> Event:
    """The event of a delete, made from the stored tombstone, which has only the key."""
    # 18 is the tag of the KeyValue's field mod_revision.
    return Event(True, key, tombstone + b"\x18" + uvarint(mod_revision), mod_revision)


class WatchBatch:
    """Events for one watcher.

    Without events and compact_revision it is a progress notification: all events up to `revision`
    were sent. With a compact_revision the watcher has ended, as its start was compacted.
    `encoded` and `encoded_with_prev` cache the response's bytes of events that are sent to many watchers.
    A batch of a large revision has only those bytes, and in `sizes` the size of each event in them.
    """

    __slots__ = ("compact_revision", "encoded", "encoded_with_prev", "events", "revision", "sizes")

    def __init__(self, revision: int, events: list[Event], compact_revision: int = 0) -> None:
        self.revision = revision
        self.events = events
        self.compact_revision = compact_revision
        self.encoded = b""
        self.encoded_with_prev = b""
        self.sizes: array[int] | None = None

    def decoded(self, mod_revision: int) -> WatchBatch:
        """Return an equal batch with `events`, for the batch of a large revision, which has only `encoded`.

        `mod_revision` is the revision of all its events.
        """
        events: list[Event] = []
        body = self.encoded
        end = 0
        while end < len(body):
            # Each event is a field of the response: a tag of one byte, a length, and the event as shown above.
            size, start = read_uvarint(body, end + 1)
            end = start + size
            is_delete = body.startswith(_DELETE_HEAD, start)
            # Skip the event's head, and read the length of its KeyValue.
            size, start = read_uvarint(body, start + len(_DELETE_HEAD if is_delete else _PUT_HEAD))
            kv = body[start : start + size]
            key = key_of(kv)
            events.append(Event(True, key, kv, mod_revision) if is_delete else put_event(key, kv, mod_revision))
        return WatchBatch(self.revision, events)

    def __repr__(self) -> str:
        return f"WatchBatch({self.revision}, {self.events}, compact_revision={self.compact_revision})"
