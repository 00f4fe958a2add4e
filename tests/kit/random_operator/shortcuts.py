"""What thread hosts do differently to save CPU time. Real hosts use none of it."""

import asyncio
import tempfile
from pathlib import Path
from unittest.mock import patch

from balsad.balsadm.backup.verification.restore_test import RestoreTest
from balsad.balsadm.backup.verification.trial import examine
from balsad.server.offline import wal_scan
from balsad.server.storage.wal.options import WalOptions

SEGMENT_BYTES = 256_000


def use_small_wal_segments():
    """Each start would allocate 128 MB in memory, and each repair would copy, hash and compress 64 MB."""
    WalOptions.__init__.__kwdefaults__["segment_bytes"] = wal_scan.SEGMENT_BYTES = SEGMENT_BYTES


def reduce_idle_work():
    """Members mostly wait, so their shortest timers would use more time than their requests."""
    intervals_s = {
        "api.mount.CHECK_INTERVAL_S": 60,  # for logging slow calls
        "peer.prober.INTERVAL_S": 60,  # for logging round-trip times
        "peer.stream_reader.REDIAL_S": 0.5,
        "core.maintenance.publish.CHECK_INTERVAL_S": 0.1,
    }
    for name, interval_s in intervals_s.items():
        patch(f"balsad.server.{name}", interval_s).start()


def run_restore_tests_in_process():
    """Another interpreter would need a second to start."""

    def run(restore_test, path, revision, ask_live, expect, *, check="pages", read_all=False):
        live = ask_live()
        request = {"path": path, "revision": revision, "expect": expect, "check": check, "read_all": read_all}
        with tempfile.TemporaryDirectory(dir=Path(path).parent) as scratch:
            return asyncio.run(examine(scratch, lambda: live.compacted if live else 0, **request))

    RestoreTest.__init__ = RestoreTest.close = lambda restore_test: None
    RestoreTest.run = run
