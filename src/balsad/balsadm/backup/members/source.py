"""The cluster as the source of a full backup: the choice of a member, its snapshot, and another member's hash."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from balsad.balsadm.backup.formats.anchor import Anchor, Position
from balsad.balsadm.backup.formats.live_hash import LiveHash
from balsad.balsadm.backup.formats.manifest import SavedMember
from balsad.balsadm.backup.formats.snapshot_digest import SnapshotDigest
from balsad.balsadm.backup.members.continuity import has_diverged
from balsad.balsadm.backup.members.member import read_log_position
from balsad.balsadm.backup.members.v2_reading import V2Reader, V2Reading, is_v2_behind
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cluster.members import (
    MemberStatus,
    alarms,
    foreign_member_error,
    probe_cluster,
    run_concurrently,
    single_endpoint,
)
from balsad.client.client import Client
from balsad.client.loops import SmallLoop, sleep
from balsad.errors import RequestError

if TYPE_CHECKING:
    from ssl import SSLContext


_BLOCK_BYTES: Final = 1 << 20
_CATCH_UP_S: Final = 2.0
_VOTERS_MIN: Final = 3
"""Fewer members cannot outvote one."""
_FAR_BEHIND_REVISIONS: Final = 1000
_PAUSE_S: Final = 0.1
_HASH_S: Final = 120.0
_HASH_BYTES_PER_S: Final = 20 << 20
"""A member must read its whole database for a hash; a slow disk does this much."""


def majority_of(hashes: Sequence[LiveHash], voters: int) -> list[LiveHash]:
    """The equal hashes of more than half of the voting members; empty if there are none."""
    for candidate in hashes:
        equal = [other for other in hashes if (other.hash, other.compacted) == (candidate.hash, candidate.compacted)]
        if 2 * len(equal) > voters:
            return equal
    return []


class SourceMember:
    """A cluster that is backed up. All calls raise Problem, or RequestError for what etcd itself refuses."""

    def __init__(
        self,
        client: Client,
        loop: SmallLoop,
        timeout_s: float,
        tls: SSLContext | None = None,
        v2: V2Reader | None = None,
    ) -> None:
        self._client = client
        self._loop = loop
        self._timeout_s = timeout_s
        self._tls = tls
        self._v2 = v2 or V2Reader(tls)
        self._seen: list[MemberStatus] = []
        """The members as they were last probed."""
        self._alarms: dict[int, str] = {}
        self.newest = 0
        """The highest revision that any member had when one was chosen."""
        self.outvoted: set[str] = set()
        """The members whose data differs from that of the majority."""

    def choose(self, wanted: str = "") -> MemberStatus:
        """The member `wanted`, else a follower that is not behind: the leader is busier."""
        self._seen = self._loop.run(probe_cluster(self._client, self._timeout_s))
        self._alarms = self._loop.run(alarms(self._client))
        self._outvote_by_revision()
        reachable = [member for member in self._seen if member.is_alive and member.name not in self.outvoted]
        self.newest = max((member.revision for member in reachable), default=0)
        if wanted:
            chosen = self._named_member(wanted)
        elif reachable:
            chosen = min(reachable, key=self._rank)
        else:
            raise Problem("nobody-answers", reason=self._seen[0].error if self._seen else "-")
        self._loop.run(self._catch_up(chosen))
        return chosen

    def _named_member(self, wanted: str) -> MemberStatus:
        """Find a member by its name, ID or endpoint. Raises Problem unless it responds as part of this cluster."""
        named = [member for member in self._seen if wanted in (member.name, f"{member.member.ID:x}", member.endpoint)]
        if not named:
            known = ", ".join(member.name for member in self._seen)
            raise Problem("no-such-member", code=USAGE, name=wanted, known=known)
        chosen = named[0]
        if chosen.status is None:
            raise Problem("member-silent", name=chosen.name, reason=chosen.error)
        if not chosen.is_alive:
            raise foreign_member_error(chosen)
        return chosen

    @property
    def _voters(self) -> list[MemberStatus]:
        """The voting members that respond, and have not been outvoted."""
        return [
            member
            for member in self._seen
            if member.is_alive and member.role != "learner" and member.name not in self.outvoted
        ]

    @property
    def _voter_count(self) -> int:
        """The number of all voting members, including those that are down."""
        return sum(not member.member.isLearner for member in self._seen)

    def _outvote_by_revision(self) -> None:
        """Add to `outvoted` the members whose revision is ahead of the cluster's.

        A member is corrupt if it had a revision that the majority lacks even after a later linearizable read.
        """
        voters = self._voters
        if len(voters) < _VOTERS_MIN or len({voter.revision for voter in voters}) == 1:
            return
        positions = list(filter(None, self._loop.run(run_concurrently(self._client, map(self._position_of, voters)))))
        for voter in voters:
            if 2 * sum(position.revision < voter.revision for position in positions) > self._voter_count:
                self.outvoted.add(voter.name)

    def _rank(self, member: MemberStatus) -> tuple[bool, bool, bool, int]:
        """The sort key of `choose`: the member with the lowest one supplies the snapshot."""
        is_corrupt = self._alarms.get(member.member.ID) == "CORRUPT"
        is_far_behind = self.newest - member.revision > _FAR_BEHIND_REVISIONS
        return (
            is_corrupt,
            member.role == "learner" or is_far_behind,
            member.role == "leader",
            self.newest - member.revision,
        )

    async def _catch_up(self, chosen: MemberStatus) -> None:
        """Wait briefly until the chosen member has the newest revision. One that stays behind has a fault."""
        until = self._loop.time() + _CATCH_UP_S
        async with single_endpoint(self._client, chosen.endpoint) as client:
            while chosen.revision < self.newest and self._loop.time() < until:
                await sleep(self._loop, _PAUSE_S)
                chosen.status = await client.maintenance.status(timeout=self._timeout_s)

    def saved_member(self, chosen: MemberStatus, revision: int) -> SavedMember:
        """The member, as the manifest names it."""
        assert chosen.status is not None
        return SavedMember(
            name=chosen.name,
            id=f"{chosen.member.ID:x}",
            version=chosen.status.version,
            leader=chosen.role == "leader",
            behind=max(0, self.newest - revision),
            alarms=tuple(alarm for member, alarm in self._alarms.items() if member == chosen.member.ID),
        )

    def position(self) -> Position | None:
        """The cluster's ID, revision, term and index by a linearizable read; None without a quorum."""
        for voter in sorted(self._voters, key=lambda member: member.role != "leader"):
            if position := self._loop.run(self._position_of(voter)):
                return position
        return None

    async def _position_of(self, voter: MemberStatus) -> Position | None:
        if voter.status and voter.status.leader:
            with suppress(RequestError):
                async with single_endpoint(self._client, voter.endpoint) as client:
                    return await read_log_position(client, self._timeout_s)
        return None

    def has_diverged(self, cluster_id: str, anchor: Anchor) -> bool:
        """Whether the cluster provably left the history of an anchor. False if it does not respond."""
        with suppress(RequestError):
            return self._loop.run(has_diverged(self._client, cluster_id, anchor, self._timeout_s))
        return False

    def read_v2(self, member: str) -> V2Reading | None:
        """See `V2Reader.read`. This member is asked first. Raises V2UnreadableError, too."""

        def running(seen: Sequence[MemberStatus] = ()) -> list[MemberStatus]:
            seen = seen or self._loop.run(probe_cluster(self._client, self._timeout_s))
            alive = (status for status in seen if status.is_alive and status.name not in self.outvoted)
            return sorted(alive, key=lambda status: status.name != member)

        return self._v2.read(running(self._seen), running)

    def is_v2_behind(self, index: int) -> bool:
        """Whether the members that `choose` has seen are behind a stored index of the v2 API."""
        return is_v2_behind([member.endpoint for member in self._seen if member.is_alive], self._tls, index)

    def save(self, chosen: MemberStatus, path: str, receive: Callable[[bytes], object] = len) -> str:
        """Write the member's snapshot to `path`; returns the SHA-256 of the whole file. Raises OSError, too.

        `receive` gets each piece as well.
        """
        digest = SnapshotDigest()
        with open(path, "wb") as file, ThreadPoolExecutor(1) as thread:
            storing: Future[None] | None = None

            def store(block: bytes) -> None:
                file.write(block)
                digest.update(block)

            def take(block: bytes) -> None:
                """A block is written and hashed while the next one arrives: both release the interpreter lock."""
                nonlocal storing
                if storing is not None:
                    storing.result()
                storing = thread.submit(store, block)
                receive(block)

            self._loop.run(self._download(chosen, take))
            assert storing is not None
            storing.result()
        if not digest.ends_with_checksum:
            raise Problem("snapshot-torn", member=chosen.name)
        return digest.hexdigest()

    async def _download(self, chosen: MemberStatus, take: Callable[[bytes], None]) -> None:
        """Stream the member's snapshot, and pass it to `take` in blocks of about _BLOCK_BYTES."""
        pieces: list[bytes] = []
        size = 0
        async with single_endpoint(self._client, chosen.endpoint) as client:
            # The stream has no time limit, so it would wait for ever for a member that has gone since it was chosen.
            await client.maintenance.status(timeout=self._timeout_s)
            async for response in client.maintenance.snapshot():
                pieces.append(response.blob)
                if (size := size + len(response.blob)) >= _BLOCK_BYTES:
                    take(b"".join(pieces))
                    pieces, size = [], 0
        take(b"".join(pieces))

    def hash_of_another(self, name: str, revision: int) -> LiveHash | None:
        """The hash of a member that is not `name`, a follower if there is one; of itself where it is alone."""
        if not self._seen:
            self._seen = self._loop.run(probe_cluster(self._client, self._timeout_s))
        for other in sorted(self._voters, key=lambda member: (member.name == name, member.role == "leader")):
            if live := self._loop.run(self._hash_of(other, revision)):
                return live
        return None

    def vote(self, known: Sequence[LiveHash], revision: int) -> list[LiveHash]:
        """Ask the members whose hash is not `known`, and update `outvoted`. Returns the hashes of the majority."""
        if len(self._voters) < _VOTERS_MIN:
            return []
        names = {live.member for live in known}
        requests = [self._hash_of(voter, revision) for voter in self._voters if voter.name not in names]
        hashes = [*known, *filter(None, self._loop.run(run_concurrently(self._client, requests)))]
        majority = majority_of(hashes, self._voter_count)
        for live in hashes:
            if majority and live.compacted == majority[0].compacted and live not in majority:
                self.outvoted.add(live.member)
        return majority

    async def _hash_of(self, member: MemberStatus, revision: int) -> LiveHash | None:
        """None if the revision was compacted meanwhile, the member has not reached it, or the member is down."""
        timeout_s = _HASH_S + (member.status.dbSize if member.status else 0) / _HASH_BYTES_PER_S
        with suppress(RequestError):
            async with single_endpoint(self._client, member.endpoint) as client:
                live = await client.maintenance.hash_kv(revision, timeout=timeout_s)
            return LiveHash(member.name, live.hash, live.compact_revision)
        return None
