"""Space usage by key prefix, of a live cluster or a db file: the largest and the fastest-growing prefixes.

Size is that of the current keys and values. Growth is the number of bytes written in the most recent revisions:
every write occupies space until it is compacted, so a small key that is rewritten constantly can fill a database.
"""

from __future__ import annotations

import os
from collections import Counter, deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from balsad.balsadm.cluster.paging import PAGE_KEYS_MAX, PrefixScan, is_too_large
from balsad.balsadm.history.kubernetes.objects import kind_name
from balsad.balsadm.history.space.descent import Descent, Subtree, descend
from balsad.balsadm.texts import Note
from balsad.base.go.sizes import humanize_bytes
from balsad.client.encoding import decode
from balsad.client.errors import CallTimeoutError
from balsad.client.messages import KeyValue
from balsad.errors import CompactedError, RequestError

if TYPE_CHECKING:
    from balsad.balsadm.texts import Texts
    from balsad.client.client import Client
    from balsad.client.messages import WatchResponse
    from balsad.client.watch import Watcher

DEPTH: Final = 2
"""Groups Kubernetes objects by kind, as in /registry/pods/."""
RECENT_REVISIONS: Final = 1000
"""One batch of an etcd watch. Each further batch would reread all later revisions under a lock that blocks writes."""
_SILENCE_S: Final = 0.5
_REQUEST_TIMEOUT_S: Final = 30.0
_KEY_OVERHEAD_BYTES: Final = 50
"""What a record takes besides its key and value: its revision, its other fields and its entry in the page."""
_HISTORY_BYTES_MIN: Final = 1 << 20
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


@dataclass(frozen=True, slots=True)
class FileUsage:
    """The parts of a database file besides the current keys. A part is None if the source does not report it."""

    size: int
    free: int | None = None
    """Free pages, as a running member reports them."""
    history: int | None = None
    """Old revisions and tombstones, as counted in a file."""
    history_prefix: Subtree | None = None
    """The prefix that has most of the history."""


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
    responsible: Subtree | None = None
    """The deepest prefix, or the kind, that has most of the current bytes."""
    file: FileUsage | None = None

    def is_mostly_history(self) -> bool:
        """Whether the used pages are far more than all current keys need, even with every page half empty."""
        if self.file is None or self.root or not self.is_complete:
            return False
        current = sum(part.size + part.keys * _KEY_OVERHEAD_BYTES for part in self.prefixes.values())
        if self.file.history is not None:
            return self.file.history > max(current, _HISTORY_BYTES_MIN)
        if self.file.free is None:
            return False
        return self.file.size - self.file.free > 3 * current + _HISTORY_BYTES_MIN

    def largest(self, count: int | None = None) -> list[PrefixUsage]:
        return sorted(self.prefixes.values(), key=lambda usage: (-usage.size, -usage.written, usage.prefix))[:count]

    def fastest_growing(self, count: int | None = None) -> list[PrefixUsage]:
        growing = [usage for usage in self.prefixes.values() if usage.written]
        return sorted(growing, key=lambda usage: (-usage.written, usage.prefix))[:count]

    def add_key(self, key: bytes, size: int) -> None:
        """Count a current key, of `size` bytes with its value, towards its prefix."""
        usage = self._of(key)
        usage.keys += 1
        usage.size += size

    def add_write(self, key: bytes, size: int) -> None:
        """Count a recent write towards the growth of its prefix. Keys outside `root` are ignored."""
        if key.startswith(self.root):
            self._of(key).written += size

    def _of(self, key: bytes) -> PrefixUsage:
        """Return the entry of the key's prefix, and create it if it is new."""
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
    scan, descent = PrefixScan(client, root, _REQUEST_TIMEOUT_S), Descent(root)
    while scan.has_more:
        for kv in await scan.next_page():
            size = len(kv.key) + len(kv.value)
            usage.add_key(kv.key, size)
            descent.add(kv.key, size)
        if scan.has_more and client.loop.time() >= started + budget_s:
            usage.is_complete = False
            return usage
    usage.responsible = descent.finish()
    return usage


async def _add_recent_writes(client: Client, usage: Usage, deadline: float) -> None:
    """Replay the recent revisions that have not been compacted. Revision 1 is the empty store."""
    next_revision = max(2, usage.revision - RECENT_REVISIONS + 1)
    while next_revision <= usage.revision:
        # No fragments: the CPU time that etcd needs for one is quadratic in the number of its events.
        # The outer loop starts a new watch if a compaction has cancelled this one.
        watcher = client.watch.watch(usage.root, prefix=True, revision=next_revision, verify_history=False)
        try:
            while next_revision <= usage.revision:
                response = await _next_response(client, watcher, deadline)
                if response is not None and isinstance(watcher.error, CompactedError) and response.canceled:
                    next_revision = response.compact_revision + 1
                    break
                if response is None or response.canceled:
                    raise watcher.error or CallTimeoutError()
                for event in response.events:
                    if event.kv.mod_revision <= usage.revision:
                        usage.add_write(event.kv.key, len(event.kv.key) + len(event.kv.value))
                reached = response.events[-1].kv.mod_revision if response.events else response.header.revision
                usage.recent_revisions += min(reached, usage.revision) + 1 - next_revision
                next_revision = reached + 1
        except RequestError as error:
            if not isinstance(error, CallTimeoutError) and not is_too_large(error):
                raise
            usage.is_complete = False
            return
        finally:
            watcher.cancel()


async def _next_response(client: Client, watcher: Watcher, deadline: float) -> WatchResponse | None:
    """Wait for the watcher's next response, and request progress while it is silent. Raises CallTimeoutError.

    The last revisions may have no event below the prefix. Only a progress notification shows that they are past.
    """
    while True:
        try:
            return await watcher.next(timeout=_SILENCE_S)
        except CallTimeoutError:
            if client.loop.time() >= deadline:
                raise
            client.watch.request_progress()


def measure_file(path: str, root: bytes = b"", depth: int = DEPTH) -> Usage:
    """Like `measure_cluster`, for a db file, in one pass over its revisions. Raises OpsError."""
    from balsad.server.offline.db_store import open_buckets
    from balsad.server.storage import schema

    usage = Usage(root, depth)
    sizes: dict[bytes, int] = {}  # by key: the bytes of its current version
    history: Counter[bytes] = Counter()  # by key: the bytes of its old versions and tombstones
    recent: deque[tuple[int, bytes, int]] = deque()  # the revision, key and bytes of the last writes
    with open_buckets(path) as buckets:
        start = b""
        while page := buckets.scan(schema.KEY, start, None, PAGE_KEYS_MAX):
            for position, record in page:
                usage.revision = int.from_bytes(position[:8], "big")
                kv = decode(KeyValue, bytes(record))
                if not kv.key:  # the marker that a restore with a raised revision leaves
                    continue
                size = len(kv.key) + len(kv.value)
                recent.append((usage.revision, kv.key, size))
                while recent[0][0] <= usage.revision - RECENT_REVISIONS:
                    recent.popleft()
                if not kv.key.startswith(root):
                    continue
                if kv.key in sizes:
                    history[kv.key] += sizes.pop(kv.key)
                if len(position) > _REVISION_BYTES:
                    history[kv.key] += size
                else:
                    sizes[kv.key] = size
            start = page[-1][0] + b"\0"
    for key, size in sizes.items():
        usage.add_key(key, size)
    for _, key, size in recent:
        usage.add_write(key, size)
    usage.responsible = descend(sizes, root)
    usage.file = FileUsage(os.path.getsize(path), history=history.total(), history_prefix=descend(history, root))
    usage.recent_revisions = len({revision for revision, _, _ in recent})
    return usage


def label(texts: Texts, prefix: bytes) -> str:
    """A prefix as one line of printable text."""
    text = prefix.decode(errors="backslashreplace")
    if not text.isprintable():
        return text.encode("unicode_escape").decode()
    return text or texts("du.no-prefix")


def describe(texts: Texts, usage: Usage, count: int = 3) -> str:
    """The largest and the fastest-growing prefixes, for an alert."""
    largest = [f"{label(texts, part.prefix)} ({humanize_bytes(part.size)})" for part in usage.largest(count)]
    text = texts("du.largest", prefixes=", ".join(largest) or "-")
    if usage.responsible is not None:
        total = sum(part.size for part in usage.largest())
        text += " " + describe_responsible(texts, usage.responsible, total).written(texts)
    if growing := describe_growth(texts, usage, count):
        text += f" {growing}"
    return text if usage.is_complete else f"{text} {texts('du.partial')}"


def describe_responsible(texts: Texts, tree: Subtree, total: int) -> Note:
    """Name the prefix or Kubernetes kind that has most of the bytes, with its share of `total`."""
    fields = {"keys": tree.keys, "size": humanize_bytes(tree.size), "share": 100 * tree.size // total}
    if kind := kind_name(tree.kind_directory).encode():
        return Note(
            "space.responsible-kind", {"kind": label(texts, kind), "prefix": label(texts, tree.prefix), **fields}
        )
    return Note("space.responsible", {"prefix": label(texts, tree.prefix), **fields})


def describe_growth(texts: Texts, usage: Usage, count: int = 3) -> str:
    """Name the fastest-growing prefixes. The text is empty if no recent revision is available."""
    growing = [f"{label(texts, part.prefix)} ({humanize_bytes(part.written)})" for part in usage.fastest_growing(count)]
    return texts("du.growing", prefixes=", ".join(growing), count=usage.recent_revisions) if growing else ""
