"""The comparison of histories counts as done only when hashes were compared."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from balsad.server.core.maintenance.histories import HistoryCheck
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clusters.server_kit import in_loop, still


@pytest.mark.parametrize("failures", [1, 8])
def test_the_comparison_outlasts_failures_and_a_compaction(tmp_path: Path, failures: int) -> None:
    async def scenario() -> None:
        async with still(tmp_path) as feed:
            store, asked, compared = feed.member.store, [], []
            leader = SimpleNamespace(id=7, name="leader", is_learner=False)
            cluster = SimpleNamespace(members=lambda: [leader])
            booted = SimpleNamespace(member_id=1, is_new=True, cluster=cluster, backend=feed.member.booted.backend)

            async def ask(peer, revision):
                asked.append(revision)
                if len(asked) <= failures:
                    feed.apply("put", rpc.PutRequest(key=b"k"))
                    store.compact(store.current_revision)
                compared.append(store.hash_by_revision(revision))
                return compared[-1]

            feed.apply("put", rpc.PutRequest(key=b"k"))
            check = HistoryCheck(booted, store, SimpleNamespace(leader=7), ask)
            for _ in range(100):
                if check.is_due():
                    await check.compare()

            assert [result.revision for result in compared] == [store.current_revision]

    in_loop(scenario())
