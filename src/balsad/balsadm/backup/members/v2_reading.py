"""Reads the v2 store, which no snapshot contains. See formats/v2_listing.py.

    no member serves the v2 API, or no client has ever written to it    there is nothing to store; no host is contacted
    the files of a member can be read (v2_files.py)                     the whole store
    otherwise                                                           the API's listing, and what that lacks

No request is a quorum read: that would put a v2 request into the log, with which etcd 3.6 does not start.
"""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from balsad.balsadm.backup.formats.v2_copy import HIDDEN_KEYS, USERS, Extent
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.connection import Connection, login_of, page_tls

if TYPE_CHECKING:
    from ssl import SSLContext

    from balsad.balsadm.backup.members.v2_files import V2Files
    from balsad.balsadm.cluster.members import MemberStatus
    from balsad.ctl.console import Console

_TIMEOUT_S: Final = 60.0
_INDEX_TIMEOUT_S: Final = 5.0
_PAST_EVENT_S: Final = 0.05
"""A member sends a past event together with the headers of a watch."""
_HISTORY_EVENTS: Final = 1000
_INDEX: Final = "X-Etcd-Index"
_WRITE_COUNTERS: Final = (
    *(f"{write}Success" for write in ("sets", "delete", "update", "create", "compareAndSwap", "compareAndDelete")),
    "expireCount",
)


class V2UnreadableError(Exception):
    """A member serves the v2 API, but has not sent its keys."""


@dataclass(frozen=True, slots=True)
class V2Reading:
    """The v2 store at one time."""

    data: bytes
    """Its stored form; empty if it has nothing to store."""
    index: int
    lacks: tuple[str, ...] = ()
    cause: Problem | None = None
    """Why no member's files were read, if it lacks something."""

    @property
    def extent(self) -> Extent:
        if not self.data:
            return Extent.EMPTY
        return Extent.LISTED if self.lacks else Extent.WHOLE


@dataclass(frozen=True, slots=True)
class _Response:
    status: int
    index: int | None
    body: bytes

    @property
    def is_refused(self) -> bool:
        return self.status == HTTPStatus.UNAUTHORIZED


class V2Reader:
    """Reads the v2 store of one cluster. `login` is a user and a password.

    `host_settings` returns the cluster file's settings for a member's host. Without it, no host is contacted: reading
    the files of a pod would mount its volume.
    """

    def __init__(
        self,
        tls: SSLContext | None = None,
        login: tuple[str, str] = ("", ""),
        host_settings: Callable[[str], Mapping[str, str]] | None = None,
    ) -> None:
        self._tls, self._login, self._host_settings = tls, login, host_settings
        self._files: V2Files | None = None
        self._headers: dict[str, str] = {}
        """Has the login once a member has required it. The v2 API has its own users, so guests come first."""

    def read(self, members: Sequence[MemberStatus], probe: Callable[[], Sequence[MemberStatus]]) -> V2Reading | None:
        """Read the store from these running members, preferring the first. None if none serves the v2 API.

        `probe` returns their present status, and is called only if there is something to read. Raises
        V2UnreadableError.
        """
        from http.client import HTTPException

        failure = None
        for endpoint in _tcp_endpoints([member.endpoint for member in members]):
            try:
                root = self._request(endpoint, "HEAD", "/v2/keys/")
            except (OSError, HTTPException, ValueError):
                continue  # for example a port that serves only gRPC
            if root.index is None and not root.is_refused:
                continue
            try:
                return self._read_served(endpoint, root, probe)
            except (OSError, HTTPException, ValueError, KeyError, RecursionError) as error:
                failure = failure or error
        if failure is not None:
            raise V2UnreadableError(str(failure)) from failure
        return None

    def _read_served(self, endpoint: str, root: _Response, probe: Callable[[], Sequence[MemberStatus]]) -> V2Reading:
        has_auth = self._has_auth(endpoint)
        if not (has_auth or root.is_refused or self._has_users(endpoint) or self._may_have_keys(endpoint)):
            return V2Reading(b"", root.index or 0)
        try:
            return V2Reading(*self._read_files(probe()))
        except Problem as problem:
            data, index = self._list(endpoint, has_auth=has_auth)
            return V2Reading(data, index, (HIDDEN_KEYS, USERS), problem)

    def _has_auth(self, endpoint: str) -> bool:
        switch = self._request(endpoint, "GET", "/v2/auth/enable")
        return switch.is_refused or (switch.status == HTTPStatus.OK and bool(json.loads(switch.body)["enabled"]))

    def _has_users(self, endpoint: str) -> bool:
        users = self._request(endpoint, "GET", "/v2/auth/users")
        return users.status == HTTPStatus.OK and bool(json.loads(users.body).get("users"))

    def _may_have_keys(self, endpoint: str) -> bool:
        """False if the member's history has every write since the cluster began, and none is a client's.

        Unlike a listing, the history shows hidden keys. A watch gets its first event at once, or an error if the
        history no longer begins at index 1. That is also so after a restore.
        """
        with closing(routes.connect_http(endpoint, self._tls, _INDEX_TIMEOUT_S)) as connection:
            socket = connection.sock
            connection.request("GET", "/v2/keys/?wait=true&recursive=true&waitIndex=1", headers=self._headers)
            with connection.getresponse() as watch:
                # This request also leaves time for the event. A restored store has keys, but no history.
                top = self._request(endpoint, "GET", "/v2/keys/")
                if watch.status != HTTPStatus.OK or top.status != HTTPStatus.OK:
                    return True
                if json.loads(top.body)["node"].get("nodes") or (top.index or 0) > _HISTORY_EVENTS:
                    return True
                socket.settimeout(_PAST_EVENT_S)
                with suppress(TimeoutError):
                    watch.read(1)
                    return True
                return False

    def _read_files(self, members: Sequence[MemberStatus]) -> tuple[bytes, int]:
        from balsad.balsadm.backup.members.v2_files import V2Files

        if self._host_settings is None:
            raise Problem("v2-files-in-pods")
        if not members:
            raise Problem("nobody-answers", reason="-")
        self._files = self._files or V2Files(self._host_settings)
        # A member without a leader may be cut off, and lack any number of writes.
        return self._files.read([member for member in members if member.is_healthy] or members)

    def _list(self, endpoint: str, *, has_auth: bool) -> tuple[bytes, int]:
        listing = self._request(endpoint, "GET", "/v2/keys/?recursive=true", _TIMEOUT_S)
        if listing.status != HTTPStatus.OK or listing.index is None:
            raise ValueError(f"HTTP {listing.status}")
        root = json.loads(listing.body)["node"]
        if not (root.get("nodes") or has_auth):
            return b"", listing.index
        return json.dumps({"index": listing.index, "auth_enabled": has_auth, "node": root}).encode(), listing.index

    def write_counts(self, endpoints: Sequence[str]) -> dict[str, object]:
        """By endpoint that serves the v2 API: a value that changes with each write. etcd shows it to anybody."""
        from http.client import HTTPException

        counts: dict[str, object] = {}
        for endpoint in _tcp_endpoints(endpoints):
            with suppress(OSError, HTTPException, ValueError, AttributeError):
                response = self._request(endpoint, "GET", "/v2/stats/store")
                if response.status == HTTPStatus.OK:
                    counts[endpoint] = list(map(json.loads(response.body).get, _WRITE_COUNTERS))
        return counts

    def _request(self, endpoint: str, method: str, path: str, timeout_s: float = _INDEX_TIMEOUT_S) -> _Response:
        """Raises OSError, HTTPException, ValueError."""
        response = _request(endpoint, self._tls, method, path, self._headers, timeout_s)
        if response.is_refused and self._login[0]:
            credentials = b64encode(":".join(self._login).encode(errors="surrogateescape")).decode()
            headers = {} if self._headers else {"Authorization": f"Basic {credentials}"}
            response = _request(endpoint, self._tls, method, path, headers, timeout_s)
            if not response.is_refused:
                self._headers = headers
        return response


def is_v2_behind(endpoints: Sequence[str], tls: SSLContext | None, index: int) -> bool:
    """Whether the members that report their v2 index all have a lower one. In one history, it only grows.

    No login is needed: members that have lost their data have no users.
    """
    from http.client import HTTPException

    if not index:
        return False
    is_behind = False
    for endpoint in _tcp_endpoints(endpoints):
        with suppress(OSError, HTTPException, ValueError):
            response = _request(endpoint, tls, "HEAD", "/v2/keys/", {}, _INDEX_TIMEOUT_S)
            if response.status == HTTPStatus.OK and response.index is not None:
                if response.index >= index:
                    return False
                is_behind = True
    return is_behind


def is_v2_retired(endpoints: Sequence[str], tls: SSLContext | None) -> bool:
    """Whether some members respond, and none of them serves the v2 API."""
    from http.client import HTTPException

    statuses = set()
    for endpoint in _tcp_endpoints(endpoints):
        with suppress(OSError, HTTPException, ValueError):
            statuses.add(_request(endpoint, tls, "HEAD", "/v2/keys/", {}, _INDEX_TIMEOUT_S).status)
    return statuses == {HTTPStatus.NOT_FOUND}


def _tcp_endpoints(endpoints: Sequence[str]) -> list[str]:
    return [endpoint for endpoint in endpoints if not endpoint.startswith(("unix:", "unixs:"))]


def _request(
    endpoint: str, tls: SSLContext | None, method: str, path: str, headers: Mapping[str, str], timeout_s: float
) -> _Response:
    with closing(routes.connect_http(endpoint, tls, timeout_s)) as connection:
        connection.request(method, path, headers=headers)
        with connection.getresponse() as response:
            index = response.headers.get(_INDEX)
            return _Response(response.status, None if index is None else int(index), response.read())


def v2_reader(connection: Connection, console: Console) -> V2Reader:
    """A reader of the cluster's v2 store, with the access to the hosts that the cluster file describes."""
    host_settings = connection.host_settings if connection.statefulset is None else None
    return V2Reader(page_tls(connection), login_of(connection, console), host_settings)
