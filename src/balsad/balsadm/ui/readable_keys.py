"""The ranges of keys that a visitor may read, so that pages make no request that etcd would deny and log."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from balsad.client import Client, prefix_end
from balsad.client.messages import Permission
from balsad.errors import RequestError

CALL_S: Final = 5.0
REUSE_S: Final = 30.0
NO_END: Final = b"\0"


@dataclass(frozen=True, slots=True, order=True)
class KeyRange:
    """The keys from `start` up to `end`, which is not included. As in etcd's API, NO_END means all further keys."""

    start: bytes
    end: bytes

    @classmethod
    def below(cls, prefix: bytes) -> KeyRange:
        return cls(prefix, prefix_end(prefix)) if prefix else cls(b"\0", NO_END)

    def ends_after(self, key: bytes) -> bool:
        return self.end == NO_END or self.end > key

    def ends_within(self, other: KeyRange) -> bool:
        return other.end == NO_END or not self.ends_after(other.end)


ALL_KEYS: Final = (KeyRange.below(b""),)


def parts_below(prefix: bytes, ranges: Sequence[KeyRange]) -> list[KeyRange]:
    """The parts of these sorted ranges that begin with a prefix: in order, and without overlaps."""
    whole, parts = KeyRange.below(prefix), list[KeyRange]()
    for permitted in ranges:
        if parts and parts[-1].end == NO_END:
            break
        start = max(permitted.start, parts[-1].end if parts else whole.start)
        part = KeyRange(start, permitted.end if permitted.ends_within(whole) else whole.end)
        if part.ends_after(start):
            parts.append(part)
    return parts


class ReadableKeys:
    """Reads the permissions of a client's user. etcd lets users query their own account and roles."""

    def __init__(self, client: Client, user: str) -> None:
        self._client = client
        self._user = user
        self._ranges: Sequence[KeyRange] | None = None
        self._reading: asyncio.Future[None] | None = None
        self._started_at = 0.0

    async def ranges(self) -> Sequence[KeyRange]:
        """The sorted ranges. If they are unknown, as without a quorum, all keys are assumed: etcd has the last word."""
        if not (self._user and self._client.channel.token):
            return ALL_KEYS
        if self._reading is None or time.monotonic() - self._started_at > REUSE_S:
            self._reading, self._started_at = asyncio.ensure_future(self._read()), time.monotonic()
        if self._ranges is None:
            await asyncio.shield(self._reading)
        return ALL_KEYS if self._ranges is None else self._ranges

    def clear(self) -> None:
        self._ranges = self._reading = None

    async def _read(self) -> None:
        auth = self._client.auth
        with suppress(RequestError):
            roles = (await auth.user_get(self._user, timeout=CALL_S)).roles
            if "root" in roles:
                self._ranges = ALL_KEYS
                return
            grants = [grant for role in roles for grant in (await auth.role_get(role, timeout=CALL_S)).perm]
            readable = (grant for grant in grants if grant.permType != Permission.WRITE)
            self._ranges = sorted(
                {KeyRange(grant.key or b"\0", grant.range_end or grant.key + b"\0") for grant in readable}
            )
