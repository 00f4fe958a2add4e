"""Lists a target at the cost of what is needed. A bucket that refuses deletes gains tens of thousands of files a day.

One listing goes through the target in the order of names. Whenever a page ends among files that pile up, the next
request starts further on:

    cache/segments/DIRECTORY/   after the newest summary
    changes/DIRECTORY/          at the first segment that the reader needs, or at the end of the summary
    changes/DIRECTORY/marks/    at the mark of the last segment
    timelines/ID/seen-          at the time of the oldest full backup that the reader needs
    timelines/ID/v2-            after the copies that the reader needs; the newest come first
    claims, pulses, records     after the newest ones

A summary, `cache/segments/DIRECTORY/NEXT.json`, stands in for the segments that begin before the revision NEXT, which
is written in descending order. It has one `[first, last, time_ms]` for each hour of consecutive segments. An archiver
writes it only where it cannot merge them. It may be deleted at any time. All functions raise Problem.

A *segment* is a file of stored changes, named by its first revision. Each timeline has its own DIRECTORY of them. A
*mark* records the last stored revision, a `seen-` file an observation of the cluster, and a *pulse* an archiver's sign
of life. The *reader* is the caller, whose `archive.scope` says how far back it needs to see.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import takewhile
from typing import Final

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.formats.checksummed import decode_checksummed, encode_checksummed
from balsad.balsadm.backup.formats.damage import DAMAGE
from balsad.balsadm.backup.formats.manifest import Manifest
from balsad.balsadm.backup.formats.segment import SEGMENTS_PREFIX, Segment, parse_name
from balsad.balsadm.backup.formats.v2_copy import parse_copy
from balsad.balsadm.backup.targets import PAGE_ITEMS, Item, Target, descending, list_after, list_pages, of_descending

SUMMARIES: Final = "cache/segments/"
_FORMAT: Final = 1
_UNSUMMARIZED_MAX: Final = 500
"""A new summary is due when more segments than this follow the newest one."""
_REAL_SEGMENTS: Final = 2
"""The newest segments are left out of a summary, because they are read."""
_HOUR_MS: Final = 3_600_000
_MARGIN_SEGMENTS: Final = 100
"""A listing resumes this many segments of average length before the first revision that is needed."""
_WIDENING: Final = 64
"""The factor by which that margin grows whenever it was too small."""
_END: Final = "~"
"""It sorts after every name that balsadm writes."""
_SEGMENT: Final = re.compile(r"changes/([^/]+)/\d{19}-[^/]+")
_MARK: Final = re.compile(r"changes/([^/]+)/marks/\d+")
_OBSERVATION: Final = re.compile(r"(timelines/([^/]+)/seen-)[^/]+")
_NEWEST_FIRST: Final = re.compile(r"(cache/segments/[^/]+/|changes/[^/]+/pulses/|guard/hosts/[^/]+/[^/]+/|claims/).+")
"""Only the first names below these prefixes are needed. Of claims, none is."""


def list_needed(archive: Archive) -> list[Item]:
    """Return the files that the archive's scope needs, and possibly more.

    It also stores them in the archive, and in `archive.skipped` the directories of which segments were left out.
    """
    if archive.scope.is_exhaustive:
        return archive.list_all()
    listing = _Listing(archive)
    items = listing.run()
    archive.items, archive.skipped = items, frozenset(listing.starts)
    archive.metadata.refresh(items)
    archive.damage.refresh(items)
    return items


class _Listing:
    """One pass over a target. A directory's *floor* is the revision of the oldest full backup that the reader needs."""

    def __init__(self, archive: Archive) -> None:
        self.starts: dict[str, int] = {}
        """By directory: the revision at which the listing of segments was resumed."""
        self._archive, self._scope = archive, archive.scope
        self._items: list[Item] = []
        self._manifests: list[Manifest] | None = None
        self._floors: dict[str, int] = {}
        """The floor of each directory with a jump. `_reach_back` checks that the jump has skipped no needed segment."""
        window_s = self._scope.window_s
        self._horizon_ms = 0 if window_s is None else int((time.time() - window_s) * 1000)
        """The earliest time that the reader needs; 0 if it needs every time."""

    def run(self) -> list[Item]:
        """List the target, and return the files in the order of names."""
        after: str | None = ""
        while after is not None:
            after = self._list_from(after)
        for directory, floor in self._floors.items():
            self._reach_back(directory, floor)
        return sorted(self._items, key=lambda item: item.name)

    def _list_from(self, after: str) -> str | None:
        """List the files after this name until some can be skipped. Returns where to resume; None at the end."""
        for page in list_pages(self._archive.target, after=after):
            self._items += page
            names = [item.name for item in page]
            may_skip = len(page) == PAGE_ITEMS and names == sorted(names)  # more may follow, in the order of names
            if may_skip and (position := self._skip(names[-1])) > names[-1]:
                return position
        return None

    def _skip(self, name: str) -> str:
        """The name after which to resume when a page ends with `name`; empty if nothing can be skipped."""
        # `match[1]` is a prefix of names, or a segment directory.
        if match := _NEWEST_FIRST.fullmatch(name):
            return match[1] + _END
        if (copy := parse_copy(name)) and (self._scope.accepts_summary or copy.time_ms < self._horizon_ms):
            return f"timelines/{copy.timeline_id}/v2-{_END}"
        if match := _SEGMENT.fullmatch(name):
            return self._skip_segments(match[1])
        if match := _MARK.fullmatch(name):
            last = max((segment.first - 1 for segment in self._segments(match[1])), default=0)
            return f"{SEGMENTS_PREFIX}{match[1]}/marks/{last:019}"
        if (match := _OBSERVATION.fullmatch(name)) and self._horizon_ms:
            of_timeline = (
                manifest for manifest in self._bases() if manifest.timeline and manifest.timeline.id == match[2]
            )
            if (base := self._oldest_needed(of_timeline)) is not None:
                return f"{match[1]}{base.time_ms}"
        return ""

    def _skip_segments(self, directory: str) -> str:
        """Return the name after which to resume, for a page that ends among segments; empty to skip nothing.

        Each directory is skipped in at most one way: to the end of its summary, entirely, or to shortly before its
        floor. The segments that were already listed are dropped or replaced to match.
        """
        prefix, listed = f"{SEGMENTS_PREFIX}{directory}/", self._segments(directory)
        if directory in self.starts or not listed:
            return ""
        base = self._oldest_needed(candidate for candidate in self._bases() if _directory_of(candidate) == directory)
        floor = base.revision if base else 0
        last = listed[-1]
        summary, start = self._summary(directory) if self._scope.accepts_summary else ([], 0)
        # `start` is the first revision after the summary. The summary helps only if that is beyond both this page and
        # the floor. It must also begin early enough to continue one of the two.
        summary_ends_later = start > last.first and start > floor
        if summary_ends_later and summary[0].first <= max(floor + 1, last.first):
            # The summary leaves no gap, so it stands in for the segments up to `start`.
            early = [segment for segment in listed if segment.first < summary[0].first]
            self._replace_segments(
                directory, [candidate for candidate in (*early, *summary) if candidate.last >= floor]
            )
        elif base is None and last.time_ms < self._horizon_ms:
            self.starts[directory] = last.first
            return prefix + _END  # They are too old, and have no full backup from which a restore could start.
        else:
            # Jump to shortly before the floor. The margin uses the average length of the segments listed so far.
            listed_revisions = last.last - listed[0].first + 1
            start = floor - _MARGIN_SEGMENTS * listed_revisions // len(listed)
            if start <= max(segment.last for segment in listed):  # the listing is already there
                return ""
            self._replace_segments(directory, [])
            self._floors[directory] = floor
        self.starts[directory] = start
        return f"{prefix}{start:019}"

    def _reach_back(self, directory: str, floor: int) -> None:
        """List earlier segments until one begins early enough to continue `floor`.

        A name shows where a segment begins, so one with very many revisions may have been skipped.
        """
        prefix, end = f"{SEGMENTS_PREFIX}{directory}/", self.starts[directory]
        while end > 0 and all(segment.first > floor + 1 for segment in self._segments(directory)):
            # List the revisions from `start` up to `end`, going much further back from the floor each time.
            start = max(0, floor - _WIDENING * (floor - end + 1))
            for item in list_after(self._archive.target, prefix, f"{prefix}{start:019}"):
                if item.name >= f"{prefix}{end:019}":
                    break
                self._items.append(item)
            end = start

    def _bases(self) -> list[Manifest]:
        """The usable full backups. Their names sort before everything that is skipped."""
        if self._manifests is None:
            self._archive.metadata.refresh(self._items, is_partial=True)
            self._archive.damage.refresh(self._archive.target.list(DAMAGE))
            self._manifests = [
                backup.manifest for backup in self._archive.read_backups(self._items) if backup.is_usable
            ]
        return self._manifests

    def _oldest_needed(self, manifests: Iterable[Manifest]) -> Manifest | None:
        """The last backup before the reader's window of time, or else the oldest one."""
        ordered = sorted(manifests, key=lambda manifest: manifest.revision)
        before = [manifest for manifest in ordered if manifest.time_ms <= self._horizon_ms]
        if before:
            return before[-1]
        return ordered[0] if ordered else None

    def _segments(self, directory: str) -> list[Segment]:
        """Return the segments of a directory among the files that were listed so far."""
        prefix = f"{SEGMENTS_PREFIX}{directory}/"
        in_directory = (item for item in self._items if item.name.startswith(prefix))
        return list(filter(None, (parse_name(item.name.removeprefix(prefix), item.size) for item in in_directory)))

    def _replace_segments(self, directory: str, segments: Sequence[Segment]) -> None:
        """Drop the files that were listed so far in a directory, and put these segments in their place."""
        prefix = f"{SEGMENTS_PREFIX}{directory}/"
        self._items = [item for item in self._items if not item.name.startswith(prefix)]
        self._items += [Item(prefix + segment.name, segment.size) for segment in segments]

    def _summary(self, directory: str) -> tuple[list[Segment], int]:
        """What the newest summary covers, and the revision from which segments must be listed; 0 without one."""
        if name := _newest_summary(self._items, directory):
            with suppress(ValueError, KeyError, TypeError):
                rows = decode_checksummed(self._archive.target.get(name) or b"", _FORMAT)["segments"]
                return [Segment(*row) for row in rows], _next_revision(name) if rows else 0
        return [], 0


def _directory_of(manifest: Manifest) -> str:
    return manifest.timeline.directory if manifest.timeline else manifest.cluster_id


def _newest_summary(items: Iterable[Item], directory: str) -> str:
    pattern = re.compile(re.escape(f"{SUMMARIES}{directory}/") + r"\d{19}\.json")
    return min((item.name for item in items if pattern.fullmatch(item.name)), default="")


def _next_revision(summary: str) -> int:
    """Return the revision NEXT in the file name of a summary."""
    return of_descending(summary.rpartition("/")[2].removesuffix(".json"))


def lacks_summary(archive: Archive, directory: str, segments: Sequence[Segment]) -> bool:
    """Whether so many segments follow the newest summary that a reader needs more than one request for them."""
    name = _newest_summary(archive.items, directory)
    start = _next_revision(name) if name else 0
    return sum(segment.first >= start for segment in segments) > _UNSUMMARIZED_MAX


def _continues_row(segment: Segment, row: Sequence[int]) -> bool:
    """Whether a segment follows a summary's row without a gap, and in the same hour."""
    _first, last, time_ms = row
    return segment.first <= last + 1 and segment.time_ms // _HOUR_MS == time_ms // _HOUR_MS


def save_summary(target: Target, directory: str, segments: Sequence[Segment]) -> None:
    """Store a summary of all but the newest segments. `segments` are in order, and may come from an earlier summary."""
    start = segments[-_REAL_SEGMENTS].first
    rows: list[list[int]] = []  # each is [first, last, time_ms]
    for segment in takewhile(lambda segment: segment.first < start, segments):
        if rows and _continues_row(segment, rows[-1]):
            rows[-1][1:] = max(rows[-1][1:], [segment.last, segment.time_ms])  # take the later end, with its time
        else:
            rows.append([segment.first, segment.last, segment.time_ms])
    target.put_new(f"{SUMMARIES}{directory}/{descending(start)}.json", encode_checksummed({"segments": rows}, _FORMAT))
