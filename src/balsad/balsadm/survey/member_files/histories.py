"""Whether two logs belong to one history. Pure functions of what positions.py has read.

IDs do not decide it. Members that lost their data and started over under their old names have the same cluster ID,
and so has a member that was started with --force-new-cluster. The first row that applies decides:

    the two logs                                                  verdict
    have different cluster IDs                                    DIFFERENT
    one is only reported by a running member                      UNKNOWN
    the older has committed entries beyond the newer one's end    DIFFERENT   the newest log has all committed entries
    the older has removed a voter of the newer                    DIFFERENT   a removal is never undone
    have different requests at one index and term                 DIFFERENT   these two identify an entry
    only the newer changes the members at an index both commit    DIFFERENT
    have different terms at the last index that both commit       DIFFERENT
    have the same request at one index                            SAME        requests have unique IDs
    anything else                                                 UNKNOWN
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from balsad.balsadm.cluster.verdict import quorum_of
from balsad.balsadm.survey.member_files.positions import DataPosition


class Match(StrEnum):
    """The result of a comparison. UNKNOWN: the evidence shows neither."""

    SAME = "same"
    DIFFERENT = "different"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Sampled:
    """What other data has of the writes that were sampled from a db file."""

    match: Match = Match.UNKNOWN
    has_last_write: bool = False
    """Otherwise, a match shows only a common beginning."""
    lacks_every_key: bool = False
    """Whether a running member has none of the sampled keys, not even in a later version."""


def combine(verdicts: Iterable[Match]) -> Match:
    """Of several samples of one history: one difference decides, and otherwise one match."""
    found = set(verdicts)
    return next((verdict for verdict in (Match.DIFFERENT, Match.SAME) if verdict in found), Match.UNKNOWN)


def compare_logs(first: DataPosition, second: DataPosition) -> Match:
    if first.cluster_id != second.cluster_id:
        return Match.DIFFERENT
    if first.is_reported or second.is_reported:
        return Match.UNKNOWN
    older, newer = sorted((first, second), key=lambda log: log.end)
    if older.commit > newer.index or not older.removed.isdisjoint(newer.voters):
        return Match.DIFFERENT
    shared = older.checksums.keys() & newer.checksums.keys()
    differing = [index for index in shared if older.checksums[index] != newer.checksums[index]]
    if any(older.term_at(index) == newer.term_at(index) for index in differing):
        return Match.DIFFERENT
    committed = min(newer.commit, older.commit)
    if max(older.begins, older.changed) < newer.changed <= committed:
        return Match.DIFFERENT
    if committed > max(newer.begins, older.begins) and newer.term_at(committed) != older.term_at(committed):
        return Match.DIFFERENT
    return Match.SAME if len(differing) < len(shared) else Match.UNKNOWN


def has_same_history(first: DataPosition, second: DataPosition) -> bool:
    """Whether nothing in two logs contradicts a common history."""
    return compare_logs(first, second) is not Match.DIFFERENT


def have_one_revision_count(first: DataPosition, second: DataPosition) -> bool:
    """Whether the revisions of two db files fit their indexes. In one history, each revision needs an entry."""
    if not (first.db_revision and second.db_revision):
        return True
    older, newer = sorted((first, second), key=lambda position: position.db_index)
    revisions = newer.db_revision - older.db_revision
    is_ordered = revisions >= 0 or not older.db_index  # a backup has no index
    return is_ordered and revisions <= newer.db_index - older.db_index


def covers_every_quorum(newest: DataPosition, positions: Iterable[DataPosition]) -> bool:
    """Whether each acknowledged write has reached one of these logs. Otherwise, a quorum of others may have more."""
    # A member that has restarted without its data has only the bootstrap entries, which are of term 1.
    intact = (log for log in positions if log.has_log and (log.term > 1 or log.term == newest.term))
    examined = {f"{log.member_id:x}" for log in intact if has_same_history(newest, log)}
    return bool(newest.voters) and len(newest.voters - examined) < quorum_of(len(newest.voters))
