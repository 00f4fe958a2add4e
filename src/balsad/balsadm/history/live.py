"""The history of a running cluster, read through the public API of etcd or balsad.

    a version before this one   a get at `mod_revision - 1`
    when a key was deleted      gets of the key at many revisions in one transaction, then between two of them

A watch from an old revision would also work, but makes the server read everything written since.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cluster.paging import get_page, is_too_large, read_mod_revisions
from balsad.balsadm.history.state import Version
from balsad.client import Client, get_request
from balsad.client.messages import KeyValue, RangeRequest, RangeResponse
from balsad.errors import CompactedError, NoSpaceError, PermissionDeniedError, RequestError, TooManyOpsError

CALL_S: Final = 30.0
TXN_OPS: Final = 128
"""A server's default limit; batches shrink if a server accepts fewer."""
PROBES: Final = 512
"""The number of revisions that are probed for an earlier generation of a key."""


class LiveState:
    """The keys of a cluster at a revision: `await LiveState.at(client, key, 48211907)`.

    It implements `State` (state.py), which documents `keys`, `load` and `history`.
    """

    source = "cluster"

    def __init__(self, client: Client, revision: int) -> None:
        self.revision = revision
        self.time_s: float | None = None
        """When the cluster had this state; None if that is not known."""
        self._client = client
        self._ops = TXN_OPS
        """The number of reads in one transaction. `_ranges` lowers it when the server refuses that many."""

    @classmethod
    async def at(cls, client: Client, about: bytes, revision: int = 0) -> LiveState:
        """The state at a revision, 0 being now; `about` is a key that the user may read.

        Raises Problem, for a revision that is compacted or still to come.
        """
        about = about or b"\0"
        now = (await client.kv.get(about, count_only=True, timeout=CALL_S)).header.revision
        if revision > now:
            raise Problem("future-revision", code=USAGE, revision=revision, newest=now)
        if revision:
            try:
                await client.kv.get(about, revision=revision, count_only=True, timeout=CALL_S)
            except CompactedError as error:
                first = await first_revision(client, about, now)
                raise Problem("compacted", code=USAGE, revision=revision, first=first) from error
        return cls(client, revision or now)

    def through(self, client: Client) -> LiveState:
        """The same state, read with another client."""
        state = LiveState(client, self.revision)
        state.time_s = self.time_s
        return state

    async def keys(self, prefix: bytes) -> dict[bytes, int]:
        return await read_mod_revisions(self._client, prefix, CALL_S, revision=self.revision)

    async def load(self, keys: Sequence[bytes]) -> dict[bytes, KeyValue]:
        kvs, unread = await self._neighbours(keys) if len(keys) > self._ops else ({}, keys)
        responses = await self._gets([(key, self.revision) for key in unread])
        return kvs | {response.kvs[0].key: response.kvs[0] for response in responses if response.kvs}

    async def _neighbours(self, keys: Sequence[bytes]) -> tuple[dict[bytes, KeyValue], list[bytes]]:
        """Many keys at once, as one range unless other keys are in between. Also returns the keys still to be read."""
        first, end = min(keys), max(keys) + b"\0"
        try:
            counted = await self._client.kv.get(first, end, revision=self.revision, count_only=True, timeout=CALL_S)
            if counted.count > len(keys):
                return {}, list(keys)  # the values of the other keys may be of any size
            page = await get_page(self._client, first, end, len(keys), revision=self.revision, timeout_s=CALL_S)
        except PermissionDeniedError:
            return {}, list(keys)  # a user may be permitted to read only some of those between
        wanted = set(keys)
        reached = page.kvs[-1].key if page.more else end
        return {kv.key: kv for kv in page.kvs if kv.key in wanted}, [key for key in keys if key > reached]

    async def _gets(self, wanted: Sequence[tuple[bytes, int]], *, keys_only: bool = False) -> list[RangeResponse]:
        """Keys, each at its revision: as many in one request as the server accepts."""
        return await self._ranges([get_request(key, revision=at, keys_only=keys_only) for key, at in wanted])

    async def keys_at_any(self, start: bytes, end: bytes, revisions: range) -> set[bytes]:
        """The keys of a range that exist at any of these consecutive revisions. Each revision costs a read."""
        requests = [
            get_request(start, end, revision=at, keys_only=True, min_mod_revision=0 if at == revisions.start else at)
            for at in revisions
        ]
        return {kv.key for response in await self._ranges(requests) for kv in response.kvs}

    async def _ranges(self, wanted: Sequence[RangeRequest]) -> list[RangeResponse]:
        """Run range requests in read-only transactions, and return their responses in the same order."""
        responses: list[RangeResponse] = []
        while len(responses) < len(wanted):
            requests = wanted[len(responses) : len(responses) + self._ops]
            try:
                txn = await self._client.kv.txn(success=requests, timeout=CALL_S)
            except NoSpaceError:  # Before 3.4.20 and 3.5.7, a full etcd refuses even a transaction that only reads.
                responses += [await self._client.kv.do(request, timeout=CALL_S) for request in requests]
                continue
            except RequestError as error:
                if len(requests) == 1 or not (isinstance(error, TooManyOpsError) or is_too_large(error)):
                    raise
                self._ops = len(requests) // 2
                continue
            responses += [result.response_range for result in txn.responses if result.response_range is not None]
        return responses

    # ---- versions of a key

    async def history(self, key: bytes, limit: int) -> list[Version]:
        """Return the last `limit` versions and deletions of a key, newest first, back to the last compaction."""
        versions: list[Version] = []
        oldest_readable = 0
        before = self.revision  # the next revision to read, going back in time
        while len(versions) < limit:
            kv = await self._get(key, before)
            if kv is not None:
                versions.append(Version(kv.mod_revision, kv))
                before = kv.mod_revision - 1
                if kv.version > 1 and before >= oldest_readable:
                    continue
            # The key did not exist at `before`, or that is compacted. Search for a deletion that ended an earlier key
            # of this name.
            oldest_readable = oldest_readable or await first_revision(self._client, key, self.revision)
            deleted = await self._deletion(key, oldest_readable, before)
            if not deleted:
                break
            versions.append(Version(deleted, None))
            before = deleted - 1
        return versions[:limit]

    async def _get(self, key: bytes, revision: int) -> KeyValue | None:
        """Read a key at a revision. Returns None if it did not exist, or if the revision is compacted."""
        if revision < 1:
            return None
        try:
            response = await self._client.kv.get(key, revision=revision, timeout=CALL_S)
        except CompactedError:
            return None
        return response.kvs[0] if response.kvs else None

    async def _deletion(self, key: bytes, first: int, absent: int) -> int:
        """The last revision from `first` to `absent` that deleted a key; 0 if none is found.

        The key does not exist at `absent`.
        """
        probes = _probe_revisions(first, absent - 1)
        responses = await self._gets([(key, revision) for revision in probes], keys_only=True)
        last_present = max(
            (revision for revision, response in zip(probes, responses, strict=True) if response.kvs), default=0
        )
        absent = min([absent, *(revision for revision in probes if revision > last_present)])
        if not last_present:
            return 0
        return 1 + await self.last_revision(key, last_present, absent, lambda kv: kv is not None, keys_only=True)

    async def last_revision(
        self, key: bytes, low: int, high: int, holds: Callable[[KeyValue | None], bool], *, keys_only: bool = False
    ) -> int:
        """The last revision between two at which something holds for a key: it does at `low`, not at `high`."""
        while high - low > 1:
            probes = _between(low, high, self._ops)
            responses = await self._gets([(key, revision) for revision in probes], keys_only=keys_only)
            results = [holds(response.kvs[0] if response.kvs else None) for response in responses]
            low = max([low, *(revision for revision, is_true in zip(probes, results, strict=True) if is_true)])
            high = min([high, *(revision for revision in probes if revision > low)])
        return low


def coarse_to_fine(first: int, last: int) -> list[int]:
    """The revisions of `_probe_revisions`, in an order in which any number of the first ones cover the whole range."""
    near, spread = _near_revisions(first, last), _spread_revisions(first, last)
    ordered = [first, last]
    # Each pass halves the stride. `near` is short, so it is soon complete.
    for power in range(PROBES.bit_length(), -1, -1):
        ordered += near[:: 1 << max(0, power - 7)] + spread[:: 1 << power]
    return list(dict.fromkeys(ordered))


def _probe_revisions(first: int, last: int) -> list[int]:
    """Revisions at which to probe for a key: densely near the last one, then across the whole range."""
    if last < first:
        return []
    return list(dict.fromkeys([first, *_near_revisions(first, last), *_spread_revisions(first, last)]))


def _near_revisions(first: int, last: int) -> list[int]:
    """`last`, and those 1, 3, 7, 15, ... revisions before it."""
    return [last - (1 << power) + 1 for power in range((last - first + 1).bit_length())]


def _spread_revisions(first: int, last: int) -> list[int]:
    """Evenly spaced revisions, about `PROBES` or all, from `last` downwards."""
    return list(range(last, first, -max(1, (last - first) // PROBES)))


def _between(low: int, high: int, count: int) -> list[int]:
    """At most `count` evenly spaced revisions between two revisions."""
    step = -(-(high - low) // (count + 1))
    return list(range(low + step, high, step))


async def first_revision(client: Client, about: bytes, readable: int) -> int:
    """The oldest revision that can be read, by binary search; `readable` is one that can."""
    low, high = 0, readable
    middle = 1
    while high - low > 1:
        try:
            await client.kv.get(about, revision=middle, count_only=True, timeout=CALL_S)
            high = middle
        except CompactedError:
            low = middle
        middle = (low + high) // 2
    return high
