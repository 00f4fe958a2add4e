"""`balsadm certs`, `certs renew`, `certs issue` and `certs install`."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from functools import partial
from typing import Any

from cryptography import x509

from balsad.balsadm.base import pem
from balsad.balsadm.base.change_tracking import mark_changed
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import CertificateChange
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cli.operation import launcher
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient, connect
from balsad.balsadm.cluster.members import has_authentication
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.repairs.certificates import (
    editable_inventory,
    renew_certificates,
    renewal_options,
    replace_certificates,
    report_failures,
)
from balsad.balsadm.operations.certs import planning
from balsad.balsadm.operations.certs.client_certificate import (
    ClientFiles,
    find_equivalent,
    issue_client_certificate,
    write_client_files,
)
from balsad.balsadm.operations.certs.defects import file_defects
from balsad.balsadm.operations.certs.inventory import CertificateFile, Inventory, take_inventory
from balsad.balsadm.operations.certs.keys import parse_key_file
from balsad.balsadm.operations.certs.loaded_ca import outdated_cas
from balsad.balsadm.operations.certs.renewal import CertificatesGoal
from balsad.balsadm.survey.member_search.member_hosts import inspect_members
from balsad.balsadm.survey.table.actions import RenewCertificates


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
            entry["host"],
            entry["path"],
            ",".join(entry["roles"]),
            entry["expires"][: len("YYYY-MM-DD")],
            ",".join(entry["names"]) or entry["subject"],
            ",".join(entry["problems"]) or "-",
        )
        for entry in entries
    ]
    context.output.table(("host", "file", "role", "cert-expires", "cert-names", "cert-problems"), rows, header=True)
    if not inventory.files and not inventory.failures:
        context.output.say("problem.no-certificates")
    context.output.report(*(finding for findings in defects for finding in findings))
    for name, cas in outdated_cas(inventory).items():
        date = f"{min(map(pem.expiry, cas)):%Y-%m-%d}"
        remedy = CertificateChange.of("certs renew", "--ca", "--within", "30d")
        context.output.find("ca-outdated", severity="error", about=name, remedy=remedy, date=date)
    report_failures(context, inventory)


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
    action = RenewCertificates(includes_ca=context.flags.on("ca"))
    if directory := context.flags.text("csr"):
        options = renewal_options(context, action)
        inventory = editable_inventory(context, connect(context.session, may_be_down=True), Task.RENEW)
        _write_requests(context, inventory, os.path.abspath(directory), options)
    else:
        renew_certificates(launcher(context), action)


def issue(context: Context) -> None:
    name, days, output = context.args[0], context.flags.number("days"), context.output
    files = ClientFiles.of(context.flags.text("to-dir"), name)
    if context.given("days") and days < 1:
        raise Problem("cert-days", code=USAGE, flag="days")
    cluster = connect(context.session, may_be_down=True)
    inventory = _inspect(context, cluster)
    versions = [member.status.version for member in cluster.probe_if_up() if member.status is not None]
    has_roles = not versions or cluster.run(has_authentication(cluster.client)) is not False
    keys = [parse_key_file(text) for text in context.flags.texts("ca-key")]
    issued = issue_client_certificate(inventory, name, days, keys, has_roles=has_roles, versions=versions)
    if (existing := find_equivalent(files, issued, has_days=bool(days))) is None:
        write_client_files(files, issued)
    else:
        output.say("certs.already-issued", name=name)
    expires = pem.expiry(existing or issued.pair.certificate)
    output.result.update(name=name, **asdict(files), expires=expires.isoformat())
    output.say("certs.issued", name=name, date=f"{expires:%Y-%m-%d}")
    output.table(("role", "file"), [("--cert", files.cert), ("--key", files.key), ("--cacert", files.cacert)])


def install(context: Context) -> None:
    timeout_s = parse_duration(context.flags.text("timeout"))

    def make_goal() -> CertificatesGoal:
        return CertificatesGoal(supplied=tuple(map(pem.encode, planning.read_directory(context.args[0]).values())))

    select = partial(planning.installations, context.output, directory=context.args[0])
    replace_certificates(launcher(context), Task.RENEW, select, make_goal, timeout_s)


def _inspect(context: Context, cluster: ClusterClient) -> Inventory:
    return take_inventory(inspect_members(context.session, cluster, with_unstarted=True), context.session.connection)


def _write_requests(context: Context, inventory: Inventory, directory: str, options: planning.RenewOptions) -> None:
    """Write the signing requests of --csr. That changes nothing in the cluster, so it needs no confirmation."""
    paths = planning.request_paths(inventory, directory, options)
    if context.flags.on("dry-run"):
        context.confirm([context.text("certs.request", path=path, file=file) for path, file in paths.items()])
    for path, file in paths.items():
        names = planning.names_to_add(inventory, file.certificates[0])
        planning.write_request(path, file, names, planning.usages_to_add(inventory, file.certificates[0]))
        mark_changed()
        if names:
            context.output.note("certs.request-adds", path=path, names=", ".join(names))
        context.output.line(path)
    context.output.result["requests"] = list(paths)
    context.output.say("certs.requests-written" if paths else "certs.nothing", path=directory)
