"""A bucket as it was at one moment, including pending changes. It outlasts commits and a replacement of the file."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from balsad.server.storage.backend import Backend


class PinnedBucket:
    """Close it soon: until then the file's replaced pages cannot be reused."""

    def __init__(self, backend: Backend, bucket: bytes) -> None:
        self._bucket = bucket
        self._database = backend.database
        self._view = backend.database.pin()
        in_flight = backend.in_flight.get(bucket)
        self._changes = ({} if in_flight is None else in_flight.changes) | backend.pending_of(bucket)

    @property
    def grown_bytes(self) -> int:
        """How much the pinned file has grown since."""
        return (self._database.view.high_water - self._view.high_water) * self._view.page_size

    def get(self, key: bytes) -> bytes | None:
        return self._changes[key] if key in self._changes else self._view.get(self._bucket, key)

    def close(self) -> None:
        self._database.unpin(self._view)
