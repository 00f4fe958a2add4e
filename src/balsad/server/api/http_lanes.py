"""Lanes of small HTTP requests: one for each route, so that a burst on one route does not delay the others."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from balsad.server.api.gateway.routes import ROUTES

if TYPE_CHECKING:
    from balsad.server.transport.http import HttpRequest

_MONITORING: Final = ("/health", "/livez", "/readyz", "/metrics")
# The request is not parsed yet. An unusual spelling affects only which requests it waits for.
_SERIALIZABLE: Final = re.compile(rb'"serializable"\s*:\s*true')


def classify_http(request: HttpRequest) -> str:
    """The name of a request's lane, from a fixed set. Reads without a quorum do not wait for those that need one."""
    route = ROUTES.get(request.path.replace("/v3beta/", "/v3/", 1))
    if route is not None:
        is_read = route.method.endswith(("/Range", "/Txn"))
        return "serializable read" if is_read and _SERIALIZABLE.search(request.body) else route.method
    for path in _MONITORING:
        if request.path.startswith(path):
            return "serializable probe" if "serializable=true" in request.query else path
    if request.method != "GET":
        return "write"
    return "quorum read" if "quorum=true" in request.query.lower() else "read"
