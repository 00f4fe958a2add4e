"""Reads the v2 copies in a target; see formats/v2_copy.py. All functions raise Problem, which names the file."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from balsad.balsadm.backup.catalog.archive import Archive, Failures
from balsad.balsadm.backup.catalog.model import StoredTimeline
from balsad.balsadm.backup.formats.packing import UnreadableError, outer_step, unpack
from balsad.balsadm.backup.formats.v2_copy import V2Copy
from balsad.balsadm.base.ahead import in_order
from balsad.balsadm.base.problem import USAGE, BackupDamaged, PartMissing, Problem

if TYPE_CHECKING:
    from balsad.balsadm.backup.formats.v2_listing import V2Tree


def read_v2_copy(
    archive: Archive, stored: StoredTimeline, copy: V2Copy, identities: Sequence[Any], now_ns: int = 0
) -> V2Tree:
    """Restore the tree of a copy that is not empty, without the keys that expire by `now_ns`."""
    from balsad.balsadm.backup.formats.v2_listing import build_tree

    if copy.backup:
        backup = next(backup for backup in stored.backups if backup.name == copy.backup)
        return archive.read_v2(backup, identities, now_ns)
    data = fetch_v2_copy(archive, copy)
    try:
        while step := outer_step(data):
            data = unpack(data, [step], identities)
        return build_tree(data, now_ns)
    except UnreadableError as error:
        raise Problem("part-unreadable", code=USAGE, part=copy.file, reason=str(error), recipients="-") from error
    except ValueError as error:
        raise Problem("does-not-restore", member=copy.file, reason=str(error)) from error


def fetch_v2_copy(archive: Archive, copy: V2Copy) -> bytes:
    """Read the file of an archiver's copy, and compare its checksum. That needs no key."""
    for _ in range(2):  # A faulty transfer is not damage.
        data = archive.target.get(copy.file)
        if data is None:
            raise Problem("part-missing", part=copy.file, url=archive.target.url)
        if hashlib.sha256(data).hexdigest() == copy.sha256:
            return data
    raise Problem("part-altered", part=copy.file, url=archive.target.url)


def check_v2_copies(archive: Archive, copies: Sequence[V2Copy]) -> Failures:
    """Compare the checksums of an archiver's v2 copies, and return their damage. Raises Problem if the target fails."""

    def check(copy: V2Copy) -> Failures:
        try:
            fetch_v2_copy(archive, copy)
        except PartMissing:
            pass  # It has expired since the listing.
        except BackupDamaged as problem:
            return [(problem.id, problem.facts)]
        return []

    return [failure for failures in in_order(check, copies) for failure in failures]
