"""The data of `--keys`: small keys with history and leases, as a snapshot or written through the API.

Every key has a value of 100 bytes. A fifth of them have an older version, and one in a hundred has a lease, which ten
keys share. For every twentieth, another key was created and deleted. Each transaction has 100 changes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from balsad.client import Client, delete_request, put_request
from balsad.server.lease.lessor import Lease, encode_lease, lease_key
from balsad.server.mvcc.revision import revision_key, tombstone_key
from balsad.server.offline.scan_disk import ScratchDisk
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from bench.recovery.site import LAST_KEY, seal
from tests.kit.processes.large_store import key_of

KEY_BYTES: Final = 240
"""What one key takes in the db file, with its share of the history."""
_TTL_S: Final = 86_400
_TXN_CHANGES: Final = 100
_LEASE_SPAN: Final = 1000


class _Change(NamedTuple):
    key: bytes
    value: bytes | None
    lease: int = 0


def _leases(count: int) -> range:
    return range(1, 1 + -(-count // _LEASE_SPAN))


def _transactions(count: int) -> Iterator[list[_Change]]:
    """No transaction changes a key twice."""
    passes = (
        (_Change(key_of(number), b"%0100d" % -number) for number in range(0, count, 5)),
        (_Change(key_of(number), b"%0100d" % number) for number in range(count, count + count // 20)),
        (
            _Change(key_of(number), b"%0100d" % number, 0 if number % 100 else 1 + number // _LEASE_SPAN)
            for number in range(count)
        ),
        (_Change(key_of(number), None) for number in range(count, count + count // 20)),
        iter([_Change(LAST_KEY, b"1")]),
    )
    for changes in passes:
        while transaction := list(islice(changes, _TXN_CHANGES)):
            yield transaction


def write_small_keys(path: Path, count: int) -> None:
    """A snapshot with this many keys, and `LAST_KEY`."""
    created: dict[bytes, int] = {}
    with closing(Backend.open(ScratchDisk(), str(path), sync=False)) as backend:
        schema.create_all_buckets(backend)
        for lease in _leases(count):
            backend.put(schema.LEASE, lease_key(lease), encode_lease(Lease(lease, _TTL_S)))
        for revision, transaction in enumerate(_transactions(count), 2):
            for place, (key, value, lease) in enumerate(transaction):
                if value is None:
                    backend.put(schema.KEY, tombstone_key(revision, place), KeyValue(key=key).SerializeToString())
                    continue
                first = created.setdefault(key, revision)
                version = 1 if first == revision else 2
                row = KeyValue(
                    key=key, create_revision=first, mod_revision=revision, version=version, value=value, lease=lease
                )
                backend.put(schema.KEY, revision_key(revision, place), row.SerializeToString())
            if not revision % 500:
                backend.commit()
    seal(path)


def put_small_keys(address: str, count: int) -> None:
    """Write the same through the API, so that the members' logs have it too."""

    async def put_all() -> None:
        pending = _transactions(count)
        async with Client([f"http://{address}:2379"], timeout=120) as client:

            async def grant(leases: Iterator[int]) -> None:
                for lease in leases:
                    await client.lease.grant(_TTL_S, lease)

            async def send() -> None:
                for transaction in pending:
                    requests = [
                        delete_request(key) if value is None else put_request(key, value, lease=lease)
                        for key, value, lease in transaction
                    ]
                    await client.kv.txn(success=requests)

            leases = iter(_leases(count))
            await asyncio.gather(*(grant(leases) for _ in range(32)))
            await asyncio.gather(*(send() for _ in range(8)))

    asyncio.run(put_all())
