"""What a member leaves behind when it is stopped in order."""

import base64
import json
import socket
from contextlib import ExitStack

import pytest

from balsad.client.sync import Client
from balsad.server.proto import v3election_pb2, v3lock_pb2
from tests.kit.clusters.clusters import cluster
from tests.kit.fakes import wire
from tests.kit.processes.servers import balsad, start
from tests.kit.programs.tweaked_member import tweaked
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.slow


def grpc_call(path, request):
    return (
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
        + wire.settings()
        + wire.frame(1, 4, 1, wire.stateless_block(wire.request_fields(path)))
        + wire.frame(0, 1, 1, wire.message(request.SerializeToString()))
    )


def gateway_call(lease):
    body = json.dumps({"name": base64.b64encode(b"job").decode(), "lease": lease}).encode()
    return b"POST /v3/lock/lock HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)


def stop_with_waiters(member):
    """Returns the key of the lock's holder."""
    with Client([member.client_url], timeout=120) as client, ExitStack() as stack:
        holder, *leases = (client.lease.grant(600).ID for _ in range(4))
        client.kv.put("job/holder", "", lease=holder)
        for call in (
            grpc_call("/v3lockpb.Lock/Lock", v3lock_pb2.LockRequest(name=b"job", lease=leases[0])),
            grpc_call("/v3electionpb.Election/Campaign", v3election_pb2.CampaignRequest(name=b"job", lease=leases[1])),
            gateway_call(leases[2]),
        ):
            stack.enter_context(socket.create_connection(("127.0.0.1", member.client_port.number))).sendall(call)
        wait_until(lambda: len(client.get_prefix("job/")) == 4, "three waiters")
        member.stop()
    return b"job/holder"


def queue_at(member):
    with Client([member.client_url], timeout=120) as client:
        return list(client.get_prefix("job/"))


def test_waiters_leave_their_queues_when_the_only_member_stops(tmp_path):
    with start(balsad(), tmp_path / "data") as member:
        holder = stop_with_waiters(member)
    with start(balsad(), tmp_path / "data", like=member) as member:
        assert queue_at(member) == [holder]


@pytest.mark.long
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_waiters_leave_their_queues_when_a_member_of_a_cluster_stops(tmp_path, role):
    with cluster(tmp_path, dict.fromkeys("abc", balsad())) as members:
        leader = members.leader()
        follower, other = sorted(set("abc") - {leader})

        holder = stop_with_waiters(members.members[leader if role == "leader" else follower])

        assert queue_at(members.members[other]) == [holder]


def test_a_start_purges_the_snapshots_of_a_short_run(tmp_path):
    def snapshots():
        return len(list((tmp_path / "data/member/snap").glob("*.snap")))

    with start(balsad(), tmp_path / "data", "--snapshot-count=1", "--max-snapshots=0") as member:
        wait_until(lambda: member.http("POST", "/v3/kv/put", b'{"key": "YQ=="}') and snapshots() > 3, "snapshots")

    never_again = tweaked("balsad.server.core.member", PURGE_INTERVAL_S=1e6)
    with start(never_again, tmp_path / "data", "--max-snapshots=2", like=member):
        wait_until(lambda: snapshots() == 2, "the purge")
