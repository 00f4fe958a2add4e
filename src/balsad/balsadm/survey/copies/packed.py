"""Compressed snapshots. One cannot be screened without a transfer, so the cluster must give a reason to open it."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Final

from balsad.balsadm.hosts.stored_copies import StoredFile
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.model import CopyKind, CurrentData, DataCopy
from balsad.balsadm.survey.copies.screen import predates
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.table.copy_order import has_old_data, is_declined, is_outdated

_OPENED_MAX: Final = 3
_SCREEN_BYTES: Final = 256 << 10
"""About as much as the screen of a plain file transfers."""


def open_packed(search: CopySearch, current: CurrentData | None, scratch: ExitStack) -> None:
    """Add those that are worth it to the search's copies. They stay unpacked until `scratch` is closed."""
    db_bytes = max((member.size for member in search.facts.responding), default=None)
    wanted = [(host, file) for host, file in search.packed if is_worth_opening(file, current, db_bytes)]
    wanted.sort(key=lambda pair: _priority(pair[1], current), reverse=True)
    for number, (host, file) in enumerate(wanted):
        name = reading.name_of_path(host, file.path)
        if current is not None and is_declined(_unopened(file), current):
            continue
        if number < _OPENED_MAX:
            with search.skipping(name):
                search.add(CopyKind.SNAPSHOT, name, reading.of_packed(host, file, search.peers, scratch))
        elif current is None or current.needs_new_cluster or predates(_unopened(file), current):
            search.skip(name, search.sources.output.text("copy.packed"))


def is_worth_opening(file: StoredFile, current: CurrentData | None, db_bytes: int | None) -> bool:
    """`db_bytes` is the size of the cluster's database, if a member has reported it."""
    if current is None or current.needs_new_cluster:
        return True
    copy = _unopened(file)
    if predates(copy, current):
        return current.choices.rebuilt_at is None and not is_outdated(copy, current)
    if has_old_data(current):
        return False
    # It may be of earlier data, and have been copied here since. A cluster's own is smaller than its database.
    is_too_large = db_bytes is not None and file.size_bytes > db_bytes
    return current.is_restored_by_hand or is_too_large or file.size_bytes <= _SCREEN_BYTES


def _priority(file: StoredFile, current: CurrentData | None) -> tuple[bool, bool, float]:
    """A job goes on saving an emptied cluster, so the last files before its data come first."""
    is_earlier = current is not None and not current.needs_new_cluster and predates(_unopened(file), current)
    return file.is_trusted, is_earlier, file.written_at


def _unopened(file: StoredFile) -> DataCopy:
    return DataCopy(kind=CopyKind.SNAPSHOT, name=file.path, written_at=file.written_at, mark=reading.packed_mark(file))
