"""`cluster create`: a new CA and a TLS cluster on empty systemd hosts.

    this machine   pki/NAME/ beside the cluster file: the CA with its key, and balsadm's client certificate
    each host      /opt/etcd-STAMP, /etc/etcd/pki, /etc/default/etcd, etcd.service, /var/lib/etcd/data

The CA key stays on this machine, where `certs renew` and `member add` find it beside the CA file. Each member's key is
created on its host.
"""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from balsad.balsadm.base.files import PUBLIC_FILE, make_private_directory, replace_file
from balsad.balsadm.base.interpreter import python_command
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.next_command import Advice, balsadm, of_cluster
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.base.shell import etcdctl_command
from balsad.balsadm.base.urls import format_url, host_of
from balsad.balsadm.cluster.connection import Connection, make_client
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.config import cluster_file as config
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.directories import create_directories
from balsad.balsadm.hosts.files import existing_files, put_file
from balsad.balsadm.hosts.model.host import DEFAULT_PROGRAM_DIR, MemberHost
from balsad.balsadm.hosts.model.settings import variable_name
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.operations.certs.issuing import CA_DAYS_MIN, LEAF_DAYS_MIN, Issuer
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.engine.intent import Intent, MemberChange
from balsad.balsadm.operations.engine.observation import await_healthy
from balsad.balsadm.operations.engine.steps import Operation, Outcome, Step
from balsad.balsadm.operations.membership import addresses, installation, program
from balsad.balsadm.operations.membership.certificates import CertificateOrder, issue
from balsad.balsadm.operations.membership.change import cluster_file_keys, tolerance_note
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.texts import Note
from balsad.base.tls import generate

_CLIENT_PORT: Final = 2379
_PEER_PORT: Final = 2380
_HOST_PKI: Final = "/etc/etcd/pki"
_ENVIRONMENT_FILE: Final = "/etc/default/etcd"
_LOCAL_NAMES: Final = ("localhost", "127.0.0.1", "::1")
MEMBER_COMMON_NAME: Final = "cluster-member"
"""All members' certificates have it, and the peer port accepts no other. Applications get theirs from the same CA."""
_HISTORY_RETENTION: Final = "24h"
"""A mistake can still be rolled back on the next day."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CreatePlan:
    name: str
    cluster_file: str
    hosts: tuple[MemberHost, ...]
    timeout_s: float
    new_cluster_id: str = ""
    """Known once the members serve."""
    restricts_peers: bool = False
    """Whether the peer port accepts only MEMBER_COMMON_NAME.

    It is False in the journals of earlier releases, whose installed members have other common names.
    """

    @property
    def pki_directory(self) -> str:
        return os.path.join(os.path.dirname(self.cluster_file), "pki", self.name)

    def pki_path(self, name: str) -> str:
        return os.path.join(self.pki_directory, f"{name}.pem")

    @property
    def settings(self) -> dict[str, Any]:
        """The cluster's table in the cluster file."""
        settings: dict[str, Any] = {"endpoints": [host.client_urls[0] for host in self.hosts]}
        settings |= {"cacert": self.pki_path("ca"), "cert": self.pki_path("client"), "key": self.pki_path("client-key")}
        if hosts := {host.name: keys for host in self.hosts if (keys := cluster_file_keys(host))}:
            settings["hosts"] = hosts
        return settings

    def is_recorded_as(self, saved: config.KnownCluster) -> bool:
        """Whether this entry has the plan's hosts and TLS files. It gets its ID only when the creation is complete."""
        settings, hosts = self.settings, saved.settings.get("hosts", {})
        return (
            bool(saved.text("id"))
            and set(saved.endpoints) == set(settings["endpoints"])
            and all(saved.text(name) == settings[name] for name in ("cacert", "cert", "key"))
            and all(cluster_file_keys(host).items() <= hosts.get(host.name, {}).items() for host in self.hosts)
        )

    def connection(self, *, has_certificates: bool) -> Connection:
        """Return the connection to the new cluster. Without `has_certificates`, it names no TLS files."""
        settings = self.settings
        cluster = config.KnownCluster(name=self.name, path=self.cluster_file, settings=settings)
        files: dict[str, Any] = {name: settings[name] for name in ("cacert", "cert", "key") if has_certificates}
        return Connection(endpoints=tuple(cluster.endpoints), cluster=cluster, **files)


def parse_hosts(texts: Sequence[str], program_dir: str = DEFAULT_PROGRAM_DIR) -> tuple[MemberHost, ...]:
    """The members for `[NAME=][USER@]HOST`; they are named etcd1, etcd2, ... by default. Raises Problem."""
    hosts: list[MemberHost] = []
    for number, text in enumerate(texts, 1):
        name, equals, destination = text.rpartition("=")
        ssh, address = addresses.parse_destination(destination)
        host = MemberHost(
            name=addresses.parse_member_name(name) if equals else f"etcd{number}",
            peer_urls=(format_url("https", address, _PEER_PORT),),
            client_urls=(format_url("https", address, _CLIENT_PORT),),
            ssh=ssh,
            data_dir="/var/lib/etcd/data",
            user="etcd",
            program_dir=program_dir,
            is_certain=True,
        )
        if any(host.name == other.name or host.peer_urls == other.peer_urls for other in hosts):
            raise Problem("host-repeated", code=USAGE, text=text)
        hosts.append(host)
    return tuple(hosts)


def check_plan(output: Reporter, plan: CreatePlan, release: str, journal: Journal) -> None:
    """Check this machine and the hosts, and pack the program. Changes nothing. Raises Problem."""
    if os.path.lexists(plan.pki_directory):
        raise Problem("pki-exists", code=REFUSED, path=plan.pki_directory)
    program.pack_release(release, journal)
    KeyFile("", plan.pki_path("ca-key")).public_key()  # reports a missing openssl

    def check(host: MemberHost) -> list[str]:
        installation.require_vacant(host)
        program.require_installable(host, journal.path(program.ARCHIVE))
        address = addresses.listen_address_for(machine_of(host), host_of(host.peer_urls[0]))
        addresses.require_free(machine_of(host), addresses.listen_urls(_listen_settings(address)))
        KeyFile(host.ssh, f"{_HOST_PKI}/member-key.pem").public_key()
        return check_files(host)

    replaced = on_all(plan.hosts, check)
    installation.require_separate(plan.hosts)
    for host, paths in zip(plan.hosts, replaced, strict=True):
        installation.report_replaced(output, host, paths)


def check_files(host: MemberHost, root: str = "") -> list[str]:
    """The settings files below `root` that the new member's will replace, such as those of a distribution's package.

    Raises Problem for certificates and keys, which other programs may use, and for drop-ins that would override the
    new settings.
    """
    machine, installer = machine_of(host), installation.installer_of(host)
    pki = [f"{root}{_HOST_PKI}/{name}.pem" for name in ("ca", "member", "member-key")]
    if certificates := existing_files(machine, pki):
        raise Problem("host-has-certificates", code=REFUSED, host=host.place, paths=", ".join(certificates))
    if drop_ins := installer.overriding_files(root):
        raise Problem("host-has-drop-ins", code=REFUSED, host=host.place, paths=", ".join(drop_ins))
    paths = (_ENVIRONMENT_FILE, installer.definition("", "")[0])
    replaced = existing_files(machine, [root + path for path in paths])
    installation.require_unshared(host, replaced)
    return replaced


def leaf_template(common_name: str = MEMBER_COMMON_NAME, names: Sequence[str] = _LOCAL_NAMES) -> str:
    """For a `CertificateOrder`, which uses only its subject, names and usages."""
    return generate.issue(generate.create_ca("template", days=1), common_name, names, days=1).certificate_pem.decode()


def _listen_settings(address: str) -> dict[str, str]:
    client_urls = (format_url("https", ip, _CLIENT_PORT) for ip in (address, "127.0.0.1"))
    return {
        "listen-client-urls": ",".join(dict.fromkeys(client_urls)),
        "listen-peer-urls": format_url("https", address, _PEER_PORT),
    }


@dataclass(frozen=True, slots=True, kw_only=True)
class CreateGoal(Goal[CreatePlan]):
    """These members are healthy, and the cluster file has their cluster under this name."""

    name: str
    members: tuple[str, ...]

    def require(self, survey: FinalState, plan: CreatePlan | None) -> None:
        cluster_id = f"{survey.selected(self.members)[0].cluster_id:x}"
        known = config.load(os.environ).clusters.get(self.name)
        if known is None or known.text("id") != cluster_id:
            raise Problem("goal-not-recorded", name=self.name, cluster_id=cluster_id)


class CreateCluster(Operation[CreatePlan]):
    """The operation. `Operation` in engine/steps.py describes the public methods, which the runner calls."""

    KIND = "cluster-create"
    PLAN = CreatePlan
    GOAL = CreateGoal

    def implied_goal(self) -> CreateGoal:
        return CreateGoal(name=self.plan.name, members=tuple(host.name for host in self.plan.hosts))

    def intent(self) -> Intent:
        joined = tuple(KnownMember(name=host.name, peer_urls=host.peer_urls) for host in self.plan.hosts)
        return Intent(hosts=self.plan.hosts, joined=joined, installed=self.plan.hosts, is_new_cluster=True)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Connect to the new cluster if a resumed run skips the step that would do so."""
        if "create-start" in self.journal.done:
            self._connect()
        yield

    def _connect(self) -> None:
        """Replace the client by one with the certificates that this operation has created."""
        cluster, session = self.cluster, self.runtime.session
        session.connection = self.plan.connection(has_certificates=True)
        cluster.run(cluster.client.close())
        cluster.client = make_client(session.connection, session.loop, session.console)

    def way_forward(self) -> list[Advice]:
        """Advise `doctor` once the cluster is recorded: `cluster create` refuses a name that the cluster file has."""
        if "create-record" not in self.journal.done:
            return super().way_forward()
        return [of_cluster(balsadm("doctor"), self.plan.name)]

    def steps(self) -> list[Step]:
        plan = self.plan
        steps = [
            Step("create-ca", self._create_ca, {"path": plan.pki_directory}),
            Step("create-record", self._record, {"name": plan.name, "path": plan.cluster_file}),
        ]
        for host in plan.hosts:
            paths = (program.installed_path(host, self.journal.stamp), _HOST_PKI, _ENVIRONMENT_FILE, host.service)
            places = {"member": host.name, "host": host.place, "files": ", ".join([*paths, host.data_dir])}
            steps.append(Step(f"create-install:{host.name}", partial(self._install, host), places))
        return [*steps, Step("create-start", self._start)]

    def outcome(self) -> Outcome:
        plan = self.plan
        endpoints, ca_key = plan.settings["endpoints"], plan.pki_path("ca-key")
        result = {"name": plan.name, "id": plan.new_cluster_id, "endpoints": endpoints, "pki": plan.pki_directory}
        sentences = (
            Note("create.done", {"name": plan.name, "endpoints": ", ".join(endpoints)}),
            tolerance_note(len(plan.hosts)),
            Note("create.etcdctl", {"command": self._etcdctl_command()}),
            Note("create.clients", {"name": plan.name}),
            Note("create.ca-key", {"path": ca_key, "name": plan.name}),
        )
        return Outcome(result=result, sentences=sentences, cluster_id=plan.new_cluster_id)

    def _etcdctl_command(self) -> str:
        """A sample command, with an etcdctl that this machine has. balsadm's own package has only its code."""
        settings = self.plan.settings
        directories = (
            os.path.dirname(program.installed_path(self.plan.hosts[0], self.journal.stamp)),
            os.path.dirname(sys.executable),
        )
        found = "etcdctl" if shutil.which("etcdctl") else shutil.which("etcdctl", path=os.pathsep.join(directories))
        words = (found,) if found else python_command("-c", "from balsad.ctl.etcdctl import main; main()")
        files = {f"ETCDCTL_{name.upper()}": settings[name] for name in ("cacert", "cert", "key")}
        return etcdctl_command(settings["endpoints"], files, "member", "list", program=words)

    def _create_ca(self) -> None:
        """Create the CA and balsadm's client certificate. No host has one yet, so an earlier attempt is replaced."""
        plan = self.plan
        make_private_directory(plan.pki_directory)
        ca = generate.create_ca(f"{plan.name[:50]} etcd CA", days=CA_DAYS_MIN)
        for name, pair in (("ca", ca), ("client", generate.issue(ca, "root", days=LEAF_DAYS_MIN))):
            replace_file(plan.pki_path(f"{name}-key"), pair.key_pem)
            replace_file(plan.pki_path(name), pair.certificate_pem, PUBLIC_FILE)

    def _record(self) -> None:
        plan, known = self.plan, config.load(os.environ)
        if plan.name not in known.clusters:
            config.add(plan.cluster_file, plan.name, plan.settings, make_default=not known.default)

    def _install(self, host: MemberHost) -> None:
        """Put the program, certificates, settings and unit on one host, and enable the unit without starting it."""
        plan, stamp, machine = self.plan, self.journal.stamp, machine_of(host)
        ca_pem, address = Path(plan.pki_path("ca")).read_text(), host_of(host.peer_urls[0])
        program.install_program(host, self.journal)
        create_directories(host)
        put_file(machine, f"{_HOST_PKI}/ca.pem", ca_pem, stamp)
        peers = [other.peer_urls[0] for other in plan.hosts if other != host]
        order = CertificateOrder(
            ssh=host.ssh,
            path=f"{_HOST_PKI}/member.pem",
            key_path=f"{_HOST_PKI}/member-key.pem",
            template=leaf_template(),
            issuer=Issuer(ca_pem, KeyFile("", plan.pki_path("ca-key"))),
            add_names=(address, *addresses.source_addresses(machine, peers)),
            owner=host.user,
        )
        issue(order, stamp)
        settings = self._settings(host, addresses.listen_address_for(machine, address), order)
        lines = "".join(f"{variable_name(name)}={value}\n" for name, value in settings.items())
        put_file(machine, _ENVIRONMENT_FILE, lines, stamp)
        path, text = installation.installer_of(host).definition(program.installed_path(host, stamp), _ENVIRONMENT_FILE)
        put_file(machine, path, text, stamp)
        supervisor_of(host).enable()

    def _settings(self, host: MemberHost, listen_address: str, order: CertificateOrder) -> dict[str, str]:
        settings = {
            "name": host.name,
            "data-dir": host.data_dir,
            **_listen_settings(listen_address),
            addresses.CLIENT_URLS: host.client_urls[0],
            addresses.PEER_URLS: host.peer_urls[0],
            "initial-cluster": addresses.initial_cluster({other.name: other.peer_urls for other in self.plan.hosts}),
            "initial-cluster-state": "new",
            "initial-cluster-token": f"{self.plan.name}-{self.journal.stamp}",
            "auto-compaction-mode": "periodic",
            "auto-compaction-retention": _HISTORY_RETENTION,
        }
        if self.plan.restricts_peers:
            settings["peer-cert-allowed-cn"] = MEMBER_COMMON_NAME
        files = {"cert-file": order.path, "key-file": order.key_path, "trusted-ca-file": f"{_HOST_PKI}/ca.pem"}
        for prefix in ("", "peer-"):
            settings |= {prefix + name: value for name, value in {**files, "client-cert-auth": "true"}.items()}
        return settings

    def _start(self) -> CreatePlan:
        """Start all members, wait until they are healthy, and record the cluster's ID."""
        plan, cluster = self.plan, self.cluster
        on_all(plan.hosts, lambda host: supervisor_of(host).start())
        self._connect()
        for host in plan.hosts:
            await_healthy(cluster, MemberChange(host=host, timeout_s=plan.timeout_s))
        cluster_id = f"{cluster.leader().cluster_id:x}"
        config.update_cluster(plan.cluster_file, plan.name, {"id": cluster_id})
        self.journal.discard(program.ARCHIVE)
        return replace(plan, new_cluster_id=cluster_id)
