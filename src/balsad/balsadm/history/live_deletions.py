"""The deletions below a prefix in the history of a running cluster.

Only a watch names the keys that a request has deleted, but it makes the server read everything written since. So:

    the last RECENT_REVISIONS     are watched, which finds every deletion
    older revisions               are sampled for a fall in the number of keys, which new keys can hide
    each such fall                is watched too; beyond WATCHED_REVISIONS_MAX it remains an estimate
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from balsad.balsadm.history.live import CALL_S, coarse_to_fine, first_revision
from balsad.balsadm.history.state import LOOP_KEYS_MIN, Deletion, deletions_of, merge_loops
from balsad.client import Client, prefix_end
from balsad.client.errors import CallTimeoutError
from balsad.client.messages import Event, KeyValue, WatchCreateRequest
from balsad.errors import CompactedError

RECENT_REVISIONS: Final = 5000
WATCHED_REVISIONS_MAX: Final = 100_000
_BATCH_REVISIONS: Final = 1000
"""etcd sends up to this many revisions at once, so watches that are closer would get the same events."""
_QUIET_S: Final = 0.3
_QUIET_S_MAX: Final = 3.0
"""How long a watch waits for the confirmation that nothing follows. Some releases never send one."""
_COUNTS_MIN: Final = 16
COUNTED_KEYS_MAX: Final = 1_000_000
"""Beyond _COUNTS_MIN revisions, the search counts this many keys: about 0.3 s of etcd's CPU time."""


@dataclass(slots=True)
class _Span:
    """Revisions to watch. A deletion is certain at `known`, unless that is 0."""

    first: int
    last: int
    known: int


async def live_deletions(client: Client, prefix: bytes, revision: int, limit: int) -> list[Deletion]:
    """The requests up to a revision that have deleted keys: at least the newest `limit`. Raises RequestError."""
    start, end = (prefix, prefix_end(prefix)) if prefix else (b"\0", b"\0")
    oldest = await first_revision(client, start, revision)
    falls = await _falls(client, prefix, oldest, revision, limit)
    wanted = [
        _Span(fall.first, fall.last, fall.last) for fall in falls if revision - fall.first < WATCHED_REVISIONS_MAX
    ]
    if oldest < revision:
        wanted.append(_Span(max(oldest, revision - RECENT_REVISIONS) + 1, revision, 0))
    spans = _joined(wanted)
    watches = [client.loop.create_task(_watch(client, start, end, span)) for span in spans]
    deletions = []
    try:
        for span, watch in zip(spans, watches, strict=True):
            if (deleted := await watch) is not None:
                deletions += deletions_of(deleted)
                falls = [fall for fall in falls if not span.first <= fall.first <= span.last]
    finally:
        for watch in watches:
            watch.cancel()
    estimated = [range(fall.first, fall.last + 1) for fall in falls]
    return [*(deletion for deletion in deletions if not any(deletion.first in fall for fall in estimated)), *falls]


def _joined(spans: list[_Span]) -> list[_Span]:
    joined: list[_Span] = []
    for span in sorted(spans, key=lambda span: span.first):
        if joined and span.first - joined[-1].last <= _BATCH_REVISIONS:
            joined[-1].last, joined[-1].known = max(joined[-1].last, span.last), max(joined[-1].known, span.known)
        else:
            joined.append(span)
    return joined


async def _watch(client: Client, start: bytes, end: bytes, span: _Span) -> dict[int, list[bytes]] | None:
    """The keys that each revision of a span has deleted; None if the server no longer has them, or is too slow."""
    deleted: dict[int, list[bytes]] = {}

    def add(event: Event) -> None:
        deleted.setdefault(event.kv.mod_revision, []).append(event.kv.key)

    return deleted if await _read_events(client, start, end, span, [WatchCreateRequest.NOPUT], add) else None


async def replay_events(
    client: Client, start: bytes, end: bytes, revisions: range, add: Callable[[bytes, KeyValue | None], None]
) -> bool:
    """Pass each change of a range of keys to `add`, with None for a deletion. Returns whether it got all."""
    first, last = revisions[0], revisions[-1]
    try:
        before = (await client.kv.get(start, end, revision=last - 1, count_only=True, timeout=CALL_S)).count
    except CompactedError:
        return False
    after = (await client.kv.get(start, end, revision=last, count_only=True, timeout=CALL_S)).count

    def on_event(event: Event) -> None:
        add(event.kv.key, None if event.type == Event.DELETE else event.kv)

    return await _read_events(client, start, end, _Span(first, last, last if after < before else 0), [], on_event)


async def _read_events(
    client: Client, start: bytes, end: bytes, span: _Span, filters: Sequence[int], add: Callable[[Event], None]
) -> bool:
    """Pass the events of a span to `add`. Returns False if the server no longer has them, or is too slow."""
    newest, quiet_s = 0, 0.0
    # Without `require_leader` it uses another stream than other watches, which would also get its progress reports.
    watcher = client.watch.watch(start, end, revision=span.first, filters=filters, fragment=True, require_leader=False)
    try:
        while newest < span.last and quiet_s < (CALL_S if newest < span.known else _QUIET_S_MAX):
            try:
                response = await watcher.next(timeout=_QUIET_S)
            except CallTimeoutError:
                quiet_s += _QUIET_S
                if newest >= span.known:
                    client.watch.request_progress(require_leader=False)
                continue
            if response is None or response.canceled:
                if watcher.error is None or isinstance(watcher.error, CompactedError):
                    return False
                raise watcher.error
            for event in response.events:
                newest, quiet_s = event.kv.mod_revision, 0.0
                if newest <= span.last:
                    add(event)
            if not response.events and not response.created and newest >= span.known:
                break  # The server has sent everything.
    finally:
        watcher.cancel()
    return newest >= span.known


async def _falls(client: Client, prefix: bytes, oldest: int, newest: int, limit: int) -> list[Deletion]:
    """Count the keys at many revisions, and bisect wherever the count has fallen, from the newest on."""
    start, end = (prefix, prefix_end(prefix)) if prefix else (b"\0", b"\0")
    present = await client.kv.get(start, end, limit=1, revision=newest, keys_only=True, timeout=CALL_S)
    counts: dict[int, int] = {}

    async def count(revision: int) -> int:
        if revision not in counts:
            response = await client.kv.get(start, end, revision=revision, count_only=True, timeout=CALL_S)
            counts[revision] = response.count
        return counts[revision]

    async def first_below(bound: int, low: int, high: int) -> int:
        """Bisect for a revision after `low` at which the count falls below `bound`."""
        while high - low > 1:
            middle = (low + high) // 2
            if await count(middle) < bound:
                high = middle
            else:
                low = middle
        return high

    # If the keys were deleted and created again, the count was low just before the first key's creation.
    before_recreation = [kv.create_revision - 1 for kv in present.kvs if kv.create_revision > oldest]
    # Each count goes through all keys of the prefix, so a larger prefix is probed at fewer revisions.
    for revision in (*before_recreation, *coarse_to_fine(oldest, newest)):
        await count(revision)
        if len(counts) >= _COUNTS_MIN and len(counts) * max(counts.values()) > COUNTED_KEYS_MAX:
            break

    falls: list[Deletion] = []
    for high, low in pairwise(sorted(counts, reverse=True)):
        if (before := counts[low]) > (after := counts[high]):
            # The count begins to fall at `first`, and has reached its lower value at `last`.
            first = await first_below(before, low, high)
            last = first if counts[first] <= after else await first_below(after + 1, first, high)
            falls.append(Deletion(first, last, counts[first - 1] - counts[last], prefix, is_estimate=True))
            if len(merge_loops(falls)) > limit + LOOP_KEYS_MIN:  # The newest steps of a loop count singly at first.
                break
    return falls
