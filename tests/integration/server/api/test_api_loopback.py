"""The number of connections that a server's loopback calls are spread over."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from balsad.client.grpc_status import Status
from balsad.errors import Code, DeadlineExceededError, RequestError, RequestTimedOutError
from balsad.server.api.concurrency.services import register_concurrency
from balsad.server.api.gateway.handlers import Gateway
from balsad.server.api.loopback import Loopback
from balsad.server.transport.call import Call
from balsad.server.transport.http import HttpRequest
from balsad.server.transport.rpc_server import RpcServer
from tests.kit.clusters.server_kit import in_loop
from tests.kit.waiting import async_wait_until


class Parrot:
    """A stream that says what it hears."""

    def __init__(self, call: Call) -> None:
        self.call = call

    def on_message(self, body: bytes) -> None:
        self.call.send(body)

    def on_half_close(self) -> None:
        self.call.finish()

    def on_cancel(self) -> None:
        pass


class Ear:
    def __init__(self) -> None:
        self.heard: list[Any] = []

    def on_message(self, data: bytes) -> None:
        self.heard.append(data)

    def on_end(self, status: Status) -> None:
        self.heard.append(status.code)


@pytest.mark.parametrize(
    ("refusal", "told"),
    [
        (RequestTimedOutError(), Code.UNKNOWN),
        (DeadlineExceededError("context deadline exceeded"), Code.DEADLINE_EXCEEDED),
    ],
)
def test_an_election_without_a_quorum_is_answered_after_one_attempt(refusal: RequestError, told: Code) -> None:
    """Each takes as long as the member waits for a quorum."""

    async def scenario() -> None:
        attempts: list[Call] = []

        def read(call: Call, _message: bytes) -> None:
            attempts.append(call)
            raise refusal

        server = RpcServer(scheduler=asyncio.get_running_loop())
        server.unary("/etcdserverpb.KV/Range", read)
        register_concurrency(server)
        loopback, listener = Loopback(server), Ear()
        loopback.open("/v3electionpb.Election/Leader", (), listener).send(b"", last=True)
        loopback.flush()
        await settled(lambda: listener.heard)
        assert (listener.heard, len(attempts)) == ([told], 1)
        loopback.close()

    in_loop(scenario())


class Waiter:
    """An HttpResponder whose client waits."""

    closed = False
    on_close: Any = None
    on_writable: Any = None


def test_a_gateway_call_is_cancelled_when_its_client_disconnects() -> None:
    """Otherwise a disconnected client would acquire the lock."""

    async def scenario() -> None:
        calls: list[Call] = []
        gone: list[bool] = []

        def lock(call: Call, _message: bytes) -> None:
            calls.append(call)
            call.on_cancel = lambda: gone.append(True)

        server = RpcServer(scheduler=asyncio.get_running_loop())
        server.unary("/v3lockpb.Lock/Lock", lock)
        waiter: Any = Waiter()
        request = HttpRequest(
            "POST",
            "/v3/lock/lock",
            {},
            b'{"name":"YQ=="}',
            version="HTTP/1.1",
            secure=False,
            peer_name="",
            peer_address="",
        )
        Gateway(server)(request, waiter)
        await settled(lambda: calls)

        waiter.on_close()

        await settled(lambda: gone)

    in_loop(scenario())


async def settled(condition: Any) -> None:
    await async_wait_until(condition)


def test_many_calls_are_spread_over_connections_that_bound_one_another() -> None:
    """A connection that stalls because its responses are not read does not affect the other calls."""

    async def scenario() -> None:
        server = RpcServer(scheduler=asyncio.get_running_loop())
        server.stream("/toy.Toy/Talk", Parrot)
        loopback = Loopback(server)
        listeners = [Ear() for _ in range(600)]
        streams = [loopback.open("/toy.Toy/Talk", (), listener) for listener in listeners]
        for stream in streams:
            stream.send(b"hello")
        loopback.flush()
        await settled(lambda: all(listener.heard for listener in listeners))
        assert [listener.heard for listener in listeners] == [[b"hello"]] * 600
        assert len(server.connections) == 3

        next(iter(server.connections)).abort()
        await settled(lambda: len(server.connections) == 2)
        for stream in streams[-300:]:
            stream.send(b"again")
        late = Ear()
        loopback.open("/toy.Toy/Talk", (), late).send(b"late")
        loopback.flush()
        await settled(lambda: all(len(listener.heard) == 2 for listener in listeners[-300:]) and late.heard)
        assert [listener.heard[1] for listener in listeners[-300:]] == [b"again"] * 300
        assert late.heard == [b"late"]
        assert len(server.connections) == 2  # in the room that the third one has
        loopback.close()

    in_loop(scenario())
