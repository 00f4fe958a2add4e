"""The keys of the v2 API, which a member stores apart from its database."""

from __future__ import annotations

import json
from contextlib import closing
from dataclasses import dataclass
from http import HTTPStatus
from ssl import SSLContext
from typing import Final

from balsad.balsadm.cluster import routes

_TIMEOUT_S: Final = 30.0


@dataclass(frozen=True, slots=True)
class V2Usage:
    keys: int
    size: int
    """Bytes of the keys and values."""
    prefixes: tuple[str, ...]
    """The top-level keys and directories."""


def measure_v2(endpoint: str, tls: SSLContext | None) -> V2Usage | None:
    """None if the member does not serve the v2 API at this URL. Raises OSError, HTTPException, ValueError."""
    with closing(routes.connect_http(endpoint, tls, _TIMEOUT_S)) as connection:
        connection.request("GET", "/v2/keys/?recursive=true")
        response = connection.getresponse()
        if response.status == HTTPStatus.NOT_FOUND:
            return None
        if response.status != HTTPStatus.OK:
            raise ValueError(f"HTTP {response.status}")
        body = response.read()
    try:
        pending = list(json.loads(body)["node"].get("nodes", ()))
        prefixes = tuple(sorted(node["key"] for node in pending))
        keys = size = 0
        while pending:
            node = pending.pop()
            pending += node.get("nodes", ())
            if not node.get("dir"):
                keys += 1
                size += len(node["key"].encode()) + len(node.get("value", "").encode())
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError("the response is not that of the v2 API") from error
    return V2Usage(keys, size, prefixes)
