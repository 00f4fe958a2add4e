"""Protocols of the backend and the leases that the store uses."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Protocol

from balsad.server.storage.bolt.runs import LeafRun as Run
from balsad.server.storage.bolt.tree import ItemBatch
from balsad.server.storage.buckets import NamedBuckets


class StoreBackend(NamedBuckets, Protocol):
    """The part of `storage.Backend` that the store uses."""

    def lend_pending(self, bucket: bytes, take: Callable[[dict[bytes, bytes | None]], None]) -> None:
        """Give `take` the dict of the bucket's uncommitted changes, into which the put path writes directly.

        It is called now, and again whenever a commit makes a new dict.
        """

    def batches(self, bucket: bytes) -> Iterator[ItemBatch]:
        """All rows of a bucket. There must be no write meanwhile."""

    def runs(self, bucket: bytes, key_size: int) -> Iterator[Run] | None:
        """All rows of a bucket, in large pieces; None if the backend cannot do this."""

    def batches_between(
        self, bucket: bytes, start: bytes, end: bytes, page_bytes: int
    ) -> tuple[list[ItemBatch], bytes | None]:
        """The next rows with `start` <= key < `end`, about `page_bytes` of them, and the start of the next piece."""


class LeaseAttacher(Protocol):
    """Keeps the lease of each key."""

    lease_by_key: dict[bytes, int]
    """The lease of each key. The put path reads this dict directly; it is only replaced with all leases."""

    def attach(self, lease: int, key: bytes) -> None:
        """Attach a key to a lease. Raises LeaseNotFoundError."""

    def detach(self, lease: int, key: bytes) -> None:
        """Detach a key from a lease, which need not exist any more."""

    def detach_all(self, keys: list[bytes]) -> None:
        """Detach keys from their leases, if they have any."""

    def exists(self, lease: int) -> bool: ...

    def __len__(self) -> int:
        """The number of leases."""


class NoLeases:
    """No leases, for tools that open a store without them."""

    __slots__ = ("lease_by_key",)

    def __init__(self) -> None:
        self.lease_by_key: dict[bytes, int] = {}

    def attach(self, lease: int, key: bytes) -> None:
        pass

    def detach(self, lease: int, key: bytes) -> None:
        pass

    def detach_all(self, keys: list[bytes]) -> None:
        pass

    def exists(self, lease: int) -> bool:
        return False

    def __len__(self) -> int:
        return 0
