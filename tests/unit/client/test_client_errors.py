"""The client's error messages and timeouts when a call gets no response."""

from __future__ import annotations

import asyncio
import logging
import pydoc
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing

import pytest

from balsad.client import Client
from balsad.client.errors import CallTimeoutError, RpcError
from balsad.client.loops import sleep
from tests.kit.fakes.virtual_loop import VirtualLoop

# What an HTTP/2 server says first: empty SETTINGS.
SETTINGS = b"\0\0\0\4\0\0\0\0\0"


@asynccontextmanager
async def silent_server(*, hangs_up: bool = False) -> AsyncIterator[str]:
    """A server that greets, and then says nothing, or hangs up when it is asked."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            writer.write(SETTINGS)
            while data := await reader.read(65536):
                if hangs_up and b"etcdserverpb" in data:
                    break

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    host, port = server.sockets[0].getsockname()
    yield f"{host}:{port}"
    server.close()


def closed_port() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def test_a_timeout_names_the_unreachable_endpoint_and_the_cause() -> None:
    async def scenario(address: str) -> CallTimeoutError:
        async with Client([address]) as client:
            with pytest.raises(CallTimeoutError) as raised:
                await client.kv.get("k", timeout=1.0)
            return raised.value

    address = closed_port()
    error = asyncio.run(scenario(address))

    assert str(error) == f"context deadline exceeded: no connection to {address}: connection refused"
    assert error.text == "context deadline exceeded"
    assert error.endpoint == address


def test_a_timeout_names_the_unresponsive_endpoint_and_the_call() -> None:
    async def scenario() -> None:
        async with silent_server() as address, Client([address]) as client:
            assert await client.channel.wire()
            with pytest.raises(CallTimeoutError) as raised:
                await client.kv.put("k", "v", timeout=0.5)
            assert str(raised.value) == f"context deadline exceeded: {address} did not respond to Put in time"

    asyncio.run(scenario())


def test_a_lost_connection_is_named() -> None:
    async def scenario() -> None:
        async with silent_server(hangs_up=True) as address, Client([address]) as client:
            with pytest.raises(RpcError) as raised:
                await client.kv.put("k", "v", timeout=30)
            assert raised.value.text == "transport is closing"
            assert address in str(raised.value)

    asyncio.run(scenario())


def test_the_client_timeout_applies_to_calls_without_their_own() -> None:
    async def scenario() -> None:
        async with silent_server() as address, Client([address], timeout=0.2) as client:
            for call in (client.kv.get("k"), client.lease.grant(5), client.cluster.members(), client.auth.status()):
                with pytest.raises(CallTimeoutError):
                    await call
            patient = asyncio.create_task(client.kv.get("k", timeout=float("inf")))
            with pytest.raises(CallTimeoutError):
                await client.kv.get("k")
            assert not patient.done()
            patient.cancel()

    asyncio.run(scenario())


def test_a_lack_of_connections_is_logged_once_it_has_lasted(caplog: pytest.LogCaptureFixture) -> None:
    loop = VirtualLoop()
    client = Client(["unix:///no/such/socket"], loop=loop)

    async def scenario() -> None:
        client.channel.start()
        await sleep(loop, 4.9)
        assert not caplog.records
        await sleep(loop, 60.0)

    with caplog.at_level(logging.WARNING, "balsad.client"):
        loop.run(scenario())

    (record,) = caplog.records
    assert record.name == "balsad.client"
    assert record.getMessage() == (
        "no connection for 5 s, still trying: unix:///no/such/socket: no such file or directory"
    )


def test_help_shows_the_services() -> None:
    shown = pydoc.plain(pydoc.render_doc(Client))

    for name in ("kv", "watch", "lease", "auth", "cluster", "maintenance", "session", "lock", "election"):
        assert f"\n |  {name}" in shown
