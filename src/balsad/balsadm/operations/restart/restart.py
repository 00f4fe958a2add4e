"""A rolling restart, optionally with changed settings."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.hosts.files import FileChange
from balsad.balsadm.hosts.installers import Task
from balsad.balsadm.hosts.settings import Changes, read_settings
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.engine.cluster_client import ClusterClient
from balsad.balsadm.operations.engine.host_lock import HostLock
from balsad.balsadm.operations.engine.member_hosts import InspectedMember, inspect_members
from balsad.balsadm.operations.engine.rolling import BACKUP, MemberChange, RollingRepair, announce, check_ready
from balsad.balsadm.operations.engine.steps import Outcome, Step
from balsad.balsadm.texts import Note
from balsad.server.config.flag_table import FLAGS

_IDENTITY = ("name", "data-dir", "wal-dir", "force-new-cluster", "config-file")
"""Settings whose change makes a member start with other data, or split from its cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartPlan:
    changes: tuple[MemberChange, ...]


def plan_restart(
    context: Context,
    cluster: ClusterClient,
    names: Sequence[str],
    settings: Changes,
    timeout_s: float,
    next_version: Callable[[InspectedMember, str], str],
) -> RestartPlan:
    """Plan a restart of the named members, or of all. Changes nothing. Raises Problem.

    `next_version` receives a member and its version, and returns the version to expect after the restart.
    """
    for name, value in settings.items():
        if value is not None and name not in FLAGS:
            raise Problem("setting-unknown", code=USAGE, name=name)
        if name in _IDENTITY:
            raise Problem("setting-unsafe", code=REFUSED, name=name)
    members = check_ready(cluster)
    known = [member.name for member in members]
    for name in names:
        if name not in known:
            raise Problem("no-such-member", code=USAGE, name=name, known=", ".join(sorted(known)))
    inspected = {member.name: member for member in inspect_members(context.session, cluster)}
    changes = []
    unknown = settings.keys() - FLAGS.keys()  # may be removed where they are set
    for member in members:
        if names and member.name not in names:
            continue
        assert member.status is not None
        host, installer = inspected[member.name].require_control(Task.RESTART), inspected[member.name].installer
        version = next_version(inspected[member.name], member.status.version)
        files: tuple[FileChange, ...] = ()
        if settings:
            stored = read_settings(host)
            files = stored.edit(settings)
            unknown -= stored.values.keys()
        if files and installer.reverts_settings:
            context.output.find("installer-reverts", about=member.name, installer=installer.value)
        changes.append(MemberChange(host=host, files=files, version=version, timeout_s=timeout_s))
    if unknown:
        raise Problem("setting-unknown", code=USAGE, name=min(unknown))
    announce(context, members, changes)
    return RestartPlan(changes=tuple(changes))


class RollingRestart(RollingRepair[RestartPlan]):
    KIND = "restart"
    PLAN = RestartPlan

    @property
    def locks(self) -> Sequence[HostLock]:
        return [HostLock(change.host, self.journal.stamp) for change in self.plan.changes]

    def steps(self) -> list[Step]:
        return [self.backup_step(), *self.roll_steps(self.plan.changes)]

    def outcome(self) -> Outcome:
        names, backup = [change.host.name for change in self.plan.changes], self.journal.path(BACKUP)
        sentences = [Note("restart.done", {"members": ", ".join(names), "path": backup})]
        if any(change.files for change in self.plan.changes):
            sentences.append(Note("roll.files-kept", {"stamp": self.journal.stamp}))
        return Outcome(result={"restarted": names, "backup": backup}, sentences=tuple(sentences))
