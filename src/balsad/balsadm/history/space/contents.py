"""Contents of a db file: bytes, revisions and keys by prefix, in one pass over it.

The bucket `key` has one row for each change. Its name is the revision, and its value is an encoded KeyValue, with the
key and the user's value. All sizes here are those of such encoded values, in bytes.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from balsad.balsadm.backup.verification.trial import parent_prefix
from balsad.base.wire import read_uvarint
from balsad.server.offline.db_store import open_buckets
from balsad.server.storage import schema

_PAGE: Final = 100
"""The number of rows that are read at once."""
_PLAIN_BYTES: Final = 17
"""Size of a revision as a key of the bucket; a tombstone's has an extra marker byte."""


@dataclass(slots=True)
class Share:
    """The keys below one prefix."""

    prefix: bytes
    size: int = 0
    """The size of all their rows, including the history."""
    revisions: int = 0
    """The number of those rows."""
    latest: dict[bytes, int] = field(default_factory=dict)
    """Sizes of the values that a compaction leaves, by key."""
    written: dict[bytes, int] = field(default_factory=dict)
    """Sizes of all revisions, by key."""

    @property
    def size_left(self) -> int:
        """The size that remains after a compaction."""
        return sum(self.latest.values())


def shares(path: str) -> list[Share]:
    """The prefixes of a db file, the largest first. Raises OpsError."""
    by_prefix: dict[bytes, Share] = {}
    with open_buckets(path) as buckets:
        start = b""
        while page := buckets.scan(schema.KEY, start, None, _PAGE):
            for revision, value in page:
                _count(by_prefix, value, is_tombstone=len(revision) > _PLAIN_BYTES)
            start = page[-1][0] + b"\0"  # just after the last row that was read
    return sorted(by_prefix.values(), key=lambda share: -share.size)


def _count(by_prefix: dict[bytes, Share], value: bytes, *, is_tombstone: bool) -> None:
    """Add one row to the share of its key's prefix. The rows must come oldest first, so that `latest` is right."""
    if not value:  # the mark that a restore with raised revisions leaves
        return
    # Only the key is decoded. It is always the first field: one byte of tag, its length, and its bytes.
    length, at = read_uvarint(value, 1)
    key = bytes(value[at : at + length])
    prefix = parent_prefix(key)
    share = by_prefix.get(prefix)
    if share is None:
        share = by_prefix[prefix] = Share(prefix)
    share.size += len(value)
    share.revisions += 1
    share.written[key] = share.written.get(key, 0) + len(value)
    if is_tombstone:
        share.latest.pop(key, None)
    else:
        share.latest[key] = len(value)
