"""Plans for `certs renew` and `certs install`. Nothing here changes a host. All functions raise Problem.

`renewals` (the cluster's own CA) or `installations` (certificates from an external CA) decides on the
`Replacement`s. `plan_replacement` turns those into files to write and members to restart. A *leaf* is a certificate
with a key, and a *bundle* is a CA file. To *extend* a CA is to sign it again with the same key and a later expiry.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from balsad.balsadm.base import pem
from balsad.balsadm.base.files import make_directory, persist
from balsad.balsadm.base.liveness import Liveness
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem, os_errors_as
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.verdict import quorum_of
from balsad.balsadm.hosts import pki
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.evidence import PermissionMissing
from balsad.balsadm.hosts.host_script import file_stem
from balsad.balsadm.hosts.installed_program import check_installed_program
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.process_watch import ProcessWatch
from balsad.balsadm.hosts.transport.interface import HostFailed
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.operations.certs.defects import (
    bundle_defects,
    ca_file_defects,
    leaf_defects,
    missing_names,
    missing_usages,
    require_replaceable,
    require_startable,
)
from balsad.balsadm.operations.certs.handshake import connect
from balsad.balsadm.operations.certs.host_health import plan_health_check
from balsad.balsadm.operations.certs.inventory import CertificateFile, Inventory, Role, read_certificates
from balsad.balsadm.operations.certs.issuing import Issuer, find_issuer, require_same_clock, signing_request
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.balsadm.operations.certs.loaded_ca import outdated_cas, reloads_ca
from balsad.balsadm.operations.certs.renewal import Check, RenewalPlan, Replacement, Target, run_check
from balsad.balsadm.operations.engine.gate import check_ready
from balsad.balsadm.operations.engine.intent import MemberChange
from balsad.balsadm.operations.engine.rolling import announce
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.base.small_files import FILE_BYTES_MAX


@dataclass(frozen=True, slots=True, kw_only=True)
class RenewOptions:
    extends_ca: bool = False
    """Whether the CAs get a later expiry too (--ca)."""
    days: int = 0
    """The lifetime of new leaf certificates; 0 for the default of `Issuer.issue`."""
    ca_days: int = 0
    """The lifetime of extended CAs; 0 for the default of `Issuer.extend`."""
    within: timedelta | None = None
    """Renew only what expires within this time."""
    ca_keys: tuple[KeyFile, ...] = ()

    def selects(self, certificate: x509.Certificate) -> bool:
        return self.within is None or pem.expiry(certificate) - datetime.now(UTC) < self.within


def require_editable(inventory: Inventory, task: Task) -> None:
    """Refuse clusters whose installer manages the certificates, and those without any."""
    for member in inventory.members:
        member.refuse_owned(task)
    if not any(file.members for file in inventory.files):
        raise next(iter(inventory.failures.values()), Problem("no-certificates", code=REFUSED))
    for file in inventory.files:
        if not file.certificates:
            raise Problem("cert-file-unreadable", code=REFUSED, file=str(file), reason=file.error)


def renewals(inventory: Inventory, options: RenewOptions) -> list[Replacement]:
    """What the cluster's own CA must sign. A certificate that several hosts share is signed once."""
    issuers: dict[x509.Certificate, Issuer] = {}
    replacements: dict[x509.Certificate, Replacement] = {}

    def issuer(ca: x509.Certificate, *keys: KeyFile) -> Issuer:
        if ca not in issuers:
            issuers[ca] = find_issuer(inventory, ca, (*keys, *options.ca_keys))
        return issuers[ca]

    for file in inventory.leaves:
        leaf, ca = file.certificates[0], inventory.issuer_of(file)
        if ca is None:
            raise Problem("cert-issuer-unknown", code=REFUSED, file=str(file), issuer=leaf.issuer.rfc4514_string())
        cas = inventory.cas_above(file)
        if options.extends_ca:
            replacements |= _extensions(inventory, cas, options, issuer)
        elif expired := [above for above in cas if pem.expiry(above) < datetime.now(UTC)]:
            raise Problem("renew-ca-first", code=REFUSED, subject=expired[0].subject.rfc4514_string())
        if options.selects(leaf):
            own_key = _matching_key(file)
            signer = issuer(ca, own_key) if ca == leaf else issuer(ca)
            is_ca = _is_own_ca(inventory, leaf)
            if is_ca and not options.extends_ca:
                raise Problem("cert-is-ca", code=REFUSED, file=str(file))
            replacements[leaf] = Replacement(old=pem.encode([leaf]), issuer=signer, days=options.days, is_ca=is_ca)
    # Last, because a self-signed certificate may have been selected both as a leaf and as a CA.
    return [
        replace(item, add_names=names_to_add(inventory, old), add_usages=usages_to_add(inventory, old))
        for old, item in replacements.items()
    ]


def usages_to_add(inventory: Inventory, leaf: x509.Certificate) -> tuple[str, ...]:
    """The usages that a certificate lacks for its roles, on all hosts that share it."""
    roles = [role for file in inventory.leaves if file.certificates[0] == leaf for role in file.roles]
    return tuple(sorted(missing_usages(pem.usages(leaf), roles)))


def names_to_add(inventory: Inventory, leaf: x509.Certificate) -> tuple[str, ...]:
    """The addresses that a certificate lacks, on all hosts that share it."""
    files = [file for file in inventory.leaves if file.certificates[0] == leaf]
    return tuple(sorted({name for file in files for name in missing_names(inventory, file, leaf)}))


def _extensions(
    inventory: Inventory,
    cas: Sequence[x509.Certificate],
    options: RenewOptions,
    issuer: Callable[[x509.Certificate], Issuer],
) -> dict[x509.Certificate, Replacement]:
    """Plan a later expiry for each CA of a chain. Each is signed by the next one, and the root by itself."""
    replacements = {}
    for ca, parent in zip(cas, [*cas[1:], *cas[-1:]], strict=True):
        # Hosts may have different versions of the CA after a manual extension.
        for old in filter(options.selects, _versions(inventory, ca)):
            if ca == parent and not pem.is_root(ca):
                raise Problem("ca-intermediate", code=REFUSED, subject=ca.subject.rfc4514_string())
            _require_longer(old, options.ca_days)
            replacements[old] = Replacement(
                old=pem.encode([old]), issuer=issuer(parent), is_ca=True, days=options.ca_days
            )
    return replacements


def _is_own_ca(inventory: Inventory, certificate: x509.Certificate) -> bool:
    """Whether a leaf is trusted only because it is in a CA file. Whoever has that file rejects its successor."""
    is_leaf = any(certificate == file.certificates[0] for file in inventory.leaves)
    is_trusted = any(Role.CA in file.roles and certificate in file.certificates for file in inventory.files)
    return is_leaf and is_trusted and pem.is_root(certificate)


def _require_longer(ca: x509.Certificate, days: int) -> None:
    """Refuse a lifetime that would not extend the CA. 0 selects the default, and is always accepted."""
    left = (pem.expiry(ca) - datetime.now(UTC)).days
    if 0 < days <= left:
        raise Problem("ca-days-shorter", code=REFUSED, subject=ca.subject.rfc4514_string(), days=days, left=left)


def _versions(inventory: Inventory, ca: x509.Certificate) -> list[x509.Certificate]:
    """All certificates in use with the CA's subject and key."""
    known = dict.fromkeys(certificate for file in inventory.files for certificate in file.certificates)
    return [other for other in known if other.subject == ca.subject and pem.have_same_key(other, ca)]


def _matching_key(file: CertificateFile) -> KeyFile:
    """Return the key of a leaf's file, after checking that it belongs to the certificate."""
    key = KeyFile(file.ssh, file.key_path)
    if not key.matches(file.certificates[0].public_key()):
        raise Problem("key-unusable", code=REFUSED, key=str(key))
    return key


# ---- external CA


def request_paths(inventory: Inventory, directory: str, options: RenewOptions) -> dict[str, CertificateFile]:
    """The request file for each distinct leaf certificate."""
    paths: dict[str, CertificateFile] = {}
    for file in inventory.leaves:
        leaf = file.certificates[0]
        if options.selects(leaf) and all(leaf != other.certificates[0] for other in paths.values()):
            stem = file_stem(f"{next(iter(file.members), 'local')}-{Path(file.path).stem}")
            path = os.path.join(directory, f"{stem}.csr")
            paths[os.path.join(directory, f"{stem}-{len(paths)}.csr") if path in paths else path] = file
    return paths


def write_request(
    path: str, file: CertificateFile, add_names: Sequence[str] = (), add_usages: Sequence[str] = ()
) -> None:
    """Write a signing request for a leaf's existing key to a local path, with the names and usages that it lacks."""
    request = signing_request(file.certificates[0], _matching_key(file), add_names, add_usages)
    with os_errors_as("system", path=path):
        make_directory(os.path.dirname(path) or ".")
        Path(path).write_bytes(request.public_bytes(Encoding.PEM))
        persist(path)


def installations(output: Reporter, inventory: Inventory, directory: str) -> list[Replacement]:
    """Match the certificates in a directory to the cluster's by their keys, and refuse any that would not work."""
    chains, now = read_directory(directory), datetime.now(UTC)
    replacements = _later_ca_versions(inventory, chains.values())
    has_match = bool(replacements)
    accepted: set[tuple[x509.Certificate, tuple[Role, ...]]] = set()
    for file in inventory.leaves:
        old = file.certificates[0]
        fitting = [path for path, chain in chains.items() if pem.have_same_key(chain[0], old)]
        if not fitting:
            output.find("cert-not-supplied", about=str(file), path=directory)
            continue
        has_match = True
        path = max(fitting, key=lambda path: _suitability(old, chains[path][0]))
        chain = chains[path]
        if chain[0] == old:
            continue
        defects = [*leaf_defects(inventory, file, chain, now), *bundle_defects(path, chain[1:], now)]
        # A name that the old certificate lacked as well is no reason to refuse the new one.
        if defects := [defect for defect in defects if defect.severity == "error" and defect.id != "cert-missing-name"]:
            output.report(*(replace(defect, about=path, remedy="") for defect in defects))
            raise Problem("cert-unsuitable", code=REFUSED, path=path, file=str(file))
        if lost := _lost(old, chain[0]):
            raise Problem("cert-loses", code=REFUSED, path=path, file=str(file), lost=", ".join(lost))
        _require_known_extensions(path, chain)
        _matching_key(file)
        if (old, tuple(file.roles)) not in accepted:  # several hosts may share one certificate
            _require_accepted(inventory, file, chain)
            accepted.add((old, tuple(file.roles)))
        replacements[old] = Replacement(old=pem.encode([old]), new=pem.encode(chain), has_chain=True)
    if not has_match:
        raise Problem("no-matching-certificates", code=USAGE, path=directory)
    return list(replacements.values())


def _later_ca_versions(
    inventory: Inventory, chains: Iterable[Sequence[x509.Certificate]]
) -> dict[x509.Certificate, Replacement]:
    """Plan to replace each CA in the cluster's CA files of which the chains have a version that expires later."""
    replacements = {}
    bundled = {ca for file in inventory.files if not file.key_path for ca in file.certificates}
    for ca in (certificate for chain in chains for certificate in chain):
        for old in _versions(inventory, ca):
            if old in bundled and pem.expiry(ca) > pem.expiry(old):
                replacements[old] = Replacement(old=pem.encode([old]), new=pem.encode([ca]), is_ca=True)
    return replacements


def _suitability(old: x509.Certificate, new: x509.Certificate) -> tuple[bool, datetime]:
    """Rank a successor: first by whether it keeps all names and usages, then by its expiry."""
    return not _lost(old, new), pem.expiry(new)


def read_directory(directory: str) -> dict[str, tuple[x509.Certificate, ...]]:
    """Return the certificates of each PEM file in a directory, by path."""
    chains = {}
    with os_errors_as("unreadable", code=USAGE, path=directory):
        for path in sorted(Path(directory).iterdir()):
            may_be_pem = path.is_file() and path.stat().st_size <= FILE_BYTES_MAX
            text = path.read_text(errors="replace") if may_be_pem else ""
            if "-----BEGIN CERTIFICATE-----" in text:
                try:
                    chains[str(path)] = pem.parse(text)
                except ValueError as error:
                    raise Problem("cert-file-unreadable", code=USAGE, file=str(path), reason=str(error)) from error
    return chains


def _lost(old: x509.Certificate, new: x509.Certificate) -> list[str]:
    """The names and usages that the new certificate lacks. With authentication, the common name is the user."""
    lost = [name for name in pem.names(old) if name not in pem.names(new)]
    if pem.extension(old, x509.ExtendedKeyUsage) is not None:
        lost += [usage for usage in pem.usages(old) if usage not in pem.usages(new)]
    if pem.common_name(old) != pem.common_name(new):
        lost.append(f"CN={pem.common_name(old)}")
    return lost


def _require_known_extensions(path: str, chain: Sequence[x509.Certificate]) -> None:
    """Every TLS library rejects a critical extension that it does not know. Source: RFC 5280, section 4.2."""
    for item in (item for certificate in chain for item in certificate.extensions):
        if item.critical and isinstance(item.value, x509.UnrecognizedExtension):
            raise Problem("cert-critical-extension", code=REFUSED, path=path, oid=item.oid.dotted_string)


def _require_accepted(inventory: Inventory, file: CertificateFile, chain: Sequence[x509.Certificate]) -> None:
    """Refuse a certificate from another CA unless every running member has already loaded that CA."""
    old_issuer = inventory.issuer_of(file)
    if old_issuer is not None and pem.is_issued_by(chain[0], old_issuer):
        return
    listeners = {Role.PEER_CLIENT: Role.PEER, Role.CLIENT: Role.SERVER}
    uses = [use for other in inventory.files for use in other.uses if use.urls and inventory.is_running(use.member)]
    checks = {
        Check(role=role, url=use.urls[0]) for role in file.roles for use in uses if use.role is listeners.get(role)
    }
    target = _target(inventory, file, ())
    for check in sorted(checks, key=lambda check: check.url):
        if run_check(target, chain, check) is None:
            continue
        # An endpoint that does not respond at all says nothing about the CA.
        if connect(KeyFile(file.ssh, file.key_path), chain, check.url).presented is not None:
            raise Problem("ca-not-loaded", code=REFUSED, file=str(file), url=check.url)


# ---- the plan


def plan_replacement(
    output: Reporter,
    cluster: ClusterClient,
    inventory: Inventory,
    replacements: Sequence[Replacement],
    timeout_s: float,
    *,
    may_restart: bool,
) -> RenewalPlan | None:
    """Decide which files change, which members restart, and how the result is verified; None if nothing is due.

    `may_restart`: whether the restarts that an earlier renewal left out are made up for.
    """
    outdated = outdated_cas(inventory) if may_restart else {}
    if not replacements and not outdated:
        return None
    olds = {pem.parse(item.old)[0] for item in replacements}
    files = [file for file in inventory.files if olds & set(file.certificates)]
    now = datetime.now(UTC)
    _check_files(output, inventory, files, replacements)
    members = [member for member in inventory.members if member.name not in inventory.failures]
    if any(item.issuer for item in replacements):
        on_all([machine_of(member.host) for member in members], require_same_clock)
    running, crashed = _running_and_crashed(output, inventory, members)
    # `stale` members run with a CA that is replaced. They restart in turn (`roll`), or else with the crashed members
    # all at once (`together`).
    bundles = [file for file in files if Role.CA in file.roles]
    stale = _with_stale_ca(inventory, running, bundles, outdated)
    require_startable(inventory, [member.name for member in (*stale, *crashed)])
    for member in stale:
        check_installed_program(output, member.require_control(Task.RENEW_CA))
    together, roll = [member.host for member in crashed], []
    has_expired = _has_expired_ca(inventory, replacements, outdated, now)
    is_own_ca = any(_is_own_ca(inventory, old) for old in olds)
    # In both cases, a restarted member and one that is not yet restarted could not connect.
    needs_outage = has_expired or is_own_ca
    if needs_outage:
        together += [member.require_control(Task.RENEW_CA) for member in stale]
        if stale or is_own_ca:
            output.find("self-signed-outage" if is_own_ca else "restart-together")
    elif stale:
        roll = _plan_roll(output, cluster, inventory, stale, timeout_s)
    alive = [*running, *crashed]
    has_quorum = len(alive) >= quorum_of(len(inventory.members))
    awaited = alive if has_quorum else []
    return RenewalPlan(
        replacements=tuple(replacements),
        targets=tuple(_target(inventory, file, alive) for file in files),
        hosts=tuple(member.host for member in members if member.problem is None and not member.host.is_lost),
        roll=tuple(roll),
        restart_together=tuple(together),
        lacks_quorum=not has_quorum and not cluster.serving(cluster.client.endpoints),
        await_members=tuple(member.host for member in awaited),
        health_checks=tuple(filter(None, (plan_health_check(inventory, member.name) for member in awaited))),
        timeout_s=timeout_s,
        serving=() if needs_outage else _serving_endpoints(cluster, files),
        client_files=tuple(_client_ca_files(members, olds)) if bundles else (),
    )


def _running_and_crashed(
    output: Reporter, inventory: Inventory, members: Sequence[Installation]
) -> tuple[list[Installation], list[Installation]]:
    """The members that run or are being restarted, and those that balsadm must start.

    Without a quorum, systemd kills and restarts each member at its start timeout. The plan must be the same whether
    or not the member has a process at this moment. All other members stay stopped, and are reported as unverified.
    """
    running, crashed = [], []
    for member in members:
        if inventory.is_running(member.name):
            running.append(member)
        elif not _may_come_back(member):
            output.find("cert-unverified", about=member.name)
        elif ProcessWatch(member.host).poll() in (Liveness.EXITED, Liveness.UNKNOWN):
            crashed.append(member)
        else:
            running.append(member)
    return running, crashed


def _with_stale_ca(
    inventory: Inventory, running: Sequence[Installation], bundles: Sequence[CertificateFile], outdated: Container[str]
) -> list[Installation]:
    """The members that must restart to load a CA file: one of `bundles`, or one that has already been replaced."""
    readers = {name for bundle in bundles for name in bundle.members}
    return [
        member
        for member in running
        if member.name in outdated or (member.name in readers and not reloads_ca(inventory, member.name))
    ]


def _has_expired_ca(
    inventory: Inventory,
    replacements: Sequence[Replacement],
    outdated: Mapping[str, Iterable[x509.Certificate]],
    now: datetime,
) -> bool:
    """Whether a CA has expired, in a file that is replaced or in the memory of a running member."""
    in_file = any(item.is_ca and _has_expired(inventory, item, now) for item in replacements)
    return in_file or any(pem.expiry(ca) < now for cas in outdated.values() for ca in cas)


def _serving_endpoints(cluster: ClusterClient, files: Sequence[CertificateFile]) -> tuple[str, ...]:
    """Return the client URLs that serve now, among the endpoints and those at which these files are presented."""
    server_uses = [use for file in files for use in file.uses if use.role is Role.SERVER]
    served = [url for use in server_uses for url in use.urls]
    return tuple(cluster.serving([*cluster.client.endpoints, *served]))


def _check_files(
    output: Reporter, inventory: Inventory, files: Sequence[CertificateFile], replacements: Sequence[Replacement]
) -> None:
    """Refuse files that cannot be replaced, and report the CAs that expire and are not extended."""
    now, olds = datetime.now(UTC), {pem.parse(item.old)[0] for item in replacements}
    for file in inventory.files:
        if not file.key_path and file not in files:
            output.report(*ca_file_defects(inventory, file, now))
    for file in files:
        require_replaceable(file)
        if file.key_path:
            chain = [ca for ca in _next_chain(file, replacements) if ca not in olds]
            output.report(*bundle_defects(str(file), chain, now))


def _next_chain(file: CertificateFile, replacements: Sequence[Replacement]) -> Sequence[x509.Certificate]:
    """The CA certificates that will follow the leaf in its file."""
    leaf = pem.encode(file.certificates[:1])
    chains = (pem.parse(item.new) for item in replacements if item.has_chain and item.old == leaf)
    return next(chains, file.certificates)[1:]


def _has_expired(inventory: Inventory, item: Replacement, now: datetime) -> bool:
    """Whether a member's CA file has no valid version of this CA."""
    ca = pem.parse(item.old)[0]
    versions = _versions(inventory, ca)
    bundles = [file.certificates for file in inventory.files if file.members and ca in file.certificates]
    return bool(bundles) and all(pem.expiry(other) < now for bundle in bundles for other in bundle if other in versions)


def _may_come_back(member: Installation) -> bool:
    """Whether a member without a process has intact data, and was not stopped on purpose."""
    host = member.host
    if member.problem or host.is_stopped or host.is_lost:
        return False
    if supervisor_of(host).retries_forever:  # the kubelet's back-off may outlast the wait
        return False
    try:
        (position,) = read_positions([host])
    except (PermissionMissing, HostFailed):  # it is then reported as unverified, and the others are still renewed
        return False
    is_damaged = position.db_reason or position.is_log_truncated
    return position.has_log and bool(position.db_revision) and not is_damaged


def _plan_roll(
    output: Reporter, cluster: ClusterClient, inventory: Inventory, stale: Sequence[Installation], timeout_s: float
) -> list[MemberChange]:
    """Plan one restart for each member that must load a new CA, with the leader last if the cluster serves."""
    if inventory.failures:
        problem = next(iter(inventory.failures.values()))
        problem.code = REFUSED
        raise problem
    changes = [MemberChange(host=member.require_control(Task.RENEW_CA), timeout_s=timeout_s) for member in stale]
    if any(pem.expiry(file.certificates[0]) < datetime.now(UTC) for file in inventory.leaves):
        return changes  # the cluster cannot pass the gates yet; they are checked again before each restart
    members = check_ready(cluster)
    announce(output, members, changes)
    return sorted(changes, key=lambda change: change.host.name == members[-1].name)


def _target(inventory: Inventory, file: CertificateFile, alive: Sequence[Installation]) -> Target:
    """Describe a file to replace, with a handshake for each of its uses that the `alive` members can verify."""
    names = {member.name for member in alive}
    served = [use for other in inventory.files for use in other.uses if use.role is Role.SERVER]
    down = {url for use in served if use.member not in names for url in use.urls}
    up = {url for use in served if use.member in names for url in use.urls}
    checks = []
    for use in file.uses:
        # The cluster file may still have the endpoint of a member that was removed or has moved.
        urls = sorted((url for url in use.urls if url not in down), key=lambda url: url not in up)
        # balsadm's own certificate belongs to no member, and any member can verify it.
        can_verify = use.member in names or (names and not use.member)
        if use.key_path and urls and can_verify:
            checks.append(Check(role=use.role.value, url=urls[0]))
    old = pem.encode(file.certificates)
    return Target(ssh=file.ssh, path=file.path, old=old, key_path=file.key_path, checks=tuple(dict.fromkeys(checks)))


def _client_ca_files(members: Sequence[Installation], olds: set[x509.Certificate]) -> Iterator[str]:
    """The CA files of kube-apiservers on the members' hosts, which they read only at start."""
    for machine in {member.host.ssh: machine_of(member.host) for member in members}.values():
        for path in pki.api_server_ca_files(machine):
            try:
                if olds & set(read_certificates(machine, path)):
                    yield f"{machine.place}:{path}"
            except (Problem, ValueError):
                yield f"{machine.place}:{path}"  # inside a container; the operator must check it
