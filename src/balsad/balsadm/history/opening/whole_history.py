"""The versions of a key and the deletions below a prefix, from everything that is stored of a running cluster.

    the cluster        its uncompacted revisions; the caller has read them, and passes them as `found`
    its segments       see stored_versions.py
    full backups       the versions of a key that were current in them, or not compacted yet
    earlier branches   the same, for the timelines before each restore or rebuild

A *branch* is a run of timelines that continue each other. Notes say what could not be searched.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.backup.catalog.archive import RESTORABLE, Backup
from balsad.balsadm.backup.catalog.chain import NO_LIMIT, Gap, gaps
from balsad.balsadm.backup.catalog.model import StoredTimeline
from balsad.balsadm.backup.configuration.selection import load_targets, newest_target
from balsad.balsadm.backup.formats.anchor import FIRST_REVISION
from balsad.balsadm.backup.formats.segment import Segment
from balsad.balsadm.backup.restore_points.outcomes import Request
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.live import first_revision
from balsad.balsadm.history.opening.points import BACKUP, changes_of
from balsad.balsadm.history.opening.sources import BackupSource, Sources
from balsad.balsadm.history.opening.stored_versions import Search, complete
from balsad.balsadm.history.segments import StoredChanges
from balsad.balsadm.history.state import Deletion, Version, is_prefix, merge_loops
from balsad.balsadm.texts import Note

FETCHED_BYTES_MAX: Final = 256 << 20
"""The total size of the full backups that one search fetches. A note names the next one."""


@dataclass(frozen=True, slots=True)
class _Branch:
    source: BackupSource
    timelines: Sequence[StoredTimeline]
    """Oldest first."""
    first: int
    """The first revision that was written in it."""

    @property
    def label(self) -> str:
        return self.timelines[-1].label

    @property
    def last(self) -> int:
        return max(stored.reached for stored in self.timelines)

    @property
    def backups(self) -> list[Backup]:
        """Newest first."""
        return [backup for stored in reversed(self.timelines) for backup in stored.backups if backup.is_usable]

    def origin(self, revision: int) -> tuple[str, str]:
        """The timeline of a revision: its label, and `backup:NAME` of a full backup that selects it, if it has one."""
        stored = next((stored for stored in self.timelines if revision <= stored.reached), self.timelines[-1])
        return stored.label, BACKUP + stored.bases[0].name if stored.bases else ""


def _branches(sources: Sources) -> tuple[_Branch | None, list[_Branch]]:
    """The running cluster's branch, if the newest target has it, and the earlier ones, newest first."""
    try:
        target = newest_target(load_targets(sources.backups, scope=RESTORABLE, patient=False).readable)
        source = BackupSource.of(sources, target)
        is_continued = source.is_continued()
    except Problem as problem:
        if sources.backups.text("target"):
            sources.output.add_note("past.backups-unread", reason=Note(f"problem.{problem.id}", problem.facts))
        return None, []
    branches: list[_Branch] = []
    for timelines in target.history.branches():
        first = timelines[0].timeline.start_revision + 1 if branches else FIRST_REVISION
        branches.insert(0, _Branch(source, timelines, first))
    return (branches[0], branches[1:]) if is_continued else (None, branches)


@contextmanager
def _noting_failure(sources: Sources, branch: _Branch) -> Iterator[None]:
    try:
        yield
    except Problem as problem:
        reason = Note(f"problem.{problem.id}", problem.facts)
        sources.output.add_note("past.timeline-unread", timeline=branch.label, reason=reason)


def _oldest_live(sources: Sources, about: bytes, revision: int) -> int:
    """The revision of the last compaction, or 1. A deletion at that revision can no longer be seen."""
    return sources.session.call(first_revision(sources.session.client, about or b"\0", revision))


def _report_missing(
    sources: Sources, changes: StoredChanges, searched: Sequence[Segment], revisions: Gap, timeline: str = ""
) -> None:
    """Name the revisions that were not `searched`. `timeline` is empty for the cluster's own history."""
    first, last = revisions.first, revisions.last
    holes = changes.missing(first, last)
    for gap in gaps(searched, first, last):
        if timeline:
            sources.output.add_note("past.timeline-missing", timeline=timeline, first=gap.first, last=gap.last)
        elif gap.first > first or any(hole.first <= gap.last <= hole.last for hole in holes):
            sources.output.add_note("past.changes-missing", first=gap.first, last=gap.last)
        else:
            sources.output.add_note("past.changes-not-stored", last=gap.last)


def _first_own(current: _Branch | None, earlier: Sequence[_Branch]) -> int:
    return current.first if current is not None and earlier else FIRST_REVISION


# ---- deletions


def whole_deletions(
    sources: Sources, prefix: bytes, found: Sequence[Deletion], revision: int, limit: int
) -> list[Deletion]:
    """The newest `limit` deletions: first those of the cluster's own history, and then those of each earlier branch."""
    search = Search(sources)
    deletions, changes = complete(sources, lambda changes: search.deletions(changes, prefix, found, limit), found)
    deletions = merge_loops(deletions)[:limit]
    current, earlier = _branches(sources)
    first = deletions[-1].first if len(deletions) == limit else _first_own(current, earlier)
    _report_missing(sources, changes, changes.segments, Gap(first, _oldest_live(sources, prefix, revision)))
    for branch in earlier:
        if len(deletions) < limit:
            with _noting_failure(sources, branch):
                changes = changes_of(branch.source, branch.timelines)
                for deletion in search.deletions(changes, prefix, (), limit):
                    timeline, source = branch.origin(deletion.first)
                    if deletion not in deletions:  # A restore may have kept the history.
                        deletions.append(replace(deletion, timeline=timeline, source=source))
                first = deletions[limit - 1].first if len(deletions) >= limit else branch.first
                _report_missing(sources, changes, changes.segments, Gap(first, branch.last), branch.label)
    return deletions[:limit]


# ---- versions


def whole_versions(
    sources: Sources, key: bytes, found: Sequence[Version], revision: int, limit: int, until: int = NO_LIMIT
) -> list[Version]:
    """The `limit` versions with the highest revisions. `found` ends at the cluster's `revision`.

    An earlier branch may have reached higher revisions than that. They are included up to `until`.
    """
    search = Search(sources)
    versions, changes = complete(sources, lambda changes: search.versions(changes, key, found, revision, limit), found)
    current, earlier = _branches(sources)
    # After this revision, the cluster has all changes of the key.
    compacted = min([_oldest_live(sources, key, revision), *(version.revision - 1 for version in found)])
    backups = _BackupSearch(sources, search, key, limit)
    searched = changes.segments
    if current is not None:
        versions, searched = backups.extend(current, changes, versions, min(revision, until), compacted)
    if versions or not is_prefix(key):  # Otherwise the deletions below that prefix are searched, with the same notes.
        first = versions[limit - 1].revision if len(versions) >= limit else _first_own(current, earlier)
        if found and len(found) == len(versions) and found[-1].kv is not None and found[-1].kv.version == 1:
            # The key's whole life is known. Only holes between stored changes are worth a note.
            first = max(first, min((segment.first for segment in changes.segments), default=NO_LIMIT))
        _report_missing(sources, changes, searched, Gap(first, compacted))
    for branch in earlier:
        if len(versions) >= limit and versions[limit - 1].revision > branch.last:
            continue
        with _noting_failure(sources, branch):
            changes = changes_of(branch.source, branch.timelines)
            theirs, searched = backups.extend(branch, changes, search.versions(changes, key, (), until, limit), until)
            versions = _combined(versions, [_of_branch(branch, version) for version in theirs])
            if versions or not is_prefix(key):
                first = theirs[limit - 1].revision if len(theirs) >= limit else branch.first
                _report_missing(sources, changes, searched, Gap(first, min(branch.last, until)), branch.label)
    return versions[:limit]


def _of_branch(branch: _Branch, version: Version) -> Version:
    timeline, source = branch.origin(version.revision)
    return replace(version, timeline=timeline, point=version.point or (source and f"{source}@{version.revision}"))


def _combined(versions: Sequence[Version], others: Sequence[Version]) -> list[Version]:
    """Both, with the highest revision first. One that both have is listed once, with the exact time if known."""
    combined: dict[tuple[int, bytes | None], Version] = {}
    for version in (*versions, *others):
        identity = version.revision, None if version.kv is None else version.kv.value
        kept = combined.setdefault(identity, version)
        if version.time.exact_ms is not None and kept.time.exact_ms is None:
            combined[identity] = replace(kept, time=version.time)
    return sorted(combined.values(), key=lambda version: -version.revision)


class _BackupSearch:
    """Reads a key from those full backups that may have a version which no stored change shows."""

    def __init__(self, sources: Sources, search: Search, key: bytes, limit: int) -> None:
        self._sources = sources
        self._search = search
        self._key = key
        self._limit = limit
        self._bytes_left = FETCHED_BYTES_MAX

    def extend(
        self, branch: _Branch, changes: StoredChanges, found: list[Version], until: int, compacted: int | None = None
    ) -> tuple[list[Version], list[Segment]]:
        """Add the versions up to `until` in a branch's backups. Also returns all revisions that have been searched.

        The running cluster has the changes after `compacted`, if it continues this branch.
        """
        versions = found
        if is_prefix(self._key) and not found:
            return versions, changes.segments  # Such a name is rarely a key, and is not worth a download.
        # All changes of the `searched` revisions are known, and so is the key's state at the `known` ones.
        searched, known = changes.segments, [FIRST_REVISION - 1]
        if compacted is not None:
            searched.append(Segment(compacted + 1, NO_LIMIT, 0))
            known.append(compacted)
        for backup in branch.backups:
            manifest = backup.manifest
            if len(versions) >= self._limit and versions[self._limit - 1].revision > manifest.revision:
                break
            first = max(manifest.compacted + 1, FIRST_REVISION)
            if not gaps(searched, first, manifest.revision) and _is_known(first - 1, versions, known, searched):
                continue
            self._bytes_left -= manifest.file.size
            if self._bytes_left < 0 or self._search.is_late():
                self._sources.output.add_note("past.backups-not-searched", name=backup.name)
                break
            try:
                versions = _combined(versions, self._read(branch, changes, backup, until))
            except Problem as problem:
                reason = Note(f"problem.{problem.id}", problem.facts)
                self._sources.output.add_note("past.backup-unread", name=backup.name, reason=reason)
                continue
            searched.append(Segment(first, manifest.revision, 0))
            known.append(first - 1)
        return versions, searched

    def _read(self, branch: _Branch, changes: StoredChanges, backup: Backup, until: int) -> list[Version]:
        with ExitStack() as files:
            _, path = files.enter_context(branch.source.built(Request(backup=backup.name, needs_users=False)))
            state = FileState(path)
            files.callback(state.close)
            state.revision = min(state.revision, until)
            versions, oldest = self._sources.session.call(state.history(self._key, self._limit)), state.compacted
        return [
            replace(
                version,
                time=changes.period(version.revision),
                point=f"{BACKUP}{backup.name}@{max(version.revision, oldest)}",
            )
            for version in versions
        ]


def _is_known(revision: int, versions: Sequence[Version], known: Sequence[int], searched: Sequence[Segment]) -> bool:
    """Whether the key's state at a revision follows from its state at another one, and the changes between the two."""
    for other in (*known, *(version.revision for version in versions)):
        first, last = min(other, revision) + 1, max(other, revision)
        # A change does not show what it has replaced.
        is_hidden = other > revision and any(first <= version.revision <= last for version in versions)
        if not is_hidden and not gaps(searched, first, last):
            return True
    return False
