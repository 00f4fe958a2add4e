"""The machines of the model. Each has its own clock and connection to the target, and runs balsadm in this process.

`simulated_hosts` replaces four things in balsadm: the target, the clocks, the process boundary of the restore test, and
the length of a merge run. The commands themselves are the real ones.
"""

from __future__ import annotations

import asyncio
import gc
import hashlib
import os
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cache, partial
from pathlib import Path
from typing import Any

import pytest

from balsad.balsadm.backup.catalog import archive, store
from balsad.balsadm.backup.changes import merging, outbox
from balsad.balsadm.backup.configuration import settings
from balsad.balsadm.backup.formats import manifest
from balsad.balsadm.backup.full import run
from balsad.balsadm.backup.members import source
from balsad.balsadm.backup.members.member_http import MemberHttp
from balsad.balsadm.backup.targets import Target, open_target
from balsad.balsadm.backup.verification import chains, trial, verify
from balsad.balsadm.cli.backup import backups
from balsad.balsadm.cli.backup import verify as verify_command
from balsad.balsadm.cli.repair import restore
from balsad.balsadm.history.opening import sources
from balsad.server.api import mount
from balsad.server.env.real import RealDisk
from tests.kit.balsadm.balsadm_kit import Answer, balsadm
from tests.kit.balsadm.model.store import COPY_URL, URL, MemoryTarget

MERGE_RUN = 4
CHECKSUM_BYTES = 32
_running = threading.local()


class Clock:
    """The true time. It stands still during an action, so that no invariant depends on the speed of the machine."""

    def __init__(self) -> None:
        self.now_ms = (int(datetime.now(UTC).timestamp()) // 86400 - 60) * 86_400_000


@dataclass
class Host:
    clock: Clock
    target: MemoryTarget
    skew_ms: int = 0
    corrupt_value: bytes = b""
    """Snapshots that this host downloads have this value altered, as from a corrupt member."""
    selected: str = ""
    """The URL by which its commands select `target` alone."""
    copy: MemoryTarget | None = None
    """The second target, for commands that use both."""

    def now_ms(self) -> int:
        return self.clock.now_ms + self.skew_ms

    def balsadm(self, *args: object) -> Answer:
        _running.host = self
        if self.selected and not any(str(arg).startswith("--target") for arg in args):
            args = (*args, f"--target={self.selected}")
        return balsadm("-w", "json", *args)


class _HostTime(datetime):
    @classmethod
    def now(cls, tz: Any = None) -> Any:
        return datetime.fromtimestamp(_running.host.now_ms() / 1000, tz)


class InProcessRestoreTest:
    """The restore test without its child process, whose start would take most of a seed's CPU time."""

    def run(
        self, path: str, revision: int, ask_live: Callable[[], Any], expect: Any, **options: Any
    ) -> trial.RestoreTestResult:
        live = ask_live()
        request = {"path": path, "revision": revision, "expect": expect, "check": "pages", "read_all": False, **options}
        with tempfile.TemporaryDirectory(dir=os.path.dirname(path)) as scratch:
            return asyncio.run(trial.examine(scratch, lambda: live.compacted if live else 0, **request))

    def close(self) -> None:
        pass


def _open_target(url: str, *more: Any, **options: bool) -> Target:
    if url == COPY_URL:
        return _running.host.copy or _running.host.target
    return _running.host.target if url == URL else open_target(url, *more, **options)


def _corrupting(save: Callable[..., str]) -> Callable[..., str]:
    def save_corrupted(self: source.SourceMember, chosen: Any, path: str, *more: Any) -> str:
        sha256 = save(self, chosen, path, *more)
        if not (value := _running.host.corrupt_value):
            return sha256
        data = Path(path).read_bytes()[:-CHECKSUM_BYTES].replace(value, value.upper())
        data += hashlib.sha256(data).digest()
        Path(path).write_bytes(data)
        return hashlib.sha256(data).hexdigest()

    return save_corrupted


@contextmanager
def simulated_hosts(clock: Clock, directory: Path) -> Iterator[None]:
    def clock_offset_ms(_: MemberHttp, clock_ms: Callable[[], int] | None = None) -> int:
        # Both readings must belong to the same action.
        while True:
            now_ms, local_ms = clock.now_ms, (clock_ms or _running.host.now_ms)()
            if now_ms == clock.now_ms:
                return now_ms - local_ms

    with pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith("ETCDCTL_")]:
            patch.delenv(name)
        patch.setenv("BALSAD_CONFIG", str(directory / "clusters.toml"))
        patch.setenv("BALSAD_STATE_DIR", str(directory / "state"))
        patch.setenv("BALSAD_LANG", "en")
        patch.chdir(directory.parent)
        patch.setattr(settings, "open_target", _open_target)
        for module in (backups, verify_command):
            patch.setattr(module, "datetime", _HostTime)
        patch.setattr(backups, "BackupRun", partial(run.BackupRun, clock=partial(_HostTime.now, UTC)))
        patch.setattr(MemberHttp, "clock_offset_ms", clock_offset_ms)
        patch.setattr(source.SourceMember, "read_v2", lambda *_: None)
        patch.setattr(source.SourceMember, "save", _corrupting(source.SourceMember.save))
        for module in (run, verify, chains):
            patch.setattr(module, "RestoreTest", InProcessRestoreTest)
        for module in (merging, outbox):
            patch.setattr(module, "RUN", MERGE_RUN)
        patch.setattr(sources, "ARCHIVER_WAIT_S", 0)  # No archiver writes to the copy that a check reads.
        _save_cpu_time(patch)
        thresholds = gc.get_threshold()
        gc.set_threshold(200_000)
        try:
            yield
        finally:
            gc.set_threshold(*thresholds)


def _once_per_file(verify: Callable[[str, str], None]) -> Callable[[str, str], None]:
    passed: set[bytes] = set()

    def verify_new(path: str, name: str) -> None:
        digest = hashlib.sha256(Path(path).read_bytes()).digest()
        if digest not in passed:
            verify(path, name)
            passed.add(digest)

    return verify_new


def _save_cpu_time(patch: pytest.MonkeyPatch) -> None:
    """None of this changes a result."""
    patch.setattr(RealDisk, "fallocate", lambda *_: None)  # Each member would reserve 64 MB for its WAL.
    patch.setattr(mount, "CHECK_INTERVAL_S", 60.0)  # An idle member would check for slow calls ten times a second.
    patch.setattr(restore, "verify_source", _once_per_file(restore.verify_source))
    patch.setattr(manifest, "parse", cache(manifest.parse))
    for module in (archive, store):
        patch.setattr(module, "in_order", lambda work, items, *_: map(work, items))
