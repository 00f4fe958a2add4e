"""RangeStream responses: the response of a Range in chunks, each read when it is sent.

    | 10 keys | 20 keys | ... | up to 2,000 keys, or about 1 MiB | ... | the rest, header, more, count |

All chunks are read at the revision of the first. Nothing is held between them, neither keys nor the revision, so no
compaction waits for a client. A compaction of that revision ends the stream, as in etcd.

Source: etcd 3.7 server/etcdserver/v3_server.go (rangeStream).
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import TYPE_CHECKING, Final

from balsad.base.wire import bytes_field
from balsad.server.core.kv.ranges import in_order
from balsad.server.core.kv.responses import range_response
from balsad.server.mvcc.key_value import without_value
from balsad.server.mvcc.range_job import RangeJob, slice_end

if TYPE_CHECKING:
    from balsad.server.mvcc.revision import KeyMeta
    from balsad.server.mvcc.store import Store
    from balsad.server.proto import rpc_pb2

FIRST_KEYS: Final = 10
KEYS_MAX: Final = 2000
CHUNK_BYTES: Final = 1 << 20
"""Size from which a chunk is complete. By default clients accept messages of up to 4 MiB."""
_COUNTED_AT_ONCE: Final = 8000
_RANGE_RESPONSE: Final = 1


def range_messages(
    store: Store, request: rpc_pb2.RangeRequest, header: Callable[[int], bytes]
) -> Generator[bytes, None, None]:
    """Yields RangeStreamResponses, and b"" where it should yield to other work.

    `header` makes field 1 for a revision. Raises: CompactedError, FutureRevError.
    """
    current = store.current_revision
    revision = request.revision if request.revision > 0 else current
    store.check_readable(revision)
    end = request.range_end or request.key + b"\0"
    count = yield from _count(store, request.key, end, revision)
    left = min(request.limit, count) if request.limit > 0 else count
    if request.count_only or not left:
        yield _message(range_response(header(current), [], more=False, count=count))
        return
    more = left < count
    keys_max = FIRST_KEYS
    start = request.key
    while True:
        kvs, metas, start, is_last = _read(store, start, end, revision, min(keys_max, left))
        left -= len(kvs)
        if sum(map(len, kvs)) >= CHUNK_BYTES:
            # Selecting many more keys than fit into a chunk would cost more than reading their values.
            keys_max = len(kvs)
        # A sort target without an order sorts each chunk by itself, as in etcd.
        kvs = in_order(request, kvs, metas)
        if request.keys_only:
            kvs = [without_value(kv) for kv in kvs]
        if not left or is_last:
            yield _message(range_response(header(current), kvs, more=more, count=count))
            return
        yield _message(range_response(b"", kvs, more=False, count=0)) if kvs else b""
        keys_max = min(2 * keys_max, KEYS_MAX)


def _message(response: bytes) -> bytes:
    return bytes_field(_RANGE_RESPONSE, response)


def _count(store: Store, key: bytes, end: bytes, revision: int) -> Generator[bytes, None, int]:
    """Count the keys of the range at the revision."""
    if revision == store.current_revision == store.head:
        return store.index.count(key, end)
    job = RangeJob(store, key, end, revision=revision, limit=0, count_only=True)
    try:
        while not job.step(_COUNTED_AT_ONCE):
            yield b""
    finally:
        job.close()
    return job.count


def _read(
    store: Store, start: bytes, end: bytes, revision: int, count: int
) -> tuple[list[bytes], list[KeyMeta], bytes, bool]:
    """Read up to `count` KeyValues from `start` on.

    Returns them, their metas, the next start, and whether they are the last.


    Raises: CompactedError.
    """
    store.check_readable(revision)
    stop, is_last = slice_end(store.index, start, end, count)
    keys, metas, _ = store.index.select(start, stop, revision, 0)
    kvs: list[bytes] = []
    size = 0
    for key, meta in zip(keys, metas, strict=True):
        if len(kvs) == count or size >= CHUNK_BYTES:
            return kvs, metas[: len(kvs)], key, False
        kv = store.look_up(key, meta)
        kvs.append(kv)
        size += len(kv)
    return kvs, metas, stop, is_last
