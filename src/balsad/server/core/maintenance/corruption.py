"""Corruption checks: members compare hashes, and one that differs raises the CORRUPT alarm.

    at start (a flag)           own hash against the peers' at the same revision: a difference refuses the start
    periodically (a flag)       the leader hashes, asks the peers, hashes again
    after compactions (a flag)  the leader compares the hashes that compactions have stored: a minority is corrupt

Source: etcd server/etcdserver/corrupt.go; after compactions that of 3.6.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from balsad.errors import ClusterIDMismatchError, CompactedError, FutureRevError, RequestError
from balsad.server.config.server_config import StartError
from balsad.server.core.callbacks import await_callback
from balsad.server.core.maintenance.alarms import CORRUPT
from balsad.server.membership.ids import format_id

if TYPE_CHECKING:
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.log.proposals import Proposals
    from balsad.server.membership.cluster import Cluster
    from balsad.server.membership.member import Member
    from balsad.server.mvcc.hash import HashResult
    from balsad.server.mvcc.store import Store

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class HashKv:
    """A member's hash of its keys up to a revision."""

    hash: int
    current_revision: int
    compact_revision: int


AskHash = Callable[["Member", int], Awaitable[HashKv]]
"""Ask a member for its hash at a revision. Raises: RequestError, or any error when it does not respond."""


async def hash_in_slices(store: Store, revision: int = 0) -> HashResult:
    """Hash all keys up to a revision (0: the present one) in slices, so that requests are served meanwhile.

    Raises: CompactedError, FutureRevError.
    """
    job = store.hash_job(revision)
    while not job.step():
        await asyncio.sleep(0)
    return job.result


class CorruptionChecks:
    def __init__(self, proposals: Proposals, driver: Driver, cluster: Cluster, store: Store, ask: AskHash) -> None:
        self._proposals = proposals
        self._driver = driver
        self._cluster = cluster
        self._store = store
        self._ask = ask
        self._checked_revision = 0  # the newest compaction whose hash all members have confirmed
        self._doubted_revision = 0  # a compaction without a quorum for one hash, which is compared once more
        self._previous_responses: dict[int, HashKv] = {}
        # Checks in progress. A check takes as long as the slowest peer; the next of the same kind is skipped meanwhile.
        # Kinds do not exclude each other: with the same interval both begin at the same moment, each time.
        self._in_progress: set[Callable[[], Awaitable[None]]] = set()

    async def check_start(self) -> None:
        """Compare with the peers before the start. Raises: StartError if a hash differs at the same revision."""
        local = format_id(self._cluster.local_id)
        log.info("starting initial corruption check", extra={"local-member-id": local})
        own = await hash_in_slices(self._store)
        fields = {
            "local-member-id": local,
            "local-member-revision": own.revision,
            "local-member-compact-revision": own.compact_revision,
            "local-member-hash": own.hash,
        }
        mismatches = 0
        # The log is not replayed yet, so the v2 tree may lack the members. (In that case etcd contacts no member.)
        for peer, response in await self._ask_all(own.revision, self._cluster.stored_members()):
            peer_fields = {**fields, "remote-peer-id": format_id(peer.id)}
            if isinstance(response, FutureRevError):
                log.warning("cannot fetch hash from slow remote peer", extra=peer_fields)
            elif isinstance(response, CompactedError):
                log.warning("cannot fetch hash from remote peer; local member is behind", extra=peer_fields)
            elif isinstance(response, ClusterIDMismatchError):
                log.warning("cluster ID mismatch", extra=peer_fields)
            elif isinstance(response, Exception) or response.hash == own.hash:
                continue
            elif response.compact_revision == own.compact_revision:
                log.warning("found different hash values from remote peer", extra=peer_fields)
                mismatches += 1
            else:
                log.warning("found different compact revision values from remote peer", extra=peer_fields)
        if mismatches:
            raise StartError(f"{local} found data inconsistency with peers")
        log.info("initial corruption checking passed; no corruption", extra=fields)

    async def check_now(self) -> None:
        """Compare the hashes of all members, as the leader. Raises at most one alarm."""
        await self._run_exclusively(self._compare_all)

    async def check_compactions(self) -> None:
        """Compare the hashes of compactions, newest first, that were not compared before."""
        await self._run_exclusively(self._check_compactions)

    async def _run_exclusively(self, compare: Callable[[], Awaitable[None]]) -> None:
        if compare in self._in_progress or not self._driver.is_leader:
            return
        self._in_progress.add(compare)
        try:
            await compare()
        except RequestError as error:
            log.warning("failed to check hash KV", extra={"error": error.text})
        finally:
            self._in_progress.discard(compare)

    async def _compare_all(self) -> None:
        """Run the periodic check, and raise the alarm for the first member that `_suspect` finds."""
        before = await hash_in_slices(self._store)
        is_empty = not self._store.index.any_undeleted_at(before.revision)
        responses = [
            (peer, response)
            for peer, response in await self._ask_all(before.revision)
            if not isinstance(response, Exception)
        ]
        # Peers may have applied what is not applied here yet.
        error = await await_callback(self._proposals.linearize)
        if error is not None:
            raise error
        after = await hash_in_slices(self._store)
        if not self._driver.is_leader:
            return
        comparable = self._without_passing_hashes(before, responses) if is_empty else responses
        suspect = _suspect(self._cluster.local_id, before, after, comparable)
        if suspect is not None:
            self._raise(suspect)
        log.info("finished peer corruption check", extra={"number-of-peers-checked": len(responses)})

    def _without_passing_hashes(
        self, own: HashResult, responses: list[tuple[Member, HashKv]]
    ) -> list[tuple[Member, HashKv]]:
        """Leave out each response with a different hash, unless the previous check got the same response.

        At a revision without keys etcd hashes all rows in its file, so its hash differs temporarily while it compacts.
        """
        previous, self._previous_responses = self._previous_responses, {peer.id: got for peer, got in responses}
        return [
            (peer, response)
            for peer, response in responses
            if response.hash == own.hash or own.compact_revision <= 0 or previous.get(peer.id) == response
        ]

    async def _check_compactions(self) -> None:
        log.info("starting compact hash check", extra={"local-member-id": format_id(self._cluster.local_id)})
        checked = await self._compare_compactions()
        log.info("finished compaction hash check", extra={"number-of-hashes-checked": checked})

    async def _compare_compactions(self) -> int:
        """Compare hashes until one is confirmed by all members; returns how many were checked."""
        checked = 0
        kept = sorted(self._store.hashes.all(), key=lambda result: result.revision, reverse=True)
        for own in kept:
            if own.revision <= self._checked_revision:
                break
            if own.needs_compaction:
                continue
            checked += 1
            responses = await self._ask_all(own.revision)
            if not responses:
                break
            # Only hashes with the same compact revision cover the same rows.
            comparable = [
                (peer.id, response.hash)
                for peer, response in responses
                if not isinstance(response, Exception) and response.compact_revision == own.compact_revision
            ]
            suspects = minority([(self._cluster.local_id, own.hash), *comparable], len(responses) + 1)
            lacks_quorum = suspects == [0]
            lacks_responses = len(comparable) < len(responses)
            if lacks_quorum and lacks_responses and own.revision != self._doubted_revision:
                # A member's compaction may not be finished yet: try again in a minute. (etcd does not wait.)
                self._doubted_revision = own.revision
                return checked
            if suspects:
                fields = {"revision": own.revision, "leader-hash": own.hash}
                others = {format_id(peer_id): peer_hash for peer_id, peer_hash in comparable}
                log.error("Detected compaction hash mismatch", extra={**fields, "peer-hashes": others})
                for member_id in suspects:
                    self._raise(member_id)
                return checked
            if len(comparable) == len(responses):
                log.info("successfully checked hash on whole cluster", extra={"revision": own.revision})
                self._checked_revision = own.revision
                return checked
            # Some members are too far ahead or behind, or do not respond: try an older hash.
        return checked

    async def _ask_all(
        self, revision: int, members: list[Member] | None = None
    ) -> list[tuple[Member, HashKv | Exception]]:
        """Ask all other members for their hash; an error represents a missing response."""
        own_id = self._cluster.local_id
        peers = [member for member in members or self._cluster.members() if member.id != own_id]
        responses: list[HashKv | BaseException] = await asyncio.gather(
            *(self._ask(peer, revision) for peer in peers), return_exceptions=True
        )
        replies: list[tuple[Member, HashKv | Exception]] = []
        for peer, response_hash in zip(peers, responses, strict=True):
            if isinstance(response_hash, BaseException) and not isinstance(response_hash, Exception):
                raise response_hash
            if isinstance(response_hash, Exception):
                fields = {
                    "requested-revision": revision,
                    "remote-peer-id": format_id(peer.id),
                    "error": str(response_hash),
                }
                log.warning("failed hash kv request", extra=fields)
            replies.append((peer, response_hash))
        return replies

    def _raise(self, member_id: int) -> None:
        log.error("found data inconsistency; raising the CORRUPT alarm", extra={"member-id": format_id(member_id)})

        def done(result: object) -> None:
            if isinstance(result, RequestError):
                log.warning("failed to raise the CORRUPT alarm", extra={"error": result.text})

        self._proposals.raise_alarm(CORRUPT, member_id, done)


def minority(hashes: list[tuple[int, int]], member_count: int) -> list[int]:
    """The members whose hash differs from that of a quorum, from the (member id, hash) pairs that are known.

    0 means all members: the hashes differ, and no quorum agrees. Source: etcd checkPeerHashes (3.6).
    """
    by_hash: dict[int, list[int]] = {}
    for member_id, member_hash in hashes:
        by_hash.setdefault(member_hash, []).append(member_id)
    if len(by_hash) == 1:
        return []
    for members in by_hash.values():
        if len(members) >= member_count // 2 + 1:
            return [member_id for member_id, _ in hashes if member_id not in members]
    return [0]


def _suspect(own_id: int, before: HashResult, after: HashResult, responses: list[tuple[Member, HashKv]]) -> int | None:
    """The id of the member whose data is corrupt, or None.

    `before` and `after` are the leader's own hashes from before and after it asked the peers.
    """
    same_place = (before.revision, before.compact_revision) == (after.revision, after.compact_revision)
    if same_place and before.hash != after.hash:
        log.warning("found hash mismatch", extra={"hash-1": before.hash, "hash-2": after.hash})
        return own_id
    for peer, response in responses:
        fields = {"follower-peer-id": format_id(peer.id), "leader-revision": after.current_revision}
        if response.current_revision > after.current_revision:
            message = "revision from follower must be less than or equal to leader's"
        elif response.compact_revision > after.compact_revision:
            message = "compact revision from follower must be less than or equal to leader's"
        elif response.compact_revision == before.compact_revision and response.hash != before.hash:
            message = "same compact revision then hashes must match"
        else:
            continue
        log.warning(message, extra={**fields, "leader-hash": before.hash, "follower-hash": response.hash})
        return peer.id
    return None
