"""Gathering of facts from the cluster, each with a short timeout. A source that fails is recorded as `Unread`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.connection import Connection, page_tls
from balsad.balsadm.cluster.members import call_endpoint, run_concurrently, why_unreachable
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.survey.readings.cluster import (
    BackupFacts,
    CertificateFacts,
    Facts,
    KeyHash,
    MemberFacts,
    Unread,
    address,
)
from balsad.balsadm.survey.readings.host import HostAccess
from balsad.base.load import PROBE_KEY
from balsad.errors import CompactedError, PermissionDeniedError, RequestError, UserEmptyError

if TYPE_CHECKING:
    from ssl import SSLContext

    from balsad.balsadm.backup.archive import Backup
    from balsad.balsadm.texts import Texts
    from balsad.client.client import Client
    from balsad.client.loops import SmallLoop

REQUEST_S: Final = 3.0
HASH_S: Final = 20.0
HASHED_BYTES_MAX: Final = 256 << 20
"""A hash reads the whole store, so a large store is hashed only if the check is requested by name."""
_HASH_RETRIES: Final = 2
BACKUPS_READ: Final = 48
_CLIENT_PORT: Final = ":2379"
_PEER_PORT: Final = ":2380"


def _certificate_places(facts: Facts) -> tuple[list[tuple[str, str]], list[tuple[str, str]]]:
    """List the client URLs and the peer URLs at which to read certificates, each as (name, URL)."""
    clients, peers = [], []
    for member in facts.members:
        is_off = member.health is Health.DOWN and member.host.access is HostAccess.UNREACHABLE
        if is_off and not member.responds:  # it would only add a timeout
            continue
        clients += [(member.name, url) for url in member.client_urls]
        peers += [(member.name, url) for url in member.peer_urls]
    if not any(member.client_urls for member in facts.members):
        clients = [(address(url), url) for url in facts.endpoints]
    if not facts.members:
        # The peer URLs are unknown: try the default peer port where the default client port is used.
        for about, url in clients:
            if url.endswith(_CLIENT_PORT):
                peers.append((about, url.removesuffix(_CLIENT_PORT) + _PEER_PORT))
    return clients, peers


def _has_met_compaction(hashes: Sequence[KeyHash], errors: Mapping[str, RequestError]) -> bool:
    """Whether a compaction has removed the revision, or has reached only some members, so that hashes are useless."""
    is_removed = any(isinstance(error, CompactedError) for error in errors.values())
    return is_removed or len({key_hash.compacted for key_hash in hashes}) > 1


@dataclass(slots=True)
class Gatherer:
    """Each method adds one source to `facts`."""

    facts: Facts
    client: Client
    loop: SmallLoop

    def unread(self, source: str, about: str, reason: str, *, is_fault: bool = True) -> None:
        """Record that a source could not be read."""
        unread = Unread(source=source, about=about, reason=reason, is_fault=is_fault)
        self.facts = replace(self.facts, unread=(*self.facts.unread, unread))

    # ---- by the API

    def users(self) -> None:
        """Detect whether authentication is enabled: it rejects an anonymous read."""
        has_users = bool(self.client.channel.token)
        if not has_users:
            try:
                self.loop.run(self.client.kv.get(PROBE_KEY, serializable=True, timeout=REQUEST_S))
            except (UserEmptyError, PermissionDeniedError):
                has_users = True
            except RequestError:
                return  # it stays unknown, and the members' findings say why
        self.facts = replace(self.facts, has_users=has_users)

    def hashes(self, *, if_large: str = "") -> None:
        """Ask each voter for a hash of all keys at one revision. `if_large`: skip a large store, with this reason."""
        voters = [member for member in self.facts.members if member.is_alive and not member.is_learner]
        if self.facts.has_quorum:
            # The last revision of a member that is cut off may have been compacted on the others.
            voters = [member for member in voters if member.health in (Health.HEALTHY, Health.CORRUPT)]
        if len(voters) < 2:
            return
        if if_large and max(member.in_use for member in voters) > HASHED_BYTES_MAX:
            self.unread("hashes", self.facts.title, if_large, is_fault=False)
            self.facts = replace(self.facts, unknown_hashes={member.name: Unknown(if_large) for member in voters})
            return
        hashes, errors = self._hashes_at(voters, min(member.revision for member in voters))
        for _ in range(_HASH_RETRIES):
            if not _has_met_compaction(hashes, errors):
                break
            hashes, errors = self._hashes_at(voters, self._common_revision(voters))

        unknown = {}
        for name, error in sorted(errors.items()):
            needs_login = isinstance(error, PermissionDeniedError | UserEmptyError)
            unknown[name] = Unknown(why_unreachable(error.__cause__ or error), needs_login)
        self.facts = replace(self.facts, hashes=tuple(hashes), unknown_hashes=unknown)
        for name, failure in self.facts.unknown_hashes.items():
            self.unread("hashes", name, failure.reason)

    def _hashes_at(self, voters: Sequence[MemberFacts], revision: int) -> tuple[list[KeyHash], dict[str, RequestError]]:
        """Return the hashes that could be read, and the error of each other member by its name."""
        errors: dict[str, RequestError] = {}

        async def ask(member: MemberFacts) -> KeyHash | None:
            try:
                response = await call_endpoint(
                    self.client, member.endpoint, lambda single: single.maintenance.hash_kv(revision, timeout=HASH_S)
                )
            except RequestError as error:
                errors[member.name] = error
                return None
            return KeyHash(
                member=member.name, revision=revision, hash=response.hash, compacted=response.compact_revision
            )

        hashes = self.loop.run(run_concurrently(self.client, map(ask, voters)))
        return list(filter(None, hashes)), errors

    def _common_revision(self, voters: Sequence[MemberFacts]) -> int:
        """Ask for the newest revision that all these members are known to have reached."""

        async def ask(member: MemberFacts) -> int:
            try:
                status = await call_endpoint(
                    self.client, member.endpoint, lambda single: single.maintenance.status(timeout=REQUEST_S)
                )
            except RequestError:
                return member.revision  # the request for its hash reports the failure
            return status.header.revision

        return min(self.loop.run(run_concurrently(self.client, map(ask, voters))))

    # ---- metrics, certificates, backups

    def metrics(self, connection: Connection, texts: Texts, *, uses_ssh: bool) -> None:
        """Read each member's metrics and clock."""
        from balsad.balsadm.doctor import http_probes

        tls = page_tls(connection)

        def read_metrics(member: MemberFacts) -> MemberFacts:
            return http_probes.read_metrics(member, connection, tls, texts, uses_ssh=uses_ssh)

        read = {}
        for member, result in http_probes.map_concurrently(self.facts.responding, read_metrics):
            if isinstance(result, str):
                self.unread("metrics", member.name, result)
            else:
                read[member.id] = result
        members = [read.get(member.id, member) for member in self.facts.members]
        self.facts = replace(self.facts, members=tuple(members))

    def peer_ports(self) -> None:
        """Connect to the peer URLs of the running members, except where a peer certificate was just read."""
        from balsad.balsadm.doctor import http_probes

        reached = {certificate.about for certificate in self.facts.certificates if certificate.is_peer}
        running = [member for member in self.facts.members if member.is_alive and member.name not in reached]
        urls = [url for member in running for url in member.peer_urls if url.startswith("http")]
        errors = dict(http_probes.map_concurrently(urls, http_probes.connect))

        def with_error(member: MemberFacts) -> MemberFacts:
            own = [errors.get(url) or "" for url in member.peer_urls]
            have_all_failed = bool(own) and all(own)
            return replace(member, peer_error=own[0]) if have_all_failed else member

        self.facts = replace(self.facts, members=tuple(map(with_error, self.facts.members)))

    def certificates(self, tls: SSLContext, files: Sequence[str]) -> None:
        """Read the members' client and peer certificates, and certificate files. `tls` must not verify.

        Peer URLs may be unreachable from here, but a member that cannot join its cluster responds only there.
        """
        from balsad.balsadm.doctor import http_probes

        clients, peers = _certificate_places(self.facts)
        silent = {member.name for member in self.facts.members if not member.responds}
        results = http_probes.presented_certificates(clients, tls)
        results += http_probes.map_concurrently(files, http_probes.stored_certificate)
        certificates, unread = [], {}
        for about, result in results:
            if isinstance(result, CertificateFacts):
                certificates.append(replace(result, about=routes.file_name(result.about)))
            elif about not in silent:  # such a member has a finding of its own
                unread[routes.file_name(about)] = result
        for about, result in http_probes.presented_certificates(peers, tls):
            if isinstance(result, CertificateFacts):
                # Peers check names by their own rules.
                certificates.append(replace(result, is_for_host=True, is_peer=True))
                unread.pop(about, None)
        for about, reason in unread.items():
            self.unread("certificates", about, reason)
        self.facts = replace(self.facts, certificates=tuple(certificates))

    def ca_file(self, path: str) -> None:
        """Read the CAs of a file. Of a bundle, only those that have issued a certificate in use are of interest."""
        from balsad.balsadm.operations.certs import pem

        try:
            with open(path, errors="replace") as file:
                cas = pem.parse(file.read())
        except (OSError, ValueError) as error:
            self.unread("certificates", routes.file_name(path), str(error))
            return
        issuers = {certificate.issuer for certificate in self.facts.certificates}
        used = [ca for ca in cas if ca.subject.rfc4514_string() in issuers]
        is_expired = bool(cas) and all(pem.expiry(ca).timestamp() <= self.facts.now for ca in used or cas)
        ca_file = routes.file_name(path), pem.encode(used or cas)
        self.facts = replace(self.facts, ca_file=ca_file, has_expired_ca=is_expired)

    def backups(self, listed: Sequence[Backup], target: str) -> None:
        """Add the backups that were listed in a target."""
        backups = [
            BackupFacts(
                taken=backup.manifest.taken.timestamp(),
                state=backup.state,
                revision=backup.manifest.revision,
                member=backup.manifest.member.name,
                size=backup.manifest.file.size,
            )
            for backup in listed
        ]
        self.facts = replace(self.facts, backups=tuple(backups), backup_target=target)
