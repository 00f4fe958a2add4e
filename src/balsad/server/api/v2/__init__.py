"""The v2 API over HTTP: keys, members, machines, statistics, users and roles."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.server.api.v2.auth import AuthHandlers
from balsad.server.api.v2.keys import KeysHandler
from balsad.server.api.v2.members import MembersHandler, for_users, machines_page, message
from balsad.server.api.v2.stats import leader_page, self_page, store_page
from balsad.server.api.web.responses import Handler

if TYPE_CHECKING:
    from balsad.server.core.service import Service
    from balsad.server.core.v2.auth import V2Auth
    from balsad.server.core.v2.requests import V2Requests
    from balsad.server.transport.http import HttpRequest, HttpResponder


JSON_BYTES_MAX: Final = 128 << 10


def v2_mounts(
    service: Service, requests: V2Requests, auth: V2Auth, append_counts: Callable[[], tuple[int, int]]
) -> dict[str, Handler]:
    """The v2 handlers by path."""
    keys = KeysHandler(requests, auth, service.cluster_id, service.parts.metrics)
    members = _with_small_body(MembersHandler(service, auth))
    return {
        "/v2/keys": keys,
        "/v2/keys/": keys,
        "/v2/members": members,
        "/v2/members/": members,
        "/v2/machines": for_users(auth, machines_page(service)),
        "/v2/stats/store": for_users(auth, store_page(requests)),
        "/v2/stats/self": for_users(auth, self_page(service, append_counts)),
        "/v2/stats/leader": for_users(auth, leader_page(service)),
        **{path: _with_small_body(handler) for path, handler in AuthHandlers(service, auth).mounts().items()},
    }


def _with_small_body(handler: Handler) -> Handler:
    """`handler`, for requests whose JSON can be parsed without delaying other clients."""

    def handle(request: HttpRequest, responder: HttpResponder) -> None:
        if len(request.body) > JSON_BYTES_MAX:
            message(responder, 413, f"request body exceeds {JSON_BYTES_MAX} bytes", {})
        else:
            handler(request, responder)

    return handle
