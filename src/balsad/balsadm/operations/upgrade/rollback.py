"""Plans `upgrade --rollback`, which undoes the most recent upgrade. Nothing is changed here. Raises Problem.

The journals say what each member ran before, and the hosts say which members were switched. Files that nobody has
edited since are restored exactly; otherwise the upgrade's edits are reversed and later edits are preserved.

A *switch* changes one member from its `old` program and settings to `new` ones. So in the switches of a rollback, `new`
is the earlier release. A *series* is a minor version as a tuple, such as (3, 6); it is empty if unknown.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.files import is_reversible
from balsad.balsadm.hosts.model.file_change import FileChange
from balsad.balsadm.hosts.model.release import series_name
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.operations.engine.gate import check_ready, is_out_of_service
from balsad.balsadm.operations.engine.rolling import announce, report_diffs, restarting_member
from balsad.balsadm.operations.upgrade.cluster_version import OLDEST_DOWNGRADE, has_risen_above
from balsad.balsadm.operations.upgrade.plan import Action, Setup, Switch, UpgradePlan, plan_switch
from balsad.balsadm.operations.upgrade.planner import downgrade_needed, select
from balsad.balsadm.operations.upgrade.records import Record
from balsad.balsadm.operations.upgrade.survey import SurveyedMember, lowest_series
from balsad.balsadm.operations.upgrade.translation import (
    LEVEL,
    changes_for,
    changes_to_reverse,
    find_obstacles,
)
from balsad.balsadm.output.reporter import Reporter


def plan_rollback(
    output: Reporter,
    cluster: ClusterClient,
    members: Sequence[SurveyedMember],
    upgrade: Sequence[Record],
    names: Sequence[str],
    timeout_s: float,
) -> UpgradePlan:
    """Plan a switch back for each member that the upgrade has switched.

    `upgrade` has the journals of the upgrade to undo; `names` are those of `--only`.
    """
    touched = {switch.name for record in upgrade for switch in record.plan.switches}
    switches = []
    for member in select(members, names):
        if member.name in touched and (applied := _applied(member, upgrade)) is not None:
            switch = _reverse(output, member, *applied, timeout_s)
            switches.append(replace(switch, is_down=_is_down(member, members)))
    plan = UpgradePlan(
        action=Action.ROLLBACK,
        release=upgrade[-1].plan.release,
        switches=tuple(switches),
        timeout_s=timeout_s,
        downgrade_to=_downgrade_for(switches, members),
        cancels_downgrade=not names and any(record.plan.downgrade_to for record in upgrade),
        is_partial=bool(names),
        supersedes=upgrade[-1].journal.id if upgrade[-1].is_interrupted else "",
    )
    _check_remaining(output, plan, members)
    changes = [switch.change for switch in switches]
    if changes and not any(switch.is_down for switch in switches):
        announce(output, check_ready(cluster), changes)
    else:
        report_diffs(output, changes)
    return plan


def _check_remaining(output: Reporter, plan: UpgradePlan, members: Sequence[SurveyedMember]) -> None:
    """Report the members that stay on a newer series, such as one that was upgraded by hand or added later."""
    if not plan.switches:
        return
    series = min(switch.new.release.series for switch in plan.switches)
    names = {member.name for member in members if member.release.series > series}
    names -= {switch.name for switch in plan.switches}
    if not names:
        return
    remaining, version = ", ".join(sorted(names)), series_name(series)
    # Without a downgrade of the cluster version, they only get a warning. A downgrade ends only when all members run
    # its target, so leaving them is refused unless --only has asked for that.
    if not plan.downgrade_to:
        output.find("upgrade-members-remain", members=remaining, version=version)
    elif plan.is_partial:
        output.find("upgrade-downgrade-open", members=remaining, version=version)
    else:
        raise Problem("upgrade-rollback-incomplete", code=REFUSED, members=remaining, version=version)


def _applied(member: SurveyedMember, upgrade: Sequence[Record]) -> tuple[Record, Switch] | None:
    """Return the upgrade's latest switch that is in effect on a member or was interrupted there, with its record."""
    settings = member.require_settings()
    for record in reversed(upgrade):
        for switch in record.plan.switches:
            if switch.name != member.name:
                continue
            # balsad emulates several etcd releases (levels) with one image. So the image alone does not show whether
            # the switch is in effect: the level that it sets, if any, must match too.
            has_level = switch.new.settings.get(LEVEL) in (None, settings.values.get(LEVEL))
            is_unfinished = record.is_interrupted or record.journal.is_abandoned
            is_interrupted = is_unfinished and restarting_member(record.journal) == member.name
            if is_interrupted or (switch.new.is_configured_in(settings) and has_level):
                return record, switch
    return None


def _reverse(output: Reporter, member: SurveyedMember, record: Record, switch: Switch, timeout_s: float) -> Switch:
    """Plan the switch back: to the kept files if they were not edited since, and otherwise by new edits.

    `switch` is the upgrade's: `switch.old` is what the member returns to, and `switch.new` is what it runs now.
    """
    settings, host, old = member.require_settings(), member.inspected.host, switch.old
    if old.program and not old.is_installed_on(host):
        facts = {"member": member.name, "path": old.program, "release": str(old.release)}
        raise Problem("upgrade-old-missing", code=REFUSED, **facts)
    # `changes` undo the upgrade's edits, where None removes a setting. `values` are the settings after them.
    changes = changes_to_reverse(old.settings, switch.new.settings, settings.values, switch.new.release)
    values = {name: value for name, value in {**settings.values, **changes}.items() if value is not None}
    # Find the settings that the old release does not support. They may have been added after the upgrade, even in a
    # file that it did not change.
    unsupported = find_obstacles(values, switch.new.release, old.release)
    if lost := [setting.name for setting in unsupported if setting.loses_function]:
        output.find("upgrade-setting-lost", about=member.name, names=", ".join(lost), release=str(old.release))
    is_unedited = not unsupported and all(values.get(name) == value for name, value in old.settings.items())

    def can_restore(file: FileChange) -> bool:
        kept_path = supervisor_of(host).kept_path(file.path, record.journal.stamp)
        return is_reversible(machine_of(host), file, kept_path, settings.files)

    if is_unedited and all(map(can_restore, switch.change.files)):
        change = replace(switch.change, host=host, version=old.release.version, timeout_s=timeout_s)
        return Switch(change=replace(change, reverses=record.journal.stamp), old=switch.new, new=old)
    setup = Setup(release=old.release, program=old.program, settings={**changes, **changes_for(unsupported)})
    return plan_switch(host, settings, switch.new.release, setup, timeout_s)


def _is_down(member: SurveyedMember, members: Sequence[SurveyedMember]) -> bool:
    return is_out_of_service(member.inspected.host, [other.status for other in members if other.status is not None])


def _downgrade_for(switches: Sequence[Switch], members: Sequence[SurveyedMember]) -> str:
    """The series to which the cluster version must be lowered first; empty if none. Refuses if that is impossible."""
    lowered = [
        switch.new.release.series for switch in switches if switch.new.release.series < switch.old.release.series
    ]
    if not lowered:
        return ""
    series = min(lowered)
    # A member that still runs the old series has kept the cluster version from rising.
    is_held = any(member.is_running and () < member.release.series <= series for member in members)
    if series < OLDEST_DOWNGRADE and not is_held:
        raise Problem("upgrade-irreversible", code=REFUSED, version=series_name(series))
    silent = [member.name for member in members if not member.version]
    if not silent:
        return downgrade_needed(members, series)
    statuses = [member.status for member in members if member.status is not None]
    # `silent` members do not report a version. The leader changes the cluster version only while all members respond,
    # so refuse if the version has risen, or if that is unknown.
    if not is_held and (not lowest_series(members) or has_risen_above(statuses, series)):
        raise Problem("upgrade-downgrade-blocked", code=REFUSED, members=", ".join(silent), version=series_name(series))
    return ""
