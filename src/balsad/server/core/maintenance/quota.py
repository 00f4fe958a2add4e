"""The backend quota: decides from the cost of a request whether the db has space for it.

    cost 0    ranges, deletions, an empty txn, revoking a lease: passes in every state
    cost > 0  before it is proposed: refused, and the alarm NOSPACE raised, unless it fits
              when it is applied: refused under the alarm; else applied, and refused if it did not fit

`kv/requests.py` has the costs of puts and txns.

Source: etcd server/storage/quota.go, server/etcdserver/apply (applierV3Capped, quotaApplierV3).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad.server.storage.backend import Backend

if TYPE_CHECKING:
    from balsad.server.core.maintenance.alarms import Alarms

DEFAULT_BYTES: Final = 2 * 1024 * 1024 * 1024
LEASE_COST: Final = 64
MARGIN_BYTES: Final = 64 << 20
UNLIMITED: Final = 1 << 62


class Quota:
    __slots__ = ("_alarms", "_backend", "limit_bytes")

    def __init__(self, backend: Backend, alarms: Alarms, limit_bytes: int) -> None:
        """`limit_bytes` as in `--quota-backend-bytes`: 0 means the default, a negative number no limit."""
        self._backend = backend
        self._alarms = alarms
        self.limit_bytes = DEFAULT_BYTES if limit_bytes == 0 else limit_bytes

    @property
    def bytes_left(self) -> int:
        """The exclusive upper bound on the cost of a request.

        At least 1, so that a request with zero cost always fits.
        """
        headroom = self.limit_bytes - self._backend.size
        if headroom > 0:
            return headroom
        return 1 if self.limit_bytes >= 0 else UNLIMITED

    def is_near(self) -> bool:
        """Whether the db is full, or within a tenth of the quota, or within MARGIN_BYTES of it."""
        return bool(self._alarms.nospace) or self.bytes_left <= max(MARGIN_BYTES, self.limit_bytes // 10)

    def fits(self, cost: int) -> bool:
        return cost < self.bytes_left

    def is_barred(self, cost: int) -> bool:
        """Whether the alarm NOSPACE keeps a request of this cost from being applied.

        All members must decide alike, so this depends on nothing but the log: not on the limit, not on the db's size.
        """
        return cost > 0 and bool(self._alarms.nospace)
