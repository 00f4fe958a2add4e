"""The order of lease checkpoints and renewals in the log."""

from __future__ import annotations

import itertools
import time
from pathlib import Path

from balsad.server.core.maintenance.lease_checkpoints import CHECKPOINT_INTERVAL_S
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clusters.server_kit import in_loop, running


def test_no_checkpoint_follows_the_clear_of_a_renewal(tmp_path: Path) -> None:
    """The next leader would use that checkpoint, and expire the lease before its renewed TTL has passed."""

    async def scenario() -> None:
        async with running(tmp_path, enable_lease_checkpoint=True) as harness:
            member = harness.member
            checkpoints = member.service.lease_checkpoints
            results = []
            member.proposals.propose("lease_grant", rpc.LeaseGrantRequest(ID=5, TTL=10**9), results.append)
            await harness.until(lambda: results, "the grant")
            lease = member.lessor.lookup(5)
            due_times = itertools.count(time.monotonic() + CHECKPOINT_INTERVAL_S, CHECKPOINT_INTERVAL_S + 1)

            def is_checkpointed() -> bool:
                checkpoints.check(next(due_times))
                return lease.remaining_ttl_s > 0

            await harness.until(is_checkpointed, "a checkpoint")

            checkpoints.clear(5, results.append)
            checkpoints.check(next(due_times))
            await harness.until(lambda: len(results) == 2 and not member.driver.waiting, "the clear")

            assert (results[1], lease.remaining_ttl_s) == (None, 0)
            await harness.until(is_checkpointed, "a checkpoint after the renewal")

    in_loop(scenario())


def test_no_checkpoint_follows_a_clear_that_timed_out_and_is_applied_later(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path, enable_lease_checkpoint=True) as harness:
            member, results = harness.member, []
            checkpoints = member.service.lease_checkpoints
            member.proposals.propose("lease_grant", rpc.LeaseGrantRequest(ID=5, TTL=10**9), results.append)
            await harness.until(lambda: results, "the grant")
            member.driver.node.hold_applying(True)
            checkpoints.clear(5, results.append)
            member.driver.drain()
            harness.clock.now += CHECKPOINT_INTERVAL_S + 1
            member.driver.tick()
            assert results[1] is not None

            checkpoints.check(harness.clock.now)

            assert not member.driver.waiting
            member.driver.node.hold_applying(False)
            await harness.until(lambda: member.applier.applied_index == member.driver.node.committed, "the clear")
            harness.clock.now += CHECKPOINT_INTERVAL_S + 1
            await harness.until(
                lambda: member.lessor.lookup(5).remaining_ttl_s, "a checkpoint once the clear is applied"
            )

    in_loop(scenario())
