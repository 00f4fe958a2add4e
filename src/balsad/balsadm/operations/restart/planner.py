"""Plans a restart: with the settings that the operator has given, or with those that a survey has found to be wanted.

    the member                                                      is
    serves                                                          restarted in its turn, after the quorum gate
    is out of service                                               *revived*: started first, without that check
    cannot serve yet; or only loses force-new-cluster in an outage  edited, and not restarted
    already runs with the settings                                  left alone

All functions change nothing, and raise Problem.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import MemberStatus, cluster_health
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.config_age import newer_config_file
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.evidence import NotInstalled
from balsad.balsadm.hosts.inspection import DEFAULT_QUOTA_BYTES, NoSupervisor, reinspect
from balsad.balsadm.hosts.model.file_change import FileChange
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.model.settings import Changes
from balsad.balsadm.hosts.rejoining import UNFORCED
from balsad.balsadm.operations.engine.gate import check_ready, is_out_of_service
from balsad.balsadm.operations.engine.intent import MemberChange
from balsad.balsadm.operations.engine.rolling import announce
from balsad.balsadm.operations.engine.verification import quota_command
from balsad.balsadm.operations.restart.peer_urls import new_peer_urls, require_dialable
from balsad.balsadm.operations.restart.plan import RestartPlan
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_search.member_hosts import has_data, inspect_member, inspect_members
from balsad.balsadm.survey.setting_comparison import unapplied_settings
from balsad.balsadm.survey.table.actions import CorrectSettings
from balsad.balsadm.texts import Note
from balsad.base.go.sizes import humanize_bytes
from balsad.server.config.flag_table import FLAGS

_QUOTA = "quota-backend-bytes"
_IDENTITY = ("name", "data-dir", "wal-dir", "force-new-cluster", "config-file")
"""Settings whose change makes a member start with other data, or split from its cluster."""


def plan_restart(
    session: ClusterSession,
    output: Reporter,
    cluster: ClusterClient,
    names: Sequence[str],
    settings: Changes,
    timeout_s: float,
    next_version: Callable[[Installation, str], str],
) -> RestartPlan | None:
    """Plan a restart of the named members, or of all; None if they all run with the `settings` already.

    `next_version` receives a member and its version, and returns the version to expect after the restart.

    `settings` maps flag names to new values. None removes a setting.
    """
    _require_changeable(settings)
    # `members` is what the API reports, and is empty if the cluster is down. `inspected` is what the hosts show.
    members = cluster.probe_if_up()
    inspected, newcomers = _inspect(session, cluster, members, names)
    selected = _select(inspected, members, names)
    if settings == UNFORCED and (plan := _plan_without_restart(output, selected, members)):
        return plan
    may_be_full = not members or cluster_health(members).has_alarm("NOSPACE")  # an alarm outlasts a stop
    cures = "NOSPACE" if _QUOTA in settings and may_be_full else ""
    # `down` has the names of the members to revive.
    joined = [member for member in selected if member.name not in newcomers]
    down = [*newcomers, *(member.name for member in joined if _is_revived(member, members, settings, bool(names)))]
    # Refuse a named member that is not installed, or has no supervisor. That may be why it is down, and the gate's
    # error would not say so.
    for name in names:
        if isinstance(inspected[name].problem, NotInstalled | NoSupervisor):
            inspected[name].require_control(Task.RESTART)
    has_alarm = bool(members) and cluster_health(members).has_alarm(cures)
    if settings and not down and not has_alarm:
        selected = [member for member in selected if not _runs_with(member, settings, members)]
        if not selected and settings.keys() <= FLAGS.keys():
            return None
    if not down:
        check_ready(cluster, cures=cures)
    require_dialable(list(inspected.values()), {member.name: settings for member in selected if member in joined})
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
        change = MemberChange(host=host, files=files, version=version, settings=settings, timeout_s=timeout_s)
        if member.name not in down:
            change = replace(change, peer_urls=new_peer_urls(member, settings))
        changes.append(replace(change, is_new=member.name in newcomers))
    if unknown:
        raise Problem("setting-unknown", code=USAGE, name=min(unknown))
    announce(output, members, changes)
    for member in selected:
        if edits := [name for name in unapplied_settings(member) if name not in settings]:
            output.add_plan(Note("restart.applies-edits", {"member": member.name, "names": ", ".join(edits)}))
    return RestartPlan(
        changes=tuple(change for change in changes if change.host.name not in down),
        revived=tuple(change for change in changes if change.host.name in down),
        cures=cures,
    )


def plan_corrections(
    output: Reporter,
    cluster: ClusterClient,
    action: CorrectSettings,
    timeout_s: float,
    next_version: Callable[[Installation, Changes, str], str],
) -> RestartPlan:
    """Plan the corrections of a survey. `next_version` is as for `plan_restart`, and also receives the new settings."""
    members = cluster.probe_if_up()
    serving = {member.name: member for member in members if member.is_healthy and member.status is not None}
    changes = []
    for correction in action.corrections:
        member, settings = reinspect(correction.host), dict(correction.settings)
        host, status = (
            member.require_control(Task.RESTART),
            serving[member.name].status if member.name in serving else None,
        )
        files = member.require_stored().edit(settings)
        if files and member.installer.reverts_settings:
            output.find("installer-reverts", about=member.name, installer=member.installer.value)
        version = next_version(member, settings, "" if status is None else status.version)
        change = MemberChange(host=host, files=files, version=version, settings=settings, timeout_s=timeout_s)
        changes.append(replace(change, is_new=correction.is_new))
    started = [change for change in changes if change.host.name in action.started]
    edited = [change for change in changes if change not in started]
    rolled = [change for change in started if change.host.name in serving]
    rolled.sort(key=lambda change: serving[change.host.name].role == "leader")
    announce(output, members if rolled else (), changes)
    return RestartPlan(
        changes=tuple(rolled),
        revived=tuple(change for change in started if change not in rolled),
        edited=tuple(edited),
        stopped=tuple(change.host.name for change in edited),
        failed_starts=tuple(
            item.name for item in action.corrections if item.has_failed_start and item.name in action.started
        ),
        is_correction=True,
    )


def _inspect(
    session: ClusterSession, cluster: ClusterClient, members: Sequence[MemberStatus], names: Sequence[str]
) -> tuple[dict[str, Installation], list[str]]:
    """Inspect the members, by name. Also returns the named ones that have yet to join a cluster which responds."""
    inspected = {member.name: member for member in inspect_members(session, cluster)}
    newcomers = []
    for status in members:
        if status.member.name or inspected.keys() >= set(names):
            continue
        found = inspect_member(session, status.known)
        if found.next_start is not None and (name := found.next_start.name) in names and name not in inspected:
            inspected[name] = replace(found, host=replace(found.host, name=name))
            newcomers.append(name)
    return inspected, newcomers


def _plan_without_restart(
    output: Reporter, selected: Sequence[Installation], members: Sequence[MemberStatus]
) -> RestartPlan | None:
    """Only edit force-new-cluster out of serving members while another one is down. It acts only at a start."""
    healthy = {member.name for member in members if member.is_healthy}
    if len(healthy) == len(members) or not healthy.issuperset(member.name for member in selected):
        return None
    hosts = [member.require_control(Task.RESTART) for member in selected]
    if not all(supervisor_of(host).restart_command() for host in hosts):  # the kubelet restarts a pod that is edited
        return None
    edited = tuple(
        MemberChange(host=host, files=member.require_stored().edit(UNFORCED), settings=UNFORCED)
        for host, member in zip(hosts, selected, strict=True)
    )
    announce(output, (), edited)
    return RestartPlan(changes=(), edited=edited)


def _runs_with(member: Installation, settings: Changes, members: Sequence[MemberStatus]) -> bool:
    """Whether a healthy member has these settings in its files, in its process and in the member list."""
    is_healthy = any(status.name == member.name and status.is_healthy for status in members)
    if not is_healthy or member.problem is not None or member.running is None or member.unapplied_settings():
        return False
    if newer_config_file(member):
        return False
    if any(value is None and name in member.running.flags for name, value in settings.items()):
        return False
    return not member.require_stored().edit(settings) and not new_peer_urls(member, settings)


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


def _is_revived(member: Installation, members: Sequence[MemberStatus], settings: Changes, is_named: bool) -> bool:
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
