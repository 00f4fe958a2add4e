"""What members report only over HTTP: their time, and on etcd 3.4 the auth revision."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.ahead import in_order
from balsad.balsadm.cluster import routes

if TYPE_CHECKING:
    from ssl import SSLContext

_TIMEOUT_S: Final = 2.0
_SKEW_MS_MIN: Final = 2500
"""The Date header has a resolution of one second, and the request takes time."""
_BYTES_MAX: Final = 16 << 20
_AUTH_REVISION: Final = re.compile(rb"^etcd_debugging_auth_revision (\d+)$", re.MULTILINE)


class MemberHttp:
    """The methods block, and return None if no member responds."""

    def __init__(self, endpoints: Sequence[str], tls: SSLContext | None) -> None:
        self._endpoints = endpoints
        self._tls = tls

    def only(self, endpoints: Sequence[str]) -> MemberHttp:
        return MemberHttp(endpoints, self._tls)

    def clock_offset_ms(self, clock_ms: Callable[[], int] = lambda: int(time.time() * 1000)) -> int | None:
        """What must be added to a local clock to get the members' median time; 0 if they agree within the error."""
        from email.utils import parsedate_to_datetime

        def measure(endpoint: str) -> int | None:
            before = clock_ms()
            response = self._get(endpoint, "/version")
            after = clock_ms()
            date = response[0] if response else ""
            try:
                # The header is truncated to a second, so assume the middle of it.
                member_ms = int(parsedate_to_datetime(date).timestamp() * 1000) + 500
            except ValueError:
                return None
            if after - before >= _TIMEOUT_S * 1000:  # too slow to show when the member read its clock
                return None
            return member_ms - (before + after) // 2

        offsets = sorted(offset for offset in in_order(measure, self._endpoints, 8) if offset is not None)
        if not offsets:
            return None
        # Of two middle values, take the smaller correction.
        median = min(offsets[(len(offsets) - 1) // 2], offsets[len(offsets) // 2], key=abs)
        return median if abs(median) >= _SKEW_MS_MIN else 0

    def auth_revision(self) -> int | None:
        for endpoint in self._endpoints:
            response = self._get(endpoint, "/metrics")
            if response and (match := _AUTH_REVISION.search(response[1])):
                return int(match[1])
        return None

    def _get(self, endpoint: str, path: str) -> tuple[str, bytes] | None:
        """The Date header and the body."""
        from http.client import HTTPException

        if endpoint.startswith(("unix:", "unixs:")):
            return None
        try:
            with closing(routes.connect_http(endpoint, self._tls, _TIMEOUT_S)) as connection:
                connection.request("GET", path)
                with connection.getresponse() as response:
                    if response.status != HTTPStatus.OK:
                        return None
                    return response.headers.get("Date", ""), response.read(_BYTES_MAX)
        except (OSError, HTTPException, ValueError):
            return None
