"""Plans `secure` from what each member has, so that it also finishes a cluster that was left halfway.

All functions change nothing, and raise Problem.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.base import pem
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.urls import host_of
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts.config_age import newer_config_file
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.model.peer_names import takes_list
from balsad.balsadm.hosts.model.release import numbers, series_of
from balsad.balsadm.hosts.model.settings import Changes
from balsad.balsadm.hosts.network import assigned_addresses, host_name
from balsad.balsadm.hosts.tls_move import TlsMove, read_move
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.operations.certs.inventory import Inventory, Role, take_inventory
from balsad.balsadm.operations.certs.issuing import require_same_clock
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.balsadm.operations.engine.gate import check_ready
from balsad.balsadm.operations.engine.intent import MemberChange
from balsad.balsadm.operations.engine.rolling import announce
from balsad.balsadm.operations.membership.addresses import source_addresses
from balsad.balsadm.operations.secure import certificates, wanted
from balsad.balsadm.operations.secure.certificates import CaChoice, MemberCertificate
from balsad.balsadm.operations.secure.operation import SecurePlan
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_search.member_hosts import inspect_members

NextVersion = Callable[[Changes, Installation, str], str]
"""Checks a member's next start with these changes, and returns the version that it must then report."""
_FIRST_SERIES: Final = (3, 5)
_FIRST_WITH_SHARED_PORT: Final = (3, 5, 8)
"""At each start, an earlier etcd may give the plain connections of a port with both schemes to its TLS server."""
_UNSUPPORTED: Final = ("auto-tls", "peer-auto-tls", "listen-client-http-urls")
_ANY_ADDRESS: Final = ("0.0.0.0", "::")


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadyCluster:
    """The members of a healthy cluster, with the leader last."""

    statuses: Sequence[MemberStatus]
    members: Sequence[Installation]
    move: TlsMove | None
    """The record of an interrupted run."""
    edited: Collection[str] = ()
    """The members whose files that run has changed, and that it has not restarted."""

    @property
    def hosts(self) -> tuple[MemberHost, ...]:
        return tuple(member.host for member in self.members)


def inspect_ready(cluster: ClusterClient) -> ReadyCluster:
    statuses = check_ready(cluster)
    found = {member.name: member for member in inspect_members(cluster.session, cluster)}
    members = [found[status.name] for status in statuses]
    move = read_move([member.host for member in members if member.running and member.host.service])
    if move is None:
        on_all(members, _require_known_settings)
        return ReadyCluster(statuses=statuses, members=members, move=None)
    edited = [member.name for member, is_edited in zip(members, on_all(members, _is_edited), strict=True) if is_edited]
    return ReadyCluster(statuses=statuses, members=members, move=move, edited=edited)


def _is_edited(member: Installation) -> bool:
    names = member.unapplied_settings()
    return wanted.NAMES.issuperset(names) if names else bool(newer_config_file(member))


def _require_known_settings(member: Installation) -> None:
    """Refuse a member whose config file may show more TLS than its process has, as after a power cut."""
    if not (path := newer_config_file(member)):
        return
    has_peer_tls = not any(map(wanted.is_plain, wanted.peer_urls(_running_flags(member))))
    if has_peer_tls and any(map(wanted.is_plain, member.host.peer_urls)):
        return  # the plan restarts it, and must update the member list with that
    problem = Problem("secure-config-newer", code=REFUSED, member=member.name, path=path)
    raise problem.suggest(balsadm("restart", member.name))


def plan_tls(
    output: Reporter, cluster: ClusterClient, choice: CaChoice, timeout_s: float, next_version: NextVersion
) -> SecurePlan | None:
    """Plan the first two stages of wanted.py; None if the cluster has passed them."""
    ready = inspect_ready(cluster)
    statuses, members = ready.statuses, ready.members
    edited = ready.edited if ready.move is not None and not ready.move.closes else ()
    if not edited and not any(map(_lacks_tls, members)):
        return None
    versions = _require_supported(ready)
    inventory = take_inventory(members, cluster.session.connection)
    for problem in inventory.failures.values():
        raise problem
    peer_names = _peer_names(inventory, members, list(versions.values()))
    serving, peers = [], []
    for member in members:
        stored = member.require_stored()
        first = wanted.to_serve(stored.values, peer_names)
        second = wanted.for_peers({**stored.values, **first}, member.host.peer_urls)
        version = next_version({**first, **second}, member, versions[member.name])
        change = MemberChange(host=member.host, version=version, timeout_s=timeout_s)
        # An edited member is restarted in the stage that its files have reached.
        is_edited, has_peer_tls = member.name in edited, not wanted.for_peers(stored.values, ())
        if first or (is_edited and not has_peer_tls):
            serving.append(replace(change, settings=first, files=stored.edit(first)))
        if second or (is_edited and has_peer_tls and not first):
            urls = tuple(wanted.with_tls(member.host.peer_urls))
            change = replace(change, peer_urls=() if urls == member.host.peer_urls else urls, stamp_suffix="-peers")
            peers.append(replace(change, settings=second, files=stored.edited(first).edit(second)))
    plan = SecurePlan(hosts=ready.hosts, serving=tuple(serving), peers=tuple(peers))
    announce(output, statuses, [*serving, *peers])
    if ready.move is not None:
        choice = replace(choice, recorded_pem=ready.move.ca_pem)
    return _with_certificates(plan, inventory, cluster.session.connection, choice)


def plan_close(
    output: Reporter, cluster: ClusterClient, timeout_s: float, next_version: NextVersion
) -> SecurePlan | None:
    """Plan the last stage; None if every client needs a certificate already."""
    ready = inspect_ready(cluster)
    statuses, members = ready.statuses, ready.members
    if lacking := [member.name for member in members if _lacks_tls(member)]:
        raise Problem("secure-first", code=REFUSED, members=", ".join(lacking)).suggest(balsadm("secure"))
    open_members = [member for member in members if is_open(member) or member.name in ready.edited]
    if not open_members:
        return None
    versions = _require_supported(ready)
    inventory = take_inventory(members, cluster.session.connection)
    changes = []
    for member in open_members:
        stored = member.require_stored()
        ca_file = stored.values.get("trusted-ca-file") or _ca_file_of(inventory, member)
        if not stored.values.get("trusted-ca-file"):
            facts = {"path": ca_file}
            output.report(Finding(id="clients-unasked", about=member.name, remedy="", facts=facts, is_risk=True))
        settings = wanted.to_close(stored.values, ca_file)
        version = next_version(settings, member, versions[member.name])
        change = MemberChange(host=member.host, version=version, timeout_s=timeout_s)
        changes.append(replace(change, settings=settings, files=stored.edit(settings)))
    announce(output, statuses, changes)
    return SecurePlan(hosts=ready.hosts, closing=tuple(changes))


def is_open(member: Installation) -> bool:
    return wanted.is_open(_running_flags(member))


def _lacks_tls(member: Installation) -> bool:
    flags = _running_flags(member)
    return bool(wanted.to_serve(flags, "") or wanted.for_peers(flags, member.host.peer_urls))


def _running_flags(member: Installation) -> Mapping[str, str]:
    if member.running is None:
        raise member.problem or Problem("no-server", code=REFUSED, member=member.name, host=member.host.place)
    return member.running.flags


def _require_supported(ready: ReadyCluster) -> dict[str, str]:
    """Refuse an installation whose move has not been tested. Returns the versions by name."""
    statuses, members = ready.statuses, ready.members
    versions = {status.name: status.status.version for status in statuses if status.status is not None}
    for member in members:
        host, flags = member.require_control(Task.RESTART), _running_flags(member)
        facts = {"member": member.name}
        supervisor = supervisor_of(host)
        if supervisor.installer() is None or supervisor.runs_image or not member.require_stored().is_direct:
            raise Problem("secure-needs-systemd", code=REFUSED, **facts)
        if member.installer.reverts_settings:
            raise Problem("secure-installer", code=REFUSED, installer=member.installer.value, **facts)
        version, shares_port = versions[member.name], "listen-client-urls" in wanted.to_serve(flags, "")
        if series_of(version) < _FIRST_SERIES or (shares_port and numbers(version) < _FIRST_WITH_SHARED_PORT):
            problem = Problem("secure-old-release", code=REFUSED, version=version, **facts)
            raise problem.suggest(balsadm("upgrade", "--check", "--to", "3.5"))
        if (names := member.unapplied_settings()) and member.name not in ready.edited:
            problem = Problem("secure-unapplied", code=REFUSED, names=", ".join(names), **facts)
            raise problem.suggest(balsadm("settings"), balsadm("restart", member.name))
        names = [name for name in _UNSUPPORTED if flags.get(name, "false") != "false"]
        urls = (*wanted.client_urls(flags), *wanted.peer_urls(flags))
        names += [url for url in urls if not url.startswith(("http://", "https://"))]
        if flags.get("peer-cert-file") and not flags.get("peer-trusted-ca-file"):
            names.append("peer-cert-file")
        if names:
            raise Problem("secure-setting", code=REFUSED, names=", ".join(names), **facts)
    if len({member.host.ssh for member in members}) < len(members):
        raise Problem("secure-shared-host", code=REFUSED)
    return versions


def _peer_names(inventory: Inventory, members: Sequence[Installation], versions: Sequence[str]) -> str:
    """The value of peer-cert-allowed-cn. It is empty if the peers use TLS already, or no list can name them all."""
    names = certificates.peer_common_names(inventory, members)
    is_moving = any(wanted.for_peers(_running_flags(member), member.host.peer_urls) for member in members)
    can_list = all(names) and (len(names) == 1 or all(map(takes_list, versions))) and "," not in "".join(names)
    return ",".join(names) if is_moving and can_list else ""


def _with_certificates(plan: SecurePlan, inventory: Inventory, connection: Connection, choice: CaChoice) -> SecurePlan:
    """Add the certificates that the new settings name, with the CA that signs them."""
    lacking = {
        side: [member for member in inventory.members if wanted.lacks_certificate(_running_flags(member), side)]
        for side in (wanted.CLIENTS, wanted.PEERS)
    }
    members = [member for member in inventory.members if any(member in group for group in lacking.values())]
    needed = on_all(members, lambda member: _certificate_of(member, inventory.members))
    cas = [ca for side in lacking if lacking[side] and (ca := certificates.established_ca(inventory, side))]
    if len(set(cas)) > 1:
        raise Problem("secure-several-cas", code=REFUSED)
    if choice.recorded_pem and choice.certificate is None:
        cas = cas or list(pem.parse(choice.recorded_pem))
    plan = replace(plan, named_ca_pem=choice.recorded_pem)
    if cas:
        needed = [item for item in needed if not certificates.has_files(item, cas[0])]
    if not needed:
        return plan

    for host in (item.host for item in needed):
        KeyFile(host.ssh, wanted.KEY_FILE).public_key()  # reports a missing openssl
        require_same_clock(machine_of(host))
    directory = connection.pki_directory if lacking[wanted.CLIENTS] and not connection.cert else ""
    nearest = min((item.host for item in needed), key=lambda host: host.ssh)
    home = (
        KeyFile("", f"{directory}/ca-key.pem") if directory else KeyFile(nearest.ssh, f"{wanted.DIRECTORY}/ca-key.pem")
    )
    authority = certificates.choose_authority(inventory, next(iter(cas), None), choice, home)
    on_all(needed, lambda item: certificates.require_unused(item, authority))
    creates_ca = not authority.certificate_pem
    if choice.certificate is not None:
        plan = replace(plan, named_ca_pem=authority.certificate_pem)
    return replace(
        plan, authority=authority, creates_ca=creates_ca, certificates=tuple(needed), own_directory=directory
    )


def _certificate_of(member: Installation, members: Sequence[Installation]) -> MemberCertificate:
    """A member's certificate names each address at which it is reached, and those from which it dials its peers."""
    host, flags = member.host, _running_flags(member)
    urls = (*host.peer_urls, *wanted.client_urls(flags, "advertise-client-urls"), *wanted.client_urls(flags))
    others = [url for other in members if other is not member for url in other.host.peer_urls]
    names = [*map(host_of, urls), *source_addresses(machine_of(host), others)]
    if not set(_ANY_ADDRESS).isdisjoint(names):
        names += assigned_addresses(machine_of(host))
    names.append(host_name(machine_of(host)))
    return MemberCertificate(host=host, names=tuple(name for name in dict.fromkeys(names) if name not in _ANY_ADDRESS))


def _ca_file_of(inventory: Inventory, member: Installation) -> str:
    """The file on a member's host with the CA of its server certificate, which then also signs those of clients."""
    own = [file for file in inventory.files if member.name in file.members and file.certificates]
    leaves = [file for file in own if Role.SERVER in file.roles]
    for file in (file for file in own if Role.CA in file.roles):
        if leaves and inventory.issuer_of(leaves[0]) in file.certificates:
            return file.path
    raise Problem("secure-no-client-ca", code=REFUSED, member=member.name)
