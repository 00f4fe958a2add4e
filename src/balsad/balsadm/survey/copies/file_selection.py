"""Decides from names, times and sizes which of a host's snapshots and old data directories are read. Pure functions.

The survey searches them for writes that the cluster has lost, but a host may have thousands. A `listing` has the files
that were found on one host. An `origin` says when its member's present data was created, and when it last started.
"""

from __future__ import annotations

import posixpath
import re
from collections import Counter
from collections.abc import Sequence
from typing import Final

from balsad.balsadm.base.journal import STAMP
from balsad.balsadm.hosts.data_origin import DataOrigin
from balsad.balsadm.hosts.stored_copies import HostListing, StoredFile

_SNAPSHOTS_PER_DIRECTORY: Final = 2
_NEWEST_MAX: Final = 4
_MOVED_BY_REPAIR: Final = re.compile(rf"/(member|repair)\.(?=[\d-]+_){STAMP}(/|$)")
"""Matches `/member.20261218-151200_042a1b2c`, but not an operator's `/member.20261218-151200`."""


def is_from_repair(directory: StoredFile) -> bool:
    """Whether balsadm has moved it aside, after the operator confirmed what that loses."""
    return bool(_MOVED_BY_REPAIR.search(directory.path))


def is_placed_by_repair(listing: HostListing, origin: DataOrigin) -> bool:
    """Whether balsadm has installed the member's data. It writes the new data before it moves the old aside."""
    return any(is_from_repair(old) and old.written_at >= origin.created_at for old in listing.moved)


def worth_reading(listing: HostListing, origin: DataOrigin | None) -> list[StoredFile]:
    """Select the snapshots to read: the newest, the last ones before the member's data and start, and the largest.

    The newest are not enough, because a cron job also saves an emptied cluster.
    """
    selected = _newest(listing.snapshots)
    if origin is not None:
        selected += _newest([file for file in listing.snapshots if file.written_at <= origin.created_at])
        selected += [file for file in listing.snapshots if file.written_at <= origin.started_at][:1]
    selected += sorted(listing.snapshots, key=lambda file: -file.size_bytes)[:1]
    return list(dict.fromkeys(selected))


def _newest(files: Sequence[StoredFile]) -> list[StoredFile]:
    """Take the first few files, from several directories. `files` begins with the newest."""
    counts: Counter[str] = Counter()
    selected = []
    for file in files:
        directory = posixpath.dirname(file.path)
        counts[directory] += 1
        if counts[directory] <= _SNAPSHOTS_PER_DIRECTORY:
            selected.append(file)
    return selected[:_NEWEST_MAX]
