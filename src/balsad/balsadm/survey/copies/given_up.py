"""Determines the copies of the data, such as old snapshots, about which the survey does not ask the operator again.

    what has happened                        gives up                                       field of `Choices`
    the operator declined or merged a copy   that copy, by the *mark* of its content        marks
    balsadm rebuilt the cluster              the copies whose keys its plan has stated      rebuilt_at
    `restore --to-file` supplied the data    the snapshots and backups up to that time      until

The hosts and this machine both keep records of that. A record counts only for the data for which it was written.
An *origin* says when and how a member got its data, and includes its host's record.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.data_origin import DataOrigin
from balsad.balsadm.hosts.stored_copies import HostListing
from balsad.balsadm.survey.copies.choices import EXPORTED, LocalChoice, read_choice
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.screen import Screening
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.member_files.histories import Match
from balsad.balsadm.survey.member_files.positions import read_stored
from balsad.balsadm.survey.member_files.sampled_writes import look_up_or_fail
from balsad.balsadm.survey.readings.copies import Choices, CopyKind, DataCopy


def read_choices(current: DataCopy, origins: Sequence[DataOrigin], oldest: DataOrigin | None) -> Choices:
    """Combine the records on the hosts with those of this machine.

    `oldest` is the origin of the member that has had the `current` data longest; None if no host was read.

    `origins` are those of all members whose hosts were read. This machine's records count only if they fit the data.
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
    # That counts if the members have got their data since, presumably from that file.
    if export is not None and int(export.at) <= oldest.created_at:
        choices = _decline_until(choices, export.at, CopyKind.SNAPSHOT, CopyKind.BACKUP)
    return choices


def marks_on_hosts(search: CopySearch) -> frozenset[str]:
    """Return the marks of the copies that the hosts' records give up, even if the members' revision is unknown."""
    # An infinite revision accepts every record.
    choices = _choices_on_hosts(list(filter(None, map(search.origin_of, search.hosts.values()))), math.inf)
    # `earlier_marks` were given up for the cluster that a rebuild has since replaced.
    return choices.marks | choices.earlier_marks


def _choices_on_hosts(origins: Sequence[DataOrigin], revision: float) -> Choices:
    """Combine the hosts' records. One that is ahead of the cluster's revision was written for other data."""
    marks: set[str] = set()
    earlier_marks: set[str] = set()
    rebuilds: dict[int, int | None] = {}  # the revision at which each rebuild started, with that of its source
    for origin in origins:
        record = origin.record
        if record is None or record.revision > revision:
            continue
        marks.update(record.marks)
        earlier_marks.update(record.earlier_marks)
        if record.rebuilt_at is not None:
            rebuilds[record.rebuilt_at] = record.source_revision
    rebuilt_at, source_revision = max(rebuilds.items(), default=(None, None))
    return Choices(
        marks=frozenset(marks),
        earlier_marks=frozenset(earlier_marks),
        rebuilt_at=rebuilt_at,
        source_revision=source_revision,
    )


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


def was_stated_by_rebuild(search: CopySearch, read: ReadCopy, screening: Screening, choices: Choices) -> bool:
    """Whether the plan of balsadm's last rebuild has already told the operator about all that this file has.

    That is so if the file is an earlier state of the rebuild's source, or of member data that the rebuild moved aside:

        a snapshot    needs only show no other history, because the cluster kept running after it
        a directory   may be the end of a history of its own, so the moved data must have its last write
    """
    # No rebuild with a known source is recorded, or the file was written after it.
    if choices.source_revision is None or choices.rebuilt_at is None or read.copy.revision >= choices.rebuilt_at:
        return False
    is_snapshot = read.copy.kind is CopyKind.SNAPSHOT
    # The snapshot is no newer than the source, and nothing shows that it has another history.
    if is_snapshot and read.copy.revision <= choices.source_revision and not screening.has_other_write:
        return True
    # Otherwise look up the file's *sample*, its first and last few writes, in each directory that was moved aside.
    for name, host in search.hosts.items():
        for moved in search.listings.get(name, HostListing()).moved:
            with suppress(Problem):  # an unreadable directory proves nothing, so the file's keys are compared
                db = f"{moved.path}/snap/db"
                sampled = look_up_or_fail(read.sample, host, db)
                may_precede = is_snapshot and sampled.match is not Match.DIFFERENT
                if (may_precede or sampled.has_last_write) and read_stored(host, db).revision >= read.copy.revision:
                    return True
    return False
