"""The rule of `check.py` for TLS: whether each side accepts the other's certificate.

It is pure, and compares the files that were read from the hosts, so no member must run. A `Node` is a member with
those files. `prefix` selects the port by the names of its settings: "peer-", or empty for the client port.

Peers verify each other in both directions. The files of the client port are compared only if a handshake there
has failed, because clients may trust another CA than the members do.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import lru_cache

from cryptography import x509

from balsad.balsadm.base import pem
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.peer_names import ALLOWED_NAMES, FIRST_WITH_LIST, allowed_names
from balsad.balsadm.survey.links.nodes import ADVERTISE_CLIENT, LISTEN_CLIENT, LISTEN_PEER, Node, leads_to, tcp_urls
from balsad.balsadm.survey.readings.links import BrokenLink, Cause

Chain = tuple[x509.Certificate, ...]


def rejected_certificates(node: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    """Yield the faults of a node's certificates and CA files, those of the peer port first."""
    peers = [other for other in nodes if other is not node and other.server is not None]
    if _has_tls(node, node.peer_urls, LISTEN_PEER) and len(nodes) > 1:
        yield from _distrust(node, peers, "peer-")
        yield from _defects(node, nodes, "peer-cert-file", tcp_urls(node.peer_urls))
        yield from _defects_as_client(node, peers)
    if node.is_rejected and _has_tls(node, node.urls(ADVERTISE_CLIENT), LISTEN_CLIENT):
        yield from _distrust(node, peers, "")
        yield from _defects(node, nodes, "cert-file", node.urls(ADVERTISE_CLIENT))


def _has_tls(node: Node, urls: Sequence[str], setting: str) -> bool:
    """Whether the member itself presents the certificate at these URLs, and not only a proxy."""
    is_behind_proxy = node.server is not None and node.server.flags.get(setting, "").startswith("http:")
    return any(url.startswith("https") for url in urls) and not is_behind_proxy


def _path(node: Node, setting: str) -> str:
    return node.server.path(setting) if node.server is not None else ""


def _chain(node: Node, setting: str) -> Chain:
    """Parse the file that a setting names. The result is empty if it is unreadable, which etcd reports itself."""
    return _parse(node.view.certificates.get(_path(node, setting), ""))


@lru_cache(maxsize=64)
def _parse(text: str) -> Chain:
    try:
        chain = pem.parse(text)
        for certificate in chain:
            _ = certificate.extensions, certificate.subject  # they are parsed on first use
    except ValueError:
        return ()
    return chain


def _rejected_file(verifier: Node, owner: Node, prefix: str) -> str | None:
    """Return the setting of a certificate of `owner` whose issuer the verifier's CA file lacks."""
    trusted = _chain(verifier, f"{prefix}trusted-ca-file")
    for setting in ("peer-cert-file", "peer-client-cert-file") if prefix else ("cert-file",):
        chain = _chain(owner, setting)
        # Only an old etcd can check an obsolete signature.
        if trusted and chain and not any(map(pem.has_obsolete_signature, chain)) and not pem.is_trusted(chain, trusted):
            return setting
    return None


def _distrust(node: Node, peers: Sequence[Node], prefix: str) -> Iterator[BrokenLink]:
    """Yield the mismatches between the node and its peers, where a CA file lacks the issuer of a certificate.

    Two members share each mismatch. It is reported for the one with the most conflicts, which differs from the
    rest.
    """
    everyone, ca_setting = [node, *peers], f"{prefix}trusted-ca-file"

    def is_mismatch(first: Node, second: Node) -> bool:
        return bool(_rejected_file(first, second, prefix) or _rejected_file(second, first, prefix))

    def conflicts(member: Node) -> tuple[int, bool, bool]:
        count = sum(is_mismatch(member, other) for other in everyone if other is not member)
        rejects_itself = bool(_rejected_file(member, member, prefix))
        return count, rejects_itself, not member.serves

    if any(conflicts(peer) > conflicts(node) for peer in peers):
        return
    if not prefix and any(_rejected_file(peer, peer, prefix) for peer in peers):
        return  # this cluster has one CA for its servers, and another for its clients

    # A peer rejects the node's certificate.
    for peer in peers:
        if setting := _rejected_file(peer, node, prefix):
            issuer = _chain(node, setting)[0].issuer.rfc4514_string()
            facts = {"file": _path(node, setting), "ca_file": _path(peer, ca_setting), "issuer": issuer}
            yield node.broken(Cause.CERTIFICATE_ISSUER, setting, other=peer.place, **facts)

    # The node rejects a peer's certificate.
    for peer in peers:
        if setting := _rejected_file(node, peer, prefix):
            facts = {"file": _path(peer, setting), "ca_file": _path(node, ca_setting)}
            yield node.broken(Cause.CA_FILE, ca_setting, other=peer.place, **facts)
        elif prefix and _lacks_ca_file(node) and _chain(peer, ca_setting):
            facts = {"variant": "unset", "ca_file": _path(peer, ca_setting)}
            has_same_ca = _keys(_chain(node, "trusted-ca-file")) == _keys(_chain(peer, ca_setting))
            correction = {ca_setting: node.value("trusted-ca-file") or ""} if has_same_ca else None
            yield node.broken(Cause.CA_FILE, ca_setting, correction, other=peer.place, **facts)

    # If no member has a CA file, only a log shows that the system's CAs are not enough.
    if prefix and _lacks_ca_file(node) and any(member.logs_unknown_ca for member in everyone):
        if all(peer.value(ca_setting) == "" for peer in peers):
            issuer = _chain(node, "peer-cert-file")[0].issuer.rfc4514_string()
            yield node.broken(Cause.CA_FILE, ca_setting, issuer=issuer, variant="nowhere")


def _keys(chain: Chain) -> set[bytes]:
    return {pem.key_der(certificate.public_key()) for certificate in chain}


def _lacks_ca_file(node: Node) -> bool:
    """Whether it verifies its peers with the system's CAs. If it serves, they are enough."""
    return not node.serves and node.value("peer-trusted-ca-file") == "" and bool(_chain(node, "peer-cert-file"))


def _defects(node: Node, nodes: Sequence[Node], setting: str, urls: Sequence[str]) -> Iterator[BrokenLink]:
    """Check the dates, names and usage of the certificate that the node presents at these URLs."""
    if not (chain := _chain(node, setting)):
        return
    leaf, file = chain[0], _path(node, setting)
    if node.view.now is not None:
        if node.view.now > pem.expiry(leaf).timestamp():
            yield node.broken(Cause.CERTIFICATE_DATE, setting, file=file, date=f"{pem.expiry(leaf):%Y-%m-%d %H:%M}")
        elif node.view.now < leaf.not_valid_before_utc.timestamp():
            date = f"{leaf.not_valid_before_utc:%Y-%m-%d %H:%M}"
            yield node.broken(Cause.CERTIFICATE_DATE, setting, file=file, date=date, variant="early")
    # A proxy on another host may present a certificate of its own.
    is_direct = not node.serves or all(leads_to(url, node, nodes) for url in urls)
    if urls and is_direct and not node.has_moved and not any(pem.is_valid_for(leaf, hostname_of(url)) for url in urls):
        names = ", ".join(pem.names(leaf)) or "-"
        yield node.broken(Cause.CERTIFICATE_NAME, setting, file=file, name=hostname_of(urls[0]), names=names)
    if pem.SERVER_AUTH not in pem.usages(leaf):
        yield node.broken(Cause.CERTIFICATE_USAGE, setting, file=file, usage=pem.SERVER_AUTH)


def _defects_as_client(node: Node, peers: Sequence[Node]) -> Iterator[BrokenLink]:
    """Check the certificate with which it connects. A member asks for one if it has a CA file."""
    setting = "peer-client-cert-file" if _path(node, "peer-client-cert-file") else "peer-cert-file"
    if not (chain := _chain(node, setting)):
        return
    file, name = _path(node, setting), pem.common_name(chain[0])
    for peer in (peer for peer in peers if _path(peer, "peer-trusted-ca-file")):
        if pem.CLIENT_AUTH not in pem.usages(chain[0]):
            yield node.broken(Cause.CERTIFICATE_USAGE, setting, file=file, usage=pem.CLIENT_AUTH)
        allowed = peer.value(ALLOWED_NAMES)
        if allowed and name not in allowed_names(allowed, peer.version):
            facts = {"file": file, "name": name or "-", "other": peer.place, "right": allowed}
            if name in allowed_names(allowed):
                facts |= {"variant": "no-list", "version": peer.version, "minimum": FIRST_WITH_LIST}
            yield node.broken(Cause.COMMON_NAME, setting, **facts)
