"""Snapshots that other tools, such as `etcdctl snapshot save`, have put into a directory, a bucket or an SFTP server.

All functions raise Problem.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.backup.configuration.selection import require_response
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.formats.manifest import V2_FILE
from balsad.balsadm.backup.targets import Item, Target, open_target
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.base.ahead import in_order
from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.files import create_private
from balsad.balsadm.base.problem import USAGE, DirectoryMissing, NoSnapshotInside, Problem, os_errors_as
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.history.opening.snapshot_file import may_be_snapshot, opened_snapshot
from balsad.balsadm.output.reporter import Reporter

_HEAD_BYTES: Final = 512
_PIECE_BYTES: Final = 16 << 20
# The files of balsadm's own backups.
_OWN: Final = re.compile(
    r"(^|/)(timelines/\w|changes/[0-9a-f]+[/-]|claims/|cache/\d{8}\.|guard/|policy/[0-9a-f]+/"
    rf"|\d{{8}}T\d{{6}}Z(-\d+)?/(part-\d+|{V2_FILE}|contents)$)"
)
_NOT_A_SNAPSHOT: Final = re.compile(r"(\.(json|part|tmp)|(^|/)Incr-[^/]*|\.log(\.[^/]*)?)$")
"""Also an unfinished download, and the changes that etcd-backup-restore stores between its snapshots."""
_SNAPSHOT: Final = re.compile(r"\.(db|snap|snapshot|gz|tgz|zip|xz|zst|bz2|tar)$")
"""Such a file counts whatever it contains: one that a failing job left empty must fail its check, not be skipped."""
_BACKUP_NAME: Final = re.compile(r"latest|(latest|\d[\dTZ-]*)?@\d+|")
"""The names that can only mean balsadm's own backups. A plain time is not among them: it may name a file too."""
_ARCHIVE: Final = re.compile(r"\.(zip|tgz|tar(\.\w+)?)$")


@dataclass(frozen=True, slots=True)
class StoredSnapshot:
    target: Target
    item: Item

    @property
    def url(self) -> str:
        return redact(f"{self.target.url.rstrip('/')}/{self.item.name}")


def list_snapshots(target: Target, items: Iterable[Item]) -> list[StoredSnapshot]:
    """The snapshots in a listing, the last modified first."""

    def is_snapshot(item: Item) -> bool:
        if _SNAPSHOT.search(item.name):
            return True
        return item.size >= _HEAD_BYTES and may_be_snapshot(target.get_range(item.name, 0, _HEAD_BYTES))

    others = [item for item in items if not (_OWN.search(item.name) or _NOT_A_SNAPSHOT.search(item.name))]
    snapshot_items = [item for item, is_found in zip(others, in_order(is_snapshot, others), strict=True) if is_found]
    snapshot_items.sort(key=lambda item: (item.modified, item.name), reverse=True)
    return [StoredSnapshot(target, item) for item in snapshot_items]


def newest_snapshot(snapshots: Sequence[StoredSnapshot], output: Reporter) -> StoredSnapshot:
    """The last modified one, except for archives of other files, such as certificates, that a job stores beside them.

    A *series* is the files whose names differ only in digits. An archive without a snapshot does count if the one
    before it in its series has one: then the job has begun to fail.
    """
    series: dict[str, list[StoredSnapshot]] = {}
    for snapshot in snapshots:
        series.setdefault(re.sub(r"\d+", "", snapshot.item.name), []).append(snapshot)
    candidates = (
        newest_first[0]
        for newest_first in series.values()
        if not all(_is_other_archive(candidate, output) for candidate in newest_first[:2])
    )
    return snapshots[0] if len(series) == 1 else next(candidates, snapshots[0])


def _is_other_archive(snapshot: StoredSnapshot, output: Reporter) -> bool:
    """Whether the file is an archive with no snapshot inside. This may download and unpack it."""
    if not _ARCHIVE.search(snapshot.item.name):
        return False
    with local_file(snapshot, output) as path:
        try:
            with opened_snapshot(path):
                return False
        except Problem as problem:  # Any other fault is reported when the file is tested.
            return isinstance(problem, NoSnapshotInside)


def find_snapshot(settings: BackupSettings, name: str) -> StoredSnapshot | None:
    """The file that a URL names, or a name within a selected target. None for a local file or a backup's name."""
    if "://" in name:
        url, _, file = name.rpartition("/")
        if not file or url.endswith("/"):
            raise Problem("snapshot-url", code=USAGE, url=redact(name))
        if snapshot := _find(open_target(url, _access(settings, name), os.environ), file):
            return snapshot
        raise Problem("no-such-snapshot", code=USAGE, name=file, url=redact(url))
    is_path = os.path.isabs(name) or name.startswith(("./", "../"))
    is_local = os.path.exists(name) and "target" not in settings.overrides
    if is_path or is_local or _BACKUP_NAME.fullmatch(name) or not settings.text("target"):
        return None
    per_target = settings.each_target()
    for target_settings in per_target:
        try:
            if len(per_target) > 1:
                require_response(target_settings)
            if snapshot := _find(target_settings.target(), name):
                return snapshot
        except Problem as problem:
            # With two targets, the search for a backup of this name reports the one that fails.
            if len(per_target) == 1 and not isinstance(problem, DirectoryMissing):
                raise
    return None


def _access(settings: BackupSettings, url: str) -> dict[str, object]:
    """The credentials of the second target for a file below it, otherwise those of the first."""
    second = settings.policy.get("copy", {})
    is_second = second and url.startswith(f"{second.get('target')}/")
    return dict(settings.access_to(url, second if is_second else settings.table))


def _find(target: Target, name: str) -> StoredSnapshot | None:
    """Return the file with exactly this name in a target, or None."""
    return next((StoredSnapshot(target, item) for item in target.list(name) if item.name == name), None)


@contextmanager
def local_file(snapshot: StoredSnapshot, output: Reporter) -> Iterator[str]:
    """The snapshot as a file of this machine. Messages about it name its URL."""
    target, item = snapshot.target, snapshot.item
    if isinstance(target, DirectoryTarget):
        yield os.path.join(target.path, item.name)
        return

    def read(start: int) -> bytes:
        return target.get_range(item.name, start, min(_PIECE_BYTES, item.size - start))

    with scratch_dir(os.environ, "restores") as scratch:
        path = os.path.join(scratch, "download")
        require_space(scratch, item.size)
        with (
            os_errors_as("system", path=path),
            create_private(path) as file,
            output.progress("backup.progress-download", item.size) as meter,
        ):
            for piece in in_order(read, range(0, item.size, _PIECE_BYTES)):
                meter.advance(file.write(piece))
        try:
            yield path
        except Problem as problem:
            problem.facts |= {field: snapshot.url for field, value in problem.facts.items() if value == path}
            raise
