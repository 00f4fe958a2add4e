"""Corruption checks: identifying the corrupt member when hashes differ."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest

from balsad.server.core.maintenance.corruption import AskHash, CorruptionChecks, HashKv, minority
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.store import Store
from tests.kit.checkers.mvcc_model import Delete, apply, put
from tests.kit.fakes.memory_backend import MemoryBackend


@pytest.mark.parametrize(
    ("hashes", "count", "wrong"),
    [
        ([(1, 7), (2, 7), (3, 7)], 3, []),
        ([(1, 7), (2, 7), (3, 8)], 3, [3]),
        ([(1, 7), (2, 8), (3, 8)], 3, [1]),
        ([(1, 7), (2, 8)], 2, [0]),
        ([(1, 7), (2, 8), (3, 9)], 3, [0]),
        ([(1, 7), (2, 8)], 3, [0]),  # the third did not tell: two of three do not agree
        ([(1, 7), (2, 7), (3, 7), (4, 8), (5, 9)], 5, [4, 5]),
        ([(1, 7), (2, 7), (3, 8), (4, 8)], 4, [0]),
        ([(1, 7)], 3, []),
    ],
)
def test_a_member_that_disagrees_with_the_quorum_is_corrupt(
    hashes: list[tuple[int, int]], count: int, wrong: list[int]
) -> None:
    """etcd checkPeerHashes of 3.6."""
    assert minority(hashes, count) == wrong


def alarms_raised(store: Store, ask: AskHash, checks: int = 1) -> int:
    """The number of alarms that a leader with this store raises about its one peer."""
    proposals = Mock(linearize=lambda done: done(None))
    cluster = Mock(local_id=1, members=lambda: [Mock(id=2)])
    checker = CorruptionChecks(proposals, Mock(is_leader=True), cluster, store, ask)
    for _ in range(checks):
        asyncio.run(checker.check_now())
    return proposals.raise_alarm.call_count


def open_store() -> Store:
    store = Store(MemoryBackend(), leases=NoLeases())
    store.restore()
    return store


def test_writes_during_a_long_hash_raise_no_alarm() -> None:
    store = open_store()
    for number in range(100):
        put(store, b"%d" % number, bytes(10_000))
    hashed = store.current_revision
    asked = []

    async def ask(member: object, revision: int) -> HashKv:
        asked.append((revision, store.current_revision))
        return HashKv(hash=store.hash_by_revision(revision).hash, current_revision=revision, compact_revision=-1)

    class Leader:
        @property
        def is_leader(self) -> bool:
            """The check asks this before it hashes."""
            asyncio.get_running_loop().call_soon(put, store, b"meanwhile")
            return True

    proposals = Mock(linearize=lambda done: done(None))
    cluster = Mock(local_id=1, members=lambda: [Mock(id=2)])
    asyncio.run(CorruptionChecks(proposals, Leader(), cluster, store, ask).check_now())

    assert (asked, proposals.raise_alarm.call_count) == ([(hashed, hashed + 1)], 0)


@pytest.mark.parametrize(("peer_hashes", "alarms"), [([7, 8, 9], 0), ([7, 8, 8], 1)])
def test_without_keys_a_differing_hash_counts_once_it_is_repeated(peer_hashes: list[int], alarms: int) -> None:
    store = open_store()
    put(store, b"a")
    apply(store, [Delete(b"a")])
    store.compact(3)
    hashes = iter(peer_hashes)

    async def ask(member: object, revision: int) -> HashKv:
        return HashKv(hash=next(hashes), current_revision=3, compact_revision=3)

    assert alarms_raised(store, ask, checks=3) == alarms


def test_a_peer_that_has_not_begun_the_compaction_of_the_last_delete_raises_no_alarm() -> None:
    leader, behind = open_store(), open_store()
    leader.hash_compactions = True
    for store, revisions in ((leader, (2, 3)), (behind, (2,))):
        put(store, b"a")
        apply(store, [Delete(b"a")])
        for revision in revisions:
            job = store.compact(revision)
            while not job.step():
                pass

    async def ask(member: object, revision: int) -> HashKv:
        found = behind.hash_by_revision(revision)
        return HashKv(hash=found.hash, current_revision=3, compact_revision=found.compact_revision)

    proposals, cluster = Mock(), Mock(local_id=1, members=lambda: [Mock(id=2)])
    asyncio.run(CorruptionChecks(proposals, Mock(is_leader=True), cluster, leader, ask).check_compactions())

    assert leader.hash_by_revision(3).hash != behind.hash_by_revision(3).hash
    assert proposals.raise_alarm.call_count == 0
