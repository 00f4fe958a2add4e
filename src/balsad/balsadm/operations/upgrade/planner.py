"""Plans `upgrade --to` and `upgrade --finalize`. Nothing is changed here. All functions raise Problem.

A *switch* changes one member's program and settings. The cluster version rises once all members run a newer series, so
an upgrade *holds back* the last switch until --finalize. Until then, a rollback needs no downgrade.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.release import Release, series_name, series_of
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.gate import check_ready
from balsad.balsadm.operations.engine.rolling import announce
from balsad.balsadm.operations.membership import program
from balsad.balsadm.operations.upgrade.check import UpgradeCheck
from balsad.balsadm.operations.upgrade.cluster_version import downgrade_target
from balsad.balsadm.operations.upgrade.plan import Action, Setup, Switch, UpgradePlan, plan_switch
from balsad.balsadm.operations.upgrade.records import held_switch, read_records
from balsad.balsadm.operations.upgrade.stored_data import StoredStates
from balsad.balsadm.operations.upgrade.survey import SurveyedMember, lowest_series
from balsad.balsadm.operations.upgrade.translation import LEVEL, changes_for, find_obstacles
from balsad.balsadm.output.reporter import Reporter


def select(members: Sequence[SurveyedMember], names: Sequence[str]) -> list[SurveyedMember]:
    """The members that `--only` names, or all."""
    known = [member.name for member in members]
    for name in names:
        if name not in known:
            raise Problem("no-such-member", code=USAGE, name=name, known=", ".join(sorted(known)))
    return [member for member in members if not names or member.name in names]


def plan_upgrade(check: UpgradeCheck, journal: Journal, names: Sequence[str], timeout_s: float) -> UpgradePlan | None:
    """Plan the switch of the selected members, with one held back; None if they already run the release."""
    target, members = check.target, check.members
    selected = [member for member in select(members, names) if member.release != target]
    _require_passed(check, selected)
    if not selected:
        return None

    def switch_of(member: SurveyedMember) -> Switch:
        path = "" if target.image else program.installed_path(member.inspected.host, journal.stamp)
        return _switch(check, member, path, timeout_s)

    switches = on_all(selected, switch_of)
    # If no member of an older series would remain, the last one waits for --finalize.
    older = [member.name for member in members if series_of(member.version) < target.series]
    held = None
    if older and set(older) <= {switch.name for switch in switches}:
        held = next(switch for switch in switches if switch.name == older[-1])
    plan = UpgradePlan(
        action=Action.UPGRADE,
        release=target,
        switches=tuple(switch for switch in switches if switch is not held),
        held=held,
        timeout_s=timeout_s,
        downgrade_to=downgrade_needed(members, target.series),
    )
    if target.image:
        check.output.find("upgrade-not-rehearsed", image=target.image)
    _announce(check.output, check.cluster, plan, selected)
    return plan


def plan_finalize(
    session: ClusterSession,
    output: Reporter,
    cluster: ClusterClient,
    members: Sequence[SurveyedMember],
    journal: Journal,
    timeout_s: float,
    stored: StoredStates,
) -> UpgradePlan | None:
    """Plan the switch of the member that is held back; None if all run the same series and none is."""
    pending = pending_switch(session, members)
    if pending is None:
        if len({series_of(member.version) for member in members}) > 1:
            check_ready(cluster)
            raise Problem("upgrade-not-pending", code=REFUSED)
        check_ready(cluster)
        return None
    target, (member,) = pending.new.release, select(members, [pending.name])
    check = UpgradeCheck(
        session=session,
        output=output,
        cluster=cluster,
        members=members,
        target=target,
        scratch=journal.directory,
        stored=stored,
    )
    # A member cannot start its old program once the cluster version has risen, so only finalizing brings it back.
    is_down = not member.version and all(other.is_healthy for other in members if other is not member)
    if not is_down:
        _require_passed(check, [member])
    switch = replace(_switch(check, member, pending.new.program, timeout_s), is_down=is_down)
    if switch.new.program and not switch.new.is_installed_on(switch.change.host):
        facts = {"member": member.name, "path": switch.new.program, "release": str(target)}
        raise Problem("upgrade-new-missing", code=REFUSED, **facts)
    plan = UpgradePlan(action=Action.FINALIZE, release=target, switches=(switch,), timeout_s=timeout_s)
    _announce(output, cluster, plan, [member])
    return plan


def pending_switch(session: ClusterSession, members: Sequence[SurveyedMember]) -> Switch | None:
    """The switch that an upgrade has held back, if all other members run the new series."""
    return held_switch(read_records(session.connection.title), {member.name: member.version for member in members})


def downgrade_needed(members: Sequence[SurveyedMember], series: tuple[int, ...]) -> str:
    """The name of the series if it can only be reached with etcd's downgrade procedure, else empty."""
    in_progress = downgrade_target([member.status for member in members if member.status is not None])
    return series_name(series) if series < lowest_series(members) or series == in_progress else ""


def _require_passed(check: UpgradeCheck, selected: Sequence[SurveyedMember]) -> None:
    """Report the findings of the check, and refuse if any is an error."""
    findings = check.findings(selected, will_translate=True)
    check.output.report(*findings)
    for member in selected:
        if member.inspected.installer.owns_files:
            member.require_settings()
    if any(finding.severity == "error" for finding in findings):
        raise Problem("upgrade-blocked", code=REFUSED, release=str(check.target))


def _switch(check: UpgradeCheck, member: SurveyedMember, path: str, timeout_s: float) -> Switch:
    """Plan one member's switch to the target. `path` is the new program on its host, and is empty for an image."""
    settings, target = member.require_settings(), check.target
    runs_image = supervisor_of(member.inspected.host).runs_image
    if runs_image != bool(target.image):
        problem_id = "upgrade-needs-image" if runs_image else "upgrade-needs-program"
        raise Problem(problem_id, code=USAGE, member=member.name)
    if member.installed is None or not settings.is_direct:
        raise Problem("upgrade-wrapped", code=REFUSED, member=member.name, program=settings.command[0])
    changes = changes_for(find_obstacles(settings.values, member.release, target))
    if target.balsad and needs_level(target, check.members, settings.values.get(LEVEL, "auto")):
        changes[LEVEL] = target.version
    new = Setup(release=target, program=path, settings=changes)
    return plan_switch(member.inspected.host, settings, member.release, new, timeout_s)


def needs_level(target: Release, members: Sequence[SurveyedMember], configured: str) -> bool:
    """Whether balsad must be told its level: the etcd series that it behaves as. By default it takes the cluster
    version.
    """
    if configured != "auto":
        return configured != target.version
    return any(series_of(member.version) < target.series for member in members)


def _announce(output: Reporter, cluster: ClusterClient, plan: UpgradePlan, selected: Sequence[SurveyedMember]) -> None:
    for member in selected:
        if member.inspected.installer.reverts_settings:
            output.find("installer-reverts", about=member.name, installer=member.inspected.installer.value)
    announce(output, cluster.probe(), [switch.change for switch in plan.switches])
