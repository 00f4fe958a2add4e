"""`python -m tests.kit.programs.paced_load KIND CACERT ENDPOINT...`: a client with a limited rate, until it is killed.

It prints a line when its load has begun.
"""

import asyncio
import sys
import time
from contextlib import suppress
from itertools import count

from balsad.client import Client
from balsad.client.messages import WatchCreateRequest, WatchRequest
from balsad.client.tls import client_context
from balsad.errors import RequestError

LISTED = "/registry/example.com/reports/"
WRITTEN = "by-dev/meta/segments/"
WATCHED = "/locks/jobs/"
LARGE = bytes(100_000)


async def repeat(per_s, request):
    print("running", flush=True)
    for number in count():
        due = time.monotonic() + 1 / per_s
        with suppress(RequestError):
            await request(number)
        await asyncio.sleep(due - time.monotonic())


async def ordinary(client, per_s=5):
    """Like Kubernetes: small writes, reads and pages of two kinds, each with a watch."""

    async def watch(prefix):
        async for _ in client.watch.watch(prefix, prefix=True, prev_kv=True, require_leader=False):
            pass

    async def update(prefix, number):
        await client.kv.put(f"{prefix}default/o{number % 200}", bytes(3000), timeout=1)
        await client.kv.get(prefix, prefix=True, limit=1 if number % 50 else 100, timeout=1)

    prefixes = ("/registry/pods/", "/registry/leases/")
    updates = [repeat(per_s, lambda number, prefix=prefix: update(prefix, number)) for prefix in prefixes]
    await asyncio.gather(*map(watch, prefixes), *updates)


async def busy(client):
    await asyncio.gather(*(ordinary(client, 25) for _ in range(4)))


async def fill(client):
    for number in range(900):
        await client.kv.put(f"{LISTED}default/r{number}", LARGE, timeout=60)
    print("done", flush=True)


async def reader(client):
    await repeat(1, lambda _: client.kv.get(LISTED, prefix=True, timeout=60))


async def writer(client):
    await repeat(2, lambda _: asyncio.gather(*(client.kv.put(f"{WRITTEN}{number}", LARGE) for number in range(10))))


async def leak(client):
    stream = await client.channel.stream("/etcdserverpb.Watch/Watch")
    for batch in range(10):
        for number in range(4000):
            stream.send(WatchRequest(create_request=WatchCreateRequest(key=f"{WATCHED}{batch}-{number}".encode())))
        for _ in range(4000):
            await stream.read()
    print("running", flush=True)
    await stream.read()


async def main(kind, cacert, *endpoints):
    loads = {load.__name__: load for load in (ordinary, busy, fill, reader, writer, leak)}
    async with Client(list(endpoints), tls=client_context(cacert=cacert)) as client:
        await loads[kind](client)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
