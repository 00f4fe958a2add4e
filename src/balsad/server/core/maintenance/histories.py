"""Comparison of histories: finds members that have the same cluster id, but different data.

The cluster id is a hash of names, URLs and token. So members that were restored from different backups have the same
id, as does a member that was down during a restore and still has its old data. Raft treats them as one cluster: their
logs may even have the same terms at the same indices. Only their data shows the difference:

    a leader that is new to this member     hashes are compared once, by the follower and by the leader itself
    a snapshot that replaces the store      must contain the newest change of the store that it replaces

Members that differ are logged at level `error`. Hashing reads the whole store, so a large one is only compared on the
first start after a restore; with `--initial-corrupt-check` on each start.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from balsad.errors import FutureRevError
from balsad.server.core.maintenance.corruption import hash_in_slices
from balsad.server.membership.ids import format_id
from balsad.server.storage import schema

if TYPE_CHECKING:
    from balsad.server.core.bootstrap import Booted
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.maintenance.corruption import AskHash
    from balsad.server.membership.member import Member as ClusterMember
    from balsad.server.mvcc.hash import HashResult
    from balsad.server.mvcc.restore import RestoreJob
    from balsad.server.mvcc.store import Store
    from balsad.server.storage.backend import Backend

log = logging.getLogger(__name__)

CHECK_S: Final = 1.0
_LARGE_BYTES: Final = 64 << 20
_TRIES: Final = 5
"""After this many tries a leader must have the revision, and further tries become less frequent."""
_SKIPPED_CHECKS_MAX: Final = 600
_MESSAGE: Final = "%s has another history than this member"
_REMEDY: Final = "one of them was restored from another backup, or missed a restore: balsadm explain foreign-history"


class HistoryCheck:
    """Compares the data with each new leader. `is_due` is called every second."""

    def __init__(self, booted: Booted, store: Store, driver: Driver, ask: AskHash) -> None:
        self._booted = booted
        self._store = store
        self._driver = driver
        self._ask = ask
        self._compared: set[int] = set()  # leaders for which the comparison is finished
        self._reported: set[int] = set()  # members that were logged as different
        self._tries = 0
        self._checks_to_skip = 0  # the back-off, in calls of `is_due`
        self._asked = 0  # the leader of the comparison in progress
        self._matched: set[int] = set()  # members that had the same hash in it
        self._leader_behind_tries = 0
        self._own: HashResult | None = None
        self._is_restored = _is_restored(booted, store)

    def is_due(self) -> bool:
        """Whether to call `compare` now. Each call counts towards the back-off."""
        leader = self._driver.leader
        if leader == self._asked and self._checks_to_skip:
            self._checks_to_skip -= 1
            return False
        return bool(leader) and leader not in self._compared and self._store.current_revision > 1

    async def compare(self) -> None:
        """Compare with the leader, or as the leader with all other voters.

        This is one try. The comparison is finished once every peer has matched or was reported. Until then `is_due`
        asks for further tries.
        """
        leader, own_id = self._driver.leader, self._booted.member_id
        if not self._is_restored and self._booted.backend.size_in_use > _LARGE_BYTES:
            self._compared.add(leader)
            return
        peers = [
            member
            for member in self._booted.cluster.members()
            if member.id != own_id and not member.is_learner and (leader in (own_id, member.id))
        ]
        if self._asked != leader:
            self._asked, self._own, self._matched = leader, None, set()
            self._tries = self._leader_behind_tries = self._checks_to_skip = 0
        # Kept for further tries, as others may be behind for a moment. After a compaction no member can reproduce it.
        if self._own is None or self._own.compact_revision != self._store.compact_revision:
            self._own = await hash_in_slices(self._store)
        for peer in peers:
            if peer.id not in self._matched | self._reported:
                await self._compare_with(peer, self._own)
        unmatched = {peer.id for peer in peers} - self._matched
        if not unmatched:
            log.info("compared all keys with other members", extra={"revision": self._own.revision})
        self._tries += 1
        if unmatched <= self._reported:
            self._compared.add(leader)
        elif self._tries >= _TRIES:
            self._checks_to_skip = min(2 ** (self._tries - _TRIES), _SKIPPED_CHECKS_MAX)

    async def _compare_with(self, peer: ClusterMember, own: HashResult) -> None:
        """Add the peer to `_matched`, or report it. Do neither if it cannot give a comparable hash now."""
        try:
            peer_hash = await self._ask(peer, own.revision)
        except FutureRevError:
            # A follower may be behind. A leader soon has applied all that this member has.
            if peer.id == self._asked:
                self._leader_behind_tries += 1
                if self._leader_behind_tries >= _TRIES:
                    self._report(peer, own.revision)
            return
        except Exception as error:
            fields = {"remote-peer-id": format_id(peer.id), "error": str(error)}
            log.debug("failed to get a hash from a peer", extra=fields)
            return
        if peer_hash.compact_revision != own.compact_revision:
            return
        if peer_hash.hash == own.hash:
            self._matched.add(peer.id)
        else:
            self._report(peer, own.revision)

    def _report(self, peer: ClusterMember, revision: int) -> None:
        if peer.id in self._reported:
            return
        self._reported.add(peer.id)
        log.error(
            _MESSAGE,
            peer.name or format_id(peer.id),
            extra={"remote-peer-id": format_id(peer.id), "revision": revision, "remedy": _REMEDY},
        )


def _is_restored(booted: Booted, store: Store) -> bool:
    """Whether the store has keys of a backup, which no entry of the log has written."""
    # A restored log begins with one entry per member, and has nothing else before the first start.
    founding = len(booted.cluster.members())
    return not booted.is_new and booted.log_storage.last_index() <= founding and store.current_revision > 1


def check_snapshot(own: Backend, store: Store, new: Backend, coming: RestoreJob) -> None:
    """Log an error if a snapshot lacks the newest change of the store that it is going to replace.

    `own` and `store` are the present state. `new` is the snapshot's db, and `coming` the store that was read from it.
    """
    newest = store.current_revision
    compacted = max(store.compact_revision, coming.compact_revision, coming.scheduled)
    if newest <= max(1, compacted):
        return  # it may be a deletion that has been compacted
    if newest <= coming.current_revision:
        start, end = newest.to_bytes(8, "big"), (newest + 1).to_bytes(8, "big")
        if own.scan(schema.KEY, start, end, 1) == new.scan(schema.KEY, start, end, 1):
            return
    log.error(
        _MESSAGE,
        "the leader that sent a snapshot",
        extra={"revision": newest, "snapshot-revision": coming.current_revision, "remedy": _REMEDY},
    )
