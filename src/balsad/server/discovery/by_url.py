"""Discovery by URL: the registry in the keys of another etcd's API v2, as before 3.6.

    URL/_config/size     number of members
    URL/ID               name=url,name=url; the first ones by created index are the members

    ask --> full? --> register (once only) --> ask again every second, until there are enough

Source: etcd server/etcdserver/api/v2discovery/discovery.go. etcd waits with long polls; the result is the same.
"""

from __future__ import annotations

import asyncio
import http.client
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final

from balsad.base.go import json as go_json
from balsad.base.go.quote import quote_go
from balsad.server.config.server_config import StartError
from balsad.server.config.urls import parse_url_map
from balsad.server.discovery.refusals import BAD_ENDPOINT, BAD_SIZE, DUPLICATE_ID, DUPLICATE_NAME, FULL, DiscoveryError
from balsad.server.observe.logs import get_logger

if TYPE_CHECKING:
    from balsad.server.config.server_config import ServerConfig

log = get_logger(__name__)

REQUEST_S_MAX: Final = 5.0
CHECK_INTERVAL_S: Final = 1.0
DOUBLINGS_MAX: Final = 8
RESPONSE_BYTES_MAX: Final = 16 << 20
_KEY_EXISTS: Final = 105

SendRequest = Callable[[str, str, str], tuple[int, bytes]]
"""Status and body of one HTTP request: method, URL, form. Raises: OSError."""


class Registry:
    def __init__(self, url: str, ask: SendRequest, *, pause: Callable[[float], Awaitable[None]]) -> None:
        self._url = url.rstrip("/")
        self._send_request = ask
        self._pause = pause
        self._retries = 0

    async def join(self, member_id: str, own: str) -> str:
        """Register `own` (name=url), wait for the others; returns the initial cluster. Raises: DiscoveryError."""
        await self._members(member_id)
        await self._register(member_id, own)
        return await self._wait(member_id)

    async def members(self) -> str:
        """The complete cluster, for a process that does not join it. Raises: DiscoveryError."""
        return await self._wait("")

    async def _wait(self, member_id: str) -> str:
        while True:
            members, size = await self._members(member_id)
            fields = {"discovery-url": self._url, "found-peers": len(members)}
            if len(members) >= size:
                log.info("found all needed peers from discovery server", extra=fields)
                return _cluster(members[:size], size)
            log.info(
                "found peers from discovery server; waiting for more",
                extra={**fields, "needed-peers": size - len(members)},
            )
            await self._pause(CHECK_INTERVAL_S)

    async def _register(self, member_id: str, own: str) -> None:
        form = urllib.parse.urlencode({"value": own})
        try:
            response = await self._request("PUT", f"{self._url}/{member_id}?prevExist=false", form)
        except OSError as error:
            # The request may have been applied: repeating it would create a duplicate.
            raise DiscoveryError(str(error)) from None
        if response.get("errorCode") == _KEY_EXISTS:
            raise DiscoveryError(DUPLICATE_ID)
        _check(response)

    async def _members(self, member_id: str) -> tuple[list[str], int]:
        """The registered members in order of registration, and the size of the new cluster.

        Raises: DiscoveryError, also when the cluster has no slot for `member_id`; a caller without an ID requests none.
        """
        response = await self._get_with_retries(f"{self._url}/_config/size")
        text = str(_node(response).get("value", ""))
        if not (text.isascii() and text.isdecimal()):
            raise DiscoveryError(BAD_SIZE)
        size = int(text)
        nodes = _node(await self._get_with_retries(self._url)).get("nodes") or []
        # The created index, ID and value of each registered member.
        listed = [
            (int(node["createdIndex"]), str(node["key"]).rpartition("/")[2], str(node.get("value", "")))
            for node in nodes
            if isinstance(node, dict) and not str(node.get("key")).endswith("/_config")
        ]
        listed.sort()
        first_ids = [key for _, key, _ in listed[:size]]
        is_full = len(listed) >= size
        if member_id and is_full and member_id not in first_ids:
            raise DiscoveryError(FULL)
        return [value for _, _, value in listed], size

    async def _get_with_retries(self, url: str) -> dict[str, Any]:
        """Raises: DiscoveryError."""
        while True:
            try:
                response = await self._request("GET", url, "")
            except OSError as error:
                self._retries += 1
                backoff_s = float(1 << min(self._retries, DOUBLINGS_MAX))
                fields = {"url": self._url, "backoff": f"{backoff_s:.0f}s", "error": str(error)}
                log.warning("retry connecting to discovery service", extra=fields)
                await self._pause(backoff_s)
            else:
                self._retries = 0
                return response

    async def _request(self, method: str, url: str, form: str) -> dict[str, Any]:
        """Send one request, and return its JSON response. Raises: OSError, DiscoveryError."""
        status, body = await asyncio.to_thread(self._send_request, method, url, form)
        if status >= 500:
            raise ConnectionError(f"unexpected status {status} from {url}")
        try:
            response = go_json.loads(body)
        except ValueError:
            response = None
        if not isinstance(response, dict):
            raise DiscoveryError(BAD_ENDPOINT)
        return response


def _check(response: dict[str, Any]) -> None:
    """Raises: DiscoveryError if the response is an error."""
    if "errorCode" in response:
        message = f"{response['errorCode']}: {response.get('message', '')} ({response.get('cause', '')})"
        raise DiscoveryError(f"{message} [{response.get('index', 0)}]")


def _node(response: dict[str, Any]) -> dict[str, Any]:
    """Raises: DiscoveryError."""
    _check(response)
    node = response.get("node")
    if not isinstance(node, dict):
        raise DiscoveryError(BAD_ENDPOINT)
    return node


def _cluster(members: list[str], size: int) -> str:
    """The members as a value of --initial-cluster. Raises: DiscoveryError for an invalid URL or a duplicate name."""
    initial_cluster = ",".join(members)
    try:
        names = parse_url_map(initial_cluster)
    except ValueError:
        raise DiscoveryError("discovery: invalid URL") from None
    if len(names) != size:
        raise DiscoveryError(DUPLICATE_NAME)
    return initial_cluster


def _http_client(proxy: str) -> SendRequest:
    """A function that sends requests, through `proxy` unless that is empty."""
    through = {"http": proxy, "https": proxy} if proxy else {}
    opener = urllib.request.build_opener(urllib.request.ProxyHandler(through))

    def ask(method: str, url: str, form: str) -> tuple[int, bytes]:
        request = urllib.request.Request(url, data=form.encode() if form else None, method=method)
        try:
            with opener.open(request, timeout=REQUEST_S_MAX) as response:
                return response.status, response.read(RESPONSE_BYTES_MAX)
        except urllib.error.HTTPError as error:
            return error.code, error.read(RESPONSE_BYTES_MAX)
        except http.client.HTTPException as error:
            raise ConnectionError(f"{type(error).__name__}: {error}") from error

    return ask


async def join(config: ServerConfig, member_id: str, own: str) -> str:
    """The initial cluster that the registry at `--discovery` agrees on. Raises: DiscoveryError, StartError."""
    return await _registry(config).join(member_id, own)


async def members(config: ServerConfig) -> str:
    """The discovered cluster, for a process that does not join it. Raises: DiscoveryError, StartError."""
    return await _registry(config).members()


def _registry(config: ServerConfig) -> Registry:
    url = urllib.parse.urlsplit(config.discovery)
    if url.scheme not in ("http", "https") or not url.netloc:
        raise StartError(f"invalid discovery URL {quote_go(config.discovery)}: expected http://HOST/PATH")
    proxy = config.discovery_proxy
    if proxy:
        proxy = proxy if proxy.startswith("http") else f"http://{proxy}"
        log.info("running proxy with discovery", extra={"proxy-url": proxy})
    return Registry(config.discovery, _http_client(proxy), pause=asyncio.sleep)
