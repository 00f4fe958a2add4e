"""The requests to etcd's v2 API with which a repair reads the present keys, and opens Patroni's election.

No read is a quorum read: that would put a v2 request into the log, with which etcd 3.6 does not start.
"""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Mapping, Sequence
from contextlib import closing
from http import HTTPStatus
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.connection import login_of, page_tls
from balsad.balsadm.cluster.session import ClusterSession


class V2Error(Exception):
    """No member serves the v2 API, or it refuses the request. Its text says why."""


class V2Key(NamedTuple):
    value: bytes
    created_index: int
    ttl_s: int
    """The time that is left; 0 if it does not expire."""


class V2Api:
    """Sends each request to the first of the endpoints that serves the v2 API. All methods raise V2Error."""

    def __init__(self, session: ClusterSession, endpoints: Sequence[str]) -> None:
        self._session = session
        self._endpoints = [endpoint for endpoint in endpoints if not endpoint.startswith(("unix:", "unixs:"))]
        self._headers = {"Content-Type": "application/x-www-form-urlencoded"}

    def has_auth(self) -> bool:
        return self._request("GET", "/v2/auth/enable").get("enabled") is True

    def read(self, directory: bytes) -> dict[bytes, V2Key]:
        """All keys below a directory, except the hidden ones."""
        response = self._request("GET", f"/v2/keys{quote(directory)}?recursive=true")
        keys, pending = {}, [response.get("node", {"dir": True})]
        while pending:
            node = pending.pop()
            if node.get("dir"):
                pending += node.get("nodes", ())
            else:
                ttl_s = max(1, node.get("ttl", 0)) if "expiration" in node else 0
                keys[node["key"].encode()] = V2Key(node.get("value", "").encode(), node["createdIndex"], ttl_s)
        return keys

    def swap(self, key: bytes, expected: bytes | None, value: bytes, ttl_s: int) -> bool:
        """Write a key if it has the `expected` value, or with None if it is absent. Returns whether it has."""
        form: dict[str, bytes | int] = {"prevExist": b"false"} if expected is None else {"prevValue": expected}
        form["value"] = value
        if ttl_s:
            form["ttl"] = ttl_s
        return "node" in self._request("PUT", f"/v2/keys{quote(key)}", form)

    def _request(self, method: str, path: str, form: Mapping[str, bytes | int] | None = None) -> dict[str, Any]:
        """Return the response, which is an error object if the key is missing or a condition has failed."""
        status, body = self._send(method, path, form)
        connection = self._session.connection
        # The v2 API has its own users, so the login is offered only if guests are refused.
        if status == HTTPStatus.UNAUTHORIZED and connection.user and "Authorization" not in self._headers:
            login = ":".join(login_of(connection, self._session.console)).encode(errors="surrogateescape")
            self._headers["Authorization"] = f"Basic {b64encode(login).decode()}"
            status, body = self._send(method, path, form)
        if status >= HTTPStatus.BAD_REQUEST and status not in (HTTPStatus.NOT_FOUND, HTTPStatus.PRECONDITION_FAILED):
            raise V2Error(str(body.get("message", f"HTTP {status}")))
        return body

    def _send(self, method: str, path: str, form: Mapping[str, bytes | int] | None) -> tuple[int, dict[str, Any]]:
        from http.client import HTTPException

        reason, tls = "the v2 API is not served", page_tls(self._session.connection)
        for endpoint in self._endpoints:
            try:
                with closing(routes.connect_http(endpoint, tls, self._session.timeout_s)) as connection:
                    connection.request(method, path, urlencode(form) if form else None, self._headers)
                    response = connection.getresponse()
                    body = response.read()
                if "X-Etcd-Cluster-Id" in response.headers or response.status != HTTPStatus.NOT_FOUND:
                    return response.status, dict(json.loads(body))
            except (OSError, HTTPException, ValueError, TypeError, RecursionError) as error:
                reason = str(error)
        raise V2Error(reason)
