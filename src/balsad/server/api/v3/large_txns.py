"""Transactions with very many operations: parsed and checked in slices, one at a time and in order of arrival.

Nesting allows hundreds of thousands of operations in one request, and parsing precedes the permission check.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Generator
from typing import TYPE_CHECKING

from balsad.base.slices import in_slices
from balsad.errors import RequestError
from balsad.server.api.v3.txn_decoding import decode_txn
from balsad.server.core.kv.hazards import find_hazards
from balsad.server.core.kv.read import known_bytes, read_txn
from balsad.server.core.kv.requests import Txn, txn_of

if TYPE_CHECKING:
    from balsad.server.core.service import Service
    from balsad.server.transport.call import Call


class LargeTxns:
    def __init__(
        self, service: Service, check: Callable[[Txn], None], serve_read: Callable[[Call, bytes, Txn], None]
    ) -> None:
        """`check` raises a RequestError for an invalid txn. `serve_read` serves one without writes."""
        self._service = service
        self._check = check
        self._serve_read = serve_read
        self._loop = asyncio.get_running_loop()
        self._queue: deque[tuple[Call, Generator[bytes, None, None]]] = deque()

    def submit(self, call: Call, raw: bytes) -> None:
        """Serve the txn later."""
        if not self._queue:
            self._loop.call_soon(self._step)
        self._queue.append((call, self._serve(call, raw)))

    def _step(self) -> None:
        call, work = self._queue[0]
        is_finished = True
        try:
            is_finished = call.closed or next(work, None) is None
        except RequestError as refusal:
            call.fail(refusal.code, refusal.text)
        finally:
            if is_finished:
                work.close()
                self._queue.popleft()
            if self._queue:
                self._loop.call_soon(self._step)
        self._service.driver.flush()

    def _serve(self, call: Call, raw: bytes) -> Generator[bytes, None, None]:
        raw, txn, hazards = yield from in_slices(lambda: self._parse(raw))
        call.prepared = txn  # for the log of slow calls
        if txn.is_readonly:
            self._serve_read(call, raw, txn)
        else:
            self._service.large_txn(call, raw, txn, hazards)

    def _parse(self, raw: bytes) -> tuple[bytes, Txn, int]:
        """The bytes for the log, the checked txn, and its flags from `core.kv.hazards`. Raises: RequestError."""
        txn = read_txn(raw, any_size=True)
        if txn is None:
            request = decode_txn(raw)
            txn = txn_of(request)
            raw = known_bytes(request)
        self._check(txn)
        return raw, txn, find_hazards(txn)
