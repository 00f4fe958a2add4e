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

Question = tuple[bytes, bytes]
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
        self._kept: OrderedDict[Question, _CacheEntry] = OrderedDict()
        self._bytes = 0
        self._ranges: IntervalTree[dict[Question, None]] = IntervalTree()
        self._compacted = -1

    def __len__(self) -> int:
        return len(self._kept)

    def get(self, question: Question, revision: int) -> bytes | None:
        """The cached response, if any. Raises: CompactedError for a revision that is known to be compacted."""
        if 0 < revision < self._compacted:
            self._forget(question)
            raise CompactedError
        kept = self._kept.get(question)
        if kept is None:
            return None
        self._kept.move_to_end(question)
        return kept.response

    def add(self, question: Question, key: bytes, end: bytes, revision: int, response: bytes) -> None:
        """Cache a response; `revision` is the requested one, 0 for the present."""
        size = len(response) + len(question[0]) + len(question[1])
        if (0 < revision <= self._compacted) or size > ENTRY_BYTES_MAX:
            return
        self._forget(question)
        self._kept[question] = _CacheEntry(response, key, end, not revision, size)
        self._bytes += size
        if not revision:
            questions = self._ranges.get(key, end)
            if questions is None:
                self._ranges.insert(key, end, {question: None})
            else:
                questions[question] = None
        while len(self._kept) > RESPONSES_MAX or self._bytes > BYTES_MAX:
            self._forget(next(iter(self._kept)))

    def invalidate(self, key: bytes, end: bytes) -> None:
        """Remove cached responses for a changed range."""
        for questions in self._ranges.intersect(key, end):
            for question in list(questions):
                self._forget(question)

    def compact(self, revision: int) -> None:
        self._compacted = max(self._compacted, revision)

    def _forget(self, question: Question) -> None:
        kept = self._kept.pop(question, None)
        if kept is None:
            return
        self._bytes -= kept.size
        if kept.is_present:
            questions = self._ranges.get(kept.key, kept.end)
            if questions is not None:
                questions.pop(question, None)
                if not questions:
                    self._ranges.remove(kept.key, kept.end)
