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

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum

from balsad.balsadm.cluster.verdict import quorum_of
from balsad.balsadm.survey.member_files.data_position import DataPosition


class Match(StrEnum):
    """The result of a comparison. UNKNOWN: the evidence shows neither."""

    SAME = "same"
    DIFFERENT = "different"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Sampled:
    """The result of looking up a few writes of one db file in other data: see sampled_writes.py, served_writes.py."""

    match: Match = Match.UNKNOWN
    has_last_write: bool = False
    """Whether the other data has the file's newest write. Otherwise, SAME shows only a common beginning."""
    lacks_every_key: bool = False
    """Whether a running member has none of the sampled keys, not even in a later version."""


def combine(verdicts: Iterable[Match]) -> Match:
    """Combine the verdicts on several samples of one history: one difference decides, and otherwise one match."""
    found = set(verdicts)
    if Match.DIFFERENT in found:
        return Match.DIFFERENT
    return Match.SAME if Match.SAME in found else Match.UNKNOWN


def compare_logs(first: DataPosition, second: DataPosition) -> Match:
    """Decide whether two logs belong to one history, by the table above."""
    if first.cluster_id != second.cluster_id:
        return Match.DIFFERENT
    if first.is_reported or second.is_reported:
        return Match.UNKNOWN
    older, newer = sorted((first, second), key=lambda log: log.end)
    if _contradicts_committed_entries(older, newer):
        return Match.DIFFERENT

    verdict = Match.UNKNOWN
    for index in older.checksums.keys() & newer.checksums.keys():
        if older.checksums[index] == newer.checksums[index]:
            verdict = Match.SAME
        elif older.term_at(index) == newer.term_at(index):  # otherwise, a later leader may have replaced the entry
            return Match.DIFFERENT
    return verdict


def _contradicts_committed_entries(older: DataPosition, newer: DataPosition) -> bool:
    """Whether the newer log lacks or changes something that the older one has committed."""
    if older.commit > newer.index:
        return True
    if older.removed & newer.voters:
        return True
    committed = min(newer.commit, older.commit)
    # `changed` is the index of a log's last membership change, and `begins` that of its Raft snapshot.
    is_change_only_in_newer = newer.changed > max(older.begins, older.changed)
    if is_change_only_in_newer and newer.changed <= committed:
        return True
    is_in_both_logs = committed > max(newer.begins, older.begins)
    return is_in_both_logs and newer.term_at(committed) != older.term_at(committed)


def may_share_history(first: DataPosition, second: DataPosition) -> bool:
    """Whether nothing in two logs contradicts a common history."""
    return compare_logs(first, second) is not Match.DIFFERENT


def is_prefix(log: DataPosition, later: DataPosition) -> bool:
    """Whether `later` is seen to have every entry that `log` has acknowledged."""
    return log.end <= later.end and not log.is_log_truncated and compare_logs(log, later) is Match.SAME


def have_one_history(first: DataPosition, second: DataPosition) -> bool:
    """Whether two logs are seen to agree, and the revisions of their db files fit them."""
    return compare_logs(first, second) is Match.SAME and revisions_fit_indexes(first, second)


def revisions_fit_indexes(first: DataPosition, second: DataPosition) -> bool:
    """Whether the revisions of two db files fit their indexes. In one history, each revision needs an entry."""
    if not (first.has_db and second.has_db):
        return True
    older, newer = sorted((first, second), key=lambda position: position.db_index)
    revisions = newer.db_revision - older.db_revision
    is_ordered = revisions >= 0 or not older.db_index  # a backup has no index
    return is_ordered and revisions <= newer.db_index - older.db_index


def covers_every_quorum(newest: DataPosition, positions: Iterable[DataPosition]) -> bool:
    """Whether each acknowledged write has reached one of these logs. Otherwise, a quorum of others may have more."""
    if not newest.voters:  # the member list is unreadable
        return False
    unexamined = set(newest.voters)
    for log in positions:
        # A member that has restarted without its data has only the bootstrap entries, which are of term 1.
        has_restarted_empty = log.term <= 1 and log.term != newest.term
        if not has_restarted_empty and may_share_history(newest, log):
            unexamined.discard(f"{log.member_id:x}")
    return len(unexamined) < quorum_of(len(newest.voters))


def newest_log(logs: Sequence[DataPosition], cluster_id: str = "") -> DataPosition:
    """Return the log that Raft would elect: by the term of its last entry, then by its index. The first wins a tie.

    Only logs of one cluster can be compared: that with this ID, or else the one to which most of them belong.
    """
    counts = Counter(log.cluster_id for log in logs)
    return max(logs, key=lambda log: (f"{log.cluster_id:x}" == cluster_id, counts[log.cluster_id], log.end))
