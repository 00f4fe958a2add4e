"""An archiver in threads of the test, with short intervals; and restores of what it stored."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.model import ClusterHistory
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.changes.archiver import Archiver
from balsad.balsadm.backup.changes.events import Event
from balsad.balsadm.backup.changes.options import Options, Timings
from balsad.balsadm.backup.changes.scheduler import BackupActions
from balsad.balsadm.backup.changes.v2_copier import V2Source
from balsad.balsadm.backup.formats.packing import make_packer
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, addresses_of
from balsad.balsadm.backup.full.run import BackupOutcome
from balsad.balsadm.backup.restore_points.outcomes import (
    Request,
    RestorePoint,
)
from balsad.balsadm.backup.restore_points.resolver import resolve
from balsad.balsadm.backup.targets import Target
from balsad.balsadm.backup.verification.restore import build
from balsad.balsadm.base.problem import Problem
from balsad.client import Client
from balsad.client.encoding import decode
from balsad.client.loops import SmallLoop
from balsad.client.messages import KeyValue
from balsad.errors import RequestError
from balsad.server.storage import schema
from balsad.server.storage.bolt.db import Database
from tests.kit.balsadm.backup_kit import back_up
from tests.kit.waiting import ATTEMPT_S, wait_until

QUICK = Timings(
    segment_s=0.05,
    read_pause_s=0.002,
    revision_poll_s=0.1,
    users_poll_s=0.1,
    election_poll_s=0.1,
    retry_s=0.05,
    retry_s_max=0.4,
    timeline_pause_s=0.05,
    backup_retry_s=0.1,
    backup_pause_s=0.0,
)


class Archiving:
    """An archiver of the cluster "prod" with its events. `changes` are fields of its `Options`."""

    def __init__(
        self, endpoints: Sequence[str], target: Target, directory: Path, v2: V2Source | None = None, **changes: Any
    ) -> None:
        self.events: list[Event] = []
        self.target = target
        self.archive = Archive(target)
        self._endpoints = list(endpoints)
        self._spool = directory / "spool"
        defaults = {"packer": lambda: make_packer(()), "timings": QUICK, "cluster": "prod", "every_s": 0}
        self.options = Options(directory=str(directory / "changes"), **{**defaults, **changes})
        actions = BackupActions(self.take_backup, v2=v2)
        self.archiver = Archiver(self._connect, self.archive, self.options, actions, self.events.append)

    def _connect(self, loop: SmallLoop) -> Client:
        return Client(self._endpoints, loop=loop, dial_timeout_s=5)

    def take_backup(self) -> BackupOutcome:
        """A full backup without a restore test, by the archiver's clock."""
        loop = SmallLoop()
        client = self._connect(loop)
        try:
            cluster_id = loop.run(client.cluster.members(linearizable=False, timeout=ATTEMPT_S)).header.cluster_id
            changes = {"cluster": self.options.cluster, "cluster_id": f"{cluster_id:x}", "prove": False}
            addresses = addresses_of(self._endpoints)
            return back_up(self._endpoints, self.target, self._spool, self._now, addresses=addresses, **changes)
        except RequestError as error:
            raise Problem("follow-run", reason=str(error)) from error
        finally:
            loop.run(client.close())

    def _now(self) -> datetime:
        clock_ms = self.options.clock_ms
        return datetime.now(UTC) if clock_ms is None else datetime.fromtimestamp(clock_ms() / 1000, UTC)

    def events_of(self, kind: type[Any]) -> list[Any]:
        return [event for event in self.events if isinstance(event, kind)]

    def wait(self, condition: Callable[[], object], about: str) -> None:
        wait_until(condition, lambda: (about, self.events), ignoring=(Problem,))

    def wait_for(self, kind: type[Event], count: int = 1) -> Any:
        self.wait(lambda: len(self.events_of(kind)) >= count, kind.__name__)
        return self.events_of(kind)[count - 1]

    def wait_until_stored(self, revision: int) -> None:
        """Until `latest` is this revision, and this archiver is sure of it."""
        self.wait(
            lambda: self.archiver.status().revision == revision == self.resolve().revision, f"revision {revision}"
        )

    def confirmed_time_ms(self) -> int:
        """The present time, once the archiver has seen the cluster after it."""
        now_s = time.time()

        def is_confirmed() -> bool:
            checked_s, status = time.time(), self.archiver.status()
            return status.works and checked_s - status.behind_s > now_s + 0.05

        self.wait(is_confirmed, "the next read of the cluster's revision")
        return int(now_s * 1000)

    def history(self) -> ClusterHistory:
        return load_catalog(Archive(self.target)).history_of(ClusterIdentity(self.options.cluster))

    def resolve(self, **request: Any) -> RestorePoint:
        def moments(stored: Any, segment: Any) -> Any:
            return ChangeStore(self.target, stored.timeline.directory, self.options.identities).moments(segment)

        return resolve(self.history(), Request(**request), moments)

    def restore(self, directory: Path, **request: Any) -> Path:
        """The db file of a `Request`."""
        point, identities = self.resolve(**request), self.options.identities
        path = directory / f"{point.revision}-{os.urandom(4).hex()}.db"
        store = ChangeStore(self.target, point.stored.timeline.directory, identities)
        build(self.archive, store, point.chain, identities, str(path))
        return path


@contextmanager
def archiving(endpoints: Sequence[str], target: Target, directory: Path, **changes: Any) -> Iterator[Archiving]:
    """An archiver that runs until the block ends."""
    running = Archiving(endpoints, target, directory, **changes)
    running.archiver.start()
    try:
        yield running
    finally:
        running.archiver.stop()


@contextmanager
def follow_command(target: Path, log: Path, *flags: str) -> Iterator[subprocess.Popen[bytes]]:
    """`balsadm backup follow` of the only cluster, until the block ends."""
    command = [sys.executable, "-P", "-c", "from balsad.balsadm.cli import main; main()"]
    with open(log, "ab") as out:
        process = subprocess.Popen(
            [*command, "backup", "follow", "--target", str(target), *flags], stdout=out, stderr=out
        )
    try:
        yield process
    finally:
        process.terminate()
        process.wait(120)


def rows_of(path: Path) -> dict[bytes, bytes]:
    """All rows of the bucket `key`, as they lie in a db file."""
    from balsad.server.env.real import RealDisk

    database = Database.open(RealDisk(), str(path))
    try:
        names, values = database.view.scan(schema.KEY, b"", None, 0)
        return dict(zip(names, values, strict=True))
    finally:
        database.close()


def keys_of(path: Path) -> dict[bytes, bytes]:
    """The keys of a db file with their values."""
    keys: dict[bytes, bytes] = {}
    for name, row in rows_of(path).items():
        kv = decode(KeyValue, row)
        if name.endswith(b"t") and len(name) > 17:
            keys.pop(kv.key, None)
        elif kv.key:  # A revision bump adds an empty row.
            keys[kv.key] = kv.value
    return keys
