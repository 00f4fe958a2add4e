"""Refuses a rebuild on k3s, RKE2, k0s and Talos with their own procedure, filled in from the hosts.

These products manage etcd's files themselves, so the planner only prints their steps. The first matching row applies:

    the operator has selected a backup        restore it
    a member has intact data                  reset the cluster to the chosen member, or else to the newest log
    a member responds, or could not be read   reset it to the chosen or the responding member, if there is one
    no member has intact data                 restore a backup
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import ClusterNames, Task
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.member_files.positions import read_positions


class _LogEnd(NamedTuple):
    """The last entry of a member's log. As in Raft, the greater one is the more recent."""

    term: int
    last_index: int


def refuse_distribution(members: Sequence[Installation], *, export: str, chosen: str, responding: str) -> None:
    """Raise Problem with the distribution's own steps, if one manages any of the members.

    Each of the other arguments is empty if there is no such thing:
        export      the command that writes the selected backup as a snapshot
        chosen      the member whose data the operator wants to keep
        responding  a member that still responds
    """
    managed = [member for member in members if member.installer.owns_files]
    if not managed:
        return
    task, survivor = (Task.RESTORE, None) if export else _choose_task(managed, chosen, responding)
    addresses = {member.name: hostname_of(member.host.peer_urls[0]) for member in members}
    names = ClusterNames(addresses=tuple(addresses.values()), export=export)
    if survivor is not None and survivor in addresses:  # otherwise the steps have a placeholder
        names = replace(names, survivor=addresses[survivor])
    _first_server(managed, survivor).refuse_owned(task, names)


def _choose_task(managed: Sequence[Installation], chosen: str, responding: str) -> tuple[Task, str | None]:
    """Choose between a reset and a restore. Also returns the member whose data a reset keeps, if that is known."""
    intact: dict[str, _LogEnd] = {}
    has_unread_member = False
    for member, log_end in zip(managed, on_all(managed, _read_log_end), strict=True):
        if isinstance(log_end, Unknown):
            has_unread_member = True
        elif log_end is not None:
            intact[member.name] = log_end
    if intact:
        return Task.RECOVER_QUORUM, chosen or max(intact, key=lambda name: intact[name])
    # A restore discards more than a reset, so it needs evidence that no member has data.
    if responding or has_unread_member:
        return Task.RECOVER_QUORUM, chosen or responding or None
    return Task.RESTORE, None


def _first_server(managed: Sequence[Installation], survivor: str | None) -> Installation:
    """The member on whose host the new cluster starts: the survivor, else the one on this machine, else any."""
    surviving = [member for member in managed if member.name == survivor]
    local = [member for member in managed if not member.host.ssh]
    return (surviving or local or managed)[0]


def _read_log_end(member: Installation) -> _LogEnd | Unknown | None:
    """Read where a member's log ends; None if its files are missing or damaged."""
    if member.distribution_service is None:
        return Unknown("the host has not shown the distribution's unit")
    try:
        (position,) = read_positions([member.host_with_data()])
    except (Problem, OSError) as error:
        return Unknown(str(error))
    is_damaged = position.reason or position.db_reason or position.is_log_truncated
    if is_damaged or not position.has_writes:
        return None
    return _LogEnd(position.term, position.index)
