"""Applies the rule for keys with leases (lease_rule.py) to old keys that are about to be written to a cluster."""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Container, Sequence
from typing import Final

from balsad.balsadm.history.changes import Difference
from balsad.balsadm.history.key_writer import CONCURRENT_WRITES, finish_all
from balsad.balsadm.history.lease_rule import LeaseVerdict, judge_lease
from balsad.balsadm.history.live import CALL_S
from balsad.client import Client

_NO_LEASE: Final = 0


class LeaseCheck:
    """Collects the keys that it leaves out. Raises RequestError."""

    def __init__(self, client: Client, live: Container[int], age_s: float) -> None:
        """`live` are the leases that the keys would get back."""
        self.held: set[bytes] = set()
        """The keys that have another holder now."""
        self.run_out: set[bytes] = set()
        """The keys whose lease exists, but would have run out without renewal."""
        self.returning: set[bytes] = set()
        """The keys that are not left out, and go back to a holder that has lost them."""
        self._client = client
        self._live = live
        self._age_s = age_s
        self._ttls: dict[int, int] = {}

    async def permitted(self, changes: AsyncIterable[Difference]) -> AsyncIterator[Difference]:
        """Yield the differences that may be undone. Those with leases wait, so that their TTLs are read together."""
        waiting: list[Difference] = []
        async for change in changes:
            if not _lease_then(change) and _lease_now(change) is None:
                yield change
                continue
            waiting.append(change)
            if len(waiting) >= CONCURRENT_WRITES:
                for permitted in await self._judge(waiting):
                    yield permitted
                waiting = []
        for permitted in await self._judge(waiting):
            yield permitted

    async def _judge(self, changes: Sequence[Difference]) -> list[Difference]:
        leases = [(_lease_then(change), _lease_now(change)) for change in changes]
        unread = {old for old, present in leases if present is None and old in self._live and old not in self._ttls}
        for response in await finish_all(
            self._client, (self._client.lease.time_to_live(lease, timeout=CALL_S) for lease in unread)
        ):
            self._ttls[response.ID] = response.grantedTTL

        permitted = []
        for change, (old, present) in zip(changes, leases, strict=True):
            verdict = judge_lease(old, present, ttl_s=self._ttls.get(old), age_s=self._age_s)
            if verdict is LeaseVerdict.OTHER_HOLDER:
                self.held.add(change.key)
            elif verdict is LeaseVerdict.RUN_OUT and old in self._live:
                self.run_out.add(change.key)
            else:  # a key whose lease is gone cannot get it back, which `plan_rollback` reports
                permitted.append(change)
            if verdict is LeaseVerdict.OUTLASTS:
                self.returning.add(change.key)
        return permitted


def _lease_then(change: Difference) -> int:
    return _NO_LEASE if change.old is None else change.old.lease


def _lease_now(change: Difference) -> int | None:
    return None if change.new is None or change.new.lease == _NO_LEASE else change.new.lease
