"""What Raft logs show about whether the current data has a copy's writes. Pure functions.

The *sample*, a few writes of the copy's db file, leaves two gaps: the cluster may have compacted those writes, and the
copy's log may have later ones. Logs close both. Each request has a unique ID, so two logs with the same checksum at one
index have the same request there.

Throughout, `position` is the copy's log, and `current` is the log of the current data.

screener.py calls `with_log_evidence` after it has looked up the sample. For example, an old directory's db file has
applied entry 60, and its log has a committed put at 61:

    at index 61, the current log       result
    has the same request               `is_last_write_kept`: the cluster has the copy's last write
    has another request, or none yet   `has_lost_log_entry`: the cluster lacks an acknowledged write
    has already dropped its entries    neither
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.cluster.verdict import quorum_of
from balsad.balsadm.survey.copies.screen import Screening
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Match, Sampled, compare_logs
from balsad.balsadm.survey.readings.copies import CopyKind


def with_log_evidence(
    screening: Screening, kind: CopyKind, current: DataPosition, found_logs: Sequence[DataPosition]
) -> Screening:
    """Look up in the `current` log those writes of a copy that its sample has not confirmed.

    `found_logs` are those of all copies. They show which writes have reached a quorum.
    """
    position, sampled = screening.position, screening.sampled
    screening = replace(screening, has_other_log=compare_logs(current, position) is Match.DIFFERENT)
    if screening.is_last_write_kept:  # the sample has found its last v3 write, so only the v2 keys were in doubt
        return screening

    shares_log = _is_whole_and_agrees(position, current)
    is_corrupt_member = kind is CopyKind.MEMBER and shares_log and sampled.match is Match.DIFFERENT
    if is_corrupt_member:
        # The same requests with another result are corruption, which the members' hashes show, and no lost write.
        screening = replace(screening, sampled=Sampled(Match.SAME))

    indexes_to_check = unapplied_writes(position, [current, *found_logs])
    if not sampled.has_last_write:
        indexes_to_check += writes_after_fork(current, position)
    # `has_entries` is also true for an empty list, so something else must link the two histories.
    has_same_beginning = shares_log or sampled.has_last_write
    return replace(
        screening,
        has_lost_log_entry=lacks_entries(current, position, indexes_to_check),
        is_last_write_kept=has_same_beginning and has_entries(current, position, indexes_to_check),
    )


def _is_whole_and_agrees(position: DataPosition, current: DataPosition) -> bool:
    """Whether the copy's log has kept its end, and is seen to have the history of the current log."""
    return not position.is_log_truncated and compare_logs(current, position) is Match.SAME


def unapplied_writes(position: DataPosition, logs: Sequence[DataPosition]) -> list[int]:
    """List the indexes of the acknowledged writes that a log has, and its db file lacks.

    The commit index on a disk lags behind, so a later write counts if a quorum of `logs` has it.
    """

    def is_on_quorum(index: int) -> bool:
        if any(log.discarded.get(index) == position.checksums[index] for log in logs):
            return True  # --force-new-cluster has cut it from another log, so it may have been acknowledged
        holders = {log.member_id for log in logs if log.checksums.get(index) == position.checksums[index]}
        return bool(position.voters) and len(holders) >= quorum_of(len(position.voters))

    return [index for index in position.unapplied_indexes if index <= position.commit or is_on_quorum(index)]


def count_discarded(position: DataPosition, logs: Sequence[DataPosition]) -> int:
    """Count the writes that --force-new-cluster has cut from a log, and that no other log has."""
    return len(set(position.discarded.items()).difference(*(log.checksums.items() for log in logs)))


def writes_after_fork(current: DataPosition, position: DataPosition) -> list[int]:
    """The indexes of its applied writes after the last request that both logs have. A restored log shares none."""
    shared = [index for index, checksum in position.checksums.items() if current.checksums.get(index) == checksum]
    fork = max(shared, default=position.db_index)
    return [index for index in position.writes if fork < index <= position.db_index]


def lacks_entries(current: DataPosition, position: DataPosition, indexes: Sequence[int]) -> bool:
    """Whether the current log has other requests, or none, at these indexes. Those it has dropped do not count."""
    comparable = [index for index in indexes if index > current.begins]
    return any(current.checksums.get(index) != position.checksums[index] for index in comparable)


def has_entries(current: DataPosition, position: DataPosition, indexes: Sequence[int]) -> bool:
    """Whether both logs have the same requests at all these indexes."""
    return all(current.checksums.get(index) == position.checksums[index] for index in indexes)
