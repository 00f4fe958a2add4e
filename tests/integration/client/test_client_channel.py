"""Calls over real connections to a third-party gRPC server: retries, deadlines, tokens, endpoints.

Every test runs on SmallLoop and on asyncio.
"""

from __future__ import annotations

import asyncio
import socket
import threading
import time
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import pytest

from balsad.client import Client
from balsad.client.errors import CallTimeoutError, ClientClosedError, RpcError
from balsad.client.loops import SmallLoop, sleep
from balsad.client.messages import SnapshotResponse
from balsad.errors import (
    AuthFailedError,
    EmptyKeyError,
    LeaderChangedError,
    LeaseExistError,
    LeaseNotFoundError,
    NotSupportedForLearnerError,
    PermissionDeniedError,
    RequestError,
)
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.waiting import TIMEOUT_S

Handler = Callable[[bytes, grpc.ServicerContext], bytes]


class Server(grpc.GenericRpcHandler):
    """A gRPC server whose answers are the test's: `on[method]` takes the request's bytes."""

    def __init__(self) -> None:
        self.on: dict[str, Any] = {}
        self.metadata: list[dict[str, str]] = []
        self.calls: list[str] = []
        self.address = ""
        self._server: grpc.Server | None = None

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        name = handler_call_details.method.rsplit("/", 1)[-1]
        self.metadata.append({key: str(value) for key, value in handler_call_details.invocation_metadata})
        self.calls.append(name)
        handler = self.on.get(name)
        if handler is None:
            return None
        if name in ("Watch", "LeaseKeepAlive"):
            return grpc.stream_stream_rpc_method_handler(handler)
        if name == "Snapshot":
            return grpc.unary_stream_rpc_method_handler(handler)
        return grpc.unary_unary_rpc_method_handler(handler)

    def start(self, address: str = "127.0.0.1:0") -> str:
        # Each server by itself at its port, so that a stopped one is not answered for by another.
        self._server = grpc.server(ThreadPoolExecutor(8), options=[("grpc.so_reuseport", 0)])
        self._server.add_generic_rpc_handlers((self,))
        port = self._server.add_insecure_port(address)
        assert port, "the port is taken"
        self._server.start()
        self.address = f"127.0.0.1:{port}"
        return self.address

    def stop(self) -> None:
        if self._server is not None:
            self._server.stop(None).wait()
            self._server = None


@pytest.fixture
def server() -> Iterator[Server]:
    instance = Server()
    instance.start()
    yield instance
    instance.stop()


Run = Callable[[Callable[[Any], Coroutine[Any, Any, Any]]], Any]


@pytest.fixture(params=["small loop", "asyncio"])
def run(request: pytest.FixtureRequest) -> Run:
    """Runs a coroutine that is given the loop."""

    def on_small_loop(main: Callable[[Any], Coroutine[Any, Any, Any]]) -> Any:
        loop = SmallLoop()
        return loop.run(main(loop))

    def on_asyncio(main: Callable[[Any], Coroutine[Any, Any, Any]]) -> Any:
        async def wrapper() -> Any:
            return await main(asyncio.get_running_loop())

        return asyncio.run(wrapper())

    return on_small_loop if request.param == "small loop" else on_asyncio


def found(*values: bytes) -> Callable[[bytes, grpc.ServicerContext], bytes]:
    response = rpc.RangeResponse(count=len(values))
    for value in values:
        response.kvs.add(key=b"k", value=value)
    return lambda _request, _context: response.SerializeToString()


def refuse(context: grpc.ServicerContext, code: grpc.StatusCode, text: str) -> bytes:
    context.abort(code, text)
    raise AssertionError("not reached")


def test_a_call_and_its_metadata(server: Server, run: Run) -> None:
    server.on["Range"] = found(b"v")

    async def main(loop: Any) -> None:
        async with Client([server.address], loop=loop) as client:
            response = await client.kv.get("k", timeout=TIMEOUT_S)
        assert response.kvs[0].value == b"v"

    run(main)
    assert server.metadata[0]["client-api-version"] == "3.5"
    assert "token" not in server.metadata[0]


def test_many_calls_at_once(server: Server, run: Run) -> None:
    server.on["Range"] = lambda request, _context: rpc.RangeResponse(
        count=rpc.RangeRequest.FromString(request).limit
    ).SerializeToString()

    async def main(loop: Any) -> None:
        async with Client([server.address], loop=loop) as client:

            async def get_count(number: int) -> int:
                return (await client.kv.get("k", limit=number, timeout=TIMEOUT_S)).count

            tasks = [loop.create_task(get_count(number)) for number in range(100)]
            assert [await task for task in tasks] == list(range(100))

    run(main)


def test_a_large_request_and_a_large_answer(server: Server, run: Run) -> None:
    server.on["Range"] = lambda request, _context: rpc.RangeResponse(
        kvs=[{"value": rpc.RangeRequest.FromString(request).key * 3}]
    ).SerializeToString()
    big = bytes(range(256)) * 4096

    async def main(loop: Any) -> None:
        async with Client([server.address], loop=loop) as client:
            assert (await client.kv.get(big, timeout=TIMEOUT_S)).kvs[0].value == big * 3

    run(main)


def test_etcds_errors_have_classes_and_others_their_status(server: Server, run: Run) -> None:
    server.on["Put"] = lambda _r, context: refuse(
        context, grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: key is not provided"
    )
    server.on["DeleteRange"] = lambda _r, context: refuse(context, grpc.StatusCode.UNKNOWN, "boom \u00e9")

    async def main(loop: Any) -> None:
        async with Client([server.address], loop=loop) as client:
            with pytest.raises(EmptyKeyError):
                await client.kv.put("", timeout=TIMEOUT_S)
            with pytest.raises(RpcError, match="rpc error: code = Unknown desc = boom \u00e9") as raised:
                await client.kv.delete("k", timeout=TIMEOUT_S)
            assert raised.value.status == 2
            with pytest.raises(RpcError, match="code = Unimplemented"):
                await client.kv.compact(1, timeout=TIMEOUT_S)

    run(main)


def test_reads_are_retried_and_writes_are_not(server: Server, run: Run) -> None:
    def unavailable_at_first(request: bytes, context: grpc.ServicerContext) -> bytes:
        if len(server.calls) < 4:
            refuse(context, grpc.StatusCode.UNAVAILABLE, "etcdserver: leader changed")
        return found(b"v")(request, context)

    server.on["Range"] = unavailable_at_first
    server.on["Put"] = lambda _r, context: refuse(context, grpc.StatusCode.UNAVAILABLE, "etcdserver: leader changed")

    async def main(loop: Any) -> None:
        async with Client([server.address], loop=loop) as client:
            assert (await client.kv.get("k", timeout=TIMEOUT_S)).count == 1
            with pytest.raises(LeaderChangedError):
                await client.kv.put("k", timeout=TIMEOUT_S)
            assert server.calls.count("Put") == 1
            # Who says that it does no harm twice is heard.
            server.on["Put"] = unavailable_at_first
            server.calls.clear()
            await client.kv.put("k", timeout=TIMEOUT_S, retry=True)
            assert server.calls.count("Put") == 4

    run(main)


CHANGES: dict[str, Callable[[Client], Coroutine[Any, Any, Any]]] = {
    "Put": lambda client: client.kv.put("k"),
    "DeleteRange": lambda client: client.kv.delete("k"),
    "Txn": lambda client: client.replace("k", "old", "new"),
    "LeaseGrant": lambda client: client.lease.grant(5, retry=False),
    "LeaseRevoke": lambda client: client.lease.revoke(1, retry=False),
    "UserAdd": lambda client: client.auth.user_add("user", "password"),
    "MemberRemove": lambda client: client.cluster.remove(1),
    "MoveLeader": lambda client: client.maintenance.move_leader(1),
    "Alarm": lambda client: client.maintenance.disarm(1, 1),
}


@pytest.mark.parametrize("code", [grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.UNAVAILABLE])
def test_a_change_with_an_unknown_result_is_sent_once(server: Server, run: Run, code: grpc.StatusCode) -> None:
    server.on = dict.fromkeys(CHANGES, lambda _r, context: refuse(context, code, "context deadline exceeded"))

    async def main(loop: Any) -> None:
        async with Client([server.address], loop=loop, timeout=TIMEOUT_S) as client:
            for change in CHANGES.values():
                with pytest.raises((CallTimeoutError, RpcError)) as raised:
                    await change(client)
                assert getattr(raised.value, "was_sent", True)

    run(main)
    assert server.calls == list(CHANGES)


def lose_first_responses(server: Server) -> set[int]:
    """Serve leases. The first grant and revocation of each ID is applied, but ends with a timeout."""
    leases: set[int] = set()

    def grant(request: bytes, context: grpc.ServicerContext) -> bytes:
        lease_id = rpc.LeaseGrantRequest.FromString(request).ID
        if lease_id in leases:
            refuse(context, grpc.StatusCode.FAILED_PRECONDITION, "etcdserver: lease already exists")
        leases.add(lease_id)
        return refuse(context, grpc.StatusCode.UNAVAILABLE, "etcdserver: request timed out")

    def revoke(request: bytes, context: grpc.ServicerContext) -> bytes:
        lease_id = rpc.LeaseRevokeRequest.FromString(request).ID
        if lease_id not in leases:
            refuse(context, grpc.StatusCode.NOT_FOUND, "etcdserver: requested lease not found")
        leases.remove(lease_id)
        return refuse(context, grpc.StatusCode.DEADLINE_EXCEEDED, "context deadline exceeded")

    server.on["LeaseGrant"], server.on["LeaseRevoke"] = grant, revoke
    renewed = rpc.LeaseKeepAliveResponse(TTL=5).SerializeToString()
    server.on["LeaseKeepAlive"] = lambda requests, _c: (renewed for _ in requests)
    server.on["LeaseTimeToLive"] = lambda _r, _c: rpc.LeaseTimeToLiveResponse(TTL=-1).SerializeToString()
    return leases


def test_a_grant_and_a_revocation_whose_responses_are_lost_succeed_once(server: Server, run: Run) -> None:
    leases = lose_first_responses(server)

    async def main(loop: Any) -> None:
        async with Client([server.address], loop=loop, timeout=TIMEOUT_S) as client:
            granted = await client.lease.grant(5)
            assert (leases, granted.TTL) == ({granted.ID}, 5)
            await client.lease.revoke(granted.ID)
            assert leases == set()
            with pytest.raises(LeaseNotFoundError):
                await client.lease.revoke(granted.ID)

    run(main)


def test_a_lease_with_a_given_id_may_be_another_clients_so_its_result_stays_unknown(server: Server, run: Run) -> None:
    lose_first_responses(server)

    async def main(loop: Any) -> None:
        async with Client([server.address], loop=loop, timeout=TIMEOUT_S) as client:
            with pytest.raises(RequestError, match="request timed out"):
                await client.lease.grant(5, 7)
            with pytest.raises(CallTimeoutError):
                await client.lease.revoke(7)
            with pytest.raises(LeaseExistError):
                await client.lease.grant(5, 8, retry=True)

    run(main)
    assert server.calls.count("LeaseRevoke") == 1


def test_a_write_goes_to_the_member_that_has_a_leader(server: Server, run: Run) -> None:
    isolated = Server()
    isolated.start()
    isolated.on["Put"] = lambda _r, context: refuse(context, grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader")
    server.on["Put"] = lambda _r, _c: rpc.PutResponse().SerializeToString()

    async def main(loop: Any) -> None:
        async with Client([isolated.address, server.address], loop=loop) as client:
            while not isolated.calls:
                await client.kv.put("k", timeout=TIMEOUT_S)

    run(main)
    isolated.stop()
    assert isolated.metadata[0]["hasleader"] == "true"


def test_what_a_learner_refuses_goes_to_a_voter(server: Server, run: Run) -> None:
    """Writes too, since a learner executed none of them. With one endpoint there is no alternative."""
    learner = Server()
    learner.start()
    refused = "etcdserver: rpc not supported for learner"
    learner.on["Put"] = lambda _r, context: refuse(context, grpc.StatusCode.FAILED_PRECONDITION, refused)
    server.on["Put"] = lambda _r, _c: rpc.PutResponse().SerializeToString()

    async def main(loop: Any) -> None:
        async with Client([learner.address, server.address], loop=loop) as client:
            # Until the learner, whose connection may be the later one, had its turn.
            while not learner.calls:
                await client.kv.put("k", timeout=TIMEOUT_S)
        learner.calls.clear()  # It gets the request again for as long as the voter is not connected.
        async with Client([learner.address], loop=loop) as client:
            with pytest.raises(NotSupportedForLearnerError):
                await client.kv.put("k", timeout=10.0)

    run(main)
    learner.stop()
    assert server.calls
    assert learner.calls == ["Put"]


def test_a_late_answer(server: Server, run: Run) -> None:
    left: list[float] = []
    resume = threading.Event()

    def slow(request: bytes, context: grpc.ServicerContext) -> bytes:
        left.append(context.time_remaining())
        resume.wait(10)
        return found()(request, context)

    server.on["Range"] = slow

    async def main(loop: Any) -> None:
        async with Client([server.address], loop=loop) as client:
            # Both ends watch the clock: which of them says so first is chance, and makes no difference.
            with pytest.raises(CallTimeoutError):
                await client.kv.get("k", timeout=2.0)
            server.on["Range"] = found(b"v")
            assert (await client.kv.get("k", timeout=TIMEOUT_S)).count == 1

    run(main)
    resume.set()
    assert 0 < left[0] <= 2.1


def test_a_server_that_resets_at_the_deadline_did_not_answer_in_time(run: Run) -> None:
    """As grpc-go does; its frame may be read before the client's own timer fires."""
    asked, is_over, is_reset = threading.Event(), threading.Event(), threading.Event()
    listener = socket.create_server(("127.0.0.1", 0))

    def serve() -> None:
        peer, _address = listener.accept()
        with peer:
            peer.sendall(bytes((0, 0, 0, 4, 0, 0, 0, 0, 0)))  # SETTINGS
            data = b""
            while b"\x12\x04late" not in data:  # the range's end
                data += peer.recv(1 << 16)
            asked.set()
            is_over.wait()
            peer.sendall(bytes((0, 0, 4, 3, 0, 0, 0, 0, 1, 0, 0, 0, 8)))  # RST_STREAM: CANCEL
            is_reset.set()
            while peer.recv(1 << 16):
                pass

    threading.Thread(target=serve, daemon=True).start()

    async def main(loop: Any) -> None:
        async with Client([f"127.0.0.1:{listener.getsockname()[1]}"], loop=loop) as client:
            call = loop.create_task(client.kv.get("k", "late", timeout=1.0))
            while not asked.is_set() and not call.done():
                await sleep(loop, 0.01)
            # The loop is busy until the time is over and the frame is there.
            time.sleep(1.1)
            is_over.set()
            assert call.done() or is_reset.wait(60)
            with pytest.raises(CallTimeoutError):
                await call

    run(main)
    listener.close()


def closed_port() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def test_no_server_is_reachable(run: Run) -> None:
    async def main(loop: Any) -> None:
        async with Client([closed_port()], loop=loop) as client:
            with pytest.raises(CallTimeoutError) as raised:
                await client.kv.get("k", timeout=1.0)
            assert isinstance(raised.value.__cause__, ConnectionRefusedError)

    run(main)


def test_a_server_that_starts_later_is_found(run: Run) -> None:
    server = Server()
    server.on["Range"] = found(b"v")
    address = server.start()
    server.stop()

    async def main(loop: Any) -> None:
        async with Client([address], loop=loop) as client:
            call = loop.create_task(client.kv.get("k", timeout=TIMEOUT_S))
            await sleep(loop, 0.2)
            server.start(address)
            assert (await call).count == 1

    try:
        run(main)
    finally:
        server.stop()


def test_endpoints_rotate_and_a_dead_one_is_skipped(server: Server, run: Run) -> None:
    other = Server()
    other.start()
    server.on["Range"] = found(b"a")
    other.on["Range"] = found(b"b")

    async def main(loop: Any) -> None:
        async with Client([server.address, closed_port(), other.address], loop=loop) as client:
            await client.kv.get("k", timeout=TIMEOUT_S)
            while sum(link.usable for link in client.channel.links) < 2:
                await sleep(loop, 0.01)
            values = [(await client.kv.get("k", timeout=TIMEOUT_S)).kvs[0].value for _ in range(6)]
            assert sorted(values) == [b"a"] * 3 + [b"b"] * 3
            other.stop()
            while sum(link.usable for link in client.channel.links) > 1:
                await sleep(loop, 0.01)
            values = [(await client.kv.get("k", timeout=TIMEOUT_S)).kvs[0].value for _ in range(3)]
            assert values == [b"a"] * 3

    try:
        run(main)
    finally:
        other.stop()


def test_a_read_survives_the_loss_of_its_server(server: Server, run: Run) -> None:
    """The connection breaks under a repeatable call: it goes to another endpoint."""
    other = Server()
    other.start()
    reached = threading.Event()

    def stuck(_request: bytes, _context: grpc.ServicerContext) -> bytes:
        reached.set()
        time.sleep(2)
        return b""

    server.on["Range"] = stuck
    other.on["Range"] = stuck

    async def main(loop: Any) -> None:
        async with Client([server.address, other.address], loop=loop) as client:
            call = loop.create_task(client.kv.get("k", timeout=TIMEOUT_S))
            while not reached.is_set():
                await sleep(loop, 0.01)
            stuck_one, free_one = (server, other) if server.calls else (other, server)
            free_one.on["Range"] = found(b"v")
            stuck_one.stop()
            assert (await call).count == 1

    try:
        run(main)
    finally:
        other.stop()


def authenticate_as(tokens: list[str]) -> Handler:
    def authenticate(request: bytes, context: grpc.ServicerContext) -> bytes:
        asked = rpc.AuthenticateRequest.FromString(request)
        if (asked.name, asked.password) != ("root", "secret"):
            text = "etcdserver: authentication failed, invalid user ID or password"
            return refuse(context, grpc.StatusCode.INVALID_ARGUMENT, text)
        tokens.append(f"token{len(tokens) + 1}")
        return rpc.AuthenticateResponse(token=tokens[-1]).SerializeToString()

    return authenticate


def test_a_refused_token_is_renewed_once(server: Server, run: Run) -> None:
    tokens: list[str] = []
    server.on["Authenticate"] = authenticate_as(tokens)

    def only_second(request: bytes, context: grpc.ServicerContext) -> bytes:
        if dict(context.invocation_metadata()).get("token") != "token2":
            refuse(context, grpc.StatusCode.UNAUTHENTICATED, "etcdserver: invalid auth token")
        return b""

    server.on["Put"] = only_second

    async def main(loop: Any) -> None:
        async with Client([server.address], user="root", password="secret", loop=loop) as client:
            await client.kv.put("k", timeout=TIMEOUT_S)

    run(main)
    assert server.calls == ["Authenticate", "Put", "Authenticate", "Put"]


def test_a_concurrent_auth_change_does_not_fail_a_call(server: Server, run: Run) -> None:
    """The server did not execute the write, so it is sent again, also for a certificate-authenticated client."""
    refusals = iter((True, True, False))

    def put(_request: bytes, context: grpc.ServicerContext) -> bytes:
        if next(refusals):
            refuse(context, grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: revision of auth store is old")
        return b""

    server.on["Put"] = put

    async def main(loop: Any) -> None:
        async with Client([server.address], loop=loop) as client:
            await client.kv.put("k", timeout=TIMEOUT_S)

    run(main)
    assert server.calls == ["Put"] * 3


def test_a_stream_waits_for_its_login_longer_than_a_call_may_take(run: Run) -> None:
    server = Server()
    server.on["Authenticate"] = authenticate_as([])
    server.on["Watch"] = lambda _requests, _context: iter([rpc.WatchResponse(created=True).SerializeToString()])
    address = server.start()
    server.stop()

    async def main(loop: Any) -> None:
        client = Client([address], user="root", password="secret", timeout=0.1, loop=loop)
        watcher = client.watch.watch("k")
        with pytest.raises(CallTimeoutError):
            await client.kv.get("k")
        server.start(address)
        while "Watch" not in server.calls:
            await sleep(loop, 0.01)
        assert watcher.error is None
        await client.close()

    try:
        run(main)
    finally:
        server.stop()


def test_a_wrong_password(server: Server, run: Run) -> None:
    server.on["Authenticate"] = authenticate_as([])

    async def main(loop: Any) -> None:
        client = Client([server.address], user="root", password="wrong", loop=loop)
        with pytest.raises(AuthFailedError):
            await client.connect()
        with pytest.raises(AuthFailedError):
            async with client:
                pass
        with pytest.raises(ClientClosedError):
            await client.connect()

    run(main)


def test_a_user_where_none_is_needed(server: Server, run: Run) -> None:
    server.on["Authenticate"] = lambda _r, context: refuse(
        context, grpc.StatusCode.FAILED_PRECONDITION, "etcdserver: authentication is not enabled"
    )
    server.on["Range"] = found(b"v")

    async def main(loop: Any) -> None:
        async with Client([server.address], user="root", password="secret", loop=loop) as client:
            assert (await client.kv.get("k", timeout=TIMEOUT_S)).count == 1

    run(main)
    assert "token" not in server.metadata[-1]


def test_a_stream_of_the_server(server: Server, run: Run) -> None:
    blobs = [bytes([number]) * 50_000 for number in range(200)]
    server.on["Snapshot"] = lambda _r, _c: (rpc.SnapshotResponse(blob=blob).SerializeToString() for blob in blobs)

    async def main(loop: Any) -> None:
        async with Client([server.address], loop=loop) as client:
            seen = [response.blob async for response in client.maintenance.snapshot(timeout=TIMEOUT_S)]
        assert seen == blobs

    run(main)


def test_a_slow_reader_holds_the_server_back(server: Server, run: Run) -> None:
    """Flow control limits how much is received while the caller does not read."""
    sent: list[int] = []

    def endless(_request: bytes, _context: grpc.ServicerContext) -> Iterator[bytes]:
        for number in range(1000):
            sent.append(number)
            yield rpc.SnapshotResponse(blob=bytes(100_000), remaining_bytes=number).SerializeToString()

    server.on["Snapshot"] = endless

    async def main(loop: Any) -> None:
        async with Client([server.address], loop=loop) as client:
            stream = await client.channel.stream("/etcdserverpb.Maintenance/Snapshot")
            assert stream._stream is not None
            stream._stream.send(b"", last=True)
            assert (await stream.receive(SnapshotResponse)) is not None
            await sleep(loop, 1.0)
            assert len(sent) < 900
            count = 1
            while await stream.read() is not None:
                count += 1
            assert count == 1000

    run(main)


def test_a_stream_that_fails(server: Server, run: Run) -> None:
    def fail(_request: bytes, context: grpc.ServicerContext) -> Iterator[bytes]:
        yield rpc.SnapshotResponse(blob=b"x").SerializeToString()
        refuse(context, grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")

    server.on["Snapshot"] = fail

    async def main(loop: Any) -> None:
        async with Client([server.address], loop=loop) as client:
            seen = []
            with pytest.raises(PermissionDeniedError):
                async for response in client.maintenance.snapshot(timeout=TIMEOUT_S):
                    seen.append(response.blob)
            assert seen == [b"x"]

    run(main)


def test_close_fails_calls_in_progress(server: Server, run: Run) -> None:
    resume = threading.Event()
    server.on["Range"] = lambda _r, _c: (resume.wait(5), b"")[1]

    async def main(loop: Any) -> None:
        client = Client([server.address], loop=loop)
        call = loop.create_task(client.kv.get("k"))
        while "Range" not in server.calls:
            await sleep(loop, 0.01)
        await client.close()
        with pytest.raises(ClientClosedError):
            await call
        with pytest.raises(ClientClosedError):
            await client.kv.get("k")

    run(main)
    resume.set()


def test_new_endpoints_are_used_at_once(server: Server, run: Run) -> None:
    server.on["Range"] = found(b"v")

    async def main(loop: Any) -> None:
        async with Client([closed_port()], loop=loop) as client:
            call = loop.create_task(client.kv.get("k", timeout=5.0))
            await sleep(loop, 0.1)
            client.channel.set_endpoints([server.address])
            assert (await call).count == 1
            assert client.endpoints == [server.address]

    run(main)


def test_a_server_that_speaks_another_protocol(run: Run) -> None:
    """It is given up, and the caller's time is kept."""
    listener = socket.create_server(("127.0.0.1", 0))

    def answer_nonsense() -> None:
        while True:
            try:
                other, _address = listener.accept()
            except OSError:
                return
            other.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            other.close()

    threading.Thread(target=answer_nonsense, daemon=True).start()
    host, port = listener.getsockname()

    async def main(loop: Any) -> None:
        async with Client([f"http://{host}:{port}"], loop=loop) as client:
            with pytest.raises(CallTimeoutError):
                await client.kv.get("k", timeout=0.3)

    run(main)
    listener.close()
