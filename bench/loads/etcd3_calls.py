"""`etcd3_calls.py MODULE ADDRESS KEYS`: prints the CPU seconds of each kind of call, as JSON.

MODULE has python-etcd3's interface. The server has KEYS keys below /k/. This file imports nothing from the benchmark,
because it also runs in python-etcd3's own environment.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable
from importlib import import_module
from itertools import islice
from typing import Any

KEYS_PER_CALL = 100


def calls(client: Any, key_count: int) -> dict[str, Callable[[], object]]:
    keys = [f"/small/{number}" for number in range(key_count // KEYS_PER_CALL)]

    def watch_history() -> None:
        events, cancel = client.watch_prefix("/k/", start_revision=1)
        sum(len(event.value) for event in islice(events, key_count))
        cancel()

    def use_leases() -> None:
        for _ in keys:
            lease = client.lease(60)
            lease.refresh()
            lease.revoke()

    return {
        "put": lambda: [client.put(key, "value") for key in keys],
        "get": lambda: [client.get(key) for key in keys],
        "compare and swap": lambda: [client.replace(key, "value", "new") for key in keys],
        "delete": lambda: [client.delete(key) for key in keys],
        "get a prefix": lambda: sum(len(value) + len(meta.key) for value, meta in client.get_prefix("/k/")),
        "get a prefix, keys only": lambda: [meta.key for _, meta in client.get_prefix("/k/", keys_only=True)],
        "watch from the first revision": watch_history,
        "lease grant, refresh and revoke": use_leases,
    }


def main() -> None:
    module, address, key_count = sys.argv[1:]
    host, _, port = address.partition(":")
    options = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
    seconds = {}
    with import_module(module).client(host, int(port), grpc_options=options) as client:
        for name, run in calls(client, int(key_count)).items():
            before = time.process_time()
            run()
            seconds[name] = time.process_time() - before
    print(json.dumps(seconds))


if __name__ == "__main__":
    main()
