"""Detects that a watch is about to resume on a different history: a restored, emptied or replaced cluster.

etcd accepts a watch from any future revision without complaint. After a restore, a resumed watch would therefore
stay silent, or continue with events that do not follow from those it has delivered.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad.client.errors import ClusterReplacedError
from balsad.client.messages import Event, KeyValue, RangeResponse, ResponseHeader
from balsad.errors import CompactedError, FutureRevError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from balsad.client.kv import KV

_READ_TIMEOUT_S: Final = 5.0


class Continuity:
    """The parts of the cluster's history that a watch has observed."""

    def __init__(self, revision: int = 0) -> None:
        self._cluster_id = 0
        self._revision = revision
        """The cluster has reached at least this revision."""
        self._last_put: tuple[bytes, int, bytes] | None = None
        """Key, revision and value of the newest write seen."""

    def record_header(self, header: ResponseHeader) -> None:
        # A gRPC proxy makes up headers: they have no cluster ID, and may name a revision that does not exist yet.
        if header.cluster_id:
            self._cluster_id = header.cluster_id
            self._revision = max(self._revision, header.revision)

    def record_range(self, response: RangeResponse) -> None:
        self.record_header(response.header)
        if response.kvs:
            self._record_put(max(response.kvs, key=lambda kv: kv.mod_revision))

    def record_events(self, events: Sequence[Event]) -> None:
        if not self._cluster_id:
            return
        self._revision = max(self._revision, events[-1].kv.mod_revision)
        for event in reversed(events):
            if event.type == Event.PUT:
                self._record_put(event.kv)
                return

    def _record_put(self, kv: KeyValue) -> None:
        self._last_put = kv.key, kv.mod_revision, kv.value

    async def verify(self, kv: KV, key: bytes, header: ResponseHeader) -> None:
        """Check the member that accepted a watch with `header`; `key` is one that the user may read.

        Raises: ClusterReplacedError; RequestError if a read fails.
        """
        if self._cluster_id and header.cluster_id and header.cluster_id != self._cluster_id:
            raise ClusterReplacedError(f"the cluster ID changed from {self._cluster_id:x} to {header.cluster_id:x}")
        if header.revision < self._revision:
            # The member may only be lagging. A linearizable read returns the cluster's revision.
            current = (await kv.get(key, count_only=True, timeout=_READ_TIMEOUT_S)).header.revision
            if current < self._revision:
                raise ClusterReplacedError(f"the revision went back from {self._revision} to {current}")
        if self._last_put is not None:
            await self._verify_last_put(kv, *self._last_put)

    async def _verify_last_put(self, kv: KV, key: bytes, revision: int, value: bytes) -> None:
        """A restored cluster keeps its ID and may already have passed the old revision, with other writes."""
        try:
            response = await kv.get(key, revision=revision, serializable=True, timeout=_READ_TIMEOUT_S)
        except (CompactedError, FutureRevError):
            return  # The member that responded has nothing to compare.
        if [(stored.mod_revision, stored.value) for stored in response.kvs] != [(revision, value)]:
            raise ClusterReplacedError(f"revision {revision} is no longer the write of {key!r} that the watch saw")
