"""`DeletionLog`: which keys the running cluster has deleted since a revision."""

from __future__ import annotations

from collections.abc import Iterable, Set
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.history.live import CALL_S, LiveState, first_revision
from balsad.client import Client
from balsad.client.messages import Event
from balsad.errors import CompactedError, PermissionDeniedError

PROBED_KEYS_MAX: Final = 2_000_000
"""The number of revisions times the number of keys that the cluster is asked to go through, without a watch."""
_PROBE_COST_KEYS: Final = 100
"""What a read costs apart from its keys."""


class DeletionLog:
    """Finds which of some keys the cluster has deleted after a revision, as far as it has not compacted that.

    Neither the present keys nor a condition of a transaction can tell such a key from one that never existed.
    """

    def __init__(self, client: Client, keys: Iterable[bytes], revision: int) -> None:
        self.deleted: set[bytes] = set()
        self._client = client
        self._keys = frozenset(keys)
        self._revision = revision

    async def catch_up(self) -> None:
        """Raises RequestError."""
        newest = (await LiveState.at(self._client, b"")).revision
        while self._keys and self._revision < newest:
            await self._read_until(newest)

    async def _read_until(self, newest: int) -> None:
        """It watches all events, because only those show that `newest` has been reached."""
        try:
            await self._client.kv.get(b"\0", revision=self._revision, count_only=True, timeout=CALL_S)
        except CompactedError:  # the revision of the compaction may have no event left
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
    start, end = min(absent), max(absent) + b"\0"
    present = await client.kv.get(start, end, count_only=True, timeout=CALL_S)
    newest = present.header.revision
    revisions = range(max(revision + 1, await first_revision(client, start, newest)), newest)
    if len(revisions) * (_PROBE_COST_KEYS + len(absent) + present.count) > PROBED_KEYS_MAX:
        raise Problem("until-needs-all-keys", code=REFUSED, revision=revision)
    written = await LiveState(client, newest).keys_at_any(start, end, revisions)
    return written.intersection(absent)
