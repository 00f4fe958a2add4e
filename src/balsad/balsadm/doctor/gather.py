"""Reads further facts from the cluster, each with a short timeout: authentication, hashes, metrics, certificates.

`collection.collect` calls the functions that the selected checks need. Each returns the facts with one more reading, or
with its failure in `Facts.unread`. Only one order matters: `with_peer_ports` and `with_ca_file` use the result of
`with_certificates`. Modules that only some checks need are imported late.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.connection import Connection, page_tls
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.doctor.key_hashes import REQUEST_S, comparable_voters, read_hashes
from balsad.balsadm.history.writing.elections import read_elections
from balsad.balsadm.survey.readings.cluster import (
    Facts,
    Server,
    Unread,
)
from balsad.base.load import PROBE_KEY
from balsad.base.small_files import read_small_file
from balsad.errors import PermissionDeniedError, RequestError, UserEmptyError

if TYPE_CHECKING:
    from balsad.balsadm.texts import Texts
    from balsad.client.client import Client
    from balsad.client.loops import SmallLoop

HASHED_BYTES_MAX: Final = 256 << 20
"""A hash reads the whole store, so a large store is hashed only if the check is requested by name."""


def with_unread(facts: Facts, source: str, about: str, reason: str, *, is_fault: bool = True) -> Facts:
    """Record that a source was not read. `is_fault` is False if it was skipped on purpose."""
    unread = Unread(source=source, about=about, reason=reason, is_fault=is_fault)
    return replace(facts, unread=(*facts.unread, unread))


def with_auth_status(facts: Facts, client: Client, loop: SmallLoop) -> Facts:
    """Detect whether authentication is enabled: it rejects an anonymous read."""
    has_users = bool(client.channel.token)
    if not has_users:
        try:
            loop.run(client.kv.get(PROBE_KEY, serializable=True, timeout=REQUEST_S))
        except (UserEmptyError, PermissionDeniedError):
            has_users = True
        except RequestError:
            return facts  # it stays unknown, and the members' findings say why
    return replace(facts, has_users=has_users)


def with_elections(facts: Facts, session: ClusterSession) -> Facts:
    """Add the elections of Patroni that balsadm has closed. Their index is hidden from a user who may not read it."""
    try:
        elections = read_elections(ClusterClient(session.client, session.loop, session))
    except (UserEmptyError, PermissionDeniedError):
        return facts
    except RequestError as error:
        return with_unread(facts, "elections", facts.title, error.text)
    return replace(facts, election_findings=tuple(filter(None, (election.finding for election in elections))))


def with_hashes(facts: Facts, client: Client, loop: SmallLoop) -> Facts:
    """Ask each voter for a hash of all keys at one revision."""
    voters = comparable_voters(facts)
    if len(voters) < 2:
        return facts
    hashes, unknown = read_hashes(client, loop, voters)
    for name, failure in unknown.items():
        facts = with_unread(facts, "hashes", name, failure.reason)
    return replace(facts, hashes=tuple(hashes), unknown_hashes=unknown)


def is_hashing_costly(facts: Facts) -> bool:
    """Whether `with_hashes` would make a member read a large store."""
    voters = comparable_voters(facts)
    return len(voters) >= 2 and max(member.in_use for member in voters) > HASHED_BYTES_MAX


def with_skipped_hashes(facts: Facts, reason: str) -> Facts:
    """Record that no voter was asked for its hash, so that their data does not count as verified."""
    facts = with_unread(facts, "hashes", facts.title, reason, is_fault=False)
    return replace(facts, unknown_hashes={member.name: Unknown(reason) for member in comparable_voters(facts)})


def with_metrics(facts: Facts, connection: Connection, texts: Texts, *, uses_ssh: bool) -> Facts:
    """Read each member's metrics and clock."""
    from balsad.balsadm.doctor import http_probes

    tls = page_tls(connection)

    def read_metrics(member: Server) -> Server:
        return http_probes.read_metrics(member, connection, tls, texts, uses_ssh=uses_ssh)

    updated_by_id = {}
    for member, result in http_probes.map_concurrently(facts.responding, read_metrics):
        if isinstance(result, Unknown):
            facts = with_unread(facts, "metrics", member.name, result.reason)
        else:
            updated_by_id[member.id] = result
    members = [updated_by_id.get(member.id, member) for member in facts.members]
    return replace(facts, members=tuple(members))


def with_peer_ports(facts: Facts) -> Facts:
    """Connect to the peer URLs of the running members, except where a peer certificate was just read."""
    from balsad.balsadm.doctor import http_probes

    reached = {certificate.about for certificate in facts.certificates if certificate.is_peer}
    running = [member for member in facts.members if member.is_alive and member.name not in reached]
    urls = [url for member in running for url in member.peer_urls if url.startswith("http")]
    results = http_probes.map_concurrently(urls, http_probes.connect)
    errors = {url: result.reason for url, result in results if isinstance(result, Unknown)}

    def with_error(member: Server) -> Server:
        url_errors = [errors.get(url, "") for url in member.peer_urls]
        have_all_failed = bool(url_errors) and all(url_errors)
        return replace(member, peer_error=url_errors[0]) if have_all_failed else member

    return replace(facts, members=tuple(map(with_error, facts.members)))


def with_certificates(facts: Facts, connection: Connection, files: Sequence[str] = ()) -> Facts:
    """Add the members' certificates, and those in `files`. They are not verified, so that invalid ones are read too."""
    tls = page_tls(replace(connection, insecure_skip_tls_verify=True))
    if tls is None:
        return facts
    from balsad.balsadm.doctor.member_certificates import read_certificates

    certificates, unread = read_certificates(facts, tls, files)
    for about, reason in unread.items():
        facts = with_unread(facts, "certificates", about, reason)
    return replace(facts, certificates=tuple(certificates))


def with_ca_file(facts: Facts, path: str) -> Facts:
    """Read the CAs of a file. Of a bundle, only those that have issued a certificate in use are of interest."""
    from balsad.balsadm.base import pem

    try:
        cas = pem.parse(read_small_file(path).decode(errors="replace"))
    except (OSError, ValueError) as error:
        return with_unread(facts, "certificates", routes.file_name(path), str(error))
    issuers = {certificate.issuer for certificate in facts.certificates}
    seen_in_use = [ca for ca in cas if ca.subject.rfc4514_string() in issuers]
    used = seen_in_use or cas
    is_expired = bool(cas) and all(pem.expiry(ca).timestamp() <= facts.now for ca in used)
    ca_file = routes.file_name(path), pem.encode(used)
    return replace(facts, ca_file=ca_file, has_expired_ca=is_expired)
