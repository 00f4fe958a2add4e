"""A WSGI service that creates its client on import, before the server forks its workers."""

import os

from balsad.client.sync import Client

client = Client([os.environ["ENDPOINT"]], timeout=30)
client.kv.put("begun", "")
watcher = client.watch.watch("begun")


def count() -> int:
    """Count a call under a lock that all workers share."""
    with client.session(ttl_s=30) as session, client.lock(session, "count"):
        kvs = client.kv.get("calls").kvs
        calls = int(kvs[0].value) + 1 if kvs else 1
        client.kv.put("calls", str(calls))
    client.kv.put(f"worker/{os.getpid()}", "")
    return calls


def app(_environ, start_response):
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [str(count()).encode()]
