"""`balsadm certs`, `certs renew` and `certs install`."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

from cryptography import x509

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cli.operation import make_runner, start
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient, connect
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.certs import pem, planning
from balsad.balsadm.operations.certs.defects import file_defects
from balsad.balsadm.operations.certs.inventory import CertificateFile, Inventory, take_inventory
from balsad.balsadm.operations.certs.keys import parse_key_file
from balsad.balsadm.operations.certs.loaded_ca import outdated_cas
from balsad.balsadm.operations.certs.renewal import CertificatesGoal, Renewal, RenewalPlan, Replacement
from balsad.balsadm.operations.engine.runner import interrupted_operation
from balsad.balsadm.survey.member_search.member_hosts import inspect_members


def list_all(context: Context) -> None:
    inventory = _inspect(context, connect(context.session, may_be_down=True))
    now = datetime.now(UTC)
    defects = on_all(inventory.files, lambda file: file_defects(inventory, file, now))
    entries = [
        _entry(file, certificate, findings)
        for file, findings in zip(inventory.files, defects, strict=True)
        for certificate in (file.certificates[:1] if file.key_path else file.certificates)
    ]
    context.output.result["certificates"] = entries
    rows = [
        (
            *(entry["host"], entry["path"], ",".join(entry["roles"]), entry["expires"][:10]),
            *(",".join(entry["names"]) or entry["subject"], ",".join(entry["problems"]) or "-"),
        )
        for entry in entries
    ]
    context.output.table(("host", "file", "role", "cert-expires", "cert-names", "cert-problems"), rows, header=True)
    if not inventory.files and not inventory.failures:
        context.output.say("problem.no-certificates")
    context.output.report(*(finding for findings in defects for finding in findings))
    for name, cas in outdated_cas(inventory).items():
        date, remedy = f"{min(map(pem.expiry, cas)):%Y-%m-%d}", "balsadm certs renew --ca --within 30d"
        context.output.find("ca-outdated", severity="error", about=name, remedy=remedy, date=date)
    _report_failures(context, inventory)


def _entry(file: CertificateFile, certificate: x509.Certificate, defects: Sequence[Finding]) -> dict[str, Any]:
    return {
        "host": file.machine.place,
        "path": routes.file_name(file.path),
        "members": file.members,
        "roles": [role.value for role in file.roles],
        "subject": certificate.subject.rfc4514_string(),
        "issuer": certificate.issuer.rfc4514_string(),
        "names": pem.names(certificate),
        "usages": pem.usages(certificate),
        "expires": pem.expiry(certificate).isoformat(),
        "problems": list(dict.fromkeys(defect.id for defect in defects)),
    }


def renew(context: Context) -> None:
    options, timeout_s = _options(context), parse_duration(context.flags.text("timeout"))
    task = Task.RENEW_CA if options.extends_ca else Task.RENEW
    if directory := context.flags.text("csr"):
        inventory = _editable(context, connect(context.session, may_be_down=True), task)
        _write_requests(context, inventory, os.path.abspath(directory), options)
    else:
        within_s = None if options.within is None else options.within.total_seconds()
        goal = CertificatesGoal(within_s=within_s, includes_cas=options.extends_ca)
        _replace(context, task, lambda inventory: planning.renewals(inventory, options), lambda: goal, timeout_s)


def install(context: Context) -> None:
    timeout_s = parse_duration(context.flags.text("timeout"))

    def make_goal() -> CertificatesGoal:
        return CertificatesGoal(supplied=tuple(map(pem.encode, planning.read_directory(context.args[0]).values())))

    select = partial(planning.installations, context.output, directory=context.args[0])
    _replace(context, Task.RENEW, select, make_goal, timeout_s)


def _inspect(context: Context, cluster: ClusterClient) -> Inventory:
    return take_inventory(inspect_members(context.session, cluster), context.session.connection)


def _editable(context: Context, cluster: ClusterClient, task: Task) -> Inventory:
    members = inspect_members(context.session, cluster)
    context.output.note("certs.reading")
    inventory = take_inventory(members, context.session.connection)
    planning.require_editable(inventory, task)
    _report_failures(context, inventory)
    return inventory


def _report_failures(context: Context, inventory: Inventory) -> None:
    for member in inventory.members:
        if (problem := inventory.failures.get(member.name)) is None:
            continue
        if member.installer.owns_files:
            context.output.find("certs-managed", severity="error", about=member.name, installer=member.installer.value)
        else:
            reason = context.text(f"problem.{problem.id}", **problem.facts)
            context.output.find("certs-unknown", severity="error", about=member.name, reason=reason)


def _replace(
    context: Context,
    task: Task,
    select: Callable[[Inventory], list[Replacement]],
    make_goal: Callable[[], CertificatesGoal],
    timeout_s: float,
) -> None:
    may_restart = task is Task.RENEW_CA or context.name == "certs install"
    earlier = interrupted_operation(context.session)
    within = earlier.id if earlier is not None and earlier.admits_renewal and not may_restart else ""
    runner = make_runner(context) if within else start(context)
    context.output.note("certs.finding-members")
    cluster = connect(context.session, may_be_down=True)

    def make_plan() -> RenewalPlan | None:
        inventory = _editable(context, cluster, task)
        context.output.note("certs.checking")
        replacements = select(inventory)
        return planning.plan_replacement(
            context.output, cluster, inventory, replacements, timeout_s, may_restart=may_restart
        )

    with runner.prepared(within=within) as journal:
        if not runner.carry_out(cluster, journal, Renewal, make_plan, make_goal()):
            context.output.result["files"] = []
            context.output.say("certs.nothing")


def _write_requests(context: Context, inventory: Inventory, directory: str, options: planning.RenewOptions) -> None:
    """Changes nothing in the cluster, so it needs no confirmation."""
    paths = planning.request_paths(inventory, directory, options)
    if context.flags.on("dry-run"):
        context.confirm([context.text("certs.request", path=path, file=file) for path, file in paths.items()])
    for path, file in paths.items():
        names = planning.names_to_add(inventory, file.certificates[0])
        planning.write_request(path, file, names)
        if names:
            context.output.note("certs.request-adds", path=path, names=", ".join(names))
        context.output.line(path)
    context.output.result["requests"] = list(paths)
    context.output.say("certs.requests-written" if paths else "certs.nothing", path=directory)


def _options(context: Context) -> planning.RenewOptions:
    flags = context.flags
    given = {name for name in ("ca", "ca-days", "ca-key", "days", "csr") if flags.flags[name].changed}
    if "csr" in given and len(given) > 1:
        raise Problem("csr-flags", code=USAGE, flag=min(given - {"csr"}))
    if "ca-days" in given and not flags.on("ca"):
        raise Problem("ca-days-alone", code=USAGE)
    for name in given & {"days", "ca-days"}:
        if flags.number(name) < 1:
            raise Problem("cert-days", code=USAGE, flag=name)
    return planning.RenewOptions(
        extends_ca=flags.on("ca"),
        days=flags.number("days"),
        ca_days=flags.number("ca-days"),
        within=timedelta(seconds=parse_duration(flags.text("within"))) if flags.text("within") else None,
        ca_keys=tuple(map(parse_key_file, flags.texts("ca-key"))),
    )
