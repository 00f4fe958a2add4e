"""Renews the members' certificates, or installs supplied ones.

Both go through `replace_certificates`. An `Inventory` has all certificate files of the cluster, and a `Replacement` is
the new content for one. A `Task` names the work, so that a host on which it is impossible can be refused.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cluster.cluster_client import ClusterClient, connect
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.launcher import Launcher
from balsad.balsadm.operations.certs import planning
from balsad.balsadm.operations.certs.inventory import Inventory, take_inventory
from balsad.balsadm.operations.certs.keys import parse_key_file
from balsad.balsadm.operations.certs.renewal import CertificatesGoal, Renewal, RenewalPlan, Replacement
from balsad.balsadm.operations.engine.runner import interrupted_operation
from balsad.balsadm.survey.member_search.member_hosts import inspect_members
from balsad.balsadm.survey.table.actions import RenewCertificates


def renew_certificates(launcher: Launcher, action: RenewCertificates) -> None:
    """`certs renew`: reissue the certificates, or with --within only those that expire that soon."""
    options = renewal_options(launcher.context, action)
    timeout_s = parse_duration(launcher.context.flags.text("timeout"))
    task = Task.RENEW_CA if action.includes_ca else Task.RENEW
    within_s = None if options.within is None else options.within.total_seconds()
    goal = CertificatesGoal(within_s=within_s, includes_cas=action.includes_ca)
    replace_certificates(
        launcher, task, lambda inventory: planning.renewals(inventory, options), lambda: goal, timeout_s
    )


def renewal_options(context: Context, action: RenewCertificates) -> planning.RenewOptions:
    """Read the flags of `certs renew`. Raises Problem if they conflict: --csr excludes all others in `given`."""
    flags = context.flags
    given = {name for name in ("ca", "ca-days", "ca-key", "days", "csr") if flags.flags[name].changed}  # as typed
    if "csr" in given and len(given) > 1:
        raise Problem("csr-flags", code=USAGE, flag=min(given - {"csr"}))
    if "ca-days" in given and not action.includes_ca:
        raise Problem("ca-days-alone", code=USAGE)
    for name in given & {"days", "ca-days"}:
        if flags.number(name) < 1:
            raise Problem("cert-days", code=USAGE, flag=name)
    return planning.RenewOptions(
        extends_ca=action.includes_ca,
        days=flags.number("days"),
        ca_days=flags.number("ca-days"),
        within=timedelta(seconds=parse_duration(flags.text("within"))) if flags.text("within") else None,
        ca_keys=tuple(map(parse_key_file, flags.texts("ca-key"))),
    )


def replace_certificates(
    launcher: Launcher,
    task: Task,
    select: Callable[[Inventory], list[Replacement]],
    make_goal: Callable[[], CertificatesGoal],
    timeout_s: float,
) -> None:
    """Plan the replacements, have them confirmed, and carry them out. Raises Problem.

    `select` chooses them from the inventory. It runs again when the runner plans a second time under the cluster's
    lock. `make_goal` returns what must hold at the end. `timeout_s` goes into the plan.
    """
    context = launcher.context
    may_restart = task is Task.RENEW_CA or context.name == "certs install"
    earlier = interrupted_operation(context.session)
    # An interrupted operation normally blocks a new one. A renewal that restarts no member may still run, if that
    # operation admits it. `within` is then the ID of that operation, and otherwise empty.
    within = earlier.id if earlier is not None and earlier.admits_renewal and not may_restart else ""
    runner = launcher.make_runner() if within else launcher.start()
    context.output.status("certs.finding-members")
    cluster = connect(context.session, may_be_down=True)

    def make_plan() -> RenewalPlan | None:
        inventory = editable_inventory(context, cluster, task)
        context.output.status("certs.checking")
        replacements = select(inventory)
        return planning.plan_replacement(
            context.output, cluster, inventory, replacements, timeout_s, may_restart=may_restart
        )

    with runner.prepared(within=within) as journal:
        if not runner.carry_out(cluster, journal, Renewal, make_plan, make_goal()):  # there was nothing to replace
            context.output.result["files"] = []
            context.output.say("certs.nothing")


def editable_inventory(context: Context, cluster: ClusterClient, task: Task) -> Inventory:
    """Read all certificate files from the members' hosts. Raises Problem if `task` cannot be done there."""
    members = inspect_members(context.session, cluster, with_unstarted=True)  # a certificate may keep one out
    context.output.status("certs.reading")
    inventory = take_inventory(members, context.session.connection)
    planning.require_editable(inventory, task)
    report_failures(context, inventory)
    return inventory


def report_failures(context: Context, inventory: Inventory) -> None:
    """Report each member whose certificate files could not be determined."""
    for member in inventory.members:
        if (problem := inventory.failures.get(member.name)) is None:
            continue
        if member.installer.owns_files:  # a distribution such as k3s manages them
            context.output.find("certs-managed", severity="error", about=member.name, installer=member.installer.value)
        else:
            reason = context.text(f"problem.{problem.id}", **problem.facts)
            context.output.find("certs-unknown", severity="error", about=member.name, reason=reason)
