"""Finds and reads the old data directories and the snapshots on the hosts.

    list_files -> select_files -> read_files

The last step leaves out compressed snapshots, for which packed.py decides.

search.py calls these steps in this order. `with context.skipping(...)` acts like try/except: a failed read is recorded
for the report, and the code after the block runs.
"""

from __future__ import annotations

import posixpath
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from balsad.balsadm.base.journal import STAMP
from balsad.balsadm.hosts.data_origin import DataOrigin
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.stored_copies import TEMPORARY_DIRECTORIES, HostListing, SkipReason, StoredFile, list_copies
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.context import SearchContext
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.readings.copies import CopyKind
from balsad.balsadm.survey.table.copy_order import is_old

_DIRECTORIES_MAX: Final = 6
"""For each member."""


class FoundFile(NamedTuple):
    kind: CopyKind
    host: MemberHost
    file: StoredFile


def list_files(context: SearchContext, hosts: Sequence[MemberHost]) -> dict[str, HostListing]:
    """List the candidate files, by member name. A host that cannot be read is skipped."""
    results = on_all(hosts, lambda host: _list_host(context, host))
    return {host.name: listing for host, listing in zip(hosts, results, strict=True) if listing is not None}


def _list_host(context: SearchContext, host: MemberHost) -> HostListing | None:
    """List one host, and report the places that could not be searched."""
    text = context.sources.output.text
    with context.skipping(host.place):
        listing = list_copies(host, with_temporary_files=_is_recent_restore(context.origin_of(host), context.facts.now))
        for path, reason in listing.skipped:
            context.report_omission(reading.name_of_path(host, path), text(f"copy.skipped-{reason}"))
        if listing.has_backup_job and not context.has_backups:
            context.report_omission(text("copy.backups-of", host=host.place), text("copy.backups-unknown"))
        return listing
    return None  # the host could not be read


def _is_recent_restore(origin: DataOrigin | None, now: float) -> bool:
    """Whether the member's data was made from a snapshot within a week, and not by balsadm."""
    if origin is None or not origin.is_restored or is_old(origin.created_at, now):
        return False
    return origin.record is None or origin.record.rebuilt_at is None


def hung_places(hosts: Sequence[MemberHost], listings: Mapping[str, HostListing]) -> list[str]:
    """Name the directories whose listing has not ended in time."""
    places = []
    for host in hosts:
        for path, reason in listings.get(host.name, HostListing()).skipped:
            if reason is SkipReason.HUNG:
                places.append(reading.name_of_path(host, path))
    return places


def select_files(
    context: SearchContext, hosts: Sequence[MemberHost], listings: Mapping[str, HostListing], *, has_data: bool
) -> list[FoundFile]:
    """Choose the files to read. `has_data` says that the cluster has a quorum, or that a server's files have writes."""
    in_use = {(host.ssh, f"{host.data_dir}/member") for host in hosts}
    files: dict[tuple[str, str], FoundFile] = {}  # members that share a machine find the same files
    for host in hosts:
        listing = listings.get(host.name, HostListing())
        old = [file for file in listing.directories if (host.ssh, file.path) not in in_use]
        if has_data:  # the operator has confirmed the loss of what a repair has moved aside
            old = [file for file in old if not is_from_repair(file)]
        for file in old[:_DIRECTORIES_MAX]:
            files[host.ssh, file.path] = FoundFile(CopyKind.DIRECTORY, host, file)
        if len(old) > _DIRECTORIES_MAX:
            context.report_omission(host.place, context.sources.output.text("copy.skipped-too-many"))
        for file in worth_reading(listing, context.origin_of(host)):
            files[host.ssh, file.path] = FoundFile(CopyKind.SNAPSHOT, host, file)
    return list(files.values())


def read_files(context: SearchContext, files: Sequence[FoundFile], peers: set[str]) -> list[ReadCopy]:
    """Read the uncompressed files, one at a time on each machine. Those that list none of `peers` are foreign."""
    by_machine: dict[str, list[FoundFile]] = {}
    for found in files:
        if not found.file.is_packed:
            by_machine.setdefault(found.host.ssh, []).append(found)

    def read_machine(own_files: Sequence[FoundFile]) -> list[ReadCopy]:
        copies = []
        for kind, host, file in own_files:
            name = reading.name_of_path(host, file.path)
            with context.skipping(name):
                if read := accept_file(context, kind, name, reading.of_file(kind, host, file, peers)):
                    copies.append(read)
        return copies

    return [read for copies in on_all(list(by_machine.values()), read_machine) for read in copies]


def accept_file(context: SearchContext, kind: CopyKind, name: str, read: ReadCopy | None) -> ReadCopy | None:
    """Return a file that counts as a copy; None for an empty or a foreign one.

    The caller passes None as `read` for a file of another cluster. If this cluster cannot serve, a directory's log
    is transferred too.
    """
    if read is None:
        # A neighbour's directory is not worth a line, and neither is whatever is in /tmp.
        if kind is CopyKind.SNAPSHOT and not _is_temporary(name[name.find("/") :]):
            context.report_omission(name, context.sources.output.text("copy.foreign"))
        return None
    if not context.case.can_serve:  # it may become the source of a new cluster
        read = context.with_log(read)
    return read if read.has_writes or read.has_unread_log else None


# ---- which files are read, by their names, times and sizes: a host may have thousands


_SNAPSHOTS_PER_DIRECTORY: Final = 2
_NEWEST_MAX: Final = 4
_TEMPORARY_MAX: Final = 8
"""Files in /tmp are no series: each may be of another cluster, or saved for another reason."""
_MOVED_BY_REPAIR: Final = re.compile(rf"/(member|repair)\.(?=[\d-]+_){STAMP}(/|$)")
"""Matches `/member.20261218-151200_042a1b2c`, but not an operator's `/member.20261218-151200`."""


def is_from_repair(directory: StoredFile) -> bool:
    """Whether balsadm has moved it aside, after the operator confirmed what that loses."""
    return bool(_MOVED_BY_REPAIR.search(directory.path))


def worth_reading(listing: HostListing, origin: DataOrigin | None) -> list[StoredFile]:
    """Select the snapshots to read: the newest, the last ones before the member's data and start, and the largest.

    The newest are not enough, because a cron job also saves an emptied cluster.
    """
    selected = _newest(listing.snapshots)
    if origin is not None:
        selected += _newest([file for file in listing.snapshots if file.written_at <= origin.created_at])
        selected += [file for file in listing.snapshots if file.written_at <= origin.started_at][:1]
    selected += [file for file in listing.snapshots if _is_temporary(file.path)][:_TEMPORARY_MAX]
    selected += sorted(listing.snapshots, key=lambda file: -file.size_bytes)[:1]
    return list(dict.fromkeys(selected))


def _is_temporary(path: str) -> bool:
    """Whether the file is in a temporary directory, or in a subdirectory of one."""
    parent = posixpath.dirname(path)
    return parent in TEMPORARY_DIRECTORIES or posixpath.dirname(parent) in TEMPORARY_DIRECTORIES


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
