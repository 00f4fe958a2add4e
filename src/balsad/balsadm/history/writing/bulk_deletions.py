"""Finds the keys with leases that one request has deleted together with those of another lease. See lease_rule.py.

An expired or revoked lease deletes only its own keys. So a revision that deletes keys of several leases is a bulk
deletion, such as that of a prefix, and counts as a mistake. A `Holder` is a key's lease with its create revision.

It reads the cluster's own history. What that has compacted, or what this user may not read, is not found.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.paging import FIRST_PAGE_KEYS
from balsad.balsadm.history.changes import PART_KEYS
from balsad.balsadm.history.live import CALL_S, LiveState, first_revision
from balsad.balsadm.history.writing.deletion_log import deleted_since
from balsad.balsadm.history.writing.lease_rule import Holder, holder_of
from balsad.client import Client, prefix_end
from balsad.client.messages import WatchCreateRequest
from balsad.errors import CompactedError, PermissionDeniedError


async def deleted_in_bulk(client: Client, absent: Mapping[bytes, Holder], revision: int, prefix: bytes) -> set[bytes]:
    """Return those keys of `absent` that a bulk deletion has removed. Raises RequestError.

    `absent` has keys that do not exist now, each with the holder that it had in the old state at `revision`.
    A key that has existed again since is not selected. All keys begin with `prefix`, which the user may read.
    """
    # Search all keys, because the other leases' keys may be outside the prefix. If that fails, search only the prefix.
    for scope in dict.fromkeys((b"", prefix)):
        with suppress(PermissionDeniedError, CompactedError, Problem):
            return await _search(client, absent, revision, scope)
    return set()


async def _search(client: Client, absent: Mapping[bytes, Holder], revision: int, scope: bytes) -> set[bytes]:
    """Like `deleted_in_bulk`, seeing only the deletions below `scope`."""
    newest = (await LiveState.at(client, scope)).revision
    # Begin at the old state, or at the oldest revision that is not compacted.
    start = max(revision, await first_revision(client, scope or b"\0", newest))
    if start >= newest:
        return set()
    # `held` are the keys that had their old holder at `start` in this cluster too. That must be checked: the old state
    # may be a copy of another history, in which the same revision means other writes.
    start_state, keys, held = LiveState(client, start), sorted(absent), set[bytes]()
    for at in range(0, len(keys), PART_KEYS):
        page = await start_state.load(keys[at : at + PART_KEYS])
        held.update(key for key, kv in page.items() if holder_of(kv) == absent[key])

    deleted_by_mistake: set[bytes] = set()
    for deleted_at, deleted in (await _deletions_of(client, held, start, scope)).items():
        # A delete event has no lease, so the leases are read at the revision before it.
        if len(deleted) > 1 and await _has_several_leases(LiveState(client, deleted_at - 1), deleted):
            held_and_deleted = held.intersection(deleted)
            deleted_by_mistake |= held_and_deleted - await deleted_since(client, held_and_deleted, deleted_at)
        held.difference_update(deleted)  # only a key's first deletion counts
    return deleted_by_mistake


async def _deletions_of(client: Client, keys: set[bytes], revision: int, scope: bytes) -> dict[int, list[bytes]]:
    """The revisions that first deleted these keys after `revision`, in order, each with all keys that it deleted."""
    pending, deletions = set(keys), dict[int, list[bytes]]()
    start, end = (scope, prefix_end(scope)) if scope else (b"\0", b"\0")
    watcher = client.watch.watch(start, end, revision=revision + 1, filters=[WatchCreateRequest.NOPUT], fragment=True)
    try:
        while pending and (response := await watcher.next(timeout=CALL_S)) is not None:
            by_revision: dict[int, list[bytes]] = {}
            for event in response.events:
                by_revision.setdefault(event.kv.mod_revision, []).append(event.kv.key)
            for deleted_at, deleted in by_revision.items():
                if not pending.isdisjoint(deleted):
                    deletions[deleted_at] = deleted
                    pending.difference_update(deleted)
    finally:
        watcher.cancel()
    if watcher.error is not None:
        raise watcher.error
    return deletions


async def _has_several_leases(state: LiveState, keys: Sequence[bytes]) -> bool:
    """Whether these keys are attached to at least two different leases in this state."""
    leases: set[int] = set()
    for at in range(0, len(keys), FIRST_PAGE_KEYS):
        leases.update(kv.lease for kv in (await state.load(keys[at : at + FIRST_PAGE_KEYS])).values() if kv.lease)
        if len(leases) > 1:
            return True
    return False
