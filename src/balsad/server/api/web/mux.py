"""HTTP request multiplexer. An exact path takes precedence, then the longest matching prefix.

    /health      exactly that
    /v3/         everything below it; /v3 itself is redirected there

Source: Go net/http ServeMux.
"""

from __future__ import annotations

import posixpath
from typing import Final
from urllib.parse import quote, unquote

from balsad.server.api.web.responses import BAD_REQUEST, Handler, not_found, redirect
from balsad.server.transport.http import HttpRequest, HttpResponder
from balsad.server.transport.path_table import PathTable

_UNESCAPED: Final = "/:@!$&'()*+,;=~"


class Mux:
    def __init__(self) -> None:
        self._handlers: PathTable[Handler] = PathTable()

    def add(self, pattern: str, handler: Handler) -> None:
        """Register `handler` for `pattern`, and for all paths below it if it ends in a slash."""
        self._handlers.add(pattern, handler)

    def __call__(self, request: HttpRequest, responder: HttpResponder) -> None:
        if request.target == "*":
            # Source: Go ServeMux.ServeHTTP.
            responder.respond(BAD_REQUEST, {"Connection": "close"}, b"")
            return
        path = unquote(request.path)
        clean = clean_path(path)
        if request.method != "CONNECT":
            if clean not in self._handlers and f"{clean}/" in self._handlers:
                clean += "/"
            if clean != path:
                query = f"?{request.query}" if request.query else ""
                redirect(request, responder, quote(clean, safe=_UNESCAPED) + query)
                return
        (self._handlers.find(clean) or not_found)(request, responder)


def clean_path(path: str) -> str:
    """The path without `//`, `.` and `..`; a slash at the end stays. Source: net/http cleanPath."""
    if not path:
        return "/"
    clean = posixpath.normpath(path if path.startswith("/") else f"/{path}")
    if clean.startswith("//"):  # POSIX keeps two leading slashes
        clean = clean[1:]
    if path.endswith("/") and clean != "/":
        clean += "/"
    return clean
