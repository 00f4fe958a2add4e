"""Transactions as functions: `client.transaction` runs one on the keys it asks for, and retries after a conflict.

    run the function --a key it does not know yet--> read that key, at the revision of the first --> run it again
         | end
         v
    write all it set, if none of the keys it read has changed --changed--> read them again, run it again

All reads are of one revision, so the function never sees half of another client's transaction.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar, overload

from balsad.client.kv import Key, compare, delete_request, get_request, put_request, to_bytes
from balsad.errors import CompactedError

if TYPE_CHECKING:
    from balsad.client.kv import KV
    from balsad.client.messages import KeyValue, TxnResponse

T = TypeVar("T")
_MISSING = object()


class _UnreadError(BaseException):
    """The function accessed a key that has not been read. Not an Exception, so that the function does not catch it."""

    def __init__(self, key: bytes) -> None:
        super().__init__(key)
        self.key = key


class Keys:
    """The keys in a transaction, with a dict's interface: values are `bytes`, a key that does not exist raises
    KeyError.
    """

    def __init__(self, read: dict[bytes, KeyValue | None]) -> None:
        self._read = read
        self._written: dict[bytes, bytes | None] = {}

    def _value(self, key: Key) -> bytes | None:
        name = to_bytes(key)
        if name in self._written:
            return self._written[name]
        if name not in self._read:
            raise _UnreadError(name)
        stored = self._read[name]
        return None if stored is None else stored.value

    def __getitem__(self, key: Key) -> bytes:
        value = self._value(key)
        if value is None:
            raise KeyError(key)
        return value

    def __contains__(self, key: Key) -> bool:
        return self._value(key) is not None

    def __setitem__(self, key: Key, value: Key) -> None:
        self._written[to_bytes(key)] = bytes(to_bytes(value))

    def __delitem__(self, key: Key) -> None:
        self.pop(key)

    @overload
    def get(self, key: Key) -> bytes | None: ...
    @overload
    def get(self, key: Key, default: T) -> bytes | T: ...

    def get(self, key: Key, default: object = None) -> object:
        value = self._value(key)
        return default if value is None else value

    @overload
    def pop(self, key: Key) -> bytes: ...
    @overload
    def pop(self, key: Key, default: T) -> bytes | T: ...

    def pop(self, key: Key, default: object = _MISSING) -> object:
        value = self._value(key)
        if value is None:
            if default is _MISSING:
                raise KeyError(key)
            return default
        self._written[to_bytes(key)] = None
        return value


async def transact(kv: KV, function: Callable[[Keys], T], *, timeout: float | None = None) -> T:
    """Run a function, and retry until its writes commit with no change to the keys that it read."""
    read: dict[bytes, KeyValue | None] = {}
    revision = 0
    while True:
        keys = Keys(read)
        try:
            result = function(keys)
        except _UnreadError as unread:
            try:
                response = await kv.get(unread.key, revision=revision, timeout=timeout)
            except CompactedError:
                # The revision was compacted meanwhile: start again.
                read, revision = {}, 0
                continue
            revision = revision or response.header.revision
            read[unread.key] = response.kvs[0] if response.kvs else None
            continue
        if not keys._written:
            return result
        txn_response = await _write(kv, keys, timeout)
        if txn_response.succeeded:
            return result
        revision = txn_response.header.revision
        read = _current_values(list(read), txn_response)


def _current_values(keys: list[bytes], conflict: TxnResponse) -> dict[bytes, KeyValue | None]:
    """What the failure branch of `_write` has read for each key; None for a key that does not exist."""
    values: dict[bytes, KeyValue | None] = {}
    for key, operation in zip(keys, conflict.responses, strict=True):
        response = operation.response_range
        values[key] = response.kvs[0] if response and response.kvs else None
    return values


async def _write(kv: KV, keys: Keys, timeout: float | None) -> TxnResponse:
    """Write unless a key that was read has changed; then read all of them again."""
    unchanged = [
        compare(key, "mod_revision", "=", stored.mod_revision if stored else 0) for key, stored in keys._read.items()
    ]
    writes = [delete_request(key) if value is None else put_request(key, value) for key, value in keys._written.items()]
    return await kv.txn(unchanged, writes, [get_request(key) for key in keys._read], timeout=timeout)
