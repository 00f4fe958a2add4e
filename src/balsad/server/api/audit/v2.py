"""Audit entries for v2 API writes: method, key or path, and response status."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote_to_bytes

from balsad.server.api.audit.entries import Fields, text_of, who
from balsad.server.api.web.access import HeaderResponder
from balsad.server.core.v2.auth import basic_auth

if TYPE_CHECKING:
    from balsad.server.api.web.responses import Handler
    from balsad.server.transport.http import HttpRequest, HttpResponder

Record = Callable[[bytes, Fields, bool], None]
"""Gets the client, the fields of an entry, and whether the client passed authentication."""

_KEYS: Final = "/v2/keys"
_RESULTS: Final = {401: "Unauthenticated", 403: "PermissionDenied", 404: "NotFound", 412: "FailedPrecondition"}


def audited(handler: Handler, add: Record) -> Handler:
    """Wrap `handler` so that `add` receives an audit entry for each completed write."""

    def handle(request: HttpRequest, responder: HttpResponder) -> None:
        if request.method in ("GET", "HEAD", "OPTIONS"):
            handler(request, responder)
        else:
            handler(request, _RecordingResponder(request, responder, add))

    return handle


class _RecordingResponder(HeaderResponder):
    """A responder that records the status of the response."""

    def __init__(self, request: HttpRequest, responder: HttpResponder, add: Record) -> None:
        super().__init__(responder, {})
        self._request = request
        self._add = add
        # The write may have been done, although the client has left: the setter installs the recording callback.
        self.on_close = None

    @property
    def on_close(self) -> Callable[[], None] | None:
        return self._responder.on_close

    @on_close.setter
    def on_close(self, callback: Callable[[], None] | None) -> None:
        def on_disconnect() -> None:
            self._record(0, "")
            if callback is not None:
                callback()

        self._responder.on_close = on_disconnect

    def respond(self, status: int, headers: Mapping[str, str], body: bytes) -> None:
        self._record(status, headers.get("X-Etcd-Index", ""))
        super().respond(status, headers, body)

    def start(self, status: int, headers: Mapping[str, str]) -> None:
        self._record(status, "")
        super().start(status, headers)

    def _record(self, status: int, index: str) -> None:
        """Add the entry. `status` is 0 if the client left before the response; `index` is empty if there is none."""
        request = self._request
        path = request.path
        fields: Fields = {"call": f"v2 {request.method}"}
        if path.startswith(_KEYS):
            escaped_key = path[len(_KEYS) :].encode("utf-8", "surrogateescape")
            fields["key"] = text_of(unquote_to_bytes(escaped_key) or b"/")
        else:
            fields["path"] = path
        if index.isdigit():
            fields["index"] = int(index)
        if status:
            fields["status"] = status
        fields["result"] = _result_name(status)
        credentials = basic_auth(request.headers.get("authorization", ""))
        user = "" if credentials is None else credentials[0]
        is_authenticated = status not in (0, 400, 401, 403)
        self._add(who(request.peer_address, request.peer_name, user), fields, is_authenticated)


def _result_name(status: int) -> str:
    """The name of the gRPC code that corresponds to an HTTP status."""
    if not status:
        return "Canceled"
    return "OK" if status < 400 else _RESULTS.get(status, "Unknown")
