"""A rolling restart, optionally with changed settings.

`plan_restart` makes the `RestartPlan`, `RollingRestart` lists its steps, and `RestartGoal` checks the result. A running
member restarts only after the *gate* (engine/gate.py) has confirmed that the cluster is healthy enough. A member that
is already out of service is *revived*: it is started first, without that check.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import MemberStatus, cluster_health
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.evidence import NotInstalled
from balsad.balsadm.hosts.inspection import DEFAULT_QUOTA_BYTES, NoSupervisor
from balsad.balsadm.hosts.model.file_change import FileChange
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.model.settings import Changes
from balsad.balsadm.operations.engine.gate import check_ready, is_out_of_service
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.engine.intent import Intent, MemberChange
from balsad.balsadm.operations.engine.observation import require_applied
from balsad.balsadm.operations.engine.rolling import BACKUP, RollingOperation, announce
from balsad.balsadm.operations.engine.steps import Outcome, Step
from balsad.balsadm.operations.engine.verification import quota_command
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_search.member_hosts import has_data, inspect_members
from balsad.balsadm.texts import Note
from balsad.base.go.sizes import humanize_bytes
from balsad.server.config.flag_table import FLAGS

_QUOTA = "quota-backend-bytes"
_IDENTITY = ("name", "data-dir", "wal-dir", "force-new-cluster", "config-file")
"""Settings whose change makes a member start with other data, or split from its cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartPlan:
    changes: tuple[MemberChange, ...]
    """The running members, which restart one at a time, with the leader last."""
    revived: tuple[MemberChange, ...] = ()
    """Members that are out of service. They come first, and need no gate."""
    cures: str = ""
    """The alarm that the new settings cure: "NOSPACE" or empty. The gate tolerates it, and a step clears it."""


def plan_restart(
    session: ClusterSession,
    output: Reporter,
    cluster: ClusterClient,
    names: Sequence[str],
    settings: Changes,
    timeout_s: float,
    next_version: Callable[[Installation, str], str],
) -> RestartPlan:
    """Plan a restart of the named members, or of all. Changes nothing. Raises Problem.

    `next_version` receives a member and its version, and returns the version to expect after the restart.

    `settings` maps flag names to new values. None removes a setting.
    """
    _require_changeable(settings)
    # `members` is what the API reports, and is empty if the cluster is down. `inspected` is what the hosts show.
    members = cluster.probe_if_up()
    inspected = {member.name: member for member in inspect_members(session, cluster)}
    selected = _select(inspected, members, names)
    may_be_full = not members or cluster_health(members).has_alarm("NOSPACE")  # an alarm outlasts a stop
    cures = "NOSPACE" if _QUOTA in settings and may_be_full else ""
    # `down` has the names of the members to revive.
    down = [member.name for member in selected if _is_revived(member, members, settings, is_named=bool(names))]
    # Refuse a named member that is not installed, or has no supervisor. That may be why it is down, and the gate's
    # error would not say so.
    for name in names:
        if isinstance(inspected[name].problem, NotInstalled | NoSupervisor):
            inspected[name].require_control(Task.RESTART)
    if not down:
        check_ready(cluster, cures=cures)
    versions = {member.name: member.status.version for member in members if member.status is not None}
    changes = []
    # A name that is no flag of etcd is accepted only as a removal, and only if a selected member has that setting.
    unknown = settings.keys() - FLAGS.keys()
    for member in selected:
        host, installer = member.require_control(Task.RESTART), member.installer
        version = next_version(member, versions.get(member.name, ""))
        files: tuple[FileChange, ...] = ()
        if settings:
            stored = inspected[member.name].require_stored()
            files = stored.edit(settings)
            unknown -= stored.values.keys()
        # Check a new quota. Also check the stored one, which the restart activates, unless members are revived.
        if _QUOTA in settings or not down:
            _require_quota_fits(member, members, settings)
        if files and installer.reverts_settings:
            output.find("installer-reverts", about=member.name, installer=installer.value)
        changes.append(MemberChange(host=host, files=files, version=version, settings=settings, timeout_s=timeout_s))
    if unknown:
        raise Problem("setting-unknown", code=USAGE, name=min(unknown))
    announce(output, members, changes)
    return RestartPlan(
        changes=tuple(change for change in changes if change.host.name not in down),
        revived=tuple(change for change in changes if change.host.name in down),
        cures=cures,
    )


def _require_changeable(settings: Changes) -> None:
    """Refuse to set an unknown setting, and to change one in _IDENTITY. force-new-cluster may be removed."""
    for name, value in settings.items():
        if value is not None and name not in FLAGS:
            raise Problem("setting-unknown", code=USAGE, name=name)
        if name in _IDENTITY and (name, value) != ("force-new-cluster", None):
            raise Problem("setting-unsafe", code=REFUSED, name=name)


def _select(
    inspected: Mapping[str, Installation], members: Sequence[MemberStatus], names: Sequence[str]
) -> list[Installation]:
    """Return the named members, or all, with the leader last."""
    for name in names:
        if name not in inspected:
            raise Problem("no-such-member", code=USAGE, name=name, known=", ".join(sorted(inspected)))
    leaders = [member.name for member in members if member.role == "leader"]
    return [inspected[name] for name in sorted(set(names) or inspected, key=lambda name: (name in leaders, name))]


def _require_quota_fits(member: Installation, members: Sequence[MemberStatus], settings: Changes) -> None:
    """Refuse a quota below the member's db size. It would raise an alarm that undoing the change does not clear."""
    values = {**(member.next_start.flags if member.next_start else {}), **settings}
    value = values.get(_QUOTA) or "0"
    if _QUOTA not in values or not value.isdecimal():
        return
    quota = int(value) or DEFAULT_QUOTA_BYTES
    sizes = {other.name: other.status.dbSize for other in members if other.status is not None}
    if quota <= sizes.get(member.name, 0):
        facts = {"member": member.name, "size": humanize_bytes(sizes[member.name]), "quota": humanize_bytes(quota)}
        # `quota_command` doubles its argument: suggest twice the largest db, but no less than the present quota.
        command = quota_command(max(member.host.quota_bytes // 2, *sizes.values()))
        raise Problem("quota-below-size", code=REFUSED, **facts).suggest(command, balsadm("recover space"))


def _is_revived(member: Installation, members: Sequence[MemberStatus], settings: Changes, *, is_named: bool) -> bool:
    """Whether a member is out of service and is to be started. Raises Problem if it has no data to start with.

    It is started if the operator has named it (`is_named`), or if `settings` change one of its stored settings.
    """
    if member.problem is not None or not (is_named or settings) or not is_out_of_service(member.host, members):
        return False
    if not is_named and not settings.keys() & member.require_stored().values.keys():
        return False
    if not has_data(member.host):
        raise Problem("restart-without-data", code=REFUSED, member=member.name)
    return True


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartGoal(Goal[RestartPlan]):
    """Each selected member has a new process, with these settings."""

    names: tuple[str, ...] = ()
    """Empty for all members."""
    settings: Mapping[str, str | None] = field(default_factory=dict)

    def require(self, survey: FinalState, plan: RestartPlan | None) -> None:
        for member in survey.selected(self.names):
            survey.require_restarted(member)
            require_applied(MemberChange(host=survey.host_of(member), settings=self.settings), member)


class RollingRestart(RollingOperation[RestartPlan]):
    """The operation. `RollingOperation` in engine/rolling.py provides its steps."""

    KIND = "restart"
    PLAN = RestartPlan
    GOAL = RestartGoal

    def implied_goal(self) -> RestartGoal:
        changes = self.intent().restarted
        return RestartGoal(names=tuple(change.host.name for change in changes), settings=changes[0].settings)

    @property
    def cures(self) -> str:
        return self.plan.cures

    @property
    def is_urgent(self) -> bool:
        """Whether it repairs the cluster, and so skips the observation period after each restart."""
        return bool(self.cures or self.plan.revived)

    def intent(self) -> Intent:
        changes = (*self.plan.revived, *self.plan.changes)
        return Intent(hosts=tuple(change.host for change in changes), restarted=changes, clears_alarm=self.cures)

    def steps(self) -> list[Step]:
        plan = self.plan
        steps = [self.revive_step(plan.revived)] if plan.revived else []
        if plan.changes:
            steps += [self.backup_step(), *self.roll_steps(plan.changes)]
        if plan.cures:
            steps.append(Step("clear-alarm", partial(self.cluster.clear_alarm, plan.cures)))
        return steps

    def outcome(self) -> Outcome:
        changes = self.intent().restarted
        names, backup = [change.host.name for change in changes], self.journal.path(BACKUP) if self.plan.changes else ""
        sentences = [
            Note("restart.done" if backup else "restart.revived", {"members": ", ".join(names), "path": backup})
        ]
        if settings := changes[0].settings:
            sentences.append(Note("restart.settings-checked", {"names": ", ".join(settings)}))
        if any(change.files for change in changes):
            sentences.append(Note("roll.files-kept", {"stamp": self.journal.stamp}))
        return Outcome(result={"restarted": names, "backup": backup}, sentences=tuple(sentences))
