"""The multi-version store: every write makes a revision, which can be read and watched until it is compacted."""

from balsad.server.mvcc.compaction import CompactionJob
from balsad.server.mvcc.event import Event, WatchBatch
from balsad.server.mvcc.hash import HashJob, HashResult
from balsad.server.mvcc.key_value import create_and_version, key_of, lease_of, value_of, without_value
from balsad.server.mvcc.protocols import LeaseAttacher, NoLeases, StoreBackend
from balsad.server.mvcc.range_job import RangeJob, slice_end
from balsad.server.mvcc.restore import RestoreJob, temporary_store
from balsad.server.mvcc.revision import KeyMeta
from balsad.server.mvcc.store import RangeResult, Store
from balsad.server.mvcc.watch import WatchHub
from balsad.server.mvcc.watch_stream import (
    AUTO_WATCH_ID,
    PROGRESS_ID,
    DuplicateWatchIdError,
    EmptyWatchRangeError,
    Sink,
    WatchStream,
)
from balsad.server.mvcc.write_txn import WriteTxn

__all__ = [
    "AUTO_WATCH_ID",
    "PROGRESS_ID",
    "CompactionJob",
    "DuplicateWatchIdError",
    "EmptyWatchRangeError",
    "Event",
    "HashJob",
    "HashResult",
    "KeyMeta",
    "LeaseAttacher",
    "NoLeases",
    "RangeJob",
    "RangeResult",
    "RestoreJob",
    "Sink",
    "Store",
    "StoreBackend",
    "WatchBatch",
    "WatchHub",
    "WatchStream",
    "WriteTxn",
    "create_and_version",
    "key_of",
    "lease_of",
    "slice_end",
    "temporary_store",
    "value_of",
    "without_value",
]
