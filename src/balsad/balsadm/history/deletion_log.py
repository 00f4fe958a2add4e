"""`DeletionLog`: which keys the running cluster has deleted since a revision."""

from __future__ import annotations

from collections.abc import Iterable

from balsad.balsadm.history.live import CALL_S, LiveState, first_revision
from balsad.client import Client
from balsad.client.messages import Event
from balsad.errors import CompactedError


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
