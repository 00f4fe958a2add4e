"""Gathering of facts from the cluster, each with a short timeout. A source that fails is recorded as `Unread`.

`collection.collect` builds a `Gatherer` from the survey's facts, calls the methods that its checks need, and takes
`facts` back. `Facts` is immutable, so each method replaces it. Only one order matters: `peer_ports` and `ca_file` use
the result of `certificates`. Modules that only some checks need are imported late.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.connection import Connection, page_tls
from balsad.balsadm.doctor.key_hashes import HASH_S as HASH_S
from balsad.balsadm.doctor.key_hashes import REQUEST_S as REQUEST_S
from balsad.balsadm.doctor.key_hashes import comparable_voters, read_hashes
from balsad.balsadm.survey.readings.cluster import (
    BackupFacts,
    Facts,
    MemberFacts,
    Unread,
)
from balsad.base.load import PROBE_KEY
from balsad.errors import PermissionDeniedError, RequestError, UserEmptyError

if TYPE_CHECKING:
    from ssl import SSLContext

    from balsad.balsadm.backup.archive import Backup
    from balsad.balsadm.texts import Texts
    from balsad.client.client import Client
    from balsad.client.loops import SmallLoop

HASHED_BYTES_MAX: Final = 256 << 20
"""A hash reads the whole store, so a large store is hashed only if the check is requested by name."""
BACKUPS_READ: Final = 48
"""The maximum number of backups in the facts."""


@dataclass(slots=True)
class Gatherer:
    """Each method adds one source to `facts`."""

    facts: Facts
    client: Client
    loop: SmallLoop

    def unread(self, source: str, about: str, reason: str, *, is_fault: bool = True) -> None:
        """Record that a source was not read. `is_fault` is False if it was skipped on purpose."""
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
        """Ask each voter for a hash of all keys at one revision.

        With a text in `if_large`, a large store is skipped, and that text is the reason. Otherwise any size is hashed.
        """
        voters = comparable_voters(self.facts)
        if len(voters) < 2:
            return
        if if_large and max(member.in_use for member in voters) > HASHED_BYTES_MAX:
            self.unread("hashes", self.facts.title, if_large, is_fault=False)
            self.facts = replace(self.facts, unknown_hashes={member.name: Unknown(if_large) for member in voters})
            return
        hashes, unknown = read_hashes(self.client, self.loop, voters)
        self.facts = replace(self.facts, hashes=tuple(hashes), unknown_hashes=unknown)
        for name, failure in self.facts.unknown_hashes.items():
            self.unread("hashes", name, failure.reason)

    # ---- metrics, certificates, backups

    def metrics(self, connection: Connection, texts: Texts, *, uses_ssh: bool) -> None:
        """Read each member's metrics and clock."""
        from balsad.balsadm.doctor import http_probes

        tls = page_tls(connection)

        def read_metrics(member: MemberFacts) -> MemberFacts:
            return http_probes.read_metrics(member, connection, tls, texts, uses_ssh=uses_ssh)

        updated_by_id = {}
        for member, result in http_probes.map_concurrently(self.facts.responding, read_metrics):
            if isinstance(result, str):  # the reason for a failure
                self.unread("metrics", member.name, result)
            else:
                updated_by_id[member.id] = result
        members = [updated_by_id.get(member.id, member) for member in self.facts.members]
        self.facts = replace(self.facts, members=tuple(members))

    def peer_ports(self) -> None:
        """Connect to the peer URLs of the running members, except where a peer certificate was just read."""
        from balsad.balsadm.doctor import http_probes

        reached = {certificate.about for certificate in self.facts.certificates if certificate.is_peer}
        running = [member for member in self.facts.members if member.is_alive and member.name not in reached]
        urls = [url for member in running for url in member.peer_urls if url.startswith("http")]
        errors = dict(http_probes.map_concurrently(urls, http_probes.connect))

        def with_error(member: MemberFacts) -> MemberFacts:
            url_errors = [errors.get(url) or "" for url in member.peer_urls]
            have_all_failed = bool(url_errors) and all(url_errors)
            return replace(member, peer_error=url_errors[0]) if have_all_failed else member

        self.facts = replace(self.facts, members=tuple(map(with_error, self.facts.members)))

    def certificates(self, tls: SSLContext, files: Sequence[str]) -> None:
        """Add the members' certificates, and those in `files`. `tls` must not verify."""
        from balsad.balsadm.doctor.member_certificates import read_certificates

        certificates, unread = read_certificates(self.facts, tls, files)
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
        used = [ca for ca in cas if ca.subject.rfc4514_string() in issuers] or cas  # all, if none is seen in use
        is_expired = bool(cas) and all(pem.expiry(ca).timestamp() <= self.facts.now for ca in used)
        ca_file = routes.file_name(path), pem.encode(used)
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
