"""Large stores, written directly as a db file because putting each key would take too long."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from balsad.base.wire import uvarint
from balsad.server.env.real import real_env
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.store import Store
from balsad.server.offline.restore import RestoreOptions, snapshot_restore
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend

URL = "http://127.0.0.1:2380"
COMMIT_EVERY = 50_000


def key_of(number: int) -> bytes:
    """A key in the style of Kubernetes."""
    kind = (b"pods", b"configmaps", b"secrets", b"events")[number % 4]
    return b"/registry/%s/ns-%d/obj-%07d" % (kind, number % 97, number)


def write_db(path: Path, changes: Iterable[tuple[bytes, bytes | None]]) -> None:
    """A db file as a member would have written it; None deletes a key."""
    backend = Backend.open(real_env().disk, str(path), sync=False)
    schema.create_all_buckets(backend)
    store = Store(backend, leases=NoLeases(), cache_bytes_max=1 << 20)
    store.restore()
    for number, (key, value) in enumerate(changes):
        if value is None:
            txn = store.write()
            txn.delete_range(key)
            txn.end()
        else:
            store.put(key, b"\x0a" + uvarint(len(key)) + key, uvarint(len(value)) + value, 0)
        if number % COMMIT_EVERY == 0:
            backend.commit()
    backend.commit()
    backend.close()


def make_data_dir(db: Path, data_dir: Path) -> None:
    """A data dir for a single-member cluster."""
    options = RestoreOptions(
        snapshot_path=str(db),
        data_dir=str(data_dir),
        initial_cluster=f"default={URL}",
        initial_advertise_peer_urls=URL,
        skip_hash_check=True,
    )
    snapshot_restore(options)
