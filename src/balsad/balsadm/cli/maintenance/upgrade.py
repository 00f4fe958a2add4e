"""`balsadm upgrade`: check, upgrade, finalize and roll back."""

from __future__ import annotations

import os
import tempfile
from dataclasses import replace

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cli.operation import start
from balsad.balsadm.cluster.cluster_client import ClusterClient, connect
from balsad.balsadm.hosts.model.release import Release
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.launcher import file_access
from balsad.balsadm.operations.upgrade.check import UpgradeCheck
from balsad.balsadm.operations.upgrade.goal import UpgradeGoal
from balsad.balsadm.operations.upgrade.plan import Action, UpgradePlan
from balsad.balsadm.operations.upgrade.planner import pending_switch, plan_finalize, plan_upgrade, select
from balsad.balsadm.operations.upgrade.records import read_records, upgrades_in_effect
from balsad.balsadm.operations.upgrade.release import load_release, named_release, with_level
from balsad.balsadm.operations.upgrade.rollback import plan_rollback
from balsad.balsadm.operations.upgrade.rollout import Rollout
from balsad.balsadm.operations.upgrade.stored_data import StoredStates
from balsad.balsadm.operations.upgrade.survey import lowest_series, survey


def run(context: Context) -> None:
    """Select the action by the combination of flags. Raises Problem for any other combination."""
    flags = context.flags
    given = {name for name in ("check", "finalize", "rollback") if flags.on(name)}
    given |= {name for name in ("to", "level", "only") if flags.flags[name].changed}
    timeout_s = parse_duration(flags.text("timeout"))
    if "only" in given and not any(flags.texts("only")):  # an empty variable in a script must not mean all members
        raise Problem("upgrade-usage", code=USAGE)
    if not given:
        _show(context)
    elif given - {"level", "only"} == {"check", "to"}:
        _check(context)
    elif given - {"level", "only"} == {"to"}:
        _upgrade(context, timeout_s)
    elif given == {"finalize"}:
        _finalize(context, timeout_s)
    elif given - {"only"} == {"rollback"}:
        _roll_back(context, timeout_s)
    else:
        raise Problem("upgrade-usage", code=USAGE)


def _show(context: Context) -> None:
    """Print each member's version and program, and the member whose switch an upgrade has held back."""
    members = sorted(survey(context.session, _connect(context)), key=lambda member: member.name)
    rows = []
    for member in members:
        settings = member.settings
        program = "" if settings is None else settings.image or settings.command[0]
        release = str(member.release) if member.version and member.installed else member.version
        rows.append({"name": member.name, "version": member.version, "release": release, "program": program})
    context.output.table(
        ("member", "version", "program"),
        [(row["name"], row["release"] or "-", row["program"] or "-") for row in rows],
        header=True,
    )
    pending = pending_switch(context.session, members)
    context.output.result.update(members=rows, held="" if pending is None else pending.name)
    if pending is not None:
        context.output.say("upgrade.held", member=pending.name, release=str(pending.old.release))


def _check(context: Context) -> None:
    cluster, text = _connect(context), context.flags.text("to")
    with tempfile.TemporaryDirectory(prefix="upgrade-check-", dir=state_dir(os.environ, "repairs")) as scratch:
        check = _prepare_check(context, cluster, named_release(text) or load_release(text, Journal(scratch)), scratch)
        selected = select(check.members, context.flags.texts("only"))
        findings = check.findings(sorted(selected, key=lambda member: member.name), will_translate=False)
    context.output.report(*findings)
    errors = sum(finding.severity == "error" for finding in findings)
    context.output.result.update(release=str(check.target), ready=not errors)
    context.output.say("upgrade.not-ready" if errors else "upgrade.ready", release=str(check.target), count=errors)


def _upgrade(context: Context, timeout_s: float) -> None:
    text = context.flags.text("to")
    runner = start(context)
    if named_release(text) is not None:
        raise Problem("upgrade-target", code=USAGE, target=text)
    cluster = _connect(context)
    with runner.prepared() as journal:
        release, stored = load_release(text, journal), StoredStates()

        def make_plan() -> UpgradePlan | None:
            check = replace(_prepare_check(context, cluster, release, journal.directory), stored=stored)
            context.output.result["release"] = str(check.target)
            return plan_upgrade(check, journal, context.flags.texts("only"), timeout_s)

        # For balsad, the goal's version is the requested level: the etcd series as which it runs.
        wanted = replace(release, version=context.flags.text("level")) if release.balsad else release
        goal = UpgradeGoal(action=Action.UPGRADE, names=tuple(context.flags.texts("only")), release=wanted)
        if not runner.carry_out(cluster, journal, Rollout, make_plan, goal):
            context.output.result["switched"] = []
            context.output.say("upgrade.up-to-date", release=context.output.result["release"])


def _finalize(context: Context, timeout_s: float) -> None:
    """Switch the member that an upgrade has held back, if there is one."""
    runner = start(context)
    cluster, stored = _connect(context), StoredStates()
    with runner.prepared() as journal:

        def make_plan() -> UpgradePlan | None:
            members = survey(context.session, cluster)
            return plan_finalize(context.session, context.output, cluster, members, journal, timeout_s, stored)

        if not runner.carry_out(cluster, journal, Rollout, make_plan, UpgradeGoal(action=Action.FINALIZE)):
            context.output.result["switched"] = []
            context.output.say("upgrade.nothing-pending")


def _roll_back(context: Context, timeout_s: float) -> None:
    """Undo the last upgrade that is still in effect. An interrupted upgrade is abandoned in favor of this."""
    records = read_records(context.session.connection.title)
    last = records[-1] if records else None
    supersedes = last is not None and last.is_interrupted and last.plan.action != Action.ROLLBACK
    runner = start(context, supersedes=supersedes)
    upgrades = upgrades_in_effect(records)
    if not upgrades:
        raise Problem("upgrade-no-record", code=REFUSED, path=state_dir(os.environ, "repairs"))
    cluster = connect(context.session, may_be_down=True)

    def make_plan() -> UpgradePlan:
        members = survey(context.session, cluster)
        return plan_rollback(context.output, cluster, members, upgrades[-1], context.flags.texts("only"), timeout_s)

    with runner.prepared(supersedes=supersedes) as journal:
        goal = UpgradeGoal.of_rollback(upgrades[-1], context.flags.texts("only"))
        runner.carry_out(cluster, journal, Rollout, make_plan, goal)


def _connect(context: Context) -> ClusterClient:
    context.session.check_cluster()
    cluster = connect(context.session)
    cluster.probe()  # raises if no member responds
    return cluster


def _prepare_check(context: Context, cluster: ClusterClient, release: Release, scratch: str) -> UpgradeCheck:
    members = survey(context.session, cluster)
    target = with_level(release, context.flags.text("level"), lowest_series(members))
    return UpgradeCheck(
        session=context.session,
        output=context.output,
        cluster=cluster,
        members=members,
        target=target,
        scratch=scratch,
        access=file_access(context) if context.flags.on("yes") and not context.flags.on("dry-run") else None,
    )
