"""Installs a member, modelled on an existing member. Nothing is started.

    program        the host's own if it has the model's version, else a copy of the model's
    certificates   new keys and certificates like the model's, and its CA files
    settings       copies of the model's unit, drop-ins, environment files and config file, with the new name and URLs

The settings files may hold secrets, so the plan has only the changed values, and the files are read when they are
copied. All functions raise Problem.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base import pem
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.urls import host_of, is_host_specific, split_urls
from balsad.balsadm.hosts.detection import supervisor_of, survey_host
from balsad.balsadm.hosts.directories import create_directories, locate, nonempty_directories
from balsad.balsadm.hosts.files import existing_files, exists, file_access, put_file, read_file, set_owner
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.hosts.network import host_name
from balsad.balsadm.hosts.supervisors.interface import ServiceInstaller
from balsad.balsadm.hosts.transport.machine import Machine, machine_of, on_all
from balsad.balsadm.operations.certs.inventory import Inventory, Role
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.balsadm.operations.engine.steps import Step
from balsad.balsadm.operations.membership import addresses, certificates, program
from balsad.balsadm.operations.membership.certificates import CertificateOrder, NewUrls
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_files.positions import read_positions

_BOOTSTRAP_ONLY: Final = ("force-new-cluster", "discovery", "discovery-srv", "discovery-token", "discovery-endpoints")
"""The settings that found a cluster. The copy of the model's settings omits them."""
_OWN_FILES: Final = ("cert-file", "key-file", "peer-cert-file", "peer-key-file")
_OWN_PATHS: Final = (*_OWN_FILES, "peer-client-cert-file", "peer-client-key-file", "data-dir", "wal-dir")
"""The settings whose paths may contain the model's name, which is replaced by the new member's."""


@dataclass(frozen=True, slots=True, kw_only=True)
class InstallPlan:
    host: MemberHost
    model: MemberHost
    """The existing member whose program, settings and certificates are copied."""
    settings: Mapping[str, str | None]
    """The settings that differ from the model's. None removes a setting."""
    copies_program: bool = False
    ca_files: Mapping[str, str]
    """PEM by path."""
    orders: tuple[CertificateOrder, ...] = ()
    replaced: tuple[str, ...] = ()
    """The files that the host already has, and that will be overwritten."""
    has_failed_start: bool = False
    """Whether the host's unit has been started, and has never served. It may be restarting in a loop."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NewMember:
    name: str
    ssh: str
    peer_urls: tuple[str, ...]
    cluster: Mapping[str, Sequence[str]]
    """The peer URLs of all members by name, including this one."""
    program_dir: str = ""
    """Empty for the model's."""

    @property
    def machine(self) -> Machine:
        return Machine(self.ssh, self.name)


def can_be_model(member: Installation) -> bool:
    """Whether the member's settings are known, and its supervisor can set up another member like it."""
    server = member.server
    if member.problem is not None or member.stored is None or server is None or not server.peer_urls:
        return False
    supervisor = supervisor_of(member.host)
    return supervisor.installer() is not None and supervisor.runs_on_host(server)


def installer_of(host: MemberHost) -> ServiceInstaller:
    installer = supervisor_of(host).installer()
    assert installer is not None
    return installer


def require_unshared(host: MemberHost, paths: Sequence[str]) -> None:
    """Refuse to write files that another service of the host reads."""
    for path in paths:
        if readers := installer_of(host).other_readers(path):
            raise Problem("file-shared", code=REFUSED, host=host.place, path=path, services=", ".join(readers))


def plan_installation(
    new: NewMember, model: MemberHost, inventory: Inventory, ca_keys: Sequence[KeyFile], journal: Journal
) -> InstallPlan:
    """Check the new host, and plan what it gets from `model`. Changes nothing on any host.

    If the plan `has_failed_start`, the operation must stop that unit and move its files.
    """
    if model.name in inventory.failures:
        raise inventory.failures[model.name]
    settings, machine = _model_settings(model), new.machine
    values, names = settings.values, _Names(model, new)
    changes: dict[str, str | None] = {name: None for name in _BOOTSTRAP_ONLY if name in values}
    changes |= addresses.readdressed(values, new.peer_urls, machine, is_new_host=True)
    changes |= {name: names.path(values[name]) for name in _OWN_PATHS if name in values}
    changes |= {
        "name": new.name,
        "data-dir": names.path(model.data_dir),
        "initial-cluster": addresses.initial_cluster(new.cluster),
        "initial-cluster-state": "existing",
    }
    host = MemberHost(
        name=new.name,
        peer_urls=new.peer_urls,
        client_urls=tuple(split_urls({**values, **changes}.get(addresses.CLIENT_URLS) or "")),
        ssh=new.ssh,
        data_dir=names.path(model.data_dir),
        wal_dir=names.path(model.wal_dir),
        service=model.service,
        user=model.user,
        is_certain=True,
        program_dir=new.program_dir or model.program_dir,
        uses_sudo=model.uses_sudo,
        quota_bytes=model.quota_bytes,
    )
    failed = _find_failed_start(host)
    require_vacant(host, ignored=failed)
    own_urls = [url for server in failed for url in addresses.listen_urls(server.flags)]
    addresses.require_free(machine, addresses.listen_urls({**values, **changes}), own_urls)
    installation = InstallPlan(
        host=host,
        model=model,
        settings=changes,
        has_failed_start=bool(failed),
        copies_program=_plan_program(settings, model, host, journal),
        ca_files=_plan_ca_files(inventory, model, machine),
        orders=tuple(_plan_certificates(inventory, model, host, new, names, values, ca_keys)),
    )
    _require_other_files(settings, installation)
    files = _edited_files(settings, installation, journal.stamp)
    copies = {installer_of(host).target_path(settings, path): text for path, text in files.items()}
    require_unshared(host, [path for path, text in copies.items() if read_file(machine, path) not in (None, text)])
    paths = [*copies, *(order.path for order in installation.orders)]
    return replace(installation, replaced=tuple(existing_files(machine, paths)))


def report_replaced(output: Reporter, host: MemberHost, paths: Sequence[str]) -> None:
    """Warn about these files before the plan is confirmed."""
    for path in paths:
        output.find("file-replaced", about=host.name, host=host.place, path=path)


def report_installation(output: Reporter, installation: InstallPlan) -> None:
    """Warn about replaced files, and about a host without an address in the model's client network."""
    host, model = installation.host, installation.model
    report_replaced(output, host, installation.replaced)
    if installation.has_failed_start:
        output.find("failed-start-replaced", severity="info", about=host.name, host=host.place)
    if _has_client_network(model) and not _has_client_network(host):
        urls = {"urls": ", ".join(host.client_urls), "model_urls": ", ".join(model.client_urls)}
        output.find("client-network-unknown", about=host.name, model=model.name, **urls)


def _has_client_network(host: MemberHost) -> bool:
    """Whether the member serves clients at an address that its peer URLs do not have."""
    return bool(addresses.other_hosts(machine_of(host), host.client_urls, host.peer_urls))


class _Names:
    """Replaces the model's member name and host name with the new member's."""

    def __init__(self, model: MemberHost, new: NewMember) -> None:
        old_hostname, hostname = (host_name(machine) for machine in (machine_of(model), new.machine))
        self._new = {old_hostname: hostname, model.name: new.name}
        self._new |= {host_of(url): host_of(new.peer_urls[0]) for url in model.peer_urls}

    def name(self, name: str) -> str:
        return self._new.get(name, name)

    def path(self, path: str) -> str:
        """Only the last part changes, as in kubespray's `member-HOST.pem`."""
        directory, base = os.path.split(path)
        alternatives = "|".join(map(re.escape, sorted(self._new, key=len, reverse=True)))
        whole_name = rf"(?<![^\W_])({alternatives})(?![^\W_])"  # with no letter or digit beside it
        return os.path.join(directory, re.sub(whole_name, lambda match: self._new[match[1]], base))


class HostOccupied(Problem):
    """A running server or its data is in the way of a new member. `server` is None for data of unknown origin."""

    def __init__(self, id: str, host: MemberHost, server: EtcdServer | None, **facts: object) -> None:
        super().__init__(id, code=REFUSED, host=host.place, **facts)
        self.host = host
        self.server = server


def _find_failed_start(host: MemberHost) -> list[EtcdServer]:
    """Return the unit that the new member replaces, and its process, if their files show that it has never served."""
    servers = [server for server in survey_host(host).servers if installer_of(host).is_service_of(server)]
    places = [replace(host, data_dir=server.data_dir, wal_dir=server.wal_dir) for server in servers if server.data_dir]
    is_failed = len(places) == len(servers) and all(position.has_never_served for position in read_positions(places))
    return servers if is_failed else []


def require_vacant(host: MemberHost, ignored: Sequence[EtcdServer] = ()) -> None:
    """Refuse a host without systemd, and one where the new member would displace another server or its data.

    `ignored` is the result of `_find_failed_start`. That unit and its files are no obstacle.
    """
    machine, survey = machine_of(host), survey_host(host)
    installer = installer_of(host)
    installer.require_usable(survey)
    ports = {urlsplit(url).port for url in (*host.peer_urls, *host.client_urls)}
    ignored_places = [(server.data_dir.rstrip("/"), server.wal_dir) for server in ignored]
    is_blank = (host.data_dir, host.wal_dir) in ignored_places or read_positions([host])[0].is_leftover
    must_be_empty = [] if is_blank else [f"{host.data_dir}/member", *filter(None, [host.wal_dir])]
    for server in survey.servers:
        if ignored and installer.is_service_of(server):
            continue
        is_replaced = installer.is_service_of(server) or server.data_dir.rstrip("/") == host.data_dir
        has_port = any(urlsplit(url).port in ports for url in (*server.peer_urls, *server.endpoints))
        if server.pid and (is_replaced or has_port):
            raise HostOccupied("host-has-server", host, server, name=server.name, source=server.source)
        if is_replaced and server.data_dir:
            must_be_empty.append(f"{server.data_dir}/member")
    if occupied := nonempty_directories(machine, must_be_empty):
        owner = next((server for server in survey.servers if server.data_dir.rstrip("/") == host.data_dir), None)
        raise HostOccupied("host-has-data", host, owner, path=occupied[0])


def require_separate(hosts: Sequence[MemberHost]) -> None:
    """Refuse two members with one data directory, as when two addresses belong to the same machine."""
    locations = on_all(hosts, lambda host: locate(machine_of(host), host.data_dir))
    seen: dict[tuple[str, str], MemberHost] = {}
    for host, location in zip(hosts, locations, strict=True):
        first = seen.setdefault((location or host.ssh, host.data_dir), host)
        if first is not host:
            facts = {"member": host.name, "host": host.place, "other": first.name, "other_host": first.place}
            raise Problem("data-dir-shared", code=REFUSED, path=host.data_dir, **facts)


def _model_settings(model: MemberHost) -> MemberSettings:
    """The model's settings, to be edited in place: their copies belong to no package and no other service."""
    return replace(reinspect(model).require_stored(), is_packaged=lambda path: False, other_readers=lambda path: ())


def _plan_program(settings: MemberSettings, model: MemberHost, host: MemberHost, journal: Journal) -> bool:
    """Whether the model's program must be copied."""
    release = supervisor_of(model).release_of(settings.program)
    if release is not None and release == supervisor_of(host).release_of(settings.program):
        return False
    target = machine_of(host)
    if release is None and settings.is_direct and existing_files(target, [settings.program]):
        return False  # an interpreter, as in `python -m balsad`
    program.require_same_architecture(machine_of(model), target)
    if release is None or not program.pack_from_host(machine_of(model), settings.program, journal):
        facts = {"host": target.place, "model": model.name, "program": settings.program}
        raise Problem("program-not-copyable", code=REFUSED, **facts)
    program.require_installable(host, journal.path(program.ARCHIVE))
    return True


def _plan_ca_files(inventory: Inventory, model: MemberHost, target: Machine) -> dict[str, str]:
    """The model's CA files that the host lacks. An existing one may be used by other programs, and is not replaced."""
    files = {}
    for file in inventory.files:
        if any(use.member == model.name and use.role is Role.CA for use in file.uses):
            if not file.certificates:
                raise Problem("cert-file-unreadable", code=REFUSED, file=str(file), reason=file.error)
            existing = certificates.existing_chain(target, file.path)
            if not existing:
                files[file.path] = pem.encode(file.certificates)
            elif not set(file.certificates) <= set(existing):
                raise Problem("other-ca-file", code=REFUSED, host=target.place, path=file.path, model=model.name)
    return files


def _plan_certificates(
    inventory: Inventory,
    model: MemberHost,
    host: MemberHost,
    new: NewMember,
    names: _Names,
    values: Mapping[str, str],
    ca_keys: Sequence[KeyFile],
) -> Iterator[CertificateOrder]:
    """Order a certificate like each of the model's, with the new member's names, unless the host has a usable one."""
    peers = [url for name, urls in new.cluster.items() if name != new.name for url in urls]
    # A certificate that all members share has all their addresses.
    foreign_addresses = {host_of(url) for url in (*peers, *model.client_urls) if is_host_specific(url)}
    foreign_addresses |= set(addresses.source_addresses(machine_of(model), new.peer_urls))
    # Names that the members require of a certificate must stay as they are.
    pinned = {name for key, value in values.items() if "-cert-allowed-" in key for name in value.split(",")}
    for file in inventory.files:
        if not certificates.is_transferable(file, model.name):
            continue
        if not file.certificates:
            raise Problem("cert-file-unreadable", code=REFUSED, file=str(file), reason=file.error)
        leaf, path, key = file.certificates[0], names.path(file.path), KeyFile(host.ssh, names.path(file.key_path))
        needed = certificates.required_names(leaf, file.roles, NewUrls(peer=host.peer_urls, client=host.client_urls))
        if certificates.is_usable(inventory, file, key, path, needed):
            continue
        key.public_key()  # reports a missing openssl
        # The model's own names are replaced by the new member's. The other members' addresses are dropped.
        renamed = {name: names.name(name) for name in (*pem.names(leaf), pem.common_name(leaf)) if name not in pinned}
        of_model = {name for name, new_name in renamed.items() if new_name != name}
        removed = [
            name for name in pem.names(leaf) if name in of_model or (name in renamed and name in foreign_addresses)
        ]
        added = [*needed, *(renamed[name] for name in removed if name in of_model)]
        if needed and Role.PEER_CLIENT in file.roles:
            added += addresses.source_addresses(machine_of(host), peers)
        yield CertificateOrder(
            ssh=host.ssh,
            path=path,
            key_path=key.path,
            template=pem.encode(file.certificates),
            issuer=certificates.require_issuer(inventory, file, f"{host.place}:{path}", needed, ca_keys),
            add_names=tuple(dict.fromkeys(added)),
            remove_names=tuple(removed),
            common_name=renamed.get(pem.common_name(leaf), ""),
            owner=host.user,
        )


def _require_other_files(settings: MemberSettings, installation: InstallPlan) -> None:
    """Refuse if the host lacks a file that the settings name and balsadm does not create, such as a JWT key."""
    values = {name: value for name, value in {**settings.values, **installation.settings}.items() if value}
    paths = [value for name, value in values.items() if name.endswith("-file")]
    paths += re.findall(r"(?:pub|priv)-key=([^,]+)", values.get("auth-token", ""))
    created = {
        *installation.ca_files,
        *(path for order in installation.orders for path in (order.path, order.key_path)),
    }
    host = installation.host
    for path in dict.fromkeys(map(settings.host_path, paths)):
        if path not in created and not exists(machine_of(host), path):
            raise Problem("host-lacks-file", code=REFUSED, host=host.place, path=path, model=installation.model.name)


def _edited_files(settings: MemberSettings, installation: InstallPlan, stamp: str) -> dict[str, str]:
    """The text of the new member's settings files, by their paths on the model's host."""
    files = dict(settings.files)
    path = program.installed_path(installation.host, stamp) if installation.copies_program else ""
    for change in settings.edit(installation.settings, program=path):
        files[change.path] = change.patched(files.get(change.path, ""))
    return files


def install(installation: InstallPlan, journal: Journal) -> None:
    """Put the program, certificates and settings on the host, and check that the settings apply. It is repeatable."""
    host, stamp = installation.host, journal.stamp
    if installation.copies_program:
        program.install_program(host, journal)
    create_directories(host)
    for path, text in installation.ca_files.items():
        put_file(machine_of(host), path, text, stamp)
    for order in installation.orders:
        certificates.issue(order, stamp)
    settings = _model_settings(installation.model)
    for path, text in _edited_files(settings, installation, stamp).items():
        _copy_settings_file(installation, settings, path, text, stamp)
    supervisor_of(host).enable()
    expected = {
        name: value for name, value in {**settings.values, **installation.settings}.items() if value is not None
    }
    actual = reinspect(host).require_stored().values
    if differing := sorted(name for name in {*expected, *actual} if expected.get(name) != actual.get(name)):
        raise Problem("settings-overridden", host=host.place, service=host.service, names=", ".join(differing))


def _copy_settings_file(installation: InstallPlan, settings: MemberSettings, path: str, text: str, stamp: str) -> None:
    """Write one settings file with the model's mode. It belongs to the member's user or group if the model's is not
    root's.
    """
    host, installer = installation.host, installer_of(installation.host)
    # The edit may have added a file that the model lacks.
    mode, user, group = file_access(machine_of(installation.model), path) if path in settings.files else (0o644, 0, 0)
    installer.prepare_copy(settings, path, text)
    path = installer.target_path(settings, path)
    put_file(machine_of(host), path, text, stamp, mode=mode)
    if host.user and (user or group):
        set_owner(machine_of(host), path, host.user if user else "0", group_of=host.user)


def installation_step(installation: InstallPlan, journal: Journal) -> Step:
    host = installation.host
    paths = [
        *([program.installed_path(host, journal.stamp)] if installation.copies_program else []),
        *installation.ca_files,
    ]
    paths += [path for order in installation.orders for path in (order.key_path, order.path)]
    places = {"member": host.name, "host": host.place, "model": installation.model.name}
    places["files"] = ", ".join([*paths, host.service, host.data_dir])
    return Step(f"member-install:{host.name}", lambda: install(installation, journal), places)
