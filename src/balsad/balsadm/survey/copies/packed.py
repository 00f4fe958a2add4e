"""Decides which compressed snapshots are opened. Each costs a whole transfer, so only a few likely ones are.

The survey searches them for keys that the cluster has lost. `current` is the cluster's data; None if none was read.
For example, a cron job writes an archive each night, and the cluster was restored by hand yesterday. The last three
archives from before the restore are opened, and the report names the older candidates as skipped.

An archive is *declined* if the operator or a repair has already chosen other data. *Old* means over a week.
"""

from __future__ import annotations

from contextlib import ExitStack
from typing import Final, NamedTuple

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.stored_copies import StoredFile
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.host_files import accept_file
from balsad.balsadm.survey.copies.model import CopyKind, CurrentData, DataCopy
from balsad.balsadm.survey.copies.screen import predates
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.table.copy_order import has_old_data, is_declined, is_outdated

_OPENED_MAX: Final = 3
_CHEAP_BYTES: Final = 256 << 10
"""About as much as is read of each uncompressed snapshot anyway."""


class _Archive(NamedTuple):
    host: MemberHost
    file: StoredFile
    was_declined: bool


def open_packed(search: CopySearch, current: CurrentData | None, scratch: ExitStack) -> None:
    """Unpack the most promising archives, and add them to the search's copies until `scratch` is closed."""
    db_bytes = max((member.size for member in search.facts.responding), default=None)
    candidates = []
    for host, file in search.packed:
        was_declined = current is not None and is_declined(_unopened(file), current)
        if is_worth_opening(file, current, db_bytes):
            candidates.append(_Archive(host, file, was_declined))
    candidates.sort(key=lambda archive: _priority(archive.file, current), reverse=True)

    # A declined archive keeps its place. Otherwise, each choice would bring up the next older ones.
    for rank, (host, file, was_declined) in enumerate(candidates):
        name = reading.name_of_path(host, file.path)
        if was_declined:
            continue
        if rank < _OPENED_MAX:
            with search.skipping(name):
                opened = reading.of_packed(host, file, search.peers, scratch)
                if read := accept_file(search, CopyKind.SNAPSHOT, name, opened):
                    search.add(read)
        elif _must_be_named_if_unopened(file, current):
            search.report_omission(name, search.sources.output.text("copy.packed"))


def _must_be_named_if_unopened(file: StoredFile, current: CurrentData | None) -> bool:
    """Whether it could be the source of a new cluster, or is from before the members got their data."""
    if current is None or current.needs_new_cluster:
        return True
    return predates(_unopened(file), current)


def is_worth_opening(file: StoredFile, current: CurrentData | None, db_bytes: int | None) -> bool:
    """Whether an archive may have keys that the cluster lacks, as far as its time and size show.

    `db_bytes` is the size of the cluster's database, if a member has reported it.
    """
    if current is None or current.needs_new_cluster:
        return True  # it may become the source of a new cluster
    copy = _unopened(file)
    if predates(copy, current):  # it is from before the members got their data
        if current.choices.rebuilt_at is not None:
            return False  # a rebuild by balsadm has already stated what that loses
        return not is_outdated(copy, current)
    if has_old_data(current):
        return False  # a routine snapshot of an established cluster
    return _is_newer_file_worth_opening(file, current, db_bytes)


def _is_newer_file_worth_opening(file: StoredFile, current: CurrentData, db_bytes: int | None) -> bool:
    """Decide for a file that is newer than the cluster's data. It may hold earlier data that was copied here."""
    if current.is_restored_by_hand:
        return True
    if db_bytes is not None and file.size_bytes > db_bytes:
        return True  # it is too large to be a snapshot of the present data
    return file.size_bytes <= _CHEAP_BYTES


def _priority(file: StoredFile, current: CurrentData | None) -> tuple[bool, bool, float]:
    """Rank an archive; the highest is opened first.

    A cron job also saves an emptied cluster, so the last files from before the present data precede newer ones.
    """
    is_earlier = current is not None and not current.needs_new_cluster and predates(_unopened(file), current)
    return file.is_trusted, is_earlier, file.written_at


def _unopened(file: StoredFile) -> DataCopy:
    """Describe an archive by what is known without its content."""
    return DataCopy(kind=CopyKind.SNAPSHOT, name=file.path, written_at=file.written_at, mark=reading.packed_mark(file))
