"""The rule for a member that has run on a copy of another member's data.

Example: n1's data directory was copied to n2's host. The member ID is part of the data, so n2 (the clone) now acts as
n1 (the original). It publishes its own name and client URL under n1's ID, and only a restart of n1 corrects that.

A member's `host` is what the survey has found on its host: `data_of` is the member ID in its data if that is not its
own, and `installed_name` is the name in its settings. The rule changes nothing itself: it prints commands.
"""

from __future__ import annotations

from collections.abc import Iterator

from balsad.balsadm.base.next_command import chain
from balsad.balsadm.survey.readings.cluster import Server
from balsad.balsadm.survey.table.case import Case
from balsad.balsadm.survey.table.situation import RECOVER, Situation, SituationId


def cloned_members(case: Case) -> Iterator[Situation]:
    """Have the operator stop each clone, and undo what it has done in the name of its original."""
    by_id = {member.id: member for member in case.facts.members}
    for clone in case.facts.members:
        original = by_id.get(clone.host.data_of)
        if original is None or original is clone:
            continue  # it has no other member's data
        if not clone.host.stop_command:
            continue  # no command is known that would stop it
        if commands := _commands_against_clone(clone, original, case.facts.leader):
            facts = {"original": original.id}
            yield Situation(SituationId.CLONE, (clone.name,), chain(*commands), otherwise=RECOVER, facts=facts)


def _commands_against_clone(clone: Server, original: Server, leader: Server | None) -> list[str]:
    """List what the operator must run, in order. The list is empty if nothing is left to do.

    A member's `start` command restarts it if it runs, and is empty if unknown. The first matching row applies:

        the original has its own name, or cannot be restarted   stop the clone, if it runs
        the clone runs, and there is a leader                   stop the clone
        the original runs, or there is no leader                stop the clone, and restart the original
        both are down, and there is a leader                    restart the leader, and start the original
    """
    needs_restart = original.start and _is_renamed(original, clone)
    if not needs_restart:
        return [clone.host.stop_command] if clone.host.is_running else []
    # A leader remembers how long the clone's log was, until it steps down or restarts. The original has the same ID
    # and a shorter log, so it exits when that leader contacts it.
    if clone.host.is_running and leader is not None:
        return [clone.host.stop_command]  # the next survey shows whether the leader and the original are still up
    if original.host.is_running or leader is None:
        return [clone.host.stop_command, original.start]
    return [leader.start, original.start] if leader.start else [original.start]


def _is_renamed(original: Server, clone: Server) -> bool:
    """Whether the member list has the clone's name for its original."""
    if not original.has_name:  # both have the same name in the list, so the survey uses their IDs
        return True
    has_clones_name = original.name == clone.host.installed_name and original.name != original.host.installed_name
    return has_clones_name and original.host.is_running
