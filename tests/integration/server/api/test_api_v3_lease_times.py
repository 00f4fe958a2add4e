"""Only a member that has confirmed its leadership reports a lease's remaining TTL."""

from __future__ import annotations

from pathlib import Path

from balsad.server.api.v3.interceptor import Interceptor
from balsad.server.api.v3.lease import LeaseApi
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clusters.server_kit import in_loop, new_call, running


def test_a_leader_that_is_handing_over_confirms_its_leadership(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            service = harness.member.service
            service.parts.lessor.grant(5, ttl_s=100, now=service.parts.env.clock.monotonic())
            api = LeaseApi(service, Interceptor(service))
            awake, slept = new_call(), new_call()
            api.time_to_live(awake.given, rpc.LeaseTimeToLiveRequest(ID=5))
            assert awake.status is not None

            harness.member.driver.node.raft.lead_transferee = 2
            api.time_to_live(slept.given, rpc.LeaseTimeToLiveRequest(ID=5))
            assert slept.status is None
            await harness.until(lambda: slept.status is not None, "the answer")

            for call in (awake, slept):
                response = rpc.LeaseTimeToLiveResponse.FromString(call.messages[0])
                assert (response.ID, response.grantedTTL) == (5, 100)

    in_loop(scenario())
