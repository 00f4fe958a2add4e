"""Finds which keys the running cluster has deleted since a revision.

A key that was created and deleted again leaves no trace in the present keys, so the history must be read:

    `DeletionLog`             watches all keys from that revision on, and collects the deletions
    `_probe_each_revision`    reads every revision instead, for a user who may not watch all keys
    `deleted_since`           tries the first, and falls back to the second

Neither sees the revisions that the cluster has compacted.
"""

from __future__ import annotations

from collections.abc import Iterable, Set
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.history.live import CALL_S, LiveState, first_revision
from balsad.client import Client
from balsad.client.messages import Event
from balsad.errors import CompactedError, PermissionDeniedError

PROBED_KEYS_MAX: Final = 2_000_000
"""The limit for `_probe_each_revision`: the number of revisions times the keys that the server scans for each."""
_PROBE_COST_KEYS: Final = 100
"""The fixed cost of one read, expressed as a number of keys."""


class DeletionLog:
    """Collects in `deleted` those of `keys` that the cluster has deleted after `revision`. `catch_up` fills it."""

    def __init__(self, client: Client, keys: Iterable[bytes], revision: int) -> None:
        self.deleted: set[bytes] = set()
        self._client = client
        self._keys = frozenset(keys)
        self._revision = revision
        """The last revision that has been processed, or skipped because it was compacted."""

    async def catch_up(self) -> None:
        """Extend `deleted` to the cluster's present revision. It may be called repeatedly. Raises RequestError."""
        # The empty key stands for no particular key: only the present revision is wanted.
        newest = (await LiveState.at(self._client, b"")).revision
        while self._keys and self._revision < newest:
            await self._read_until(newest)

    async def _read_until(self, newest: int) -> None:
        """Advance `_revision` towards `newest` with one watch. After a compaction it returns early, and is called
        again.

        It watches all keys, not only `_keys`: each revision has an event, so only then does an event show that `newest`
        has been reached. `\\0` is the lowest possible key.
        """
        try:
            # This read only tests whether `_revision` has been compacted.
            await self._client.kv.get(b"\0", revision=self._revision, count_only=True, timeout=CALL_S)
        except CompactedError:
            # Skip to the revision of the compaction. It may have no event left, so the next watch begins after it.
            self._revision = await first_revision(self._client, b"\0", newest)
            return
        watcher = self._client.watch.watch(b"\0", from_key=True, revision=self._revision + 1)
        try:
            while self._revision < newest and (response := await watcher.next(timeout=CALL_S)) is not None:
                for event in response.events:
                    self._revision = event.kv.mod_revision
                    if event.type == Event.DELETE and event.kv.key in self._keys:
                        self.deleted.add(event.kv.key)
        finally:
            watcher.cancel()
        if watcher.error is not None and not isinstance(watcher.error, CompactedError):
            raise watcher.error


async def deleted_since(client: Client, absent: Set[bytes], revision: int) -> set[bytes]:
    """Which of the keys that are absent now and at `revision` have existed in between. Raises RequestError, Problem.

    A user who may not watch all keys cannot tell when a watch has caught up, so each revision is read instead.
    """
    if not absent:
        return set()
    log = DeletionLog(client, absent, revision)
    try:
        await log.catch_up()
    except PermissionDeniedError:
        return await _probe_each_revision(client, absent, revision)
    return log.deleted


async def _probe_each_revision(client: Client, absent: Set[bytes], revision: int) -> set[bytes]:
    """Return the `absent` keys that exist at any revision after `revision`, with one range read for each revision.

    Raises Problem if that would exceed PROBED_KEYS_MAX.
    """
    start, end = min(absent), max(absent) + b"\0"  # the smallest range that has all these keys
    present = await client.kv.get(start, end, count_only=True, timeout=CALL_S)
    newest = present.header.revision
    # The uncompacted revisions in between. At both ends, the keys are known to be absent.
    revisions = range(max(revision + 1, await first_revision(client, start, newest)), newest)
    if len(revisions) * (_PROBE_COST_KEYS + len(absent) + present.count) > PROBED_KEYS_MAX:
        raise Problem("until-needs-all-keys", code=REFUSED, revision=revision)
    written = await LiveState(client, newest).keys_at_any(start, end, revisions)
    return written.intersection(absent)
