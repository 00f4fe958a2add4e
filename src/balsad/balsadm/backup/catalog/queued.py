"""Lets a reader see the changes that this machine's archiver has queued for a target, as if they were stored.

The archiver keeps one directory for each timeline, named by its ID. See changes/outbox.py.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from balsad.balsadm.backup.catalog.model import StoredTimeline
from balsad.balsadm.backup.catalog.store import TIMELINES
from balsad.balsadm.backup.formats.observations import parse_record
from balsad.balsadm.backup.formats.segment import SEGMENTS_PREFIX, Segment, parse_name
from balsad.balsadm.backup.targets import STORED_BYTES_MAX, Item, Target, list_after, list_pages
from balsad.balsadm.base.problem import os_errors_as

QUEUED: Final = ".new"
"""The suffix of a segment that the target does not have yet."""


def queued_files(directory: str, timelines: Iterable[StoredTimeline]) -> dict[Item, Path]:
    """The queued files that continue these timelines, by the names that the target will give them. Raises Problem."""
    files: dict[Item, Path] = {}
    for stored in timelines:
        outbox = Path(directory, stored.timeline.id)
        with os_errors_as("spool", path=directory), suppress(FileNotFoundError):
            files |= _continuation(stored, [outbox / name for name in os.listdir(outbox)])
    return files


def _continuation(stored: StoredTimeline, paths: Sequence[Path]) -> dict[Item, Path]:
    segments: dict[Segment, Path] = {}
    for path in paths:
        with suppress(FileNotFoundError):  # it has just been stored
            # A power failure can leave the newest files empty.
            segment = parse_name(path.stem, path.stat().st_size) if path.suffix == QUEUED else None
            if segment is not None and segment.size:
                segments[segment] = path
    names = {segment.name for segment in stored.listed_segments}
    unstored = sorted(segment for segment in segments if segment.name not in names)
    if unstored and unstored[0].first <= stored.segments_end:
        return {}  # Another archiver has extended the timeline, perhaps after a restore.
    prefix = f"{SEGMENTS_PREFIX}{stored.timeline.directory}/"
    files = {Item(prefix + segment.name, segment.size): segments[segment] for segment in unstored}
    records = (path for path in paths if parse_record(path.name))
    return files | {Item(f"{TIMELINES}{stored.timeline.id}/{path.name}", 0): path for path in records}


class QueuedTarget:
    """A target with further files on this machine. It implements `Target`; writes go to the target itself."""

    def __init__(self, target: Target, files: Mapping[Item, Path]) -> None:
        self.url, self.is_exclusive = target.url, target.is_exclusive
        self._target = target
        self._items = list(files)
        self._paths = {item.name: path for item, path in files.items()}

    def get(self, name: str, bytes_max: int = STORED_BYTES_MAX) -> bytes | None:
        if (path := self._paths.get(name)) is not None:
            with os_errors_as("spool", path=str(path)), suppress(FileNotFoundError):  # it has been stored meanwhile
                return b"" if path.stat().st_size > bytes_max else path.read_bytes()
        return self._target.get(name, bytes_max)

    def get_range(self, name: str, start: int, length: int) -> bytes:
        if name in self._paths:
            return (self.get(name) or b"")[start : start + length]
        return self._target.get_range(name, start, length)

    def pages(self, prefix: str, after: str) -> Iterator[Sequence[Item]]:
        queued = {item.name: item for item in self._items if item.name.startswith(prefix) and item.name > after}
        for page in list_pages(self._target, prefix, after):
            due = {name: queued.pop(name) for name in [*queued] if page and name <= page[-1].name}
            yield _by_name(due | {item.name: item for item in page}) if due else page
        if queued:
            yield _by_name(queued)

    def put_new(self, name: str, data: bytes) -> bool:
        return self._target.put_new(name, data)

    def delete(self, names: Sequence[str]) -> None:
        self._target.delete(names)

    def check(self, *, is_new: bool = False) -> None:
        self._target.check(is_new=is_new)

    def list(self, prefix: str = "") -> list[Item]:
        return [*list_after(self, prefix)]


def _by_name(items: Mapping[str, Item]) -> list[Item]:
    return [items[name] for name in sorted(items)]
