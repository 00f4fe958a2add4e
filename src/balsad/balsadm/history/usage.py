"""Space usage by key prefix, of a live cluster or a db file: the largest and the fastest-growing prefixes.

Size is that of the current keys and values. Growth is the number of bytes written in the most recent revisions:
every write occupies space until it is compacted, so a small key that is rewritten constantly can fill a database.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.sizes import humanize_bytes
from balsad.balsadm.cluster.paging import FIRST_PAGE_KEYS, get_page, next_page_keys
from balsad.client.encoding import decode
from balsad.client.errors import CallTimeoutError
from balsad.client.kv import prefix_end
from balsad.client.messages import KeyValue
from balsad.errors import CompactedError

if TYPE_CHECKING:
    from balsad.balsadm.texts import Texts
    from balsad.client.client import Client

DEPTH: Final = 2
"""Groups Kubernetes objects by kind, as in /registry/pods/."""
RECENT_REVISIONS: Final = 10_000
_PAGE_KEYS_MAX: Final = 4096
_REQUEST_TIMEOUT_S: Final = 30.0
_REVISION_BYTES: Final = 17
"""The length of a key in the db's key bucket. A tombstone has one more byte."""


@dataclass(slots=True)
class PrefixUsage:
    prefix: bytes
    keys: int = 0
    size: int = 0
    """Bytes of the current keys and values."""
    written: int = 0
    """Bytes of the keys and values that were written in the recent revisions."""


@dataclass(slots=True)
class Usage:
    """The keys below `root`, grouped by their next `depth` path segments."""

    root: bytes = b""
    depth: int = DEPTH
    revision: int = 0
    recent_revisions: int = 0
    """The number of revisions that `written` covers."""
    is_complete: bool = True
    """False if the time budget ran out, so that the numbers are lower bounds."""
    prefixes: dict[bytes, PrefixUsage] = field(default_factory=dict)

    def largest(self, count: int | None = None) -> list[PrefixUsage]:
        return sorted(self.prefixes.values(), key=lambda usage: (-usage.size, -usage.written, usage.prefix))[:count]

    def fastest_growing(self, count: int | None = None) -> list[PrefixUsage]:
        growing = [usage for usage in self.prefixes.values() if usage.written]
        return sorted(growing, key=lambda usage: (-usage.written, usage.prefix))[:count]

    def add_key(self, key: bytes, size: int) -> None:
        usage = self._of(key)
        usage.keys += 1
        usage.size += size

    def add_write(self, key: bytes, size: int) -> None:
        if key.startswith(self.root):
            self._of(key).written += size

    def _of(self, key: bytes) -> PrefixUsage:
        end = len(self.root)
        for _ in range(self.depth):
            # A leading slash does not end a segment.
            slash = key.find(b"/", end + 1)
            if slash < 0:
                break
            end = slash + 1
        prefix = key[:end]
        if prefix not in self.prefixes:
            self.prefixes[prefix] = PrefixUsage(prefix)
        return self.prefixes[prefix]


async def measure_cluster(
    client: Client, root: bytes = b"", depth: int = DEPTH, *, budget_s: float = float("inf")
) -> Usage:
    """Read the recent history and the current keys, in pages. Works under a NOSPACE alarm. Raises RequestError."""
    started = client.loop.time()
    first = await client.kv.get(root or b"\0", count_only=True, timeout=_REQUEST_TIMEOUT_S)
    usage = Usage(root, depth, first.header.revision)
    await _add_recent_writes(client, usage, started + min(budget_s / 2, _REQUEST_TIMEOUT_S))
    start, end, limit = root or b"\0", prefix_end(root) if root else b"\0", FIRST_PAGE_KEYS
    while True:
        # No fixed revision: a compaction during a long scan would end it.
        page = await get_page(client, start, end, limit, timeout_s=_REQUEST_TIMEOUT_S)
        for kv in page.kvs:
            usage.add_key(kv.key, len(kv.key) + len(kv.value))
        if not page.more:
            return usage
        if client.loop.time() >= started + budget_s:
            usage.is_complete = False
            return usage
        start = page.kvs[-1].key + b"\0"
        limit = next_page_keys(limit, page.kvs, _PAGE_KEYS_MAX)


async def _add_recent_writes(client: Client, usage: Usage, deadline: float) -> None:
    """Replay the recent revisions that have not been compacted. Revision 1 is the empty store."""
    next_revision = max(2, usage.revision - RECENT_REVISIONS + 1)
    while next_revision <= usage.revision:
        # All keys are watched, so that an event marks the last revision.
        watcher = client.watch.watch(b"", prefix=True, revision=next_revision, fragment=True, verify_history=False)
        try:
            while next_revision <= usage.revision:
                response = await watcher.next(timeout=max(0.0, deadline - client.loop.time()))
                if response is not None and isinstance(watcher.error, CompactedError) and response.canceled:
                    next_revision = response.compact_revision + 1
                    break
                if response is None or response.canceled:
                    raise watcher.error or CallTimeoutError()
                events = [event for event in response.events if event.kv.mod_revision <= usage.revision]
                for event in events:
                    usage.add_write(event.kv.key, len(event.kv.key) + len(event.kv.value))
                usage.recent_revisions += len({event.kv.mod_revision for event in events})
                if response.events:
                    next_revision = response.events[-1].kv.mod_revision + 1
        except CallTimeoutError:
            usage.is_complete = False
            return
        finally:
            watcher.cancel()


def measure_file(path: str, root: bytes = b"", depth: int = DEPTH) -> Usage:
    """The same for a db file, in one pass over its revisions. Raises OpsError."""
    from balsad.server.offline.db_store import open_buckets
    from balsad.server.storage import schema

    usage = Usage(root, depth)
    sizes: dict[bytes, int] = {}
    recent: deque[tuple[int, bytes, int]] = deque()
    with open_buckets(path) as buckets:
        start = b""
        while page := buckets.scan(schema.KEY, start, None, _PAGE_KEYS_MAX):
            for position, record in page:
                usage.revision = int.from_bytes(position[:8], "big")
                kv = decode(KeyValue, bytes(record))
                if not kv.key:  # the marker that a restore with a raised revision leaves
                    continue
                size = len(kv.key) + len(kv.value)
                recent.append((usage.revision, kv.key, size))
                while recent[0][0] <= usage.revision - RECENT_REVISIONS:
                    recent.popleft()
                if len(position) > _REVISION_BYTES:
                    sizes.pop(kv.key, None)
                elif kv.key.startswith(root):
                    sizes[kv.key] = size
            start = page[-1][0] + b"\0"
    for key, size in sizes.items():
        usage.add_key(key, size)
    for _, key, size in recent:
        usage.add_write(key, size)
    usage.recent_revisions = len({revision for revision, _, _ in recent})
    return usage


def label(texts: Texts, prefix: bytes) -> str:
    """A prefix as one line of printable text."""
    text = prefix.decode(errors="backslashreplace")
    if not text.isprintable():
        return text.encode("unicode_escape").decode()
    return text or texts("du.no-prefix")


def describe(texts: Texts, usage: Usage, count: int = 3) -> str:
    """The largest and the fastest-growing prefixes in two sentences, for an alert."""
    largest = [f"{label(texts, part.prefix)} ({humanize_bytes(part.size)})" for part in usage.largest(count)]
    text = texts("du.largest", prefixes=", ".join(largest) or "-")
    if growing := describe_growth(texts, usage, count):
        text += f" {growing}"
    return text if usage.is_complete else f"{text} {texts('du.partial')}"


def describe_growth(texts: Texts, usage: Usage, count: int = 3) -> str:
    """Empty if no recent revision is available."""
    growing = [f"{label(texts, part.prefix)} ({humanize_bytes(part.written)})" for part in usage.fastest_growing(count)]
    return texts("du.growing", prefixes=", ".join(growing), count=usage.recent_revisions) if growing else ""
