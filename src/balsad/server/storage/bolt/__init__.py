"""bbolt's file format: one file, copy-on-write pages, one writer, pinned readers."""

from balsad.server.storage.bolt.bulk import BulkWriter
from balsad.server.storage.bolt.check import check
from balsad.server.storage.bolt.db import Database
from balsad.server.storage.bolt.digest import ContentHash, hash_contents
from balsad.server.storage.bolt.errors import BucketNotFoundError, CorruptDatabaseError, DatabaseLockedError
from balsad.server.storage.bolt.freelist import Freelist
from balsad.server.storage.bolt.runs import LargeLeaves, LeafRun, leaf_runs
from balsad.server.storage.bolt.tree import Stretch, View
from balsad.server.storage.bolt.tx import FILL_APPEND, FILL_DEFAULT, WriteTx

__all__ = [
    "FILL_APPEND",
    "FILL_DEFAULT",
    "BucketNotFoundError",
    "BulkWriter",
    "ContentHash",
    "CorruptDatabaseError",
    "Database",
    "DatabaseLockedError",
    "Freelist",
    "LargeLeaves",
    "LeafRun",
    "Stretch",
    "View",
    "WriteTx",
    "check",
    "hash_contents",
    "leaf_runs",
]
