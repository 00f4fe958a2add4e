"""An ASGI service: each worker creates its client on its first request."""

import os

from balsad.client import Client

clients: list[Client] = []


async def app(scope, _receive, send):
    if scope["type"] != "http":
        return
    if not clients:
        clients.append(Client([os.environ["ENDPOINT"]], timeout=30))
    (client,) = clients
    async with client.session(ttl_s=30) as session, client.lock(session, "count"):
        kvs = (await client.kv.get("calls")).kvs
        calls = int(kvs[0].value) + 1 if kvs else 1
        await client.kv.put("calls", str(calls))
    await client.kv.put(f"worker/{os.getpid()}", "")
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": str(calls).encode()})
