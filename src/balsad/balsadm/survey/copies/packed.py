"""Decides which compressed snapshots (*archives*) are opened. Each costs a whole transfer, so only likely ones are.

The survey looks for copies with writes that the cluster has lost. Such a loss follows a restore, a wipe, or a directory
that was moved back. All three need a restart, so the archives from before it are the suspects. These are opened, in
this order, unless they and the cluster's data are both over a week old:

    1. the last archive from before the members last got their data (`origin.started_at`)
    2. all archives from before that data was created, because a cron job goes on to save the emptied cluster too
    3. archives that are tiny or larger than the database, whatever their time: copying a file changes its time

2 and 3 apply only if the members' data is less than a week old, and was not made by balsadm's own rebuild. If a new
cluster is needed, or the origin of the data is unknown, the newest archives are opened instead. At most _OPENED_MAX
large ones are opened, and the report names the others.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Final

from balsad.balsadm.backup.members.v2_reading import is_v2_retired
from balsad.balsadm.cluster.connection import page_tls
from balsad.balsadm.hosts.stored_copies import StoredFile
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.host_files import accept_file
from balsad.balsadm.survey.copies.screen import predates
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.readings.copies import CopyKind, CurrentData, DataCopy
from balsad.balsadm.survey.readings.host import EMPTY_REVISION
from balsad.balsadm.survey.table.copy_order import has_old_data, is_declined, is_outdated

_OPENED_MAX: Final = 3
_CHEAP_BYTES: Final = 256 << 10
"""About as much as is read of each uncompressed snapshot anyway."""


def open_packed(search: CopySearch, current: CurrentData | None, scratch: ExitStack) -> None:
    """Unpack the most promising archives, and add them to the search's copies until `scratch` is closed."""
    host_of = {file: host for host, file in search.packed}
    db_bytes = max((member.size for member in search.facts.responding), default=math.inf)
    for rank, file in enumerate(worth_opening(list(host_of), current, db_bytes)):
        name = reading.name_of_path(host_of[file], file.path)
        # An archive that the operator has given up is skipped, but still counts toward the limit. Otherwise, each such
        # choice would make the next survey open older ones.
        if current is not None and is_declined(_unopened(file), current):
            continue
        if rank >= _OPENED_MAX and file.size_bytes > _CHEAP_BYTES:
            search.report_omission(name, search.sources.output.text("copy.packed"))
            continue
        with search.skipping(name):  # a failure is recorded for the report, and the loop continues
            opened = reading.of_packed(host_of[file], file, search.peers, scratch)
            read = accept_file(search, CopyKind.SNAPSHOT, name, opened)
            # `read` is None for an empty or foreign file. One without a member list was made by `etcdctl backup`.
            if read is not None and (read.position.members or _needs_v2_backup(search, read.copy, current)):
                search.add(read)


def _needs_v2_backup(search: CopySearch, backup: DataCopy, current: CurrentData | None) -> bool:
    """Whether an archive of `etcdctl backup` counts: only the first one, and only after the members lost their data.

    That command drops log entries, which renumbers the v2 keys. So it looks like a fork even of its own cluster.
    """
    # Such an archive has been added already: it has v2 keys but no member list.
    if any(read.packed_v2 is not None and not read.position.members for read in search.found):
        return False
    if current is None or not current.is_member:  # No member has data.
        return True
    # The operator has chosen the data of a rebuild, and a cluster that has retired the v2 API has no use for its keys.
    if current.choices.rebuilt_at is not None or not predates(backup, current):
        return False
    endpoints = [member.endpoint for member in search.facts.responding]
    return current.position.revision <= EMPTY_REVISION or not is_v2_retired(
        endpoints, page_tls(search.session.connection)
    )


def worth_opening(files: Sequence[StoredFile], current: CurrentData | None, db_bytes: float) -> list[StoredFile]:
    """Select and order the archives by the module's list. `db_bytes` is the size of the cluster's database."""
    # Newest first, but files that another user could have written come last.
    files = sorted(files, key=lambda file: (file.is_trusted, file.written_at), reverse=True)
    if current is None or current.origin is None or current.needs_new_cluster:
        return files
    files = [file for file in files if not is_outdated(_unopened(file), current)]
    selected = [file for file in files if file.written_at <= current.origin.started_at][:1]  # 1
    if not has_old_data(current) and current.choices.rebuilt_at is None:
        selected += [file for file in files if predates(_unopened(file), current)]  # 2
        selected += [file for file in files if file.size_bytes <= _CHEAP_BYTES or file.size_bytes > db_bytes]  # 3
    return list(dict.fromkeys(selected))


def _unopened(file: StoredFile) -> DataCopy:
    """Describe an archive by what is known without its content."""
    return DataCopy(kind=CopyKind.SNAPSHOT, name=file.path, written_at=file.written_at, mark=reading.packed_mark(file))
