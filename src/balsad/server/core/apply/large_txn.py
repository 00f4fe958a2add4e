"""Applies a transaction with very many operations or keys in slices, so that the member keeps serving meanwhile.

It is one kind of long write: see `long_writes`, which calls it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from balsad.base.error_values import without_frames
from balsad.base.slices import in_slices
from balsad.errors import RequestError
from balsad.server.core.kv import execute
from balsad.server.core.kv.read import txn_in
from balsad.server.core.kv.requests import Txn
from balsad.server.core.kv.sliced import KEYS_AT_ONCE

if TYPE_CHECKING:
    from balsad.server.auth.identity import Identity
    from balsad.server.core.apply.auth import AuthApplier
    from balsad.server.core.apply.long_writes import Work
    from balsad.server.core.apply.tally import Tally
    from balsad.server.core.kv.responses import HeaderBytes
    from balsad.server.lease.lessor import Lessor
    from balsad.server.mvcc.store import Store
    from balsad.server.proto import rpc_pb2


def apply_large_txn(
    store: Store,
    lessor: Lessor,
    auth: AuthApplier,
    header: HeaderBytes,
    counts: Tally,
    request: Txn | rpc_pb2.TxnRequest,
    who: Identity,
    minor: int,
    is_awaited: bool,
) -> Work:
    """Apply the txn for the user `who`; yields b"" after each slice, and finally the response or the refusal.

    The txn must be certain to fit the quota. If the work is abandoned, none of it becomes visible.
    `minor` is the emulated release, 7 for 3.7. `is_awaited`: a client of this member waits for the response.
    """
    write = store.write_apart()
    lessor.begin_long_write()

    def run() -> bytes | RequestError:
        txn = request if isinstance(request, Txn) else txn_in(request)
        if auth.store.enabled:
            auth.check_txn(who, txn)
        try:
            return execute.apply(store, lessor, txn, header.at, counts, write, is_awaited)
        except RequestError as refusal:
            return execute.first_error(store, lessor, txn, without_frames(refusal), minor)

    def end() -> None:
        write.end()
        lessor.end_long_write()

    try:
        response = yield from in_slices(run)
    except RequestError:
        end()
        raise
    while not write.prepare_end(KEYS_AT_ONCE):
        yield b""
    end()
    yield response
