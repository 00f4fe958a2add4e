"""Verification of segments: each must be readable, and a chain must reproduce the next full backup.

The result of the comparison is stored beside that backup, as `NAME/changes-TIME.json`:

{"at": "2026-12-18T16:01:02Z", "from": "20261218T150000Z", "first": 48100001, "last": 48211907, "equal": true,
 "failures": [{"id": "changes-gap", "facts": {"first": 48150000, "last": 48150090}}]}
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any

from balsad.balsadm.backup.catalog.archive import CHAIN_VERDICT, Archive, Backup, Failures
from balsad.balsadm.backup.catalog.chain import NO_LIMIT, Base, Chain, extend, gaps
from balsad.balsadm.backup.catalog.model import StoredTimeline
from balsad.balsadm.backup.catalog.segment_store import (
    ChangeStore,
    SegmentDamagedError,
    SegmentGoneError,
    SegmentKeyError,
)
from balsad.balsadm.backup.formats.segment import SEGMENTS_PREFIX, Segment, parse_name
from balsad.balsadm.backup.verification.restore import OtherHistoryError, build
from balsad.balsadm.backup.verification.restore_test import RestoreTest
from balsad.balsadm.backup.verification.verify import verified_hash


@dataclass(slots=True)
class ChainVerdict:
    """Whether the full backup `before` and the revisions `first` to `last` reproduce the next full backup."""

    before: str
    first: int
    last: int
    equal: bool | None = None
    """None if nothing could be compared."""
    failures: Failures = field(default_factory=list)


def base_before(stored: StoredTimeline, backup: Backup) -> Base | None:
    """The previous usable full backup of the same timeline."""
    position = stored.base_of(backup).position
    return max(
        (base for base in stored.bases if base.position < position), key=lambda base: base.position, default=None
    )


def needs_verification(stored: StoredTimeline, backup: Backup) -> bool:
    """Whether segments lead to a full backup and have not been compared with it."""
    before = base_before(stored, backup)
    if before is None or backup.state != "proven" or any(file.startswith(CHAIN_VERDICT) for file in backup.files):
        return False
    if any(
        other.name == before.name and other.manifest.recipients != backup.manifest.recipients
        for other in stored.backups
    ):
        return False  # The previous secret key may be gone.
    revision = backup.manifest.revision
    return before.revision < revision and extend(before, stored.usable_segments).revision >= revision


def verify_chain(
    archive: Archive,
    stored: StoredTimeline,
    backup: Backup,
    before: Base,
    identities: Sequence[Any],
    scratch: str,
    now: datetime,
) -> ChainVerdict:
    """Rebuild a full backup from the previous one and the segments between them, and compare. Raises Problem."""
    store = ChangeStore(archive.target, stored.timeline.directory, identities)
    revision = backup.manifest.revision
    verdict = ChainVerdict(before.name, before.revision + 1, revision)
    for finding_id, fields in missing_segments(archive, stored):
        if before.revision < fields["first"] <= revision:
            verdict.failures.append((finding_id, fields))
    for attempts_left in (2, 1, 0):  # a segment may be merged between the listing and the read
        # The limit is lifted, so that segments which an earlier comparison has rejected are compared again.
        chain = extend(replace(before, limit=NO_LIMIT), store.segments(), revision)
        try:
            if chain.revision == revision:
                _compare(archive, store, backup, chain, identities, scratch, verdict)
            break
        except SegmentGoneError:
            if not attempts_left:
                raise
        except SegmentDamagedError as problem:
            verdict.failures.append((problem.id, problem.facts))
            break
    record = {"from": verdict.before, "first": verdict.first, "last": verdict.last, "equal": verdict.equal}
    archive.write_verdict(backup.name, CHAIN_VERDICT, record, verdict.failures, now)
    return verdict


def _compare(
    archive: Archive,
    store: ChangeStore,
    backup: Backup,
    chain: Chain,
    identities: Sequence[Any],
    scratch: str,
    verdict: ChainVerdict,
) -> None:
    """Build the chain's db in `scratch`, compare its hash with the backup's, and fill in `verdict`.

    Nothing is compared if the backup has no verified hash.
    """
    expected = verified_hash(archive, backup)
    if expected is None:
        return
    path = os.path.join(scratch, "chain.db")
    try:
        build(archive, store, chain, identities, path)
    except OtherHistoryError:
        verdict.equal = False
    else:
        with closing(RestoreTest()) as restore_test:
            verdict.equal = restore_test.run(path, chain.revision, lambda: expected, {}).equals(expected)
    if verdict.equal is False:
        fields = {"first": verdict.first, "last": verdict.last, "before": chain.base.name, "name": backup.name}
        verdict.failures.append(("changes-differ", fields))


def missing_segments(archive: Archive, stored: StoredTimeline) -> Failures:
    """The gaps between a timeline's oldest segment and its high-water mark, except for deleted damaged ones."""
    segments = stored.listed_segments
    if not segments:
        return []
    directory = f"{SEGMENTS_PREFIX}{stored.timeline.directory}/"
    damaged = (parse_name(file.removeprefix(directory), 0) for file in archive.damage.files)
    missing = gaps([*segments, *filter(None, damaged)], segments[0].first, stored.segments_end)
    return [("changes-gap", {"first": gap.first, "last": gap.last}) for gap in missing]


def check_segments(
    archive: Archive, stored: StoredTimeline, identities: Sequence[Any], progress: Callable[[int], object]
) -> tuple[Failures, list[Segment]]:
    """Read all segments. Returns the damage, and the segments for another key. Raises Problem if the target fails."""
    store = ChangeStore(archive.target, stored.timeline.directory, identities)
    unread = []
    failures: Failures = []
    pending, seen = deque(stored.listed_segments), set(stored.listed_segments)
    while pending:
        segment = pending.popleft()
        try:
            store.check(segment)
            archive.damage.discard(store.prefix + segment.name)
        except SegmentGoneError:
            # It was merged meanwhile, or has expired: read the segment that replaces it.
            merged = {other for other in store.segments() if other.first <= segment.last <= other.last} - seen
            pending += merged
            seen |= merged
        except SegmentKeyError:
            unread.append(segment)
        except SegmentDamagedError as problem:
            failures.append((problem.id, problem.facts))
        progress(segment.size)
    return failures, unread
