"""Director of the v2 proxy: chooses among the members' client URLs, which it regularly reads from one of them.

    available --does not respond--> unavailable --failure wait over--> available

Source: etcd server/proxy/httpproxy/director.go; etcdmain/etcd.go startProxy.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

from balsad.base.go.errors import reason as reason_of
from balsad.base.small_files import parse_json, read_small_file
from balsad.server.config.server_config import StartError
from balsad.server.config.urls import Url, parse_url
from balsad.server.observe.logs import get_logger
from balsad.server.peer.peer_client import PeerClient, PeerRequestError

if TYPE_CHECKING:
    from balsad.server.config.server_config import ServerConfig
    from balsad.server.env.protocols import Disk

REFRESH_S: Final = 30.0
"""With at least this time between refreshes, a proxy without endpoints refreshes every second."""
_log = get_logger(__name__)


class Endpoint:
    def __init__(self, url: Url) -> None:
        self.url = url
        self.is_available = True


class ClusterFile:
    """The file with the last known peer URLs, by which a restarted proxy finds a cluster that has moved."""

    def __init__(self, disk: Disk, directory: str) -> None:
        self._disk = disk
        self._directory = directory
        self.path = os.path.join(directory, "cluster")

    def read(self) -> list[str] | None:
        """None while there is none. Raises: StartError."""
        try:
            parsed = parse_json(read_small_file(self.path))
            urls = parsed["PeerURLs"]
            if not isinstance(urls, list) or not all(isinstance(url, str) for url in urls):
                raise ValueError("PeerURLs is not a list of URLs")
        except FileNotFoundError:
            return None
        except OSError as error:
            raise StartError(f"open {self.path}: {reason_of(error)}") from None
        except (ValueError, KeyError, TypeError) as error:
            raise StartError(
                f"{self.path} is not a valid v2 proxy file ({error}): move it aside, and list the members in "
                "--initial-cluster"
            ) from None
        return urls

    def write(self, urls: Sequence[str]) -> None:
        """Written to a temporary file, synced and renamed. Raises: OSError."""
        disk, temporary = self._disk, f"{self.path}.bak"
        fd = disk.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        try:
            data = json.dumps({"PeerURLs": list(urls)}, separators=(",", ":")).encode()
            while data:
                data = data[disk.write(fd, data) :]
            disk.fsync(fd)
        finally:
            disk.close(fd)
        disk.rename(temporary, self.path)
        disk.sync_dir(self._directory)


class Director:
    """Knows the endpoints; `run` keeps them fresh until it is cancelled."""

    def __init__(
        self, config: ServerConfig, peer_client: PeerClient, file: ClusterFile, peer_urls: Sequence[str]
    ) -> None:
        self._peer_client = peer_client
        self._file = file
        self._peer_urls = list(peer_urls)
        self._failure_wait_s = config.proxy_failure_wait_ms / 1000
        self._refresh_s = config.proxy_refresh_interval_ms / 1000
        self._endpoints: list[Endpoint] = []
        self._has_found = False

    @property
    def endpoints(self) -> list[Endpoint]:
        """The available endpoints."""
        return [endpoint for endpoint in self._endpoints if endpoint.is_available]

    async def run(self) -> None:
        while True:
            await self._refresh()
            wait_s = self._refresh_s
            if not self.endpoints and wait_s >= REFRESH_S:
                wait_s = 1.0
            await asyncio.sleep(wait_s)

    def failed(self, endpoint: Endpoint) -> None:
        """Mark an endpoint that did not respond as unavailable, for --proxy-failure-wait."""
        if not endpoint.is_available:
            return
        endpoint.is_available = False
        _log.info("marked endpoint unavailable", extra={"endpoint": str(endpoint.url)})
        asyncio.get_running_loop().call_later(self._failure_wait_s, self._try_again, endpoint)

    @staticmethod
    def _try_again(endpoint: Endpoint) -> None:
        endpoint.is_available = True
        _log.info("marked endpoint available, to retest connectivity", extra={"endpoint": str(endpoint.url)})

    async def _refresh(self) -> None:
        try:
            cluster = await self._peer_client.get_cluster_from_peers(self._peer_urls)
        except PeerRequestError as error:
            fields = {"peer-urls": self._peer_urls, "error": error}
            _log.warning("failed to get cluster from remote peers", extra=fields)
            self._endpoints = []
            return
        peer_urls = sorted(url for member in cluster.members for url in member.peer_urls)
        self._store_peer_urls(peer_urls)
        endpoints = []
        for text in sorted(url for member in cluster.members for url in member.client_urls):
            try:
                endpoints.append(Endpoint(parse_url(text)))
            except ValueError as error:
                _log.info("upstream URL invalid", extra={"error": error})
        random.shuffle(endpoints)
        self._endpoints = endpoints
        if endpoints and not self._has_found:
            self._has_found = True
            _log.info("endpoints found", extra={"endpoints": [str(endpoint.url) for endpoint in endpoints]})

    def _store_peer_urls(self, peer_urls: list[str]) -> None:
        """Store the peer URLs in the cluster file, and use them from now on if that succeeds."""
        fields: dict[str, Any] = {"from": self._peer_urls, "to": peer_urls}
        try:
            self._file.write(peer_urls)
        except OSError as error:
            _log.warning("proxy failed to write cluster file", extra={"error": error})
            return
        if peer_urls != self._peer_urls:
            _log.info("proxy updated peer URLs", extra=fields)
        self._peer_urls = peer_urls
