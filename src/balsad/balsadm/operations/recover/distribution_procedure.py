"""Refuses a rebuild on k3s, RKE2, k0s and Talos with their own procedure, filled in from the hosts."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import ClusterNames, Task
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.member_files.positions import read_positions


def refuse_distribution(members: Sequence[Installation], *, export: str, chosen: str, responding: str) -> None:
    """Raises Problem if a distribution manages any of the members.

    `export` writes the source as a snapshot. Without it, the source is the member `chosen`, else the one with the
    newest intact files, else `responding`.
    """
    managed = [member for member in members if member.installer.owns_files]
    if not managed:
        return
    addresses = {member.name: hostname_of(member.host.peer_urls[0]) for member in members}
    task, source = Task.RESTORE, ""
    if not export:
        ends = dict(zip((member.name for member in managed), on_all(managed, _log_end), strict=True))
        intact = {name: end for name, end in ends.items() if end}
        if intact or responding or None in ends.values():
            task = Task.RECOVER_QUORUM
            source = chosen or max(intact, key=intact.__getitem__, default=responding)
    first = min(managed, key=lambda member: (member.name != source, bool(member.host.ssh)))
    names = ClusterNames(addresses=tuple(addresses.values()), survivor=addresses.get(source, ""), export=export)
    first.refuse_owned(task, names)


def _log_end(member: Installation) -> tuple[int, ...] | None:
    """The term and index of its last entry. Empty if its files are missing or damaged; None if they cannot be read."""
    if member.service is not None:
        with suppress(Problem, OSError):
            (position,) = read_positions([member.host_with_data()])
            is_damaged = position.reason or position.db_reason or position.is_log_truncated
            return (position.term, position.index) if position.has_writes and not is_damaged else ()
    return None
