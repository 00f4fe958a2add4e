"""Paged reads from a member that limits the size of its responses."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from balsad.client.client import Client
from balsad.client.errors import RpcError
from balsad.client.kv import prefix_end
from balsad.client.messages import KeyValue, RangeResponse
from balsad.errors import Code

FIRST_PAGE_KEYS: Final = 16
PAGE_BYTES: Final = 8 << 20
PAGE_KEYS_MAX: Final = 4096


def next_page_keys(page_keys: int, page: Iterable[KeyValue], keys_max: int, page_bytes: int = PAGE_BYTES) -> int:
    """The number of keys for the next page, so that it has about `page_bytes`.

    etcd reports no sizes without the values, so the largest value of the previous page is the estimate.
    """
    largest = max((len(kv.key) + len(kv.value) for kv in page), default=1)
    return max(1, min(2 * page_keys, keys_max, page_bytes // largest))


def is_too_large(error: Exception) -> bool:
    """Whether a read failed because of the size of its response, so that a smaller one may succeed."""
    return isinstance(error, RpcError) and error.status == Code.RESOURCE_EXHAUSTED


async def get_page(
    client: Client,
    start: bytes,
    end: bytes,
    limit: int,
    *,
    revision: int = 0,
    serializable: bool = False,
    timeout_s: float | None = None,
) -> RangeResponse:
    """At most `limit` keys with their values; fewer if the member refuses that many. Raises RequestError."""
    while True:
        try:
            return await client.kv.get(
                start, end, limit=limit, revision=revision, serializable=serializable, timeout=timeout_s
            )
        except RpcError as error:
            if limit == 1 or not is_too_large(error):
                raise
            limit = max(1, limit // 4)


class PrefixScan:
    """The keys below a prefix, in pages. It has no fixed revision, so a compaction does not end it."""

    def __init__(self, client: Client, prefix: bytes, timeout_s: float) -> None:
        self.has_more = True
        self._client, self._timeout_s = client, timeout_s
        self._start, self._end = prefix or b"\0", prefix_end(prefix) if prefix else b"\0"
        self._limit = FIRST_PAGE_KEYS

    async def next_page(self) -> list[KeyValue]:
        """Raises RequestError."""
        page = await get_page(self._client, self._start, self._end, self._limit, timeout_s=self._timeout_s)
        self.has_more = page.more
        if page.more:
            self._start = page.kvs[-1].key + b"\0"
            self._limit = next_page_keys(self._limit, page.kvs, PAGE_KEYS_MAX)
        return list(page.kvs)
