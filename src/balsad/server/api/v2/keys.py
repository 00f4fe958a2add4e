"""Handler for /v2/keys: reads, writes and watches the v2 tree.

    GET ?wait=true   sends its headers at once, then the event, and with stream=true one event per line

Source: etcd server/etcdserver/api/v2http/client.go.
"""

from __future__ import annotations

import asyncio
from functools import lru_cache
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote

from balsad.errors import RequestError
from balsad.server.api.v2.members import NO_CREDENTIALS
from balsad.server.api.v2.parameters import KEYS_PREFIX, parse_key_request
from balsad.server.api.web.responses import JSON, allows
from balsad.server.core.v2.requests import V2Requests
from balsad.server.membership.ids import format_id
from balsad.server.observe.logs import get_logger
from balsad.server.transport.http import HttpRequest, HttpResponder
from balsad.server.v2store import errors
from balsad.server.v2store.errors import V2Error
from balsad.server.v2store.events import Event, encode_event
from balsad.server.v2store.requests import Request
from balsad.server.v2store.store import KEYS_NAMESPACE

if TYPE_CHECKING:
    from balsad.server.core.v2.auth import V2Auth
    from balsad.server.core.v2.requests import V2Response
    from balsad.server.observe.metrics import Metrics

_log = get_logger(__name__)

_WITHOUT_NODES: Final = frozenset(("set", "compareAndSwap", "create", "update"))
"""Actions whose response has no nodes if the request sets `noValueOnSuccess`."""
_UNSENT_BYTES_MAX: Final = 1 << 20
"""With more unsent bytes, events of a stream wait in the watcher, which limits their number."""
_BYTES_PER_ITERATION: Final = 256 << 10


class KeysHandler:
    def __init__(self, requests: V2Requests, auth: V2Auth, cluster_id: int, metrics: Metrics) -> None:
        self._metrics = metrics
        self._requests = requests
        self._auth = auth
        self._headers = {"X-Etcd-Cluster-Id": format_id(cluster_id)}

    def __call__(self, request: HttpRequest, responder: HttpResponder) -> None:
        """Parse a request, check the user's permission for its key, and serve it."""
        if not allows(request, responder, "HEAD", "GET", "PUT", "POST", "DELETE"):
            return
        try:
            v2_request, without_nodes = parse_key_request(request, self._requests.now_ns())
        except V2Error as error:
            self._respond_error(responder, error)
            return

        def done(is_allowed: bool) -> None:
            if responder.closed:
                return
            if is_allowed:
                self._serve_authorized(v2_request, responder, without_nodes)
            else:
                self._respond_error(responder, V2Error(errors.UNAUTHORIZED, NO_CREDENTIALS))

        key = unquote(request.path, errors="surrogateescape")[len(KEYS_PREFIX) :]
        self._auth.run(
            self._auth.allow_key(request, key, recursive=v2_request.recursive),
            done,
            lambda failure: self._respond_error(responder, V2Error(errors.RAFT_INTERNAL, str(failure))),
        )

    def _serve_authorized(self, v2_request: Request, responder: HttpResponder, without_nodes: bool) -> None:
        """Serve a local read or a watch at once. Send a write or a quorum read through the log."""
        began = self._requests.monotonic()
        # QGET is etcd's name for a read that goes through the log.
        method = "QGET" if v2_request.method == "GET" and v2_request.quorum else v2_request.method
        if not v2_request.wait:
            self._metrics.http_received.of(method).inc()

        def finish(response: V2Response) -> None:
            if isinstance(response, Event):
                self._metrics.http_successful_s.of(method).observe(self._requests.monotonic() - began)
            else:
                status = response.status if isinstance(response, V2Error) else 500
                self._metrics.http_failed.of(method, str(status)).inc()
            self._finish(responder, response, without_nodes)

        is_local_read = v2_request.method == "HEAD" or (v2_request.method == "GET" and not v2_request.quorum)
        try:
            if is_local_read:
                if v2_request.wait and v2_request.method == "GET":
                    _WatchResponder(self._requests, v2_request, responder, self._headers)
                else:
                    finish(self._requests.read(v2_request))
                return
            if v2_request.method == "GET":
                v2_request.method = "QGET"
            self._requests.submit(v2_request, finish)
        except (V2Error, RequestError) as refusal:
            finish(refusal)

    def _finish(self, responder: HttpResponder, response: Event | V2Error | RequestError, without_nodes: bool) -> None:
        if responder.closed:
            return
        if isinstance(response, Event):
            self._respond(responder, response, without_nodes)
        elif isinstance(response, V2Error):
            self._respond_error(responder, response)
        else:
            _log.warning("unexpected v2 response error", extra={"internal-server-error": response.text})
            self._respond_error(responder, V2Error(errors.RAFT_INTERNAL, response.text))

    def _respond(self, responder: HttpResponder, event: Event, without_nodes: bool) -> None:
        with_nodes = not (without_nodes and event.action in _WITHOUT_NODES)
        body = encode_event(event, with_nodes=with_nodes, prefix=KEYS_NAMESPACE) + b"\n"
        responder.respond(
            201 if event.is_created else 200, _success_headers(self._requests, event.etcd_index) | self._headers, body
        )

    def _respond_error(self, responder: HttpResponder, error: V2Error) -> None:
        headers = {**JSON, **self._headers, "X-Etcd-Index": str(error.index)}
        body = error.encode(error.cause.removeprefix(KEYS_NAMESPACE)) + b"\n"
        responder.respond(error.status, headers, body)


def _success_headers(requests: V2Requests, etcd_index: int) -> dict[str, str]:
    """The headers of a successful response: its content type, the store's index, and Raft's index and term."""
    return {
        **JSON,
        "X-Etcd-Index": str(etcd_index),
        "X-Raft-Index": str(requests.raft_index),
        "X-Raft-Term": str(requests.raft_term),
    }


@lru_cache(maxsize=1)  # many watchers get the same event
def _line(event: Event) -> bytes:
    return encode_event(event, prefix=KEYS_NAMESPACE) + b"\n"


class _WatchResponder:
    """A client that waits for events. The watcher and the responder have the only references to it."""

    def __init__(self, requests: V2Requests, asked: Request, responder: HttpResponder, headers: dict[str, str]) -> None:
        """Raises V2Error before the response has begun."""
        self._responder = responder
        self._is_stream = asked.stream
        self._is_due = False
        self._watcher = requests.watch(asked, self._send)
        responder.start(200, _success_headers(requests, self._watcher.start_index) | headers)
        responder.on_close = self._watcher.close
        responder.on_writable = self._send
        self._send()

    def _send(self) -> None:
        """Write the watcher's queued events as far as the client reads them.

        Without `stream`, the first one ends it.
        """
        responder, watcher = self._responder, self._watcher
        if responder.closed:
            watcher.close()
            return
        written = 0
        while watcher.events and responder.has_capacity(_UNSENT_BYTES_MAX):
            if written >= _BYTES_PER_ITERATION:
                # The state of the socket is known only after this event-loop iteration.
                self._send_soon()
                return
            event = watcher.events.popleft()
            body = _line(event)
            responder.write(body)
            written += len(body)
            if not self._is_stream:
                watcher.close()
                responder.end()
                return
        if watcher.is_removed and not watcher.events:
            # There were more events than the client could read, or the tree was replaced.
            watcher.close()
            responder.end()

    def _send_soon(self) -> None:
        if not self._is_due:
            self._is_due = True
            asyncio.get_running_loop().call_soon(self._send_due)

    def _send_due(self) -> None:
        self._is_due = False
        self._send()
