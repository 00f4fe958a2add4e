"""A cluster has left its timeline: was it restored to an earlier state, or did it lose its data?

A restored cluster still has the oldest changes that the target holds. An emptied one has others, or none.

A *timeline* is one unbroken history of a cluster in the backup target, and a `Break` says why the cluster does not
continue it. An `Anchor` has digests of the events from revision `first` to `revision`, by which they are compared.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from balsad.balsadm.backup.catalog.model import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.catalog.segment_store import UNREADABLE, ChangeStore
from balsad.balsadm.backup.formats.anchor import Anchor, Break, check_events, digest_revisions, make_anchor
from balsad.balsadm.backup.formats.timeline import DIVERGED, Reason
from balsad.balsadm.backup.targets import Target

_TIMELINES_COMPARED: Final = 4
"""How many of the newest timelines are compared: the cluster may have been restored from an earlier one."""


@dataclass(frozen=True, slots=True)
class NewHistory:
    """The present state of a cluster that does not continue its timeline."""

    revision: int
    is_compacted: bool
    read_digests: Callable[[int, int], Mapping[int, str]]
    """Takes a first and a last revision, and returns the digest of each one's events."""


def classify_break(
    why: Break, new: NewHistory, history: ClusterHistory, target: Target, identities: Sequence[Any]
) -> Break:
    """Return a `Reason.RESET` break if the cluster has lost its data; otherwise `why`, unchanged. Raises Problem.

    `identities` are the keys that decrypt the target's files.
    """
    # Nothing is left to decide if the cluster is not proved to have another history, if it is proved to share a
    # revision with the old one (`fork_revision`), or if there is no old one.
    if why.reason not in DIVERGED or why.fork_revision or history.current is None:
        return why
    # A compacted cluster cannot supply its oldest events.
    timelines = () if new.is_compacted else history.timelines[-_TIMELINES_COMPARED:]
    anchors = [anchor for stored in timelines if (anchor := _oldest_anchor(target, stored, identities))]
    if anchors:
        is_emptied = not any(_contains(new, anchor) for anchor in anchors)
    else:
        # Nothing can be compared. Few restores discard most of a history, so the cluster counts as emptied if it has
        # less than half of the highest revision that the timeline had reached. The user is then asked to choose.
        is_emptied = 2 * new.revision < history.current.reached
    return Break(Reason.RESET) if is_emptied else why


def _contains(new: NewHistory, anchor: Anchor) -> bool:
    """Whether the cluster has the events of this anchor."""
    if new.revision < anchor.revision:
        return False
    return check_events(anchor, new.read_digests(anchor.first, anchor.revision), 0) is None  # 0: not compacted


def _oldest_anchor(target: Target, stored: StoredTimeline, identities: Sequence[Any]) -> Anchor | None:
    """The digests of the earliest events that the target has of a timeline; None if none can be read."""
    # The candidates are the timeline's start, its full backups, and the first revision of its first segment.
    anchors = [stored.start_anchor, *(backup.manifest.anchor for backup in stored.backups if backup.is_usable)]
    for segment in stored.usable_segments[:1]:
        with suppress(*UNREADABLE):
            data = ChangeStore(target, stored.timeline.directory, identities).read(segment)
            anchors.append(make_anchor(segment.first, digest_revisions([data], segment.first, segment.first)))
    # An anchor whose range is empty has no digests, and proves nothing.
    with_events = [anchor for anchor in anchors if anchor is not None and anchor.first <= anchor.revision]
    return min(with_events, key=lambda anchor: anchor.revision, default=None)
