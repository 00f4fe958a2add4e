"""The catalog: all timelines of a target with their backups and segments, as plain values. store.py reads it.

    Catalog           everything in one target
    ClusterHistory    the timelines of one cluster
    StoredTimeline    one *timeline*: an unbroken history of a cluster, with its full backups and segments

A *segment* has the changes of a range of revisions. An *observation* records the cluster's revision and users at one
time. A backup is *continuous* if it was proved to continue the data that its timeline had before.

An *archiver* is the process that stores segments. After each one it writes a *high-water mark* with the last revision,
which reveals a segment that is lost later. A *legacy* backup is one whose manifest names no timeline.

A *chain* is what a restore reads: a full backup, its *base*, and the segments after it. A backup's *manifest* is the
file that describes it. Backups have *sequence numbers* within their timeline, which order them independently of clocks.
A backup is *usable* if a restore may choose it without being given its name.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from balsad.balsadm.backup.catalog.archive import Backup
from balsad.balsadm.backup.catalog.chain import NO_LIMIT, Base, Chain, Gap
from balsad.balsadm.backup.formats.anchor import FIRST_REVISION, Anchor
from balsad.balsadm.backup.formats.manifest import FILE_NAME, Manifest
from balsad.balsadm.backup.formats.observations import AuthState, Delay, Observation
from balsad.balsadm.backup.formats.segment import Segment
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, Reason, Timeline, legacy_id, record_file
from balsad.balsadm.backup.formats.times import CLOCK_TOLERANCE_MS
from balsad.balsadm.backup.formats.v2_copy import Extent, V2Copy, best_v2_copy
from balsad.balsadm.base.problem import USAGE, Problem

_UNNAMED = "\0"
"""The prefix of the key that groups the timelines of a cluster without a name."""


@dataclass(frozen=True, slots=True)
class BackupEntry:
    """The timeline's own record that a full backup was made. It reveals a manifest that is lost later."""

    sequence: int
    revision: int
    auth_revision: int
    name: str
    recorded: Observation | None = None
    """The observation in this record's file. It is read only if the manifest is lost."""

    @property
    def observation(self) -> Observation:
        return self.recorded or Observation(0, self.revision, AuthState(self.auth_revision))


@dataclass(frozen=True, slots=True)
class SegmentDirectory:
    """The contents of `changes/DIRECTORY/`."""

    segments: tuple[Segment, ...] = ()
    mark: int = 0
    """The high-water mark: the last revision that an archiver stored here."""


@dataclass(frozen=True, kw_only=True, eq=False)
class StoredTimeline:
    """A timeline and everything that the target holds of it."""

    timeline: Timeline
    backups: tuple[Backup, ...] = ()
    """Newest first."""
    segments: tuple[Segment, ...] = ()
    damaged_segments: tuple[Segment, ...] = ()
    """They are not among `segments`."""
    damaged_files: tuple[str, ...] = ()
    """All its files that are recorded as damaged."""
    mark: int = 0
    """The high-water mark of its segment directory; 0 if there is none."""
    entries: tuple[BackupEntry, ...] = ()
    """Its own records of the full backups that were made."""
    changes_entry: int = 0
    """Records that segments were stored: the sequence number that the next backup had to get when an archiver last
    started. It is 0 if no start is recorded.
    """
    adopted_name: str = ""
    """The cluster name under which an archiver continued this timeline, if it had none."""
    start_anchor: Anchor | None = None
    """The digests of the last revisions when the timeline was started; None without its record."""
    distrusted: Mapping[str, Gap] = field(default_factory=dict)
    """By backup name: a range of revisions whose segments, when replayed, gave other keys than that backup has."""
    is_directory_shared: bool = False
    """Several clusters with this ID were stored without timelines: their segments cannot be told apart."""
    is_record_missing: bool = False
    """Its file `timelines/NUMBER.json` is gone, so it is known only from manifests."""
    observations: tuple[Observation, ...] = ()
    """Only a process that has proved that the cluster continues this timeline records them."""
    delays: tuple[Delay, ...] = ()
    """The periods whose changes have no exact times."""
    v2_copies: tuple[V2Copy, ...] = ()
    """Those that an archiver has stored between the full backups."""
    is_clone: bool = False
    """Whether a clone wrote it under the name of a cluster that has served on. See coordination/clones.py."""

    @property
    def label(self) -> str:
        return self.timeline.label

    @cached_property
    def bases(self) -> list[Base]:
        """The full backups that a restore may start from without naming them."""
        return [self.base_of(backup) for backup in self.backups if backup.is_usable]

    def base_of(self, backup: Backup) -> Base:
        """Describe one of this timeline's full backups as the start of a chain."""
        manifest = backup.manifest
        auth = manifest.observation.auth
        revisions = manifest.revision, manifest.compacted
        return Base(backup.name, *revisions, manifest.time_ms, auth, manifest.sequence, self._limit(manifest))

    @cached_property
    def _unproved_sequences(self) -> dict[int, int]:
        """By revision: the sequence number of the last usable backup whose continuity was not proved."""
        manifests = (backup.manifest for backup in reversed(self.backups) if backup.is_usable)
        return {manifest.revision: manifest.sequence for manifest in manifests if not manifest.is_continuous}

    def _limit(self, manifest: Manifest) -> int:
        """Return the highest revision to which a chain that starts from this backup may lead, or NO_LIMIT."""
        # Legacy backups go with the segment directory that is named after the cluster ID. This timeline has another.
        if manifest.timeline is None and self.timeline.directory != self.timeline.cluster_id:
            return manifest.revision  # It names no timeline, so nothing shows that it belongs here.
        # A later backup has the same revision, and may have other data, as after a restore.
        if self._unproved_sequences.get(manifest.revision, 0) > manifest.sequence:
            return manifest.revision  # The segments after this revision continue the later backup.
        # The chain stops before the first later range of segments that failed to reproduce a backup.
        return min(
            (gap.first - 1 for gap in self.distrusted.values() if gap.last > manifest.revision), default=NO_LIMIT
        )

    @property
    def usable_segments(self) -> Sequence[Segment]:
        return () if self.is_directory_shared else self.segments

    @property
    def listed_segments(self) -> Sequence[Segment]:
        """Intact or damaged, in order."""
        return sorted([*self.segments, *self.damaged_segments]) if self.damaged_segments else self.segments

    @property
    def segments_end(self) -> int:
        """The last revision that an archiver stored, even if its segment is missing now."""
        return max([self.mark, *(segment.last for segment in self.listed_segments)])

    @property
    def is_directory_lost(self) -> bool:
        """Whether the segment directory has disappeared.

        Segments were stored, but no mark shows how far. Retention never removes the last mark.
        """
        return bool(self.changes_entry) and not self.mark

    @property
    def is_partial_copy(self) -> bool:
        """Whether the target looks like an incomplete copy of another one.

        The newest backup is there, but neither of the two files in `timelines/` that were written for it.
        """
        named = [backup.name for backup in self.backups if backup.manifest.timeline is not None]
        return self.is_record_missing and bool(named) and all(entry.name != named[0] for entry in self.entries)

    @cached_property
    def _backup_observations(self) -> dict[str, Observation]:
        """Return the observation of each full backup, usable or not, by backup name.

        Backups of a member that was behind the others are left out. Among backups of one revision, the sequence numbers
        overrule the clocks: no backup gets an earlier time than its predecessor.
        """
        manifests = [backup.manifest for backup in reversed(self.backups) if not backup.manifest.member.behind]
        backups: list[Manifest | BackupEntry] = [*manifests, *self.lost_backups]
        observations: dict[str, Observation] = {}
        times_ms: dict[int, int] = {}
        for backup in sorted(backups, key=lambda backup: backup.sequence):
            times_ms[backup.revision] = max(times_ms.get(backup.revision, 0), backup.observation.time_ms)
            observations[backup.name] = replace(backup.observation, time_ms=times_ms[backup.revision])
        return observations

    @cached_property
    def all_observations(self) -> list[Observation]:
        return [*self._backup_observations.values(), *self.observations]

    def backup_after_changes(self, chain: Chain) -> str:
        """Return the name of a full backup that contradicts the chain; empty if there is none.

        Such a backup has a lower revision than some of the chain's segments, although it was taken later. So the
        cluster was restored in between, and a stalled archiver stored the discarded writes afterwards.
        """
        # Without `taken_ms`, a backup's time is from its host's clock, and cannot be compared with a segment's.
        by_host_clock = {backup.name for backup in self.backups if not backup.manifest.taken_ms}
        for name, seen in self._backup_observations.items():
            if chain.base.revision <= seen.revision < chain.revision and name not in by_host_clock:
                later = (segment for segment in chain.segments if segment.last > seen.revision)
                if any(seen.time_ms - segment.time_ms > CLOCK_TOLERANCE_MS for segment in later):
                    return name
        return ""

    def lacks_changes_after(self, base: Base) -> bool:
        """Whether the lost segment directory may have had later revisions than a full backup."""
        if not self.is_directory_lost:
            return False
        # `replaces_changes` marks a backup that was taken when the directory was already lost. The loss does not matter
        # if the base is such a backup or a later one, and no archiver has started since that backup.
        manifests = (backup.manifest for backup in self.backups if backup.manifest.replaces_changes)
        are_changes_replaced = any(self.changes_entry <= manifest.sequence <= base.sequence for manifest in manifests)
        return not are_changes_replaced

    @property
    def reached(self) -> int:
        """The highest revision that this timeline is known to have reached, restorable or not."""
        revisions = [self.timeline.start_revision, self.segments_end]
        revisions += [backup.manifest.revision for backup in self.backups]
        revisions += [entry.revision for entry in self.entries]
        return max(revisions)

    def v2_history(self, named_backup: str = "") -> list[V2Copy]:
        """The v2 copies of the archiver and of the usable backups, and of a named one, the newest first."""
        usable = (backup.manifest for backup in self.backups if backup.is_usable or backup.name == named_backup)
        # `left_out` is set on a backup that could not read the v2 store, and so says nothing about it.
        copies = [*(manifest.v2_copy for manifest in usable if not manifest.left_out), *self.v2_copies]
        return sorted(copies, key=lambda copy: -copy.time_ms)

    @property
    def last_v2(self) -> V2Copy | None:
        """The copy with the v2 keys of this timeline's end; None without any. No revision shows such keys."""
        newest = best_v2_copy(self.v2_history())
        return None if newest is None or newest.extent is Extent.EMPTY else newest

    @property
    def v2_index(self) -> int:
        """The index of the v2 API that a cluster must have reached to continue it; 0 if there is none."""
        copy = self.last_v2
        return 0 if copy is None else copy.index

    @property
    def has_writes(self) -> bool:
        """Whether clients are known to have written, through either API."""
        return (
            self.reached >= FIRST_REVISION or any(backup.manifest.v2 for backup in self.backups) or bool(self.v2_copies)
        )

    @property
    def last_time_ms(self) -> int:
        """When the cluster was last seen in this timeline."""
        times = [observation.time_ms for observation in self.all_observations] + [
            segment.time_ms for segment in self.listed_segments
        ]
        return max([self.timeline.started_ms, *times])

    @property
    def lost_backups(self) -> list[BackupEntry]:
        """Full backups whose manifest is missing or damaged."""
        names = {backup.name for backup in self.backups}
        return [entry for entry in self.entries if entry.name not in names]

    @property
    def next_backup_sequence(self) -> int:
        sequences = [entry.sequence for entry in self.entries] + [backup.manifest.sequence for backup in self.backups]
        return max(sequences, default=0) + 1

    @property
    def names(self) -> set[str]:
        """The cluster names under which this timeline was written; empty for a cluster without a name."""
        return {
            self.timeline.cluster,
            self.adopted_name,
            *(backup.manifest.cluster_name for backup in self.backups),
        } - {""}

    def without(self, backups: Iterable[str], segments: Iterable[Segment]) -> StoredTimeline:
        """Return this timeline with these backups, given by name, and these segments marked as damaged."""
        damaged, broken = set(backups), set(segments)
        return replace(
            self,
            backups=tuple(
                replace(backup, is_complete=False) if backup.name in damaged else backup for backup in self.backups
            ),
            segments=tuple(segment for segment in self.segments if segment not in broken),
            damaged_segments=tuple(sorted({*self.damaged_segments, *broken})),
            # Raise the mark to the end of the damaged segments, but keep the 0 that shows a lost directory.
            mark=0 if self.is_directory_lost else self.segments_end,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterHistory:
    """The timelines of one cluster, oldest first."""

    name: str
    timelines: tuple[StoredTimeline, ...] = ()
    url: str = ""
    unassigned_manifests: tuple[str, ...] = ()
    """Damaged manifests that no timeline lists: they may belong to this cluster."""
    damaged_records: tuple[int, ...] = ()
    """Sequence numbers of unreadable timeline records: they may belong to this cluster."""
    unnamed_backup: str = ""
    """For a named cluster without timelines: a backup from its address, but with another cluster ID and no name."""

    @property
    def current(self) -> StoredTimeline | None:
        return self.timelines[-1] if self.timelines else None

    @property
    def backups(self) -> list[Backup]:
        """Newest first."""
        return [backup for stored in reversed(self.timelines) for backup in stored.backups]

    @property
    def damaged_files(self) -> list[str]:
        """The files that are known to be damaged, including those that may belong to another cluster."""
        files = [file for stored in self.timelines for file in stored.damaged_files]
        files += [f"{name}/{FILE_NAME}" for name in self.unassigned_manifests]
        return sorted([*files, *map(record_file, self.damaged_records)])

    def branches(self) -> list[list[StoredTimeline]]:
        """The timelines, oldest first, split wherever the history provably changed."""
        branches: list[list[StoredTimeline]] = []
        for stored in self.timelines:
            is_child_of_previous = bool(branches) and branches[-1][-1].timeline.id == stored.timeline.parent
            if is_child_of_previous and not stored.timeline.has_diverged:
                branches[-1].append(stored)
            else:
                branches.append([stored])
        return branches

    def timeline_of(self, backup_name: str) -> StoredTimeline | None:
        return next(
            (stored for stored in self.timelines if any(backup_name == backup.name for backup in stored.backups)), None
        )

    def find(self, label: str) -> StoredTimeline:
        """The timeline with this number or ID. Raises Problem."""
        for stored in self.timelines:
            if label in (stored.label, stored.timeline.id):
                return stored
        known = ", ".join(stored.label for stored in self.timelines) or "-"
        raise Problem("no-such-timeline", code=USAGE, timeline=label, cluster=self.name, known=known)


@dataclass(frozen=True, slots=True, kw_only=True)
class Catalog:
    """The timelines of all clusters in a target, oldest first."""

    url: str = ""
    timelines: tuple[StoredTimeline, ...] = ()
    next_sequence: int = 1
    directories: frozenset[str] = frozenset()
    """Directories below `changes/` that are in use."""
    unassigned_manifests: tuple[str, ...] = ()
    damaged_records: tuple[int, ...] = ()

    def clones(self) -> list[ClusterHistory]:
        """The timelines that clones have written, under their cluster IDs. They are used only if they are named."""
        return [self._history(stored.timeline.cluster_id, [stored]) for stored in self.timelines if stored.is_clone]

    def clusters(self) -> list[ClusterHistory]:
        """The timelines by cluster. A timeline without a name belongs to the cluster of its parent or child."""
        roots: dict[str, str] = {}  # by timeline ID: the ID of its oldest ancestor
        for stored in self.timelines:
            roots[stored.timeline.id] = roots.get(stored.timeline.parent, stored.timeline.id)
        # By root ID: the name of the oldest named timeline that descends from it.
        root_names = {
            roots[stored.timeline.id]: min(stored.names) for stored in reversed(self.timelines) if stored.names
        }
        groups: dict[str, list[StoredTimeline]] = {}
        for stored in (stored for stored in self.timelines if not stored.is_clone):
            root = roots[stored.timeline.id]
            # A family of timelines without any name is grouped by its root, and is shown under its cluster ID.
            inherited_name = root_names.get(root, _UNNAMED + root)
            groups.setdefault(min(stored.names, default=inherited_name), []).append(stored)
        return [
            self._history(group[-1].timeline.cluster_id if key.startswith(_UNNAMED) else key, group)
            for key, group in groups.items()
        ]

    def history_of(self, cluster: ClusterIdentity) -> ClusterHistory:
        """The timelines that provably belong to a cluster; none if the target does not know it.

        An equal cluster ID is not enough: a timeline without the cluster's name must also have one of its addresses.
        """
        proved: list[StoredTimeline] = []
        unproved: list[StoredTimeline] = []
        for history in self.clusters():
            names = {name for stored in history.timelines for name in stored.names}
            same_id = [
                stored.timeline for stored in history.timelines if stored.timeline.cluster_id == cluster.cluster_id
            ]
            # If both have names, the name alone decides. Otherwise the cluster ID and an address must match.
            if cluster.name and names:
                if cluster.name in names:
                    proved += history.timelines
            elif any(set(timeline.addresses) & set(cluster.addresses) for timeline in same_id):
                proved += history.timelines
            elif not names and any(not timeline.addresses for timeline in same_id):
                unproved += history.timelines  # Without addresses, only the cluster ID matches.
        ids = {stored.timeline.id for stored in proved or unproved}
        chosen = [stored for stored in self.timelines if stored.timeline.id in ids]
        names = {name for stored in chosen for name in stored.names}
        if len(names) > 1:
            raise self._several_clusters()
        return self._history(cluster.name or min(names, default=cluster.cluster_id), chosen)

    def select(self, cluster: ClusterIdentity) -> ClusterHistory:
        """The timelines that a command reads. A target with one cluster needs no name. Raises Problem."""
        history = self.history_of(cluster)
        if history.timelines:
            return history
        if cluster.name:
            return replace(history, unnamed_backup=self._unnamed_backup(cluster.addresses))
        clusters = self.clusters()
        # No timeline provably belongs to this nameless cluster. Use the only candidate, if there is just one.
        if len(clusters) > 1 and not cluster.cluster_id:  # The cluster is down, so only its addresses are known.
            at_same_address = [
                candidate
                for candidate in clusters
                if set(cluster.addresses) & set(candidate.timelines[-1].timeline.addresses)
            ]
            clusters = at_same_address or clusters
        if len(clusters) > 1:
            raise self._several_clusters()
        return clusters[0] if clusters else history

    def with_former_names(
        self, history: ClusterHistory, cluster: ClusterIdentity, in_use: Iterable[str]
    ) -> ClusterHistory:
        """Add the earlier timelines of a renamed cluster: they have its ID and address, and a name not `in_use`."""
        timelines, taken = list(history.timelines), set(in_use)
        for former in sorted(self.clusters(), key=lambda other: -other.timelines[-1].timeline.sequence):
            names = {name for stored in former.timelines for name in stored.names}
            if not names or names & taken:
                continue
            # The `last` timeline of the former name must precede the `first` one that is known so far. It must also be
            # the parent of that one, or have its cluster ID and one of its addresses.
            first = timelines[0].timeline if timelines else None
            last = former.timelines[-1].timeline
            if first is not None and first.sequence <= last.sequence:
                continue
            successor = first or cluster
            shares_address = not set(successor.addresses).isdisjoint(last.addresses)
            has_same_identity = successor.cluster_id == last.cluster_id and shares_address
            is_parent = first is not None and first.parent == last.id
            if has_same_identity or is_parent:
                timelines[:0] = former.timelines
        return replace(history, timelines=tuple(timelines))

    def _unnamed_backup(self, addresses: Iterable[str]) -> str:
        """The newest backup of a cluster without a name that had one of these addresses; empty if there is none."""
        for history in reversed(self.clusters()):
            known = {address for stored in history.timelines for address in stored.timeline.addresses}
            is_named = any(stored.names for stored in history.timelines)
            if history.backups and not known.isdisjoint(addresses) and not is_named:
                return history.backups[0].name
        return ""

    def _several_clusters(self) -> Problem:
        known = ", ".join(sorted(history.name for history in self.clusters()))
        choices = "; ".join(f"--timeline {cluster.timelines[-1].label} ({cluster.name})" for cluster in self.clusters())
        return Problem("several-clusters", code=USAGE, url=self.url, known=known, choices=choices)

    def _history(self, name: str, timelines: Sequence[StoredTimeline]) -> ClusterHistory:
        return ClusterHistory(
            name=name,
            timelines=tuple(timelines),
            url=self.url,
            unassigned_manifests=self.unassigned_manifests,
            damaged_records=self.damaged_records,
        )


def assign_backups(
    records: Iterable[Timeline], backups: Iterable[Backup], directories: Mapping[str, SegmentDirectory]
) -> list[StoredTimeline]:
    """Group backups and segments by timeline, oldest timeline first.

    A manifest repeats the record of its timeline, so a lost record costs nothing. Backups that name none form one
    timeline per cluster name and ID.
    """
    backups = sorted(backups, key=lambda backup: backup.manifest.time_ms)
    timelines = {
        backup.manifest.timeline.id: backup.manifest.timeline for backup in backups if backup.manifest.timeline
    }
    timelines |= {record.id: record for record in records}
    backups_by_timeline: dict[str, list[Backup]] = {}
    for backup in backups:
        timeline = backup.manifest.timeline or _timeline_of_legacy(backup, timelines.values(), directories)
        timelines.setdefault(timeline.id, timeline)
        backups_by_timeline.setdefault(timeline.id, []).append(backup)
    stored = []
    for timeline in sorted(timelines.values(), key=lambda timeline: (timeline.sequence, timeline.started_ms)):
        sharing_directory = [other for other in timelines.values() if other.directory == timeline.directory]
        # Legacy timelines with one cluster ID share a directory. Its segments belong to the named ones, if any.
        owners = [other for other in sharing_directory if other.cluster] or sharing_directory
        directory = directories.get(timeline.directory) if timeline in owners else None
        stored.append(
            StoredTimeline(
                timeline=timeline,
                backups=tuple(sorted(backups_by_timeline.get(timeline.id, ()), key=_position, reverse=True)),
                segments=directory.segments if directory else (),
                mark=directory.mark if directory else 0,
                is_directory_shared=len(owners) > 1,
            )
        )
    return stored


def _position(backup: Backup) -> tuple[int, int, int, str]:
    """The sort key of the backups of one timeline, oldest first."""
    return backup.manifest.revision, backup.manifest.sequence, backup.manifest.time_ms, backup.name


def _timeline_of_legacy(
    backup: Backup, known: Iterable[Timeline], directories: Mapping[str, SegmentDirectory]
) -> Timeline:
    """The timeline of a backup that names none. During an upgrade, it may be newer than backups that name one."""
    manifest = backup.manifest
    same = [
        timeline
        for timeline in known
        if (timeline.cluster, timeline.cluster_id) == (manifest.cluster_name, manifest.cluster_id)
    ]
    # Prefer the newest recorded timeline that had begun by then. Legacy timelines have sequence number 0.
    started = [timeline for timeline in same if timeline.sequence and timeline.started_ms <= manifest.time_ms]
    if started:
        return max(started, key=lambda timeline: timeline.sequence)
    segments = directories.get(manifest.cluster_id, SegmentDirectory()).segments
    return Timeline(
        id=legacy_id(manifest.cluster_name, manifest.cluster_id),
        cluster=manifest.cluster_name,
        cluster_id=manifest.cluster_id,
        directory=manifest.cluster_id,
        reason=Reason.LEGACY,
        started_ms=min([manifest.time_ms, *(segment.time_ms for segment in segments[:1])]),
    )
