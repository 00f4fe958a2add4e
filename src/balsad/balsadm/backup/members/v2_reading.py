"""Reads the keys of the v2 API, which no snapshot contains, for a full backup. See formats/v2_listing.py.

The read is not a quorum read: that would put a v2 request into the log, with which etcd 3.6 does not start.
"""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Sequence
from contextlib import closing, suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from balsad.balsadm.cluster import routes

if TYPE_CHECKING:
    from ssl import SSLContext

_TIMEOUT_S: Final = 60.0
_INDEX_TIMEOUT_S: Final = 5.0
_INDEX: Final = "X-Etcd-Index"


class V2UnreadableError(Exception):
    """A member serves the v2 API, but has not sent its keys."""


def read_v2_listing(endpoints: Sequence[str], tls: SSLContext | None, login: tuple[str, str]) -> bytes | None:
    """The listing of the first member that sends one; empty without keys, and None if no member serves the v2 API.

    Raises V2UnreadableError.
    """
    failure = None
    for endpoint in _tcp_endpoints(endpoints):
        try:
            if (listing := _read(endpoint, tls, login)) is not None:
                return listing
        except V2UnreadableError as error:
            failure = failure or error
    if failure is not None:
        raise failure
    return None


def is_v2_behind(endpoints: Sequence[str], tls: SSLContext | None, index: int) -> bool:
    """Whether the members that report their v2 index all have a lower one. In one history, it only grows.

    No login is needed: members that have lost their data have no users.
    """
    from http.client import HTTPException

    if not index:
        return False
    is_behind = False
    for endpoint in _tcp_endpoints(endpoints):
        with (
            suppress(OSError, HTTPException, ValueError, KeyError, TypeError),
            closing(routes.connect_http(endpoint, tls, _INDEX_TIMEOUT_S)) as connection,
        ):
            connection.request("HEAD", "/v2/keys/")
            response = connection.getresponse()
            if response.status == HTTPStatus.OK:
                if int(response.headers[_INDEX]) >= index:
                    return False
                is_behind = True
    return is_behind


def _tcp_endpoints(endpoints: Sequence[str]) -> list[str]:
    return [endpoint for endpoint in endpoints if not endpoint.startswith(("unix:", "unixs:"))]


def _read(endpoint: str, tls: SSLContext | None, login: tuple[str, str]) -> bytes | None:
    """Like `read_v2_listing`, for one member. `login` is a user and a password."""
    from http.client import HTTPException

    is_served = False
    try:
        with closing(routes.connect_http(endpoint, tls, _TIMEOUT_S)) as connection:
            credentials = b64encode(":".join(login).encode(errors="surrogateescape")).decode()
            # The v2 API has its own users, so the login is offered only if guests may not read.
            for headers in ({}, {"Authorization": f"Basic {credentials}"}):
                connection.request("GET", "/v2/keys/?recursive=true", headers=headers)
                response = connection.getresponse()
                is_served = _INDEX in response.headers or response.status == HTTPStatus.UNAUTHORIZED
                body = response.read()
                if response.status != HTTPStatus.UNAUTHORIZED or not login[0]:
                    break
        if not is_served:
            return None
        if response.status != HTTPStatus.OK:
            raise V2UnreadableError(f"HTTP {response.status}")
        root = json.loads(body)["node"]
        return json.dumps({"index": int(response.headers[_INDEX]), "node": root}).encode() if root.get("nodes") else b""
    except (OSError, HTTPException, ValueError, KeyError, RecursionError) as error:
        if is_served:
            raise V2UnreadableError(str(error)) from error
        return None  # for example a port that serves only gRPC
