"""Lessor: all leases with their keys and expiry.

    grant -> held --------- renew (primary) ---------+
              |  ^                                   |
              |  +-----------------------------------+
              | its time is over (primary only)
              v
           expired: no renew until it is revoked -> revoked

Only the primary lessor, the raft leader's, measures time: elsewhere, and from
demote on, leases do not expire. A new primary gives every lease its full TTL
again (or the remaining TTL of its last checkpoint) plus an extension, so that no lease ends
earlier than its holder was promised.

A checkpoint is a log entry with the remaining TTL of a long lease, so that elections do not extend it for ever.

Times are monotonic seconds that the caller passes in as `now`.

Source: etcd server/lease lessor.go.
"""

from __future__ import annotations

from collections.abc import Callable
from math import ceil, inf
from operator import attrgetter
from typing import Final

from balsad.base.wire import WireError, read_uvarint, skip_field, to_int64, varint
from balsad.errors import LeaseExistError, LeaseNotFoundError, LeaseTTLTooLargeError
from balsad.server.lease.expiry_queue import ExpiryQueue
from balsad.server.storage.buckets import NamedBuckets
from balsad.server.storage.errors import StorageError

LEASE_BUCKET: Final = b"lease"

TTL_S_MAX: Final = 9_000_000_000
CHECKPOINT_INTERVAL_S: Final = 300
CHECKPOINTS_AT_ONCE: Final = 1000
REVOKES_PER_SECOND: Final = 1000
RECOVERED_AT_ONCE: Final = 10_000
# An expired lease whose revocation was not applied is reported again after this time.
REVOKE_RETRY_S: Final = 3.0

_ID_MASK: Final = 0xFFFFFFFFFFFFFFFF

# Tags of the fields of a leasepb.Lease.
_ID_TAG: Final = 0x08
_TTL_TAG: Final = 0x10
_REMAINING_TTL_TAG: Final = 0x18


class NotPrimaryError(Exception):
    """This lessor does not measure time: ask the leader."""


class LeaseExpiredError(Exception):
    """The lease has expired, but is not revoked yet: try again after that, or after a change of the leader."""


class Lease:
    """A lease. `expiry` is inf unless this lessor is primary; `remaining_ttl_s` is from the last checkpoint, or 0."""

    __slots__ = ("expiry", "has_pending_checkpoint", "id", "keys", "remaining_ttl_s", "ttl_s")

    def __init__(self, lease_id: int, ttl_s: int, remaining_ttl_s: int = 0) -> None:
        self.id = lease_id
        self.ttl_s = ttl_s
        self.remaining_ttl_s = remaining_ttl_s
        self.expiry = inf
        self.keys: set[bytes] = set()
        self.has_pending_checkpoint = False  # a checkpoint that is proposed, but not applied yet

    def lifetime_s(self) -> int:
        """The TTL that the lease gets at its next refresh."""
        return self.remaining_ttl_s if self.remaining_ttl_s > 0 else self.ttl_s

    def sorted_keys(self) -> list[bytes]:
        return sorted(self.keys)


def lease_key(lease_id: int) -> bytes:
    """The lease's key in the `lease` bucket."""
    return (lease_id & _ID_MASK).to_bytes(8, "big")


def encode_lease(lease: Lease) -> bytes:
    """The lease as a leasepb.Lease: ID, TTL and remaining TTL."""
    parts = [b"\x08", varint(lease.id)]
    if lease.ttl_s:
        parts += [b"\x10", varint(lease.ttl_s)]
    if lease.remaining_ttl_s:
        parts += [b"\x18", varint(lease.remaining_ttl_s)]
    return b"".join(parts)


def decode_lease(data: bytes) -> tuple[int, int, int]:
    """Id, TTL and remaining TTL of a leasepb.Lease. Raises WireError."""
    lease_id = ttl_s = remaining_ttl_s = pos = 0
    while pos < len(data):
        tag, pos = read_uvarint(data, pos)
        if tag not in (_ID_TAG, _TTL_TAG, _REMAINING_TTL_TAG):
            pos = skip_field(data, pos, tag)
            continue
        number, pos = read_uvarint(data, pos)
        if tag == _ID_TAG:
            lease_id = to_int64(number)
        elif tag == _TTL_TAG:
            ttl_s = to_int64(number)
        else:
            remaining_ttl_s = to_int64(number)
    return lease_id, ttl_s, remaining_ttl_s


class LeaseRecoveryJob:
    """Reads the leases of a backend without concurrent writes. A lessor then takes over the leases and their keys.

    A mvcc.LeaseAttacher.
    """

    def __init__(self, backend: NamedBuckets, min_ttl_s: int) -> None:
        backend.create_bucket(LEASE_BUCKET)
        self.leases: dict[int, Lease] = {}
        self.lease_by_key: dict[bytes, int] = {}
        self._backend = backend
        self._min_ttl_s = min_ttl_s
        self._next = b""

    def __len__(self) -> int:
        return len(self.leases)

    def step(self, count: int) -> bool:
        """Read the next `count` leases; returns whether all are read. Raises: StorageError for a broken one."""
        stored_leases = self._backend.scan(LEASE_BUCKET, self._next, None, count)
        for key, stored in stored_leases:
            try:
                lease_id, ttl_s, remaining_ttl_s = decode_lease(stored)
            except WireError as error:
                where = f"bucket lease, key {key.hex()}"
                reason = f"{where}: expected a leasepb.Lease, found {stored[:32].hex()}: {error}"
                raise StorageError(self._backend.path, reason) from error
            self.leases[lease_id] = Lease(lease_id, max(ttl_s, self._min_ttl_s), remaining_ttl_s)
        if len(stored_leases) < count:
            return True
        self._next = stored_leases[-1][0] + b"\0"
        return False

    def exists(self, lease: int) -> bool:
        return lease in self.leases

    def attach(self, lease: int, key: bytes) -> None:
        """Attach a key to an existing lease."""
        self.leases[lease].keys.add(key)
        self.lease_by_key[key] = lease

    def detach(self, lease: int, key: bytes) -> None:
        self.leases[lease].keys.discard(key)
        del self.lease_by_key[key]

    def detach_all(self, keys: list[bytes]) -> None:
        for key in keys:
            lease = self.lease_by_key.get(key, 0)
            if lease:
                self.detach(lease, key)


class Lessor:
    """All leases of a member. `min_ttl_s`: shorter ones are lengthened to it."""

    def __init__(
        self,
        min_ttl_s: int,
        backend: NamedBuckets,
        *,
        checkpoints: bool = False,
        persist_checkpoints: bool = False,
        checkpoint_interval_s: int = CHECKPOINT_INTERVAL_S,
        revokes_per_second: int = REVOKES_PER_SECOND,
        on_revoke: Callable[[int, list[bytes]], None] | None = None,
    ) -> None:
        """`on_revoke` is called with each revoked lease and its keys."""
        self.min_ttl_s = min_ttl_s
        self.is_primary = False
        self.renewals = 0
        # The lease of each key. The store uses this dict directly; `take_over` replaces it.
        self.lease_by_key: dict[bytes, int] = {}
        self.persist_checkpoints = persist_checkpoints
        self._on_revoke = on_revoke
        self._backend = backend
        self._leases: dict[int, Lease] = {}
        # The keys of each lease that a long write has detached; None while there is none.
        self._leaving: dict[int, list[bytes]] | None = None
        self._expiries = ExpiryQueue()
        self._checkpoints = checkpoints
        self._checkpoint_interval_s = checkpoint_interval_s
        self._checkpoint_times = ExpiryQueue()
        self._revokes_per_second = revokes_per_second

    def __len__(self) -> int:
        return len(self._leases)

    def recover(self) -> None:
        """Read the leases from the `lease` bucket.

        None has keys yet: restoring the store attaches them. Time is measured from promote on.

        Raises: StorageError when a stored lease is broken.
        """
        job = LeaseRecoveryJob(self._backend, self.min_ttl_s)
        while not job.step(RECOVERED_AT_ONCE):
            pass
        self.take_over(job)

    def take_over(self, recovered: LeaseRecoveryJob) -> tuple[dict[int, Lease], dict[bytes, int]]:
        """Replace all leases by these; returns the old ones, to free them in slices.

        `lease_by_key` is a new dict afterwards.
        """
        before = self._leases, self.lease_by_key
        self._leases = recovered.leases
        self.lease_by_key = recovered.lease_by_key
        self._expiries = ExpiryQueue()
        self._checkpoint_times = ExpiryQueue()
        self.is_primary = False
        return before

    def grant(self, lease_id: int, ttl_s: int, now: float) -> Lease:
        """Record a lease that lives `ttl_s` seconds from `now`, or `min_ttl_s` if that is longer.

        Raises: LeaseNotFoundError for id 0, LeaseTTLTooLargeError, LeaseExistError.
        """
        if lease_id == 0:
            raise LeaseNotFoundError
        if ttl_s > TTL_S_MAX:
            raise LeaseTTLTooLargeError
        if lease_id in self._leases:
            raise LeaseExistError
        # A lease shorter than an election could expire while it cannot be renewed.
        lease = Lease(lease_id, max(ttl_s, self.min_ttl_s))
        self._leases[lease_id] = lease
        self._persist(lease)
        if self.is_primary:
            self._refresh(lease, now)
            self._schedule_checkpoint(lease, now)
        return lease

    def revoke(self, lease_id: int, deleted: list[bytes] | None = None) -> list[bytes]:
        """Remove a lease; returns its keys in order. The caller deletes them, in this order and in one write txn.

        `deleted`: its keys, if they were deleted before. Lease and keys are in one backend batch as long as nothing
        commits in between. Raises: LeaseNotFoundError.
        """
        lease = self._leases.pop(lease_id, None)
        if lease is None:
            raise LeaseNotFoundError
        self._backend.delete(LEASE_BUCKET, lease_key(lease_id))
        self._expiries.remove(lease_id)
        self._checkpoint_times.remove(lease_id)
        by_key = self.lease_by_key
        for key in lease.keys:
            del by_key[key]
        keys = lease.sorted_keys()
        if self._on_revoke is not None:
            self._on_revoke(lease_id, deleted or keys)
        return keys

    def renew(self, lease_id: int, now: float) -> int:
        """Renew a lease, which gets its whole time from `now` on; returns its TTL in seconds.

        If `wants_clear(lease_id, now)`, first apply a checkpoint of 0. Otherwise the lease would only
        get the rest of the last checkpoint, here or from the next primary.

        Raises: NotPrimaryError, LeaseNotFoundError, LeaseExpiredError.
        """
        if not self.is_primary:
            raise NotPrimaryError
        lease = self._leases.get(lease_id)
        if lease is None:
            raise LeaseNotFoundError
        if lease.expiry <= now:
            raise LeaseExpiredError
        self._refresh(lease, now)
        self.renewals += 1
        return lease.ttl_s

    def wants_clear(self, lease_id: int, now: float) -> bool:
        """Whether a renew has to clear the lease's checkpointed remaining TTL first."""
        if not self._checkpoints or not self.is_primary:
            return False
        lease = self._leases.get(lease_id)
        # A pending checkpoint would be applied after the renewal. (etcd checks only applied checkpoints, and loses such
        # a renewal at the next election.)
        return lease is not None and lease.expiry > now and (lease.remaining_ttl_s > 0 or lease.has_pending_checkpoint)

    def lookup(self, lease_id: int) -> Lease | None:
        return self._leases.get(lease_id)

    def exists(self, lease_id: int) -> bool:
        return lease_id in self._leases

    def all_leases(self) -> list[Lease]:
        """All leases, in no order."""
        return list(self._leases.values())

    def leases(self) -> list[Lease]:
        """All leases in order of expiry."""
        return sorted(self._leases.values(), key=attrgetter("expiry", "id"))

    def remaining(self, lease_id: int, now: float) -> float:
        """The remaining seconds of a lease: negative if it has expired, inf unless this lessor is primary.

        Raises: LeaseNotFoundError.
        """
        lease = self._leases.get(lease_id)
        if lease is None:
            raise LeaseNotFoundError
        return lease.expiry - now

    def attach(self, lease_id: int, key: bytes) -> None:
        """Attach a key, which must have no other lease, to a lease. Raises: LeaseNotFoundError."""
        lease = self._leases.get(lease_id)
        if lease is None:
            raise LeaseNotFoundError
        lease.keys.add(key)
        self.lease_by_key[key] = lease_id

    def detach(self, lease_id: int, key: bytes) -> None:
        """Detach a key from a lease; neither needs to exist."""
        lease = self._leases.get(lease_id)
        if lease is not None:
            lease.keys.discard(key)
            self.lease_by_key.pop(key, None)
            self._record_leaving(lease_id, [key])

    def detach_all(self, keys: list[bytes]) -> None:
        """Detach keys from their leases, if they have any."""
        by_key = self.lease_by_key
        held = [key for key in keys if key in by_key]
        if not held:
            return
        ids = list(map(by_key.pop, held))
        lease = self._leases.get(ids[0])
        have_one_lease = ids.count(ids[0]) == len(ids)
        if lease is not None and have_one_lease:
            lease.keys.difference_update(held)
            self._record_leaving(ids[0], held)
            return
        for lease_id, key in zip(ids, held, strict=True):
            lease = self._leases.get(lease_id)
            if lease is not None:
                lease.keys.discard(key)
                self._record_leaving(lease_id, [key])

    # A write of very many keys is applied in slices, and clients see nothing of it before its end.

    def begin_long_write(self) -> None:
        """Let `keys_of` return also keys that are detached from now on, until `end_long_write`."""
        self._leaving = {}

    def end_long_write(self) -> None:
        self._leaving = None

    def _record_leaving(self, lease_id: int, keys: list[bytes]) -> None:
        if self._leaving is not None:
            self._leaving.setdefault(lease_id, []).extend(keys)

    def keys_of(self, lease: Lease) -> list[bytes]:
        """The keys of a lease for clients, in no order."""
        keys = list(lease.keys)
        return keys if self._leaving is None else keys + self._leaving.get(lease.id, [])

    def promote(self, extend_s: float, now: float) -> None:
        """Become the primary: every lease restarts its TTL at `now`, extended by `extend_s`."""
        self.is_primary = True
        leases = self._leases.values()
        base = now + extend_s
        for lease in leases:
            lease.has_pending_checkpoint = False
            remaining_ttl_s = lease.remaining_ttl_s
            lease.expiry = base + (remaining_ttl_s if remaining_ttl_s > 0 else lease.ttl_s)
        if len(leases) >= self._revokes_per_second:
            self._spread_expiries(extend_s, now)
        self._expiries.reset({lease.id: lease.expiry for lease in leases})
        if self._checkpoints:
            for lease in leases:
                self._schedule_checkpoint(lease, now)

    def demote(self) -> None:
        """Stop being the primary: no lease expires here."""
        self.is_primary = False
        for lease in self._leases.values():
            lease.expiry = inf
        self._expiries.clear()
        self._checkpoint_times.clear()

    def expired(self, now: float, limit: int = REVOKES_PER_SECOND // 2) -> list[int]:
        """Expired leases to revoke; empty unless this is the primary. Unrevoked leases are returned again after 3 s."""
        lease_ids: list[int] = []
        while len(lease_ids) < limit:
            lease_id = self._expiries.first(now)
            if lease_id is None:
                break
            self._expiries.set(lease_id, now + REVOKE_RETRY_S)
            lease_ids.append(lease_id)
        return lease_ids

    def checkpoint(self, lease_id: int, remaining_ttl_s: int, now: float) -> None:
        """Record the remaining time of a lease, which the next primary uses; an unknown lease is ignored."""
        lease = self._leases.get(lease_id)
        if lease is None:
            return
        lease.remaining_ttl_s = remaining_ttl_s
        lease.has_pending_checkpoint = False
        if self.persist_checkpoints:
            self._persist(lease)
        if self.is_primary:
            self._schedule_checkpoint(lease, now)

    def due_checkpoints(self, now: float, limit: int = CHECKPOINTS_AT_ONCE) -> list[tuple[int, int]]:
        """(lease id, remaining TTL) of leases whose checkpoint is due; empty unless this is the primary.

        A lease whose checkpoint is not applied is returned again after the next interval.
        """
        due: list[tuple[int, int]] = []
        times = self._checkpoint_times
        while len(due) < limit:
            lease_id = times.first(now)
            if lease_id is None:
                break
            lease = self._leases[lease_id]
            if lease.expiry <= now:
                times.remove(lease_id)
                continue
            times.set(lease_id, now + self._checkpoint_interval_s)
            remaining_ttl_s = ceil(lease.expiry - now)
            # A lease renewed within this second needs no checkpoint now. (etcd never makes another one for it.)
            if remaining_ttl_s < lease.ttl_s:
                lease.has_pending_checkpoint = True
                due.append((lease_id, remaining_ttl_s))
        return due

    def _refresh(self, lease: Lease, now: float) -> None:
        lease.expiry = now + lease.lifetime_s()
        self._expiries.set(lease.id, lease.expiry)

    def _persist(self, lease: Lease) -> None:
        self._backend.put(LEASE_BUCKET, lease_key(lease.id), encode_lease(lease))

    def _schedule_checkpoint(self, lease: Lease, now: float) -> None:
        # At most one time per lease. (etcd adds another one with every renewal that clears a checkpoint.)
        if not self._checkpoints:
            return
        if lease.lifetime_s() > self._checkpoint_interval_s:
            self._checkpoint_times.set(lease.id, now + self._checkpoint_interval_s)
        else:
            self._checkpoint_times.remove(lease.id)

    def _spread_expiries(self, extend_s: float, now: float) -> None:
        """Spread the expiry of many leases, so that they do not expire faster than they can be revoked.

        The leases are visited in order of expiry, and grouped into windows. `base` is the start of the current window,
        in seconds from now, and `count` the number of its leases. The first `per_second` of them keep their expiry.
        Each further one is delayed by its position in the window, and moves the window's end.
        """
        per_second = 3 * self._revokes_per_second // 4
        # Two stable sorts are twice as fast as one sort by both keys.
        leases = sorted(self._leases.values(), key=attrgetter("id"))
        leases.sort(key=attrgetter("expiry"))
        base = leases[0].expiry - now
        window_end = base + 1.0
        count = 0
        for lease in leases:
            remaining = lease.expiry - now
            if remaining > window_end:
                base = remaining
                window_end = base + 1.0
                count = 1
                continue
            count += 1
            if count <= per_second:
                continue
            # A lease that already expires after the start of the window is delayed only by the remainder.
            delay = count / per_second - (remaining - base)
            window_end = base + delay
            lease.expiry = now + (delay + extend_s) + lease.lifetime_s()
