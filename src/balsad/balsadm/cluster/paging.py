"""Paged reads: each response has a bounded size, and the member's work grows linearly with the number of keys."""

from __future__ import annotations

import codecs
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from typing import Final, Generic, NamedTuple, TypeVar

from balsad.client.client import Client
from balsad.client.codec import BOOL, BYTES, INT64, Message, decode, field
from balsad.client.errors import RpcError
from balsad.client.kv import RANGE, prefix_end
from balsad.client.messages import KeyValue, RangeRequest, RangeResponse, ResponseHeader
from balsad.errors import Code

T = TypeVar("T")
FIRST_PAGE_KEYS: Final = 16
PAGE_BYTES: Final = 8 << 20
PAGE_KEYS_MAX: Final = 4096
_KEYS_ONLY_PAGE_KEYS: Final = 10_000
COUNTED_KEYS_MAX: Final = 20_000
"""A range with more keys is read in parts."""
_PART_LEVELS: Final = 6
_SEND_S: Final = 0.001
"""Lets the event loop send a request."""
_NO_END: Final = b"\0"
"""As the end of a range, etcd reads it as "all keys from the start on"."""


def next_page_keys(page_keys: int, page: Iterable[KeyValue], keys_max: int, page_bytes: int = PAGE_BYTES) -> int:
    """The number of keys for the next page, so that it has about `page_bytes`.

    etcd reports no sizes without the values, so the largest value of the previous page is the estimate.
    """
    return _next_limit(page_keys, _largest_bytes(page), keys_max, page_bytes)


def _next_limit(page_keys: int, largest_bytes: int, keys_max: int, page_bytes: int) -> int:
    return max(1, min(2 * page_keys, keys_max, page_bytes // largest_bytes))


def _largest_bytes(page: Iterable[KeyValue]) -> int:
    return max((len(kv.key) + len(kv.value) for kv in page), default=1)


def common_start(keys: Sequence[bytes]) -> bytes:
    """The longest prefix that all of these keys have. It does not end inside a UTF-8 character in which they differ."""
    first, last = min(keys), max(keys)
    if last.startswith(first):
        return first
    shared, decoder = _common_bytes(first, last), codecs.getincrementaldecoder("utf-8")("ignore")
    decoder.decode(shared[-3:])
    return shared.removesuffix(decoder.getstate()[0])


def _common_bytes(first: bytes, last: bytes) -> bytes:
    for index, (first_byte, last_byte) in enumerate(zip(first, last, strict=False)):
        if first_byte != last_byte:
            return first[:index]
    return first[: min(len(first), len(last))]


def is_too_large(error: Exception) -> bool:
    """Whether a read failed because of the size of its response, so that a smaller one may succeed."""
    return isinstance(error, RpcError) and error.status == Code.RESOURCE_EXHAUSTED


async def get_page(
    client: Client, start: bytes, end: bytes, limit: int, *, revision: int = 0, timeout_s: float | None = None
) -> RangeResponse:
    """At most `limit` keys; fewer if the member refuses that many. Raises RequestError."""
    return await _within_size_limit(
        lambda count: client.kv.get(start, end, limit=count, revision=revision, timeout=timeout_s), limit
    )


async def _within_size_limit(read: Callable[[int], Awaitable[T]], limit: int) -> T:
    """Call `read` with a number of keys, and again with fewer while its response is too large."""
    while True:
        try:
            return await read(limit)
        except RpcError as error:
            if limit == 1 or not is_too_large(error):
                raise
            limit = max(1, limit // 4)


class _Page(NamedTuple, Generic[T]):
    revision: int
    kvs: Sequence[T]
    has_more: bool
    range_keys: int
    """The number of keys in the requested range."""


class _Scan(ABC, Generic[T]):
    """The keys below a prefix, in order and in pages. A subclass chooses their form.

    For each page, etcd counts all keys up to the end of the requested range, which would make the scan quadratic. So a
    large range is read in nested parts. After a page from `/k/1200` to `/k/1250`, the next requests end at `/k/13`,
    then at `/k/2`, and then at the end of the prefix.
    """

    def __init__(
        self,
        client: Client,
        prefix: bytes,
        timeout_s: float | None,
        *,
        revision: int | None = None,
        serializable: bool = False,
        keys_only: bool = False,
        page_keys_max: int = PAGE_KEYS_MAX,
        page_bytes: int = PAGE_BYTES,
    ) -> None:
        """`revision` 0 is that of the first page. With None each page is current, so a compaction ends no scan."""
        self.revision = revision
        self._client, self._timeout_s = client, timeout_s
        self._serializable, self._keys_only = serializable, keys_only
        self._page_keys_max = _KEYS_ONLY_PAGE_KEYS if keys_only else page_keys_max
        self._page_bytes = page_bytes
        self._limit = _KEYS_ONLY_PAGE_KEYS if keys_only else FIRST_PAGE_KEYS
        self._start = prefix or b"\0"
        self._ends = [prefix_end(prefix) if prefix else _NO_END]
        """The ends of the nested parts, the nearest last."""

    @property
    def has_more(self) -> bool:
        return bool(self._ends)

    async def __aiter__(self) -> AsyncIterator[Sequence[T]]:
        while page := await self.next_page():
            yield page

    async def next_page(self) -> Sequence[T]:
        """Empty only at the end. Raises RequestError."""
        while self._ends:
            page = await _within_size_limit(lambda limit: self._read(self._request(limit)), self._limit)
            if self.revision == 0:
                self.revision = page.revision
            # At the end of a part, continue in the enclosing one. Otherwise continue after the page's last key.
            if not page.has_more:
                self._start = self._ends.pop()
            else:
                last_key = self._key(page.kvs[-1])
                self._start = last_key + b"\0"
                self._limit = _next_limit(self._limit, self._largest(page.kvs), self._page_keys_max, self._page_bytes)
                if page.range_keys > COUNTED_KEYS_MAX:
                    self._divide(_common_bytes(self._key(page.kvs[0]), last_key))
            if page.kvs:
                return page.kvs
        return ()

    async def read_all(self, consume: Callable[[Sequence[T]], object]) -> None:
        """Pass each page to `consume`, while the member already works on the next. Raises RequestError."""
        loop, page = self._client.loop, await self.next_page()
        while page:
            following, sent = loop.create_task(self.next_page()), loop.create_future()
            timer = loop.call_later(_SEND_S, sent.set_result, None)
            try:
                await sent
                consume(page)
                page = await following
            finally:
                timer.cancel()
                following.cancel()

    def _request(self, limit: int) -> RangeRequest:
        return RangeRequest(
            key=self._start,
            range_end=self._ends[-1],
            limit=limit,
            revision=self.revision or 0,
            serializable=self._serializable,
            keys_only=self._keys_only,
        )

    @abstractmethod
    async def _read(self, request: RangeRequest) -> _Page[T]: ...

    @abstractmethod
    def _key(self, kv: T) -> bytes: ...

    @abstractmethod
    def _largest(self, kvs: Sequence[T]) -> int:
        """The size of the largest key with its value."""

    def _divide(self, shared: bytes) -> None:
        """Add the ends of the longest prefixes of `shared`, with which all keys of the last page begin."""
        for length in range(max(1, len(shared) - _PART_LEVELS + 1), len(shared) + 1):
            end, outer = prefix_end(shared[:length]), self._ends[-1]
            is_inside_outer = outer == _NO_END or end < outer
            if end != _NO_END and self._start < end and is_inside_outer:
                self._ends.append(end)


class PrefixScan(_Scan[KeyValue]):
    """Use it as `async for page in PrefixScan(client, b"/app/", 30.0)`."""

    async def _read(self, request: RangeRequest) -> _Page[KeyValue]:
        response = await self._client.kv.get(
            request.key,
            request.range_end,
            limit=request.limit,
            revision=request.revision,
            serializable=request.serializable,
            keys_only=request.keys_only,
            timeout=self._timeout_s,
        )
        return _Page(response.header.revision, response.kvs, response.more, response.count)

    def _key(self, kv: KeyValue) -> bytes:
        return kv.key

    def _largest(self, kvs: Sequence[KeyValue]) -> int:
        return _largest_bytes(kvs)


class _EncodedRange(Message):
    """A `RangeResponse` whose keys stay encoded."""

    header: ResponseHeader = field(1, ResponseHeader)
    kvs: Sequence[bytes] = field(2, BYTES, repeated=True)
    more: bool = field(3, BOOL)
    count: int = field(4, INT64)


class EncodedScan(_Scan[bytes]):
    """Its pages have each KeyValue in protobuf, as a db file does. The client must have no namespace."""

    async def _read(self, request: RangeRequest) -> _Page[bytes]:
        channel = self._client.channel
        assert channel.namespace is None
        deadline = channel.deadline(self._timeout_s)
        response = await channel.unary(RANGE, request, _EncodedRange, deadline=deadline, repeatable=True)
        return _Page(response.header.revision, response.kvs, response.more, response.count)

    def _key(self, kv: bytes) -> bytes:
        return decode(KeyValue, kv).key

    def _largest(self, kvs: Sequence[bytes]) -> int:
        return max(map(len, kvs))


async def read_mod_revisions(
    client: Client, prefix: bytes, timeout_s: float, *, revision: int | None = None, serializable: bool = False
) -> dict[bytes, int]:
    """The keys below a prefix, each with the revision of its last write. Raises RequestError."""
    revisions: dict[bytes, int] = {}
    async for page in PrefixScan(
        client, prefix, timeout_s, revision=revision, serializable=serializable, keys_only=True
    ):
        revisions.update((kv.key, kv.mod_revision) for kv in page)
    return revisions
