"""Short HTTP responses with the texts of Go's net/http."""

from __future__ import annotations

import html
from collections.abc import Callable, Mapping
from typing import Final

from balsad.base.go import json as go_json
from balsad.server.transport.http import HttpRequest, HttpResponder

Handler = Callable[[HttpRequest, HttpResponder], None]

OK: Final = 200
TEMPORARY_REDIRECT: Final = 307
BAD_REQUEST: Final = 400
FORBIDDEN: Final = 403
NOT_FOUND: Final = 404
METHOD_NOT_ALLOWED: Final = 405
MISDIRECTED_REQUEST: Final = 421
SERVICE_UNAVAILABLE: Final = 503

JSON: Final = {"Content-Type": "application/json"}
TEXT: Final = {"Content-Type": "text/plain; charset=utf-8"}
PLAIN: Final = {**TEXT, "X-Content-Type-Options": "nosniff"}


def refuse(responder: HttpResponder, status: int, text: str, headers: Mapping[str, str] | None = None) -> None:
    """Respond with an error text. Source: http.Error."""
    responder.respond(status, {**(headers or {}), **PLAIN}, f"{text}\n".encode())


def not_found(_request: HttpRequest, responder: HttpResponder) -> None:
    refuse(responder, NOT_FOUND, "404 page not found")


def allows(request: HttpRequest, responder: HttpResponder, *methods: str) -> bool:
    """Whether the request has one of these methods; otherwise an error response is sent."""
    if request.method in methods:
        return True
    refuse(responder, METHOD_NOT_ALLOWED, "Method Not Allowed", {"Allow": ",".join(methods)})
    return False


def health_json(reason: str) -> str:
    """The body of /health; without a reason the member is healthy."""
    return f'{{"health":"{"false" if reason else "true"}","reason":{go_json.quote(reason)}}}'


def redirect(request: HttpRequest, responder: HttpResponder, location: str) -> None:
    """Respond with a redirect. Source: http.Redirect."""
    headers = {"Location": location}
    body = ""
    if request.method in ("GET", "HEAD"):
        headers["Content-Type"] = "text/html; charset=utf-8"
    if request.method == "GET":
        body = f'<a href="{html.escape(location)}">Temporary Redirect</a>.\n\n'
    responder.respond(TEMPORARY_REDIRECT, headers, body.encode())
