"""The Lock and Election services respond alike on balsad and real etcd."""

from __future__ import annotations

import json
import queue
import socket
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
import pytest

from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.proto import v3election_pb2 as election
from balsad.server.proto import v3lock_pb2 as lock
from tests.kit.clients.v3 import V3, connect
from tests.kit.processes.servers import Member, balsad, fetch, program, start, subjects
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.real

KINDS: dict[str, tuple[Any, Any]] = {
    "Lock": (lock.LockRequest, lock.LockResponse),
    "Unlock": (lock.UnlockRequest, lock.UnlockResponse),
    "Campaign": (election.CampaignRequest, election.CampaignResponse),
    "Proclaim": (election.ProclaimRequest, election.ProclaimResponse),
    "Leader": (election.LeaderRequest, election.LeaderResponse),
    "Resign": (election.ResignRequest, election.ResignResponse),
}


@pytest.fixture(params=subjects())
def member(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Member]:
    with start(program(request.param), tmp_path / "data") as member:
        yield member


@pytest.fixture
def v3(member: Member) -> Iterator[V3]:
    with connect(member.address) as client:
        yield client


def call(v3: V3, method: str, /, timeout: float = TIMEOUT_S, metadata: Any = None, **fields: Any) -> Any:
    request, response = KINDS[method]
    service = "v3lockpb.Lock" if method in ("Lock", "Unlock") else "v3electionpb.Election"
    stub = v3.channel.unary_unary(
        f"/{service}/{method}", request_serializer=request.SerializeToString, response_deserializer=response.FromString
    )
    return stub(request(**fields), timeout=timeout, metadata=metadata)


def refusal(ask: Callable[[], Any]) -> tuple[grpc.StatusCode, str]:
    with pytest.raises(grpc.RpcError) as caught:
        ask()
    error: Any = caught.value
    return error.code(), error.details()


def test_a_lock_passes_to_the_next_waiter(v3: V3) -> None:
    v3.lease_grant(0x11, 100)
    v3.lease_grant(0x22, 100)
    first = call(v3, "Lock", name=b"l", lease=0x11)
    assert first.key == b"l/11"
    assert call(v3, "Lock", name=b"l", lease=0x11).key == b"l/11"  # it holds it already
    with ThreadPoolExecutor(1) as pool:
        second: Future[Any] = pool.submit(call, v3, "Lock", name=b"l", lease=0x22)
        wait_until(lambda: v3.range(b"l/22").count, "the second client waits")
        time.sleep(0.3)
        assert not second.done()
        assert call(v3, "Unlock", key=first.key).header.revision == 4
        response = second.result(120)
    assert (response.key, response.header.revision) == (b"l/22", 4)


def test_a_cancelled_waiter_leaves_no_key(member: Member, v3: V3) -> None:
    v3.lease_grant(0x11, 100)
    v3.lease_grant(0x22, 100)
    call(v3, "Lock", name=b"l", lease=0x11)
    code, details = refusal(lambda: call(v3, "Lock", timeout=0.5, name=b"l", lease=0x22))
    # The deadline expires at the client, or at the member, which ends the call with UNKNOWN. Recent etcd may also
    # reset the stream.
    if code != grpc.StatusCode.DEADLINE_EXCEEDED and (
        member.program.name == "balsad" or code != grpc.StatusCode.CANCELLED
    ):
        assert (code, details) == (grpc.StatusCode.UNKNOWN, "context deadline exceeded")
    wait_until(lambda: v3.range(b"l/", range_end=b"l0").count <= 1)


@pytest.mark.parametrize("method", ["Lock", "Campaign"])
@pytest.mark.parametrize("lease", [0, 0x11], ids=["data", "nested name"])
def test_every_older_key_below_the_name_is_waited_for(v3: V3, method: str, lease: int) -> None:
    v3.lease_grant(0x11, 100)
    v3.lease_grant(0x22, 100)
    v3.put(b"db/users/11", b"first", lease=lease)
    with ThreadPoolExecutor(1) as pool:
        waiter = pool.submit(call, v3, method, timeout=120, name=b"db", lease=0x22)
        wait_until(lambda: v3.range(b"db/22").count, "the client waits")
        codec = election.LeaderRequest.SerializeToString, election.LeaderResponse.FromString
        stub = v3.channel.unary_stream("/v3electionpb.Election/Observe", *codec)
        observe = stub(election.LeaderRequest(name=b"db"), timeout=120)
        assert next(observe).kv.key == call(v3, "Leader", name=b"db").kv.key == b"db/users/11"
        assert not waiter.done()
        v3.delete(b"db/users/11")
        waiter.result()
        assert next(observe).kv.key == b"db/22"
        observe.cancel()


def test_a_negative_lease_keeps_its_sign_in_the_key(v3: V3) -> None:
    v3.lease_grant(-5, 100)
    assert call(v3, "Lock", name=b"l", lease=-5).key == b"l/-5"
    assert call(v3, "Campaign", name=b"e", lease=-5).leader.key == b"e/-5"


@pytest.mark.parametrize("path", ["/v3/lock/lock", "/v3/election/campaign"])
def test_an_http_client_that_has_left_is_not_granted_the_lock(member: Member, v3: V3, path: str) -> None:
    v3.lease_grant(0x11, 100)
    v3.lease_grant(0x22, 100)
    call(v3, "Lock", name=b"l", lease=0x11)
    body = json.dumps({"name": "bA==", "lease": 0x22})
    with socket.create_connection(("127.0.0.1", member.client_port.number)) as client:
        client.sendall(f"POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        wait_until(lambda: v3.range(b"l/22").count, "the client waits")
    v3.status()  # by now the member has seen the end of the connection
    call(v3, "Unlock", key=b"l/11")
    wait_until(lambda: not v3.range(b"l/22").count, "the queue is empty")


def test_a_candidate_whose_lease_has_ended_is_not_elected(tmp_path: Path) -> None:
    with start(balsad(), tmp_path / "data") as member, connect(member.address) as v3, ThreadPoolExecutor(1) as pool:
        v3.lease_grant(0x11, 100)
        v3.lease_grant(0x22, 100)
        leader = call(v3, "Campaign", name=b"e", lease=0x11).leader
        second: Future[Any] = pool.submit(call, v3, "Campaign", timeout=120, name=b"e", lease=0x22)
        wait_until(lambda: v3.range(b"e/22").count, "the second candidate waits")
        v3.lease_revoke(0x22)
        call(v3, "Resign", leader=leader)
        assert refusal(second.result) == (grpc.StatusCode.UNKNOWN, "mutex: session is expired")


def test_a_lock_without_a_lease_gets_a_60_second_lease(v3: V3) -> None:
    key = call(v3, "Lock", name=b"l").key
    lease = int(key.removeprefix(b"l/"), 16)
    assert v3.leases() == [lease]
    response = v3.lease_keys(lease)
    assert response.grantedTTL == 60
    assert list(response.keys) == [key]


def test_an_unknown_lease_is_refused(v3: V3) -> None:
    assert refusal(lambda: call(v3, "Lock", name=b"l", lease=0x99)) == (
        grpc.StatusCode.UNKNOWN,
        "etcdserver: requested lease not found",
    )
    assert refusal(lambda: call(v3, "Campaign", name=b"e", lease=0x99))[0] == grpc.StatusCode.UNKNOWN


def test_an_election_from_beginning_to_end(v3: V3) -> None:
    for lease in (0x11, 0x22):
        v3.lease_grant(lease, 100)
    assert refusal(lambda: call(v3, "Leader", name=b"e")) == (grpc.StatusCode.UNKNOWN, "election: no leader")
    observed: queue.Queue[bytes] = queue.Queue()
    watching = threading.Thread(target=_observe, args=(v3, b"e", observed), daemon=True)
    watching.start()
    first = call(v3, "Campaign", name=b"e", lease=0x11, value=b"one").leader
    assert (first.name, first.key, first.rev, first.lease) == (b"e", b"e/11", 2, 0x11)
    assert observed.get(timeout=120) == b"one"
    assert call(v3, "Leader", name=b"e").kv.value == b"one"
    call(v3, "Proclaim", leader=first, value=b"more")
    assert observed.get(timeout=120) == b"more"
    with ThreadPoolExecutor(1) as pool:
        second: Future[Any] = pool.submit(call, v3, "Campaign", name=b"e", lease=0x22, value=b"two")
        time.sleep(0.3)
        assert not second.done()
        call(v3, "Resign", leader=first)
        assert second.result(120).leader.key == b"e/22"
    assert observed.get(timeout=120) == b"two"
    assert call(v3, "Leader", name=b"e").kv.value == b"two"
    assert refusal(lambda: call(v3, "Proclaim", leader=first, value=b"late")) == (
        grpc.StatusCode.UNKNOWN,
        "election: not leader",
    )
    again = call(v3, "Campaign", name=b"e", lease=0x22, value=b"two again").leader
    assert again.key == b"e/22"
    assert observed.get(timeout=120) == b"two again"


def _observe(v3: V3, name: bytes, values: queue.Queue[bytes]) -> None:
    stub = v3.channel.unary_stream(
        "/v3electionpb.Election/Observe",
        request_serializer=election.LeaderRequest.SerializeToString,
        response_deserializer=election.LeaderResponse.FromString,
    )
    try:
        for response in stub(election.LeaderRequest(name=name), timeout=60):
            values.put(response.kv.value)
    except grpc.RpcError:
        pass


def test_a_leader_key_must_be_given(v3: V3) -> None:
    expected = (grpc.StatusCode.UNKNOWN, '"leader" field must be provided')
    assert refusal(lambda: call(v3, "Proclaim", value=b"x")) == expected
    assert refusal(lambda: call(v3, "Resign")) == expected


def test_the_services_use_the_permissions_of_the_caller(v3: V3) -> None:
    """A lock does not let a caller write a key that it has no permission to put."""
    for name in ("root", "u"):
        v3.call("Auth/UserAdd", rpc.AuthUserAddRequest(name=name, password="p"), rpc.AuthUserAddResponse)
    grant = rpc.AuthUserGrantRoleRequest(user="root", role="root")
    v3.call("Auth/UserGrantRole", grant, rpc.AuthUserGrantRoleResponse)
    v3.call("Auth/RoleAdd", rpc.AuthRoleAddRequest(name="r"), rpc.AuthRoleAddResponse)
    permission = {"permType": 2, "key": b"mine/", "range_end": b"mine0"}
    give = rpc.AuthRoleGrantPermissionRequest(name="r", perm=permission)
    v3.call("Auth/RoleGrantPermission", give, rpc.AuthRoleGrantPermissionResponse)
    v3.call("Auth/UserGrantRole", rpc.AuthUserGrantRoleRequest(user="u", role="r"), rpc.AuthUserGrantRoleResponse)
    v3.call("Auth/AuthEnable", rpc.AuthEnableRequest(), rpc.AuthEnableResponse)
    login = rpc.AuthenticateRequest(name="u", password="p")
    token = v3.call("Auth/Authenticate", login, rpc.AuthenticateResponse).token

    assert call(v3, "Lock", name=b"mine", metadata=(("token", token),)).key.startswith(b"mine/")
    denied = refusal(lambda: call(v3, "Lock", name=b"others", metadata=(("token", token),)))
    assert denied == (grpc.StatusCode.UNKNOWN, "etcdserver: permission denied")
    assert refusal(lambda: call(v3, "Lock", name=b"mine"))[1] == "etcdserver: user name is empty"


def test_concurrency_services_through_the_gateway(member: Member) -> None:
    def post(path: str, **fields: Any) -> Any:
        return json.loads(fetch(member.client_url + path, "POST", json.dumps(fields).encode())[1])

    locked = post("/v3/lock/lock", name="bA==")
    assert "revision" in locked["header"] and locked["key"]
    assert "header" in post("/v3/lock/unlock", key=locked["key"])
    leader = post("/v3/election/campaign", name="ZQ==", value="dg==")["leader"]
    assert post("/v3/election/leader", name="ZQ==")["kv"]["value"] == "dg=="
    assert "header" in post("/v3/election/proclaim", leader=leader, value="dw==")
    assert "header" in post("/v3/election/resign", leader=leader)
    assert post("/v3/election/leader", name="ZQ==")["message"] == "election: no leader"
