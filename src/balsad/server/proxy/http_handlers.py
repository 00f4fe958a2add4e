"""The proxy's HTTP endpoints: its own metrics and health, and those of a member.

    /metrics         those of a member, the same one as long as the proxy runs
    /proxy/metrics   the proxy's own
    /health          a key can be read through the proxy's client
    /proxy/health    a key can be read and watched through the proxy, as its clients do

Source: etcd server/proxy/grpcproxy health.go, metrics.go.
"""

from __future__ import annotations

import asyncio
import random
import urllib.request
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

from balsad.client import Client
from balsad.client.errors import CallTimeoutError
from balsad.client.messages import WatchCreateRequest, WatchRequest
from balsad.errors import PermissionDeniedError, RequestError
from balsad.server.api.web.info_handlers import metrics_page
from balsad.server.api.web.mux import Mux
from balsad.server.api.web.responses import OK, SERVICE_UNAVAILABLE, Handler, allows, health_json, refuse
from balsad.server.observe.logs import get_logger
from balsad.server.transport.http import HttpRequest, HttpResponder
from balsad.server.transport.task_set import TaskSet

if TYPE_CHECKING:
    from collections.abc import Coroutine

    from balsad.server.observe.metrics import Metrics
    from balsad.server.proxy.settings import Settings

GET_S: Final = 1.0
WATCH_S: Final = 3.0
SCRAPE_S: Final = 10.0
_WATCH: Final = "/etcdserverpb.Watch/Watch"
_log = get_logger(__name__)
_INTERNAL_SERVER_ERROR: Final = 500

Check = Callable[[], Awaitable[str]]
"""Returns an empty text, or the reason why the check failed."""


class ProxyHandlers:
    """The handlers; `close` ends requests in progress."""

    def __init__(self, settings: Settings, metrics: Metrics, client: Client, proxy_client: Client | None) -> None:
        self._settings = settings
        self._metrics = metrics
        self._client = client
        self._proxy_client = proxy_client
        self._responding = TaskSet()
        self._member = random.choice(settings.endpoints)

    def mux(self) -> Mux:
        mux = Mux()
        mux.add("/metrics", self._later(self._member_metrics))
        mux.add("/proxy/metrics", metrics_page(self._metrics))
        mux.add("/health", self._later(self._health(self._check)))
        mux.add("/proxy/health", self._later(self._health(self._check_proxy)))
        return mux

    def close(self) -> None:
        self._responding.stop()

    def _later(self, respond: Callable[[HttpRequest, HttpResponder], Coroutine[None, None, None]]) -> Handler:
        def handler(request: HttpRequest, responder: HttpResponder) -> None:
            self._responding.start(respond(request, responder), "page")

        return handler

    async def _member_metrics(self, request: HttpRequest, responder: HttpResponder) -> None:
        url = self._member
        if not url.lower().startswith("http"):
            url = f"{'https' if request.secure else 'http'}://{url}"
        try:
            text = await asyncio.to_thread(self._scrape, f"{url}/metrics")
        except OSError as error:
            _log.warning("failed to fetch metrics from a member", extra={"url": url, "error": error})
            if not responder.closed:
                refuse(responder, _INTERNAL_SERVER_ERROR, "Internal server error")
            return
        if not responder.closed:
            responder.respond(OK, {"Content-Type": "text/plain; version=0.0.4"}, text)

    def _scrape(self, url: str) -> bytes:
        handlers: list[urllib.request.BaseHandler] = [urllib.request.ProxyHandler({})]
        if self._settings.scrape_tls is not None:
            handlers.append(urllib.request.HTTPSHandler(context=self._settings.scrape_tls))
        with urllib.request.build_opener(*handlers).open(url, timeout=SCRAPE_S) as response:
            return bytes(response.read())

    def _health(self, check: Check) -> Callable[[HttpRequest, HttpResponder], Coroutine[None, None, None]]:
        async def respond(request: HttpRequest, responder: HttpResponder) -> None:
            if not allows(request, responder, "GET"):
                _log.warning("/health error", extra={"status-code": 405})
                return
            reason = await check()
            if responder.closed:
                return
            body = health_json(reason)
            if reason:
                _log.warning("/health error", extra={"output": body, "status-code": SERVICE_UNAVAILABLE})
                refuse(responder, SERVICE_UNAVAILABLE, body)
            else:
                responder.respond(OK, {}, body.encode())

        return respond

    async def _check(self) -> str:
        return await _get(self._client)

    async def _check_proxy(self) -> str:
        client = self._proxy_client
        if client is None:
            return "no connection to proxy"
        reason = await _get(client)
        if reason:
            return reason
        try:
            call = await client.channel.stream(_WATCH, deadline=client.loop.time() + WATCH_S)
            call.send(WatchRequest(create_request=WatchCreateRequest(key=b"a")))
            await call.read()
            call.cancel()
        except CallTimeoutError:
            return "WATCH TIMEOUT"
        except RequestError:
            # A rejection also counts as a response.
            return ""
        return ""


async def _get(client: Client) -> str:
    try:
        await client.kv.get("a", timeout=GET_S)
    except PermissionDeniedError:
        return ""
    except RequestError as error:
        return f"GET ERROR:{error}"
    return ""
