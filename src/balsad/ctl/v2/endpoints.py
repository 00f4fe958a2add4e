"""Sends a request to each endpoint until one responds, like etcd's v2 client.

    the endpoints in random order, beginning with the one that responded last
        no response, or 5xx  ->  remembered, the next one is tried (not for what must not happen twice)
        a response            ->  the result, whatever its status
        none responded       ->  ClusterError with the error of each endpoint

Source: etcd client/v2/client.go, cluster_error.go, curl.go.
"""

from __future__ import annotations

import http.client
import random
import socket
import ssl
import time
from base64 import b64encode
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import quote, urlencode, urlsplit

from balsad.base.go.errors import reason as reason_of
from balsad.base.go.quote import quote_go
from balsad.base.go.strings import is_decimal
from balsad.server.transport.tls.handshake_errors import dial_error

_PATH_SAFE: Final = "/$&+,:;=@-_.~"
_REDIRECTS_MAX: Final = 10
FORM: Final = "application/x-www-form-urlencoded"
JSON: Final = "application/json"


class V2ClientError(Exception):
    """An error with the message of etcd's v2 client."""


class NoEndpointsError(V2ClientError):
    def __init__(self) -> None:
        super().__init__("client: no endpoints available")


class DeadlineError(V2ClientError):
    """--total-timeout has expired."""

    def __init__(self) -> None:
        super().__init__("context deadline exceeded")


class EndpointError(V2ClientError):
    """The error of one endpoint; `is_connection` if it could not be reached."""

    def __init__(self, text: str, *, is_connection: bool = False) -> None:
        super().__init__(text)
        self.is_connection = is_connection


class ClusterError(V2ClientError):
    """None of the endpoints responded."""

    def __init__(self, errors: list[EndpointError]) -> None:
        self.errors = errors
        listed = "".join(f"; error #{number}: {error}\n" for number, error in enumerate(errors))
        super().__init__(f"client: etcd cluster is unavailable or misconfigured{listed}")

    @property
    def detail(self) -> str:
        return "".join(f"error #{number}: {error}\n" for number, error in enumerate(self.errors))


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """A request. `once`: it is not repeated at another endpoint. `waits`: the response may take any time."""

    method: str
    path: str
    query: dict[str, str] = field(default_factory=dict)
    body: str | None = None
    content_type: str = ""
    once: bool = False
    waits: bool = False

    def target(self, base_path: str) -> str:
        """Return the escaped path and query, below the path of the endpoint's URL."""
        path = quote(clean_path(base_path + self.path), safe=_PATH_SAFE, errors="surrogateescape")
        query = urlencode(sorted(self.query.items()), errors="surrogateescape")
        return f"{path}?{query}" if query else path


@dataclass(frozen=True, slots=True)
class HttpResponse:
    status: int
    etcd_index: int
    body: bytes


def clean_path(path: str) -> str:
    """A path without `.`, `..` and double slashes; one slash at its end stays. Source: etcd pkg/pathutil."""
    kept: list[str] = []
    for part in path.split("/"):
        if part == "..":
            del kept[-1:]
        elif part not in ("", "."):
            kept.append(part)
    cleaned = "/" + "/".join(kept)
    return cleaned + "/" if path.endswith("/") and cleaned != "/" else cleaned


class Endpoints:
    """The endpoints of a cluster, asked one at a time. `say` prints the lines of --debug.

    `_pinned` is the index in `urls` of the endpoint that is asked first. `header_timeout_s` limits each wait for a
    response's headers; 0 means no limit.
    """

    def __init__(
        self,
        urls: Iterable[str],
        *,
        tls: Callable[[], ssl.SSLContext],
        header_timeout_s: float,
        user: tuple[str, str] | None = None,
        server_name: str = "",
        say: Callable[[str], None] | None = None,
    ) -> None:
        self._tls = tls
        self._header_timeout_s = header_timeout_s
        self._user = user
        self._server_name = server_name
        self._say = say
        self._pinned = 0
        self.urls: list[str] = []
        self.set_urls(urls)

    def set_urls(self, urls: Iterable[str]) -> None:
        """Use these endpoints. Raises NoEndpointsError."""
        candidates = list(urls)
        if not candidates:
            raise NoEndpointsError
        if sorted(candidates) == sorted(self.urls):
            return
        random.shuffle(candidates)
        self.urls = candidates
        self._pinned = 0

    def ask(self, request: Request, deadline: float | None) -> HttpResponse:
        """Send a request; `deadline` is a time.monotonic(). Raises V2ClientError."""
        errors: list[EndpointError] = []
        count = len(self.urls)
        for step in range(self._pinned, self._pinned + count):
            url = self.urls[step % count]
            try:
                response = self._ask_one(url, request, deadline)
            except EndpointError as error:
                errors.append(error)
            else:
                if response.status // 100 != 5:
                    self._pinned = step % count
                    return response
                reason = "has no leader"
                if response.status not in (500, 503):
                    reason = f"returns server error [{http.client.responses.get(response.status, '')}]"
                errors.append(EndpointError(f"client: etcd member {url} {reason}"))
            if request.once:
                self._pinned = (step + 1) % count
                # Like etcd's client, report the error of the first endpoint.
                raise errors[0]
        raise ClusterError(errors)

    def _ask_one(self, url: str, request: Request, deadline: float | None) -> HttpResponse:
        """Send a request to one endpoint, and follow its redirects."""
        target = ""
        for _ in range(_REDIRECTS_MAX + 1):
            status, headers, body = self._exchange(url, target, request, deadline)
            if status // 100 != 3:
                return HttpResponse(status, int(headers.get("X-Etcd-Index") or "0"), body)
            location = headers.get("Location")
            if not location:
                raise EndpointError("location header not set")
            parts = urlsplit(location)
            if parts.netloc:
                url = f"{parts.scheme}://{parts.netloc}"
            target = parts.path + (f"?{parts.query}" if parts.query else "")
        raise EndpointError("client: too many redirects")

    def _exchange(
        self, url: str, target: str, request: Request, deadline: float | None
    ) -> tuple[int, http.client.HTTPMessage, bytes]:
        """Make one HTTP request on a new connection, and return the status, headers and body.

        `target` is the path and query from a redirect, or empty for the request's own. Raises EndpointError with Go's
        message, or DeadlineError.
        """
        parts = urlsplit(url)
        target = target or request.target(parts.path)
        if self._say is not None:
            data = "" if request.body is None else f" -d {quote_go(request.body)}"
            self._say(f"cURL Command: curl -X {request.method} {parts.scheme}://{parts.netloc}{target}{data}")
        headers: dict[str, str] = {}
        if request.content_type:
            headers["Content-Type"] = request.content_type
        if self._user is not None:
            pair = ":".join(self._user).encode("utf-8", "surrogateescape")
            headers["Authorization"] = f"Basic {b64encode(pair).decode()}"
        header_deadline = None
        if self._header_timeout_s > 0 and not request.waits:
            header_deadline = time.monotonic() + self._header_timeout_s
        connection = _open(parts.scheme, parts.netloc, self._tls, self._server_name)
        body = None if request.body is None else request.body.encode("utf-8", "surrogateescape")
        try:
            connection.timeout = _left(url, deadline, header_deadline)
            connection.request(request.method, target, body=body, headers=headers)
            connection.sock.settimeout(_left(url, deadline, header_deadline))
            response = connection.getresponse()
            if deadline is not None and connection.sock is not None:
                connection.sock.settimeout(_left(url, deadline, None))
            return response.status, response.headers, response.read()
        except TimeoutError as error:
            # This raises the specific error if one of our deadlines has caused the timeout.
            _left(url, deadline, header_deadline, over=True)
            raise EndpointError("i/o timeout", is_connection=True) from error
        except http.client.RemoteDisconnected as error:
            raise EndpointError("EOF") from error
        except ConnectionResetError as error:
            raise EndpointError(f"read tcp {connection.route}: read: {reason_of(error)}", is_connection=True) from error
        except http.client.IncompleteRead as error:
            raise EndpointError("unexpected EOF") from error
        except http.client.HTTPException as error:
            raise EndpointError(f"net/http: HTTP/1.x transport connection broken: {error}") from error
        except (OSError, ValueError) as error:
            raise _endpoint_error(error, parts.netloc) from error
        finally:
            connection.close()


def fetch(url: str, *, tls: Callable[[], ssl.SSLContext], timeout_s: float, server_name: str = "") -> bytes:
    """The response body, whatever the status. Raises EndpointError with the message of Go's http.Get."""
    endpoints = Endpoints([url], tls=tls, header_timeout_s=0, server_name=server_name)
    try:
        return endpoints.ask(Request(method="GET", path=""), time.monotonic() + timeout_s).body
    except ClusterError as error:
        raise EndpointError(f"Get {quote_go(url)}: {error.errors[0]}") from error
    except DeadlineError as error:
        host = urlsplit(url).netloc
        raise EndpointError(f"Get {quote_go(url)}: dial tcp {host}: i/o timeout") from error


def _left(url: str, deadline: float | None, header_deadline: float | None, *, over: bool = False) -> float | None:
    """Seconds until the nearer deadline, or None without one. Raises DeadlineError or EndpointError if it has passed.

    With `over`, a deadline that is only a moment away counts as passed.
    """
    now = time.monotonic()
    slack = 0.05 if over else 0.0
    if deadline is not None and now >= deadline - slack:
        raise DeadlineError
    if header_deadline is not None and now >= header_deadline - slack:
        raise EndpointError(f"client: endpoint {url} exceeded header timeout")
    ends = [end for end in (deadline, header_deadline) if end is not None]
    return min(ends) - now if ends else None


def _open(scheme: str, host: str, tls: Callable[[], ssl.SSLContext], server_name: str) -> _Connection:
    """Open a connection. Raises EndpointError for an invalid address."""
    port = host.rpartition("]")[2].partition(":")[2]
    if is_decimal(port) and int(port) > 0xFFFF:
        # The C library would take it modulo 65536.
        raise EndpointError(f"dial tcp: address {port}: invalid port", is_connection=True)
    try:
        if scheme == "https":
            return _TlsConnection(host, tls(), server_name)
        if scheme == "http" and host:
            return _Connection(host)
    except http.client.InvalidURL as error:
        raise EndpointError(str(error)) from error
    if not host and scheme == "http":
        raise EndpointError("http: no Host in request URL")
    raise EndpointError(f"unsupported protocol scheme {quote_go(scheme)}")


class _Connection(http.client.HTTPConnection):
    """`route` is LOCAL->REMOTE, as in Go's errors. It is recorded early because a reset socket has no peer address."""

    def __init__(self, host: str) -> None:
        super().__init__(host)
        self.route = host

    def connect(self) -> None:
        super().connect()
        with suppress(OSError):  # already reset: the next call on the socket reports it
            addresses = self.sock.getsockname(), self.sock.getpeername()
            self.route = "->".join(f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}" for ip, port, *_ in addresses)


class _TlsConnection(_Connection):
    default_port = http.client.HTTPS_PORT

    def __init__(self, host: str, context: ssl.SSLContext, server_name: str) -> None:
        super().__init__(host)
        self._context = context
        self._server_name = server_name

    def connect(self) -> None:
        super().connect()
        self.sock = self._context.wrap_socket(self.sock, server_hostname=self._server_name or self.host)


def _endpoint_error(error: OSError | ValueError, host: str) -> EndpointError:
    """The error with Go's message."""
    name = host if ":" in host.rpartition("]")[2] else f"{host}:80"
    if isinstance(error, ssl.SSLError):
        if getattr(error, "reason", None) in ("WRONG_VERSION_NUMBER", "HTTP_REQUEST", "RECORD_LAYER_FAILURE"):
            return EndpointError("http: server gave HTTP response to HTTPS client")
        return EndpointError(dial_error(error))
    if isinstance(error, socket.gaierror):
        return EndpointError(f"dial tcp: lookup {name.rpartition(':')[0]}: no such host", is_connection=True)
    if isinstance(error, BrokenPipeError):
        return EndpointError("write: broken pipe")
    if isinstance(error, OSError):
        text = reason_of(error)
        return EndpointError(f"dial tcp {name}: connect: {text}", is_connection=True)
    return EndpointError(str(error))
