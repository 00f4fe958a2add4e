"""Registry of the proxies with a common prefix: each has a key there, under a lease that it keeps alive.

    <prefix>/10.0.0.1:23790 -> {"Op":0,"Addr":"10.0.0.1:23790","Metadata":"{\\"name\\":\\"host\\"}"}

Source: etcd server/proxy/grpcproxy register.go, cluster.go; client/v3/naming/endpoints.
"""

from __future__ import annotations

import asyncio
import json
import socket
from collections.abc import Callable, Coroutine, Mapping
from typing import Final

from balsad.client import Client
from balsad.client.messages import Event
from balsad.errors import RequestError
from balsad.server.observe.logs import get_logger
from balsad.server.proxy.namespace import Namespace
from balsad.server.transport.task_set import TaskSet

RETRY_S: Final = 1.0
_log = get_logger(__name__)


class Registry:
    """Keeps this proxy's key, and reads those of the others."""

    def __init__(self, client: Client, namespace: Namespace, prefix: str, address: str, ttl_s: int) -> None:
        self._client = client
        self._prefix = namespace.prefix + prefix.encode("utf-8", "surrogateescape")
        self._address = address
        self._ttl_s = ttl_s
        self._proxies: dict[bytes, tuple[str, str]] = {}  # address and name, by key
        self._tasks = TaskSet()

    @property
    def members(self) -> Mapping[str, str]:
        """Names of the proxies by their addresses."""
        return dict(self._proxies.values())

    def start(self) -> None:
        for work in (self._keep_registered, self._watch):
            self._tasks.start(self._repeat(work), "registry")

    def close(self) -> None:
        """Stop. The key stays until its lease ends, so a restarted proxy stays in the list."""
        self._tasks.stop()

    async def _repeat(self, work: Callable[[], Coroutine[None, None, None]]) -> None:
        while True:
            try:
                await work()
            except RequestError as error:
                _log.warning(
                    "proxy registration failed; retrying",
                    extra={"prefix": self._prefix.decode(errors="replace"), "error": error},
                )
            await asyncio.sleep(RETRY_S)

    async def _keep_registered(self) -> None:
        session = await self._client.session(ttl_s=self._ttl_s).open()
        metadata = json.dumps({"name": socket.gethostname()}, separators=(",", ":"))
        value = json.dumps({"Op": 0, "Addr": self._address, "Metadata": metadata}, separators=(",", ":"))
        key = self._prefix + b"/" + self._address.encode("utf-8", "surrogateescape")
        await self._client.kv.put(key, value, lease=session.lease_id)
        _log.info("registered session with lease", extra={"addr": self._address, "lease-ttl": self._ttl_s})
        await session.wait_expired()
        _log.warning("session expired; possible network partition or server restart")
        _log.warning("creating a new session to rejoin")

    async def _watch(self) -> None:
        reply = await self._client.kv.get(self._prefix, prefix=True, serializable=True)
        self._proxies.clear()
        for pair in reply.kvs:
            self._record_proxy(pair.key, pair.value)
        watcher = self._client.watch.watch(
            self._prefix, prefix=True, revision=reply.header.revision + 1, require_leader=False, verify_history=False
        )
        try:
            async for response in watcher:
                for event in response.events:
                    if event.type == Event.DELETE:
                        self._proxies.pop(event.kv.key, None)
                    else:
                        self._record_proxy(event.kv.key, event.kv.value)
        finally:
            watcher.cancel()

    def _record_proxy(self, key: bytes, value: bytes) -> None:
        try:
            parsed = json.loads(value)
            address, name = parsed["Addr"], json.loads(parsed["Metadata"])["name"]
        except (ValueError, KeyError, TypeError):
            _log.warning("unmarshal endpoint update failed", extra={"key": key.decode("utf-8", "backslashreplace")})
            return
        if isinstance(address, str) and isinstance(name, str):
            self._proxies[key] = address, name
