"""Checks every file that a target retains of a cluster. Only a few parts or one segment are in memory at a time.

`identities` are the secret keys. `Failures` are pairs of a message's ID and its facts. `archive.damage.files` has the
files that were recorded as damaged, also by earlier runs. Retention may delete a backup during the check, which is no
damage.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from balsad.balsadm.backup.catalog.archive import Archive, Backup, Failures
from balsad.balsadm.backup.catalog.model import ClusterHistory
from balsad.balsadm.backup.catalog.segment_store import MARKS, SegmentEncryptedError
from balsad.balsadm.backup.catalog.v2_copies import check_v2_copies
from balsad.balsadm.backup.formats.checksummed import decode_checksummed
from balsad.balsadm.backup.formats.generations import policy_prefix
from balsad.balsadm.backup.formats.manifest import FILE_NAME
from balsad.balsadm.backup.formats.segment import SEGMENTS_PREFIX, Segment
from balsad.balsadm.backup.targets import read_record
from balsad.balsadm.backup.verification.chains import check_segments, missing_segments
from balsad.balsadm.base.problem import BackupDamaged, PartMissing, PartUnreadable
from balsad.base.small_files import parse_json

_FORMAT: Final = 1
"""Of marks and policies."""


def check_history(
    archive: Archive, history: ClusterHistory, identities: Sequence[Any], progress: Callable[[int], object]
) -> tuple[Failures, list[Segment]]:
    """Check all backups, segments and small files of a cluster. Raises Problem if the target fails.

    Returns the damage, which is also recorded, and the segments that no key opens.
    """
    failures: Failures = []
    unread: list[Segment] = []
    for stored in history.timelines:
        for backup in stored.backups:
            failures += _check_backup(archive, backup, identities, progress)
        try:
            damaged, encrypted = check_segments(archive, stored, identities, progress)
        except SegmentEncryptedError:
            damaged, encrypted = [], list(stored.segments)
        failures += damaged + missing_segments(archive, stored)
        unread += encrypted
        failures += check_v2_copies(archive, stored.v2_copies)
    failures += [("file-damaged", {"file": file, "url": history.url}) for file in _damaged_metadata(archive, history)]
    return failures, unread


def _check_backup(
    archive: Archive, backup: Backup, identities: Sequence[Any], progress: Callable[[int], object]
) -> Failures:
    """Read a full backup without keeping its data, and return its damage, if any."""
    try:
        try:
            archive.read(backup, identities, None, progress)
        except PartUnreadable:
            archive.read(backup, (), None, progress)  # It is for an earlier key. Its checksums need none.
        archive.check_contents(backup)
    except BackupDamaged as problem:
        if isinstance(problem, PartMissing) and problem.facts["part"] in archive.damage.files:
            return []  # The operator has deleted a damaged file.
        # A backup whose manifest (FILE_NAME) is gone has been removed since the listing.
        has_expired = read_record(archive.target, f"{backup.name}/{FILE_NAME}") is None
        return [] if has_expired else [(problem.id, problem.facts)]
    return []


def _damaged_metadata(archive: Archive, history: ClusterHistory) -> list[str]:
    """Return the names of the damaged small files, and update the records of damage.

    Manifests and timeline records were read with the catalog. The other small files are read here.
    """
    damaged = {file for file in history.damaged_files if file.endswith(FILE_NAME) or file.startswith("timelines/")}
    # `lost_backups` are listed in the timeline, but have no readable manifest. That is damage only if other files of
    # the backup remain, and the manifest was not already recorded as damaged: the operator may delete either.
    directories = {item.name.partition("/")[0] for item in archive.items}
    for stored in history.timelines:
        lost = {f"{entry.name}/{FILE_NAME}" for entry in stored.lost_backups if entry.name in directories}
        damaged |= lost - archive.damage.files
    for file, parse in _small_files(archive, history):
        if _is_intact(archive, file, parse):
            archive.damage.discard(file)
        else:
            archive.damage.add(file)
            damaged.add(file)
    return sorted(damaged)


def _small_files(archive: Archive, history: ClusterHistory) -> Iterator[tuple[str, Callable[[bytes], object]]]:
    """Yield each remaining small file with a parser that raises ValueError.

    They are the verdicts of a backup's verifications, the marks in which an archiver records its last stored revision,
    and the stored backup policies.
    """
    for backup in history.backups:
        for file in backup.files:
            if file.endswith(".json") and file != FILE_NAME:
                yield f"{backup.name}/{file}", parse_json
    marks = (f"{SEGMENTS_PREFIX}{stored.timeline.directory}/{MARKS}" for stored in history.timelines)
    prefixes = (policy_prefix(history.name), *marks)
    for item in archive.items:
        if item.name.startswith(prefixes):
            yield item.name, lambda data: decode_checksummed(data, _FORMAT)


def _is_intact(archive: Archive, file: str, parse: Callable[[bytes], object]) -> bool:
    """Whether a file can be parsed in one of two attempts. Also true if it has expired since the listing."""
    for _ in range(2):  # A faulty transfer is not damage.
        try:
            if (data := read_record(archive.target, file)) is not None:
                parse(data)
        except ValueError:
            continue
        return True
    return False
