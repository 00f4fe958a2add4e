"""Reads the certificates that the members present at their client and peer URLs.

The doctor checks them for their expiry, names and key usages. A member is reported as unread only if it responds to
requests, a client URL has failed, and none of its peer URLs has presented a certificate.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.doctor import http_probes
from balsad.balsadm.survey.readings.cluster import (
    CertificateFacts,
    Facts,
    address,
)
from balsad.balsadm.survey.readings.host import HostAccess

if TYPE_CHECKING:
    from ssl import SSLContext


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


def read_certificates(
    facts: Facts, tls: SSLContext, files: Sequence[str]
) -> tuple[list[CertificateFacts], dict[str, str]]:
    """Read the members' client and peer certificates, and certificate files. `tls` must not verify.

    Returns the certificates and, by member or file, why one could not be read.

    Peer URLs may be unreachable from here, but a member that cannot join its cluster responds only there.
    """
    clients, peers = _certificate_places(facts)
    silent = {member.name for member in facts.members if not member.responds}
    results = http_probes.presented_certificates(clients, tls)
    results += http_probes.map_concurrently(files, http_probes.stored_certificate)
    certificates, unread = [], {}
    for about, result in results:
        if isinstance(result, CertificateFacts):
            certificates.append(replace(result, about=routes.file_name(result.about)))
        elif about not in silent:  # such a member has a finding of its own
            unread[routes.file_name(about)] = result.reason
    for about, result in http_probes.presented_certificates(peers, tls):
        if isinstance(result, CertificateFacts):
            # Peers check names by their own rules.
            certificates.append(replace(result, is_for_host=True, is_peer=True))
            unread.pop(about, None)
    return certificates, unread
