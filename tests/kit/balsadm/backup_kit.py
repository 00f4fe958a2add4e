"""Backups of a member under test, made as `balsadm backup run` makes them."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.configuration.spool import Spool
from balsad.balsadm.backup.formats.packing import make_packer
from balsad.balsadm.backup.full.run import BackupOutcome, BackupRun, Options, Progress
from balsad.balsadm.backup.members.source import SourceMember
from balsad.balsadm.backup.targets import Target
from balsad.client import Client
from balsad.client.loops import SmallLoop

if TYPE_CHECKING:
    from balsad.testing import Member

PIECE = 64 << 10


class Clock:
    """A clock that only moves when the test advances it."""

    def __init__(self) -> None:
        self.now = datetime(2026, 12, 18, 15, 0, 4, tzinfo=UTC)

    def __call__(self) -> datetime:
        return self.now

    def forward(self, **duration: float) -> None:
        self.now += timedelta(**duration)


def fill(etcd: Member, count: int = 40, size: int = 10_000) -> None:
    """Write keys with incompressible values, about `count * size` bytes in total."""

    async def work(client: Client) -> None:
        for number in range(count):
            await client.kv.put(f"/registry/pods/{number:04}", os.urandom(size))

    etcd.call(work)


@contextmanager
def source_of(endpoints: Sequence[str], user: str = "", password: str = "") -> Iterator[SourceMember]:
    loop = SmallLoop()
    client = Client(list(endpoints), loop=loop, user=user, password=password)
    try:
        loop.run(client.connect())
        yield SourceMember(client, loop, 5.0)
    finally:
        loop.run(client.close())


def options(recipients: Sequence[str] = (), **changes: Any) -> Options:
    plain = Options(
        cluster="prod",
        cluster_id="1ffab5c9fbd3e060",
        packer=make_packer(recipients),
        recipients=list(recipients),
        piece_bytes=PIECE,
    )
    return replace(plain, **changes)


def back_up(
    endpoints: Sequence[str],
    target: Target,
    spool: Path,
    clock: Callable[[], datetime] | None = None,
    user: str = "",
    password: str = "",
    archive: Archive | None = None,
    progress: Progress | None = None,
    **changes: Any,
) -> BackupOutcome:
    """Run one backup, by default with a restore test."""
    with source_of(endpoints, user, password) as source:
        place = archive or Archive(target)
        run = BackupRun(source, place, Spool(str(spool)), options(**changes), progress or Progress(), clock or Clock())
        return run.run()
