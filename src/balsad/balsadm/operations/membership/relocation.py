"""Prepares the hosts that `--members` names for a recreated cluster. All is checked before a member is stopped.

    a host without any settings   gets an installation, modelled on a member that has one
    settings with other URLs      are edited once the members have stopped
    certificates for other names  are reissued with the same key
    settings that balsadm cannot edit
                                  are refused if they have other URLs; where that is unknown, the member is checked
                                  once it runs

All functions raise Problem.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.urls import host_of, split_urls
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.detection import configured_host, supervisor_of
from balsad.balsadm.hosts.evidence import NotInstalled
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.installed_program import check_installed_program
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.rejoining import UNFORCED, forces_new_cluster
from balsad.balsadm.hosts.transport.interface import HostFailed, HostUnreachable
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.operations.certs.defects import require_startable
from balsad.balsadm.operations.certs.inventory import take_inventory
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.balsadm.operations.engine.intent import MemberChange
from balsad.balsadm.operations.engine.rolling import report_diffs
from balsad.balsadm.operations.engine.steps import Step
from balsad.balsadm.operations.membership import addresses
from balsad.balsadm.operations.membership.certificates import (
    CertificateOrder,
    NewUrls,
    order_for_addresses,
    reissue_steps,
)
from balsad.balsadm.operations.membership.installation import (
    InstallPlan,
    NewMember,
    can_be_model,
    installation_step,
    plan_installation,
    report_installation,
    require_separate,
)
from balsad.balsadm.output.reporter import Reporter


@dataclass(frozen=True, slots=True, kw_only=True)
class Relocation:
    """The planned changes of the hosts. It is a part of a rebuild's plan."""

    installations: tuple[InstallPlan, ...] = ()
    """For the hosts without any settings."""
    orders: tuple[CertificateOrder, ...] = ()
    """The certificates that are reissued for new addresses."""
    changes: tuple[MemberChange, ...] = ()
    """The edits of settings that have another name or other URLs."""
    former: tuple[KnownMember, ...] = ()
    """The members with the client URLs that they had, so that the cluster file's endpoints can follow."""
    unedited: tuple[str, ...] = ()
    """The members whose settings balsadm does not write. They are checked once they run."""
    unforced: tuple[MemberChange, ...] = ()
    """The edits that only remove force-new-cluster."""

    def steps_before_stop(self, journal: Journal) -> list[Step]:
        installs = [installation_step(installation, journal) for installation in self.installations]
        return [*installs, *reissue_steps(self.orders, journal.stamp)]

    def steps_after_stop(self, stamp: str) -> list[Step]:
        """The steps that edit settings. They follow the stop, because kubelet restarts a pod whose manifest changes."""

        def edit(changes: Sequence[MemberChange]) -> None:
            on_all(changes, lambda change: supervisor_of(change.host).change_files(change.files, stamp))

        return [
            Step(step_id, partial(edit, changes), {"members": ", ".join(change.host.name for change in changes)})
            for step_id, changes in (("relocate-settings", self.changes), ("unset-force", self.unforced))
            if changes
        ]

    def misconfigured(self, hosts: Sequence[MemberHost]) -> list[Finding]:
        """The running members that do not listen at their peer URL.

        Such a member seems healthy, because it connects to the others itself, but fails at its next restart once the
        old address is gone.
        """
        unedited = [host for host in hosts if host.name in self.unedited]
        results = on_all(unedited, lambda host: _check_running(host, hosts))
        return [finding for finding in results if finding is not None]


def _check_running(host: MemberHost, hosts: Sequence[MemberHost]) -> Finding | None:
    """Return a finding if a running member has other peer URLs than planned, or if no host can connect to it."""
    url = host.peer_urls[0]
    finding = Finding(id="address-not-applied", severity="error", about=host.name, remedy="", facts={"url": url})
    try:
        process = reinspect(host).running
        if process is not None and process.peer_urls and set(process.peer_urls) != set(host.peer_urls):
            return finding
        # The names of containers may be known only inside their network.
        if not url.startswith("http") or (process is not None and not supervisor_of(host).runs_on_host(process)):
            return None
        # Behind address translation, a host may not reach itself at its public address.
        return None if any(machine_of(other).can_connect(url) for other in hosts) else finding
    except (HostUnreachable, HostFailed) as problem:
        return replace(finding, id="address-unconfirmed", facts={"url": url, "reason": problem.facts["reason"]})


def plan_relocation(
    session: ClusterSession,
    output: Reporter,
    journal: Journal,
    ca_keys: Sequence[KeyFile],
    members: Sequence[KnownMember],
    wanted: Sequence[str],
    find_host: Callable[[KnownMember], MemberHost],
) -> tuple[list[MemberHost], Relocation]:
    """The hosts of `members`, and what those named in `wanted` need to serve at their peer URLs. Changes nothing.

    `wanted` are the members of the new cluster. The other members are only stopped.
    """
    inspected = on_all(members, lambda member: _inspect(session, member, find_host))
    installed = [member for member in inspected if member.server is not None]
    cluster = {member.name: member.peer_urls for member in members if member.name in wanted}
    model = next(filter(can_be_model, installed), None)
    for member in inspected:
        if member.problem is not None and (model is None or member.name not in wanted):
            raise member.problem
    inventory = take_inventory(installed, session.connection)
    hosts, new_urls, installations, changes = [], {}, [], []
    for member in inspected:
        host = member.host
        # Here, `problem` means that the host has no server, so it gets an installation.
        if model is not None and member.name in wanted and member.problem:
            program_dir = session.connection.host_settings(host.name).get("program-dir", "")
            new = NewMember(
                name=host.name, ssh=host.ssh, peer_urls=host.peer_urls, cluster=cluster, program_dir=program_dir
            )
            installations.append(plan_installation(new, _as_configured(model), inventory, ca_keys, journal))
            host = installations[-1].host
        elif member.name in wanted:
            change, new_urls[member.name] = _plan_settings(output, member, cluster)
            changes += [change] if change.files else []
        hosts.append(host)
    require_separate([host for host in hosts if host.name in wanted])
    require_startable(inventory, new_urls)
    if changes or installations:
        for host in (host for host in hosts if host.name in new_urls):
            check_installed_program(output, host)
    for name in inventory.failures.keys() & new_urls.keys():
        output.find("address-unchecked", about=name, url=cluster[name][0])
    orders = order_for_addresses(inventory, new_urls, [url for own in cluster.values() for url in own], ca_keys)
    for installation in installations:
        report_installation(output, installation)
    report_diffs(output, changes)
    return hosts, Relocation(
        installations=tuple(installations),
        orders=tuple(orders),
        changes=tuple(changes),
        former=_former_members(session, installed, cluster),
        unedited=tuple(name for name in new_urls if all(name != change.host.name for change in changes)),
    )


def without_force(output: Reporter, relocation: Relocation, hosts: Sequence[MemberHost]) -> Relocation:
    """Add the edits that remove a leftover force-new-cluster.

    It would split the new cluster, and `restart` cannot remove it without a quorum.
    """
    edited = {change.host.name for change in relocation.changes} | {new.host.name for new in relocation.installations}
    editable = [host for host in hosts if host.name not in edited and supervisor_of(host).starts_stored_settings]
    changes = [
        MemberChange(host=host, files=member.require_stored().edit(UNFORCED))
        for host, member in zip(editable, on_all(editable, reinspect), strict=True)
        if forces_new_cluster(member) and member.next_start is not None and member.next_start.settings is not None
    ]
    report_diffs(output, changes)
    return replace(relocation, unforced=tuple(changes))


def _as_configured(member: Installation) -> MemberHost:
    """Its host with the peer URLs of its settings, which may be about to change."""
    assert member.server is not None
    return replace(member.host, peer_urls=member.server.peer_urls)


def _inspect(
    session: ClusterSession, member: KnownMember, find_host: Callable[[KnownMember], MemberHost]
) -> Installation:
    """Find a member's host and the settings of its next start. `problem` is set for a host without any server."""
    settings = session.connection.host_settings(member.name)
    try:
        host = find_host(member)
    except NotInstalled as problem:
        host = configured_host(member.name, member.peer_urls, settings)
        if not supervisor_of(host).starts_stored_settings:
            raise
        return Installation(host=host, problem=problem)
    installation = reinspect(host)
    # What starts the member next counts, not the process that may still run with its old settings.
    servers = (supervisor_of(host).read_start_command(), installation.next_start, installation.running)
    server = next((server for server in servers if server is not None and server.peer_urls), None)
    return Installation(host=host, next_start=server, installer=installation.installer)


def _plan_settings(
    output: Reporter, member: Installation, cluster: Mapping[str, Sequence[str]]
) -> tuple[MemberChange, NewUrls]:
    """Plan the edits that give a member its name and peer URLs in `cluster`, and return the URLs it will have."""
    host, server = member.host, member.server
    if server is None:
        output.find("address-unchecked", about=host.name, url=host.peer_urls[0])
        return MemberChange(host=host), NewUrls(peer=host.peer_urls, client=())
    # `host` has the wanted name and peer URLs. `server` has those with which the member would start now.
    is_renamed = server.name != host.name
    if is_renamed and server.name in cluster:
        raise Problem("url-of-another", code=REFUSED, member=host.name, url=host.peer_urls[0], other=server.name)
    is_editable = supervisor_of(host).starts_stored_settings and not member.installer.owns_files
    if is_renamed and not is_editable and not server.pid:
        raise Problem("name-outdated", code=REFUSED, member=host.name, source=server.source, old=server.name)
    has_peer_urls = set(server.peer_urls) == set(host.peer_urls)
    gets_new_name = is_renamed and is_editable
    if has_peer_urls and not gets_new_name:
        return MemberChange(host=host), NewUrls(peer=host.peer_urls, client=server.endpoints)
    if is_editable:
        settings = member.require_stored()
        changes = addresses.readdressed(settings.values, host.peer_urls, machine_of(host))
        if is_renamed:
            changes["name"] = host.name
            changes["data-dir"] = settings.values.get("data-dir") or host.data_dir  # the default follows the name
        if "initial-cluster" in settings.values:
            changes["initial-cluster"] = addresses.initial_cluster(cluster)
        client_urls = split_urls({**settings.values, **changes}.get(addresses.CLIENT_URLS) or "")
        if server.peer_urls[0].startswith("https:") and host.peer_urls[0].startswith("http:"):
            facts = {"url": host.peer_urls[0]}
            output.report(Finding(id="peer-tls-dropped", about=host.name, remedy="", facts=facts, is_risk=True))
        if member.installer.reverts_settings:
            output.find("installer-reverts", about=host.name, installer=member.installer.value)
        return MemberChange(host=host, files=settings.edit(changes)), NewUrls(peer=host.peer_urls, client=client_urls)
    # The member has other peer URLs, and balsadm cannot edit its settings.
    urls = {"url": host.peer_urls[0], "old": server.peer_urls[0]}
    if supervisor_of(host).is_next_start(server) and not member.installer.owns_files:
        raise Problem("address-outdated", code=REFUSED, member=host.name, source=server.source, **urls)
    # The start command or the installer may pass other flags than those of the process that runs now.
    output.find("address-not-editable", about=host.name, **urls)
    return MemberChange(host=host), NewUrls(peer=host.peer_urls, client=host.peer_urls)


def _former_members(
    session: ClusterSession, members: Sequence[Installation], cluster: Mapping[str, Sequence[str]]
) -> tuple[KnownMember, ...]:
    """Return each member with the endpoints at its old addresses, according to the settings that will change."""
    old_hosts: dict[str, set[str]] = {name: set() for name in cluster}
    for server in (member.server for member in members if member.server is not None):
        for name, url in (*server.initial_peers, *((server.name, url) for url in server.peer_urls)):
            if name in cluster:
                old_hosts[name].add(host_of(url))
    current = {host_of(url) for urls in cluster.values() for url in urls}
    endpoints = session.connection.endpoints
    return tuple(
        KnownMember(name=name, client_urls=tuple(url for url in endpoints if host_of(url) in hosts - current))
        for name, hosts in old_hosts.items()
    )
