"""Measure the CPU time per call of one client library. `bench.clients` starts this script.

    python client_calls.py balsad http://127.0.0.1:2379 one 2000

`one` puts and gets a key sequentially; `many` does so in 50 concurrent tasks or threads. The script runs in the
library's own virtualenv, so it imports no other dependency at module level.
"""

from __future__ import annotations

import asyncio
import json
import sys
import threading
import time
from importlib import import_module
from typing import Any

CONCURRENCY = 50
WARM_UP_CALLS = 200
VALUE = b"v" * 100


def split_address(url: str) -> tuple[str, int]:
    host, _, port = url.rpartition("/")[2].partition(":")
    return host, int(port)


class Balsad:
    async def connect(self, url: str) -> None:
        self._client = import_module("balsad.client").Client([url])

    async def put(self, key: bytes) -> None:
        await self._client.kv.put(key, VALUE)

    async def get(self, key: bytes) -> Any:
        return (await self._client.kv.get(key)).kvs[0].value

    async def close(self) -> None:
        await self._client.close()


class Aetcd:
    async def connect(self, url: str) -> None:
        host, port = split_address(url)
        self._client = import_module("aetcd").Client(host, port)
        await self._client.connect()

    async def put(self, key: bytes) -> None:
        await self._client.put(key, VALUE)

    async def get(self, key: bytes) -> Any:
        return (await self._client.get(key)).value

    async def close(self) -> None:
        await self._client.close()


class BareSocket(asyncio.Protocol):
    """100-byte round trips to an echo server: the lower bound for any client on this event loop."""

    async def connect(self, url: str) -> None:
        self._waiting: list[asyncio.Future[bytes]] = []
        loop = asyncio.get_running_loop()
        self._transport, _ = await loop.create_connection(lambda: self, *split_address(url))

    def data_received(self, data: bytes) -> None:
        for _ in range(len(data) // len(VALUE)):
            self._waiting.pop(0).set_result(VALUE)

    async def put(self, key: bytes) -> None:
        await self.get(key)

    async def get(self, _key: bytes) -> bytes:
        future: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._waiting.append(future)
        self._transport.write(VALUE)
        return await future

    async def close(self) -> None:
        self._transport.close()


class BalsadSync:
    def __init__(self, url: str) -> None:
        self._client = import_module("balsad.client.sync").Client([url])

    def put(self, key: bytes) -> None:
        self._client.kv.put(key, VALUE)

    def get(self, key: bytes) -> Any:
        return self._client.kv.get(key).kvs[0].value


class Etcd3:
    def __init__(self, url: str) -> None:
        self._client = import_module("etcd3").client(*split_address(url))

    def put(self, key: bytes) -> None:
        self._client.put(key, VALUE)

    def get(self, key: bytes) -> Any:
        return self._client.get(key)[0]


class Etcd3gw(Etcd3):
    def __init__(self, url: str) -> None:
        host, port = split_address(url)
        self._client = import_module("etcd3gw").client(host=host, port=port, api_path="/v3/")


ASYNC: dict[str, Any] = {"balsad": Balsad, "aetcd": Aetcd, "socket": BareSocket}
SYNC: dict[str, Any] = {"balsad.sync": BalsadSync, "etcd3": Etcd3, "etcd3gw": Etcd3gw}


async def work(client: Any, number: int, calls: int) -> None:
    key = b"bench/%d" % number
    for _ in range(calls // 2):
        await client.put(key)
        assert await client.get(key) == VALUE


async def run(client: Any, url: str, workers: int, calls: int) -> float:
    """Make the calls; returns their CPU seconds."""
    await client.connect(url)
    await asyncio.gather(*(work(client, number, WARM_UP_CALLS // workers) for number in range(workers)))
    before = time.process_time()
    if workers == 1:
        await work(client, 0, calls)
    else:
        await asyncio.gather(*(work(client, number, calls // workers) for number in range(workers)))
    seconds = time.process_time() - before
    await client.close()
    return seconds


def work_sync(client: Any, number: int, calls: int) -> None:
    key = b"bench/%d" % number
    for _ in range(calls // 2):
        client.put(key)
        assert client.get(key) == VALUE


def run_sync(client: Any, workers: int, calls: int) -> float:
    work_sync(client, 0, WARM_UP_CALLS)
    before = time.process_time()
    threads = [threading.Thread(target=work_sync, args=(client, number, calls // workers)) for number in range(workers)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return time.process_time() - before


def serve_echo() -> None:
    """Serve `BareSocket`; prints the port."""

    class Echo(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            self.transport: Any = transport

        def data_received(self, data: bytes) -> None:
            self.transport.write(data)

    async def serve() -> None:
        server = await asyncio.get_running_loop().create_server(Echo, "127.0.0.1", 0)
        print(server.sockets[0].getsockname()[1], flush=True)
        await server.serve_forever()

    asyncio.run(serve())


def main(name: str, url: str, mode: str, calls: int) -> None:
    name, _, loop = name.partition("+")
    if loop:
        asyncio.set_event_loop_policy(import_module(loop).EventLoopPolicy())
    workers = CONCURRENCY if mode == "many" else 1
    calls -= calls % (2 * workers)
    if name in ASYNC:
        seconds = asyncio.run(run(ASYNC[name](), url, workers, calls))
    else:
        seconds = run_sync(SYNC[name](url), workers, calls)
    print(json.dumps({"cpu_us": seconds / calls * 1e6}))


if __name__ == "__main__":
    if sys.argv[1:] == ["echo"]:
        serve_echo()
    else:
        main(sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4]))
