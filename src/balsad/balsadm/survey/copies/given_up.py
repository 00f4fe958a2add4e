"""Determines the copies of the data, such as old snapshots, about which the survey does not ask the operator again.

    what has happened                        gives up                                       field of `Choices`
    the operator declined or merged a copy   that copy, by the *mark* of its content        marks
    balsadm rebuilt the cluster              all copies below the revision of the rebuild   rebuilt_at
    `restore --to-file` supplied the data    the snapshots and backups up to that time      until

The hosts and this machine both keep records of that. A record counts only for the data for which it was written.
An *origin* says when and how a member got its data, and includes its host's record.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.hosts.data_origin import DataOrigin
from balsad.balsadm.survey.copies.choices import EXPORTED, LocalChoice, read_choice
from balsad.balsadm.survey.copies.model import Choices, CopyKind, DataCopy


def read_choices(
    current: DataCopy, origins: Sequence[DataOrigin], oldest: DataOrigin | None, *, is_placed_by_repair: bool
) -> Choices:
    """Combine the records on the hosts with those of this machine.

    `oldest` is the origin of the member that has had the `current` data longest; None if no host was read.
    `is_placed_by_repair` says that balsadm has installed that member's data.
    """
    revision = current.revision
    choices = _choices_on_hosts(origins, revision)

    # A choice from before the members got their data was made for other data.
    local = read_choice(current.cluster_id, revision)
    if local is not None and (oldest is None or oldest.created_at <= local.at):
        choices = _with_local_choice(choices, local)
    if oldest is None:
        return choices

    # With `restore --to-file`, the operator has chosen among the snapshots and backups of that time.
    export = read_choice(EXPORTED, revision)
    if export is not None and int(export.at) <= oldest.created_at:
        choices = _decline_until(choices, export.at, CopyKind.SNAPSHOT, CopyKind.BACKUP)

    # Earlier releases wrote no record of a rebuild.
    if choices.rebuilt_at is None and oldest.is_restored and is_placed_by_repair:
        choices = _decline_until(choices, oldest.created_at, *CopyKind)
    return choices


def _choices_on_hosts(origins: Sequence[DataOrigin], revision: int) -> Choices:
    """Combine the hosts' records. One that is ahead of the cluster's revision was written for other data."""
    marks: set[str] = set()
    rebuilds = []
    for origin in origins:
        record = origin.record
        if record is None or record.revision > revision:
            continue
        marks.update(record.marks)
        if record.rebuilt_at is not None:
            rebuilds.append(record.rebuilt_at)
    return Choices(marks=frozenset(marks), rebuilt_at=max(rebuilds, default=None))


def _with_local_choice(choices: Choices, local: LocalChoice) -> Choices:
    """Add this machine's record, which lists the declined copies or else has the time of the newest one."""
    if local.marks is not None:
        return replace(choices, marks=choices.marks.union(local.marks))
    if local.until is not None:
        return _decline_until(choices, local.until, CopyKind.SNAPSHOT, CopyKind.DIRECTORY, CopyKind.BACKUP)
    return choices


def _decline_until(choices: Choices, time: float, *kinds: CopyKind) -> Choices:
    """Also give up the copies of these kinds that were written up to a time."""
    until = dict(choices.until)
    for kind in kinds:
        until[kind] = max(time, until.get(kind, time))
    return replace(choices, until=until)
