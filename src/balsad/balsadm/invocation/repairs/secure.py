"""Moves a cluster to TLS or ends plain HTTP, and says which clients still use that."""

from __future__ import annotations

from functools import partial

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cluster.cluster_client import ClusterClient, connect
from balsad.balsadm.hosts.tls_move import forget_move
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.launcher import Launcher
from balsad.balsadm.operations.certs.keys import parse_key_file
from balsad.balsadm.operations.secure.certificates import CaChoice
from balsad.balsadm.operations.secure.clients import PlainClients, find_plain_clients
from balsad.balsadm.operations.secure.operation import Secure, SecureGoal, SecurePlan
from balsad.balsadm.operations.secure.planner import inspect_ready, is_open, plan_close, plan_tls
from balsad.balsadm.operations.upgrade.next_start import check_next_start
from balsad.balsadm.output.report import NextStep, Report
from balsad.balsadm.survey.table.actions import MoveToTls
from balsad.balsadm.texts import Note

_API_SERVER_FILES = "/etc/kubernetes/pki/etcd-client"


def move_to_tls(launcher: Launcher, action: MoveToTls) -> None:
    context = launcher.context
    flags, output = context.flags, context.output
    timeout_s, closes = parse_duration(flags.text("timeout")), action.closes
    certificate = parse_key_file(flags.text("ca-cert")) if flags.text("ca-cert") else None
    choice = CaChoice(certificate=certificate, keys=[parse_key_file(text) for text in flags.texts("ca-key")])
    runner, cluster = launcher.start(), connect(context.session)
    next_version = partial(check_next_start, output)
    watched: list[PlainClients] = []

    def plan() -> SecurePlan | None:
        if not closes:
            return plan_tls(output, cluster, choice, timeout_s, next_version)
        planned = plan_close(output, cluster, timeout_s, next_version)
        if planned is not None and not watched:  # once: the operator confirms what this has found
            watched.append(_watch_clients(context, cluster) or PlainClients())
            _report_risks(context, watched[0])
        return planned

    output.result.update(restarted=[], backup="")
    with runner.prepared() as journal:
        has_run = runner.carry_out(cluster, journal, Secure, plan, SecureGoal(is_closed=closes))
    if not has_run and not flags.on("dry-run"):  # an earlier run may have been cut off after its last restart
        ready = inspect_ready(cluster)
        if ready.move is not None and (closes or not ready.move.closes):
            forget_move(ready.hosts)
    clients = None if closes else _watch_clients(context, cluster)
    output.result["is_open"] = clients is not None
    if clients is None:
        output.say("secure.closed")
    else:
        _report_open(context, clients)


def _watch_clients(context: Context, cluster: ClusterClient) -> PlainClients | None:
    """None if no member serves a client without a certificate."""
    members = [member for member in inspect_ready(cluster).members if is_open(member)]
    if not members:
        return None
    cluster.disconnect()
    context.output.status("secure.watching")
    clients = find_plain_clients(members)
    context.output.result.update(plain_clients=list(clients.plain), unknown_clients=list(clients.unknown))
    return clients


def _report_risks(context: Context, clients: PlainClients) -> None:
    """Each makes the prompt stricter, and --yes insufficient."""
    groups = {"plain": clients.plain, "unknown": clients.unknown, "unwatched": clients.unwatched}
    groups["api-server"] = tuple(member for member, _ in clients.api_servers)
    for kind, names in groups.items():
        if names:
            context.output.report(Finding(id=f"clients-{kind}", about=", ".join(names), remedy="", is_risk=True))


def _report_open(context: Context, clients: PlainClients) -> None:
    sentences = [Note("secure.open", {})]
    groups = {"plain": clients.plain, "unknown": clients.unknown, "unwatched": clients.unwatched}
    sentences += [Note(f"secure.{kind}", {"names": ", ".join(names)}) for kind, names in groups.items() if names]
    steps = [NextStep.of("secure.issue", balsadm("certs issue", "NAME"))]
    for member, urls in clients.api_servers:
        files = {"cafile": "ca", "certfile": "kube-apiserver", "keyfile": "kube-apiserver-key"}
        flags = [f"--etcd-{flag}={_API_SERVER_FILES}/{name}.pem" for flag, name in files.items()]
        command = balsadm("certs issue", "kube-apiserver", "--to-dir", _API_SERVER_FILES)
        facts = {"member": member, "flags": " ".join([f"--etcd-servers={urls}", *flags])}
        steps.append(NextStep(Note("secure.api-server", facts), command))
    steps.append(NextStep.of("secure.close", balsadm("secure", "--close")))
    context.output.show(Report(result=sentences, later_steps=steps))
