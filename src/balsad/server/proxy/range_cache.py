"""Response cache for serializable ranges, which may be stale.

    (token, request) -> response        the 2,048 most recently used, at most 64 MiB
    [key, end) -> the requests          of ranges at the present revision: writes through this proxy remove them,
                                        other writes do not

Each token has its own responses, as the proxy does not know the users' permissions.
Source: etcd server/proxy/grpcproxy/cache/store.go.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final, NamedTuple

from balsad.base.interval_tree import IntervalTree
from balsad.errors import CompactedError

RESPONSES_MAX: Final = 2048
BYTES_MAX: Final = 64 << 20
ENTRY_BYTES_MAX: Final = 1 << 20

CacheKey = tuple[bytes, bytes]
"""The key of the cache: the client's token, and the encoded RangeRequest."""


class _CacheEntry(NamedTuple):
    response: bytes
    key: bytes
    end: bytes
    is_present: bool
    """Whether the request is for the current revision, so that a write to its range invalidates it."""
    size: int


class RangeCache:
    def __init__(self) -> None:
        self._entries: OrderedDict[CacheKey, _CacheEntry] = OrderedDict()
        self._bytes = 0
        self._ranges: IntervalTree[dict[CacheKey, None]] = IntervalTree()
        self._compacted = -1

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, cache_key: CacheKey, revision: int) -> bytes | None:
        """The cached response, if any. Raises: CompactedError for a revision that is known to be compacted."""
        if 0 < revision < self._compacted:
            self._forget(cache_key)
            raise CompactedError
        entry = self._entries.get(cache_key)
        if entry is None:
            return None
        self._entries.move_to_end(cache_key)
        return entry.response

    def add(self, cache_key: CacheKey, key: bytes, end: bytes, revision: int, response: bytes) -> None:
        """Cache a response; `revision` is the requested one, 0 for the present."""
        token, request = cache_key
        size = len(response) + len(token) + len(request)
        if (0 < revision <= self._compacted) or size > ENTRY_BYTES_MAX:
            return
        self._forget(cache_key)
        self._entries[cache_key] = _CacheEntry(response, key, end, not revision, size)
        self._bytes += size
        if not revision:
            cache_keys = self._ranges.get(key, end)
            if cache_keys is None:
                self._ranges.insert(key, end, {cache_key: None})
            else:
                cache_keys[cache_key] = None
        while len(self._entries) > RESPONSES_MAX or self._bytes > BYTES_MAX:
            self._forget(next(iter(self._entries)))

    def invalidate(self, key: bytes, end: bytes) -> None:
        """Remove cached responses for a changed range."""
        for cache_keys in self._ranges.intersect(key, end):
            for cache_key in list(cache_keys):
                self._forget(cache_key)

    def compact(self, revision: int) -> None:
        self._compacted = max(self._compacted, revision)

    def _forget(self, cache_key: CacheKey) -> None:
        entry = self._entries.pop(cache_key, None)
        if entry is None:
            return
        self._bytes -= entry.size
        if entry.is_present:
            cache_keys = self._ranges.get(entry.key, entry.end)
            if cache_keys is not None:
                cache_keys.pop(cache_key, None)
                if not cache_keys:
                    self._ranges.remove(entry.key, entry.end)
