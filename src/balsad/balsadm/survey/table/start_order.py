"""Selects the stopped members that can be started now without losing writes. `blockers.py` advises their start.

Members that were rolled back to an older copy must not elect a leader without the one that has more. So until there
is a leader, fewer than a quorum of the voters that may be behind are allowed to run.

    the logs of n1, n2, n3 end at    started now
    900, 500, 500                    n1 and n2, so only n1 can win the election
    900, 500, unreadable             n1 and n3: the longer of their logs wins
    500, 500, unreadable             n1 and n3, likewise
    500, unreadable, unreadable      all: nothing shows which of them could be left out

`recover` then surveys again, and starts the rest.
"""

from __future__ import annotations

from balsad.balsadm.survey.readings.cluster import Server
from balsad.balsadm.survey.table.case import INTACT, RUNNING, STARTABLE, Case
from balsad.balsadm.survey.table.member_condition import Condition


def first_to_start(case: Case) -> list[Server]:
    startable = case.having(*STARTABLE)
    with_data = case.having(*INTACT, Condition.BLOCKED)  # one that cannot start yet may have the longest log
    last_indexes = [member.last_index for member in with_data if member.last_index is not None]
    if case.facts.has_quorum or not last_indexes:
        return startable
    held_back = _voters_to_hold_back(case, highest_index=max(last_indexes))
    return [member for member in startable if member not in held_back]


def _voters_to_hold_back(case: Case, highest_index: int) -> list[Server]:
    running = case.having(*RUNNING)
    voters = [member for member in [*running, *case.having(*STARTABLE)] if not member.is_learner]
    longest, shorter, unreadable = [], [], []
    for voter in voters:
        if voter.last_index == highest_index:
            longest.append(voter)
        elif voter.last_index is not None:
            shorter.append(voter)
        elif voter.host.unread_files is not None:
            unreadable.append(voter)

    # An unreadable log may be the shortest or the longest, so only one of the longest known logs is exempt then.
    maybe_behind = [*unreadable, *longest[1:], *shorter] if unreadable else shorter
    running_first = sorted(maybe_behind, key=lambda member: member not in running)  # they cannot be held back
    allowed_count = case.quorum - 1
    held_back = running_first[allowed_count:]
    if shorter:
        return held_back
    # The known logs agree, so an unreadable one may be the only one that has more.
    return [member for member in held_back if member not in unreadable]
