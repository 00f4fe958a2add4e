"""The catalog in a target. All functions raise Problem if the target fails.

timelines/00000003.json                  the record of timeline 3; the conditional write allocates the number
timelines/ID/SEQUENCE-REVISION-AUTH-NAME a file for each full backup of the timeline with this ID, with its observation
timelines/ID/seen-..., late-...          see observations.py
timelines/ID/v2-...                      see v2_copy.py
timelines/ID/changes-SEQUENCE            an empty file: segments were stored, by an archiver started before that backup
timelines/ID/clone                       an empty file: a clone has written this timeline
timelines/ID/name-HEX                    an empty file: an archiver continued an unnamed timeline under this name

An *anchor* has digests of a timeline's last revisions, by which a cluster proves that it continues the timeline. A
*mark* is the file in which an archiver records the anchor of the last revision that it stored.

An *observation* says which revision and state of authentication the cluster had at a time, and a *delay* that changes
were made at unknown times in a period. A directory is in `archive.skipped` if the listing has left out segments that
have piled up. Rows of a *summary* then stand in for them, as segments of size 0 (listing.py).
"""

from __future__ import annotations

import os
import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from typing import Any, Final

from balsad.balsadm.backup.catalog.archive import CHAIN_VERDICT, MANIFESTS_AT_ONCE, Archive, Backup
from balsad.balsadm.backup.catalog.chain import Gap, gaps
from balsad.balsadm.backup.catalog.listing import list_needed
from balsad.balsadm.backup.catalog.model import (
    BackupEntry,
    Catalog,
    ClusterHistory,
    SegmentDirectory,
    StoredTimeline,
    assign_backups,
)
from balsad.balsadm.backup.catalog.segment_store import MARKS, UNREADABLE, ChangeStore
from balsad.balsadm.backup.formats.anchor import (
    Anchor,
    Break,
    digest_revisions,
    make_anchor,
    overlap_start,
)
from balsad.balsadm.backup.formats.checksummed import decode_checksummed, encode_checksummed
from balsad.balsadm.backup.formats.manifest import Manifest
from balsad.balsadm.backup.formats.observations import Delay, Observation, Record, parse_record
from balsad.balsadm.backup.formats.segment import SEGMENTS_PREFIX, Segment, parse_name
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, Timeline, record_file
from balsad.balsadm.backup.formats.v2_copy import parse_copy
from balsad.balsadm.backup.targets import Item, Target, put_exclusive, read_record
from balsad.balsadm.base.ahead import in_order
from balsad.balsadm.base.plain import of_plain
from balsad.base.small_files import parse_json

TIMELINES: Final = "timelines/"
FORMAT: Final = 1
_CLONE: Final = "/clone"
_RECORD: Final = re.compile(r"timelines/(\d{8})\.json", re.ASCII)
_ENTRY: Final = re.compile(r"timelines/([^/]+)/(\d+)-(\d+)-(\d+)-([^/]+)", re.ASCII)
_CHANGES_ENTRY: Final = re.compile(r"timelines/([^/]+)/changes-(\d{8})", re.ASCII)
_NAME_ENTRY: Final = re.compile(r"timelines/([^/]+)/name-((?:[0-9a-f]{2})+)", re.ASCII)
_MARK: Final = re.compile(MARKS + r"(\d{19})", re.ASCII)
_RELISTINGS: Final = 2
_NEW_BACKUPS_MAX: Final = 2
"""How many backups of a timeline may be completed during one listing."""


def load_catalog(archive: Archive) -> Catalog:
    """Read the catalog: one listing, and one request for each small file that is not cached."""
    target = archive.target
    archive.damaged = []  # reading the backups refills it with the names of those whose manifests are damaged
    items = list_needed(archive)
    entries = _entries(items)
    backups = _read_backups(archive, items, entries)
    record_numbers = [int(match[1]) for item in items if (match := _RECORD.fullmatch(item.name))]
    read = in_order(lambda number: _read_record(archive, number), record_numbers, MANIFESTS_AT_ONCE)
    records = [record for record in read if record is not None]
    anchors = {timeline.id: anchor for timeline, anchor in records}
    changes_entries = _changes_entries(items)
    adopted_names = _adopted_names(items)
    directories = _read_directories(archive, items, [timeline for timeline, _ in records], set(changes_entries))
    distrusted = _distrusted(archive, backups)
    observed, backup_names = _records(items), {backup.name for backup in backups}
    names = {item.name for item in items if item.name.endswith(_CLONE)}
    v2_copies = [copy for item in items if (copy := parse_copy(item.name))]

    def with_details(stored: StoredTimeline) -> StoredTimeline:
        """Add what the files below `timelines/` and the backups' verdicts say about a timeline."""
        timeline_id = stored.timeline.id
        return replace(
            stored,
            entries=tuple(
                entry if entry.name in backup_names else _read_entry(archive, timeline_id, entry)
                for entry in entries.get(timeline_id, ())
            ),
            # Sequence 0 is data from before timelines existed, which never had a record.
            is_record_missing=stored.timeline.sequence not in (0, *record_numbers),
            observations=tuple(record for record in observed[timeline_id] if isinstance(record, Observation)),
            delays=tuple(record for record in observed[timeline_id] if isinstance(record, Delay)),
            v2_copies=tuple(copy for copy in v2_copies if copy.timeline_id == timeline_id),
            is_clone=_clone_file(timeline_id) in names,
            changes_entry=changes_entries.get(timeline_id, 0),
            adopted_name=adopted_names.get(timeline_id, ""),
            start_anchor=anchors.get(timeline_id),
            distrusted={backup.name: distrusted[backup.name] for backup in stored.backups if backup.name in distrusted},
        )

    timelines = tuple(map(with_details, assign_backups((timeline for timeline, _ in records), backups, directories)))
    known_sequences = {stored.timeline.sequence for stored in timelines}
    assigned = {entry.name for stored in timelines for entry in stored.entries}
    return Catalog(
        url=target.url,
        timelines=tuple(_with_damage(archive, stored) for stored in timelines),
        next_sequence=max([0, *record_numbers, *known_sequences]) + 1,
        directories=frozenset({*directories, *(stored.timeline.directory for stored in timelines)}),
        unassigned_manifests=tuple(sorted(set(archive.damaged) - assigned)),
        damaged_records=tuple(number for number in record_numbers if number not in known_sequences),
    )


def _changes_entries(items: Iterable[Item]) -> dict[str, int]:
    """By timeline ID: the highest SEQUENCE of its `changes-SEQUENCE` files."""
    matches = (match for item in items if (match := _CHANGES_ENTRY.fullmatch(item.name)))
    return dict(sorted((match[1], int(match[2])) for match in matches))


def _adopted_names(items: Iterable[Item]) -> dict[str, str]:
    """By timeline ID: the cluster name in its `name-HEX` file."""
    matches = (match for item in items if (match := _NAME_ENTRY.fullmatch(item.name)))
    return {match[1]: bytes.fromhex(match[2]).decode(errors="replace") for match in matches}


def _read_backups(archive: Archive, items: Sequence[Item], entries: dict[str, list[BackupEntry]]) -> list[Backup]:
    """The full backups in a listing, and those that were completed while it was made."""
    backups = archive.read_backups(items)
    # A listing is not atomic: it may show the entry of a new backup and miss its directory.
    listed = {backup.name for backup in backups} | set(archive.damaged)
    newest = {entry.name for of_timeline in entries.values() for entry in of_timeline[-_NEW_BACKUPS_MAX:]}
    for name in newest - listed:
        backups += [backup for backup in archive.read_backups(archive.target.list(f"{name}/")) if backup.name == name]
    return backups


def _read_directories(
    archive: Archive, items: Sequence[Item], timelines: Sequence[Timeline], ids_with_changes: set[str]
) -> dict[str, SegmentDirectory]:
    """The segment directories in a listing, by name. Those that seem to lack a mark or segments are listed again."""
    listed_directories = _directories(items)
    for timeline in timelines:
        # The first mark may have been written during the listing.
        has_mark = listed_directories.get(timeline.directory, SegmentDirectory()).mark
        if timeline.id in ids_with_changes and not has_mark and timeline.directory not in archive.skipped:
            listed_directories |= _directories(archive.target.list(f"{SEGMENTS_PREFIX}{timeline.directory}/"))
    parents = {timeline.parent for timeline in timelines}
    # A timeline with a child has ended. If it has no segments left, listing it again would find none.
    ended = {timeline.directory for timeline in timelines if timeline.id in parents}
    return {
        name: directory if name in ended and not directory.segments else _settled(archive, name, directory)
        for name, directory in listed_directories.items()
    }


def _with_damage(archive: Archive, stored: StoredTimeline) -> StoredTimeline:
    """Remove from a timeline the segments that are recorded as damaged, and list its damaged files.

    `archive.damage.files` has the names of the damaged files of the whole target. One that is neither in the listing
    nor covered by a summary is ignored.
    """
    if not archive.damage.files:
        return stored
    directory = f"{SEGMENTS_PREFIX}{stored.timeline.directory}/"
    backups = {backup.name for backup in stored.backups} | {entry.name for entry in stored.entries}
    prefixes = (directory, record_file(stored.timeline.sequence), *(f"{name}/" for name in backups))
    listed_sizes = {item.name: item.size for item in archive.items if item.name in archive.damage.files}
    files = []
    for file in sorted(file for file in archive.damage.files if file.startswith(prefixes)):
        segment = parse_name(file.removeprefix(directory), listed_sizes.get(file, 0))
        if file in listed_sizes:
            files.append(file)
            stored = stored.without((), [segment] if segment else [])
        elif segment and stored.timeline.directory in archive.skipped:
            # A row of a summary stands in for the segment. Only the revisions after the damage remain of it.
            covering_rows = [row for row in stored.segments if not row.size and row.first <= segment.first <= row.last]
            rows_after_damage = [
                replace(row, first=segment.last + 1) for row in covering_rows if row.last > segment.last
            ]
            stored = replace(
                stored, segments=tuple(sorted({*stored.segments, *rows_after_damage} - set(covering_rows)))
            )
            if covering_rows:
                files.append(file)
    return replace(stored, damaged_files=tuple(files))


def _read_record(archive: Archive, sequence: int) -> tuple[Timeline, Anchor] | None:
    """Read a timeline's record and its anchor. Returns None if the file is gone or damaged; damage is recorded."""
    name = record_file(sequence)
    if (data := archive.metadata.get(name)) is None:
        return None
    try:
        fields = decode_checksummed(data, FORMAT)
        record = of_plain(Timeline, fields), of_plain(Anchor, fields.get("anchor"))
    except ValueError:
        archive.damage.add(name)
        return None
    archive.damage.discard(name)
    return record


def _entries(items: Iterable[Item]) -> dict[str, list[BackupEntry]]:
    """By timeline ID: its entries for full backups."""
    entries: dict[str, list[BackupEntry]] = {}
    for item in items:
        if match := _ENTRY.fullmatch(item.name):
            timeline_id, sequence, revision, auth_revision, name = match.groups()
            entry = BackupEntry(int(sequence), int(revision), int(auth_revision), name)
            entries.setdefault(timeline_id, []).append(entry)
    return entries


def _read_entry(archive: Archive, timeline_id: str, entry: BackupEntry) -> BackupEntry:
    """Add the observation from an entry's file, if that is intact. It stands in for a lost manifest."""
    data = archive.metadata.get(_entry_name(timeline_id, entry)) or b""
    record = parse_record(data.decode(errors="replace"))
    if isinstance(record, Observation) and record.revision == entry.revision:
        return replace(entry, recorded=record)
    return entry


def _records(items: Iterable[Item]) -> defaultdict[str, list[Record]]:
    """By timeline ID: its observations and delays."""
    records: defaultdict[str, list[Record]] = defaultdict(list)
    for item in items:
        timeline_id, _, name = item.name.removeprefix(TIMELINES).partition("/")
        if item.name.startswith(TIMELINES) and (record := parse_record(name)):
            records[timeline_id].append(record)
    return records


def _directories(items: Iterable[Item]) -> dict[str, SegmentDirectory]:
    """Group the segments and the highest mark in a listing by segment directory."""
    segments: dict[str, list[Segment]] = {}
    marks: dict[str, int] = {}
    for item in items:
        if item.name.startswith(SEGMENTS_PREFIX):
            directory, _, name = item.name.removeprefix(SEGMENTS_PREFIX).partition("/")
            if segment := parse_name(name, item.size):
                segments.setdefault(directory, []).append(segment)
            elif match := _MARK.fullmatch(name):
                marks[directory] = max(marks.get(directory, 0), int(match[1]))
    return {
        name: SegmentDirectory(tuple(sorted(segments.get(name, ()))), marks.get(name, 0))
        for name in {*segments, *marks}
    }


def _settled(archive: Archive, name: str, directory: SegmentDirectory) -> SegmentDirectory:
    """List a directory again if segments seem to be missing: an archiver may have written or merged meanwhile."""
    for _ in range(_RELISTINGS):
        segments = directory.segments
        first = segments[0].first if segments else directory.mark
        if not gaps(segments, first, max([directory.mark, *(segment.last for segment in segments)])):
            break
        # Where segments have piled up, none are merged: only the end of the directory can have changed.
        start = segments[-1].first if name in archive.skipped and segments else 0
        earlier = (segment for segment in segments if segment.first < start)
        directory = replace(directory, segments=(*earlier, *ChangeStore(archive.target, name).segments(start)))
        if start:  # one listing of the end is enough
            break
    return directory


def _distrusted(archive: Archive, backups: Sequence[Backup]) -> dict[str, Gap]:
    """By the name of a full backup: the revisions before it whose segments were compared with it and did not match."""

    def read(backup: Backup) -> tuple[str, Gap] | None:
        verdicts = [file for file in backup.files if file.startswith(CHAIN_VERDICT)]
        if not verdicts or not backup.is_usable:
            return None
        with suppress(ValueError, KeyError, TypeError):
            verdict = parse_json(archive.metadata.get(f"{backup.name}/{verdicts[-1]}") or b"")
            if verdict["equal"] is False:
                return backup.name, Gap(int(verdict["first"]), int(verdict["last"]))
        return None

    return dict(filter(None, in_order(read, backups, MANIFESTS_AT_ONCE)))


# ---- anchors


def segment_anchor(store: ChangeStore, stored: StoredTimeline) -> Anchor | None:
    """The anchor at the end of a timeline's segments; None if it has no segments."""
    last = max(stored.segments, key=lambda segment: segment.last, default=None)
    end = stored.segments_end
    if not end or stored.is_directory_shared:
        return None
    anchor = store.read_mark(end)
    if anchor is None and last is not None and last.last == end:
        # The segment has no mark: its archiver writes none, or was killed before it wrote this one.
        with suppress(*UNREADABLE):
            anchor = make_anchor(end, digest_revisions([store.read(last)], overlap_start(end), end))
    return anchor or make_anchor(end, {})


def backup_anchor(stored: StoredTimeline) -> Anchor:
    """The anchor of a timeline's newest usable full backup, or of its start."""
    for backup in stored.backups:
        if backup.is_usable and backup.manifest.revision >= stored.timeline.start_revision:
            return backup.manifest.anchor or make_anchor(backup.manifest.revision, {})
    return stored.start_anchor or make_anchor(stored.reached, {})


def newest_anchor(store: ChangeStore, stored: StoredTimeline) -> Anchor:
    """The anchor that a cluster must match to continue a timeline."""
    anchors = list(filter(None, [segment_anchor(store, stored), backup_anchor(stored)]))
    # Of two anchors at one revision, the one with more digests is used: its `first` revision is lower. `index` is a
    # raft index that the cluster had committed, so the higher one holds.
    newest = max(anchors, key=lambda anchor: (anchor.revision, -anchor.first))
    return replace(newest, index=max(anchor.index for anchor in anchors))


def anchor_time_ms(stored: StoredTimeline, anchor: Anchor) -> int:
    """When the revision of an anchor was stored."""
    times = [segment.time_ms for segment in stored.segments if segment.last <= anchor.revision]
    times += [base.time_ms for base in stored.bases if base.revision <= anchor.revision]
    return max([stored.timeline.started_ms, *times])


def complete_ms(stored: StoredTimeline, anchor: Anchor) -> int:
    """When the cluster was last seen with no revision after an anchor. A segment's time does not show that."""
    times = [seen.time_ms for seen in stored.all_observations if seen.revision <= anchor.revision]
    if stored.timeline.sequence and stored.timeline.start_revision <= anchor.revision:
        times.append(stored.timeline.started_ms)
    return max(times, default=0)


# ---- writing


def plan_timeline(
    history: ClusterHistory, cluster: ClusterIdentity, why: Break, anchor: Anchor, now_ms: int
) -> Timeline:
    """The next timeline of a cluster, without its sequence number and directory."""
    parent = history.current
    return Timeline(
        id=os.urandom(8).hex(),
        cluster=cluster.name,
        cluster_id=cluster.cluster_id,
        directory="",
        addresses=cluster.addresses,
        reason=why.reason,
        parent=parent.timeline.id if parent else "",
        parent_revision=parent.reached if parent else 0,
        fork_revision=why.fork_revision,
        start_revision=anchor.revision,
        started_ms=now_ms,
    )


def create_timeline(target: Target, catalog: Catalog, planned: Timeline, anchor: Anchor) -> Timeline | None:
    """Allocate the next sequence number. Returns None if another writer took it: decide again then."""
    # The first timeline of a cluster ID uses the directory of the format without timelines, so that archivers of
    # both formats take part in one election.
    directory = planned.cluster_id
    if directory in catalog.directories:
        directory = f"{directory}-{planned.id}"
    timeline = replace(planned, sequence=catalog.next_sequence, directory=directory)
    return timeline if write_record(target, timeline, anchor) else None


def write_record(target: Target, timeline: Timeline, anchor: Anchor) -> bool:
    """Store the record of a timeline. Returns False if its sequence number already has one."""
    data = encode_checksummed({**asdict(timeline), "anchor": asdict(anchor)}, FORMAT)
    return put_exclusive(target, record_file(timeline.sequence), data)


def open_for_writing(target: Target, stored: StoredTimeline, identities: Sequence[Any] = ()) -> ChangeStore:
    """The segment directory of a timeline, for an archiver."""
    records = f"{TIMELINES}{stored.timeline.id}/"
    entry = f"{records}changes-{stored.next_backup_sequence:08}"
    return ChangeStore(target, stored.timeline.directory, identities, entry=entry, records=records, mark=stored.mark)


def record_name(target: Target, stored: StoredTimeline, name: str) -> None:
    """Name a timeline that has only a cluster ID, so that it is still found after a restore has changed that ID."""
    if name and not stored.names:
        target.put_new(f"{TIMELINES}{stored.timeline.id}/name-{name.encode().hex()}", b"")


def _clone_file(timeline_id: str) -> str:
    return f"{TIMELINES}{timeline_id}{_CLONE}"


def mark_as_clone(target: Target, timeline: Timeline) -> None:
    """Take a timeline out of the history of the cluster whose name it has."""
    target.put_new(_clone_file(timeline.id), b"")


def is_marked_as_clone(target: Target, timeline: Timeline) -> bool:
    """Whether `mark_as_clone` was called since the catalog was read. A cluster's first timeline never is."""
    return bool(timeline.parent) and read_record(target, _clone_file(timeline.id)) is not None


def has_newer_timeline(target: Target, catalog: Catalog) -> bool:
    """Whether any cluster started a timeline after the catalog was read."""
    return read_record(target, record_file(catalog.next_sequence)) is not None


def _entry_name(timeline_id: str, entry: BackupEntry) -> str:
    return f"{TIMELINES}{timeline_id}/{entry.sequence:08}-{entry.revision}-{entry.auth_revision}-{entry.name}"


def _entry_of(manifest: Manifest) -> str:
    """Return the name of the file that lists a full backup in its timeline."""
    assert manifest.timeline is not None
    entry = BackupEntry(manifest.sequence, manifest.revision, manifest.auth_revision or 0, manifest.name)
    return _entry_name(manifest.timeline.id, entry)


def record_backup(target: Target, manifest: Manifest) -> None:
    """Add a full backup to its timeline's entries, after its manifest was written."""
    target.put_new(_entry_of(manifest), manifest.observation.name.encode())


def remove_backups(archive: Archive, backups: Sequence[Backup]) -> None:
    """Remove full backups. The entries go first, so that an interrupted removal does not look like a loss."""
    if entries := [_entry_of(backup.manifest) for backup in backups if backup.manifest.timeline is not None]:
        archive.target.delete(entries)
    archive.remove(backups)
