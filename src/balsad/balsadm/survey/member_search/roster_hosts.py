"""Reads the members' files on a host, to learn the member list of a cluster that does not serve.

`roster_search.py` calls `read_host` for each lead: a name or an address at which a member may be. If no list is found,
`roster.py` calls `salvage_member_list`. Each function returns what it has read, and changes neither host nor evidence.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history.salvage import salvage
from balsad.balsadm.hosts.data_origin import read_origin
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.evidence import PermissionMissing
from balsad.balsadm.hosts.inspection import find_any_data, inspect_installation
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import FilesInUse, HostUnreachable
from balsad.balsadm.survey.member_files.positions import read_positions, stored_members
from balsad.balsadm.survey.member_search.roster_evidence import FoundData, RosterEvidence, only_named
from balsad.server.offline.db_file import open_view
from balsad.server.offline.errors import OpsError


@dataclass(frozen=True, slots=True)
class ReadHost:
    """The data directories to which a lead points; none if the host has none."""

    data: Sequence[FoundData] = ()
    installed_names: Mapping[str, str] = field(default_factory=dict)
    """By member ID: the name of the data's owner, which the member lists may lack."""


@dataclass(frozen=True, slots=True)
class RunningPod:
    """A member whose files cannot be read while it runs."""

    host: MemberHost


def read_host(session: ClusterSession, evidence: RosterEvidence, lead: KnownMember) -> ReadHost | RunningPod | Problem:
    """Read the data directories to which a lead points, or return why that has failed. It can run in a thread."""
    settings = session.connection.host_settings(lead.name)
    installation = inspect_installation(replace(lead, name=lead.name or lead.id), settings)
    if isinstance(installation.problem, HostUnreachable):
        return installation.problem
    # Without a confirmed data directory, take any whose name or port fits. It may be another cluster's.
    is_exact = bool(installation.host.data_dir) or installation.installer.owns_files
    try:
        hosts = [installation.host_with_data()] if is_exact else find_any_data(lead.name, lead.peer_urls, settings)
        positions = read_positions(hosts)
    except FilesInUse:
        return RunningPod(installation.host)
    except Problem as problem:
        return problem
    if isinstance(installation.problem, PermissionMissing) and not hosts:
        return installation.problem  # the data may be in the place that could not be read

    data = [FoundData(lead, host, position, is_exact) for host, position in zip(hosts, positions, strict=True)]
    if is_exact:  # then there is exactly one directory
        name = _installed_name(evidence, lead, installation)
        if name and data[0].position.member_id:
            return ReadHost(data, {data[0].member_id: name})
    return ReadHost(data)


def _installed_name(evidence: RosterEvidence, lead: KnownMember, installation: Installation) -> str | None:
    """Return a member's name from the cluster file, or else from its settings."""
    name = lead.name
    if name not in evidence.host_names and installation.server is not None:
        name = installation.server.name
    name = supervisor_of(installation.host).resolve_name(name)
    return None if name in evidence.endpoints else name  # the lead for an endpoint has only its URL as a name


def read_rebuild_revision(host: MemberHost) -> int | Unknown | None:
    """Return the revision at which balsadm has rebuilt this data; None if the directory records no rebuild."""
    try:
        origin = read_origin(host)
    except Problem as problem:
        return Unknown(problem.id)
    if origin is None or origin.has_unreadable_record:
        return Unknown("unreadable record")
    return None if origin.record is None else origin.record.rebuilt_at


def salvage_member_list(directories: Sequence[FoundData]) -> Membership:
    """As the last resort, take the members from a damaged data directory."""
    for data in directories:
        if data.position.members:  # only its log is damaged
            return Membership(members=only_named(data.position.members))
    for data in directories:
        has_files = bool(data.position.fingerprint)
        if has_files and (members := _salvage_members(data.host)):
            return Membership(members=members, source=data.host.name)
    return Membership()


def _salvage_members(host: MemberHost) -> tuple[KnownMember, ...]:
    """Copy a data directory here, and return the members in what can be saved of it."""
    with scratch_dir(os.environ, "restores") as directory:
        copy, db_path = os.path.join(directory, "copy"), os.path.join(directory, "db")
        try:
            HostWork(host, "").fetch_data_dir(copy)
            salvage(copy, os.path.join(directory, "work"), db_path)
            with open_view(db_path) as view:
                return only_named(stored_members(view).members)
        except (Problem, OpsError):
            return ()
