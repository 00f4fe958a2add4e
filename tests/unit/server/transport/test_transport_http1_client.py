"""A request whose connection is reset leaves no reference cycle."""

from __future__ import annotations

import asyncio
import gc
import socket
import struct
import weakref

import pytest
import uvloop

from balsad.server.config.urls import parse_url
from balsad.server.transport.http1_client import Dialer, HttpClient, RequestFailedError


class ResettingServer(asyncio.Protocol):
    """Responds to a request for /ok, and resets the connection at any other."""

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        if data.startswith(b"GET /ok "):
            self.transport.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
            return
        linger = struct.pack("ii", 1, 0)
        self.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        self.transport.abort()


async def get(client, url):
    await client.request("GET", url, "/", timeout_s=60)


async def get_on_an_idle_connection(client, url):
    await client.request("GET", url, "/ok", timeout_s=60)
    await get(client, url)


async def post_one_chunk(client, url, count=1):
    async def chunks():
        for _ in range(count):
            yield bytes(1000)

    await client.post_chunks(url, "/", {}, chunks(), response_timeout_s=60)


async def post_more_than_the_buffers_hold(client, url):
    await post_one_chunk(client, url, 100_000)


@pytest.mark.parametrize("loop_class", [uvloop.Loop, asyncio.SelectorEventLoop], ids=["uvloop", "asyncio"])
@pytest.mark.parametrize("send", [get, get_on_an_idle_connection, post_one_chunk, post_more_than_the_buffers_hold])
def test_a_reset_connection_is_freed_without_the_garbage_collector(loop_class, send, monkeypatch):
    readers = []

    class RecordedReader(asyncio.StreamReader):
        def __init__(self, **arguments):
            super().__init__(**arguments)
            readers.append(weakref.ref(self))

    async def failure():
        async with await asyncio.get_running_loop().create_server(ResettingServer, "127.0.0.1", 0) as server:
            url = parse_url(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")
            try:
                await send(HttpClient(Dialer(None, 60.0)), url)
            except RequestFailedError as error:
                return str(error)

    monkeypatch.setattr(asyncio, "StreamReader", RecordedReader)
    gc.disable()
    try:
        with asyncio.Runner(loop_factory=loop_class) as runner:
            message = runner.run(failure())
        alive = [reader() for reader in readers]
    finally:
        gc.enable()

    assert message.endswith((": connection reset by peer", ": broken pipe"))
    assert alive == [None] * (2 if send is get_on_an_idle_connection else 1)
