"""Finds the certificates and the password with which a client connects to the pods. All functions raise Problem.

`cluster add` stores the results. They are *references* such as `secret/NAME/KEY`, and not the secrets themselves.
"""

from __future__ import annotations

import base64
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from balsad.balsadm.hosts.transport.pods.member_pod import MemberPod

_PASSWORD: Final = "ETCD_ROOT_PASSWORD"


class _Pair(NamedTuple):
    cert: str
    key: str
    pem: bytes


def find_password(member: MemberPod) -> str:
    """The reference to root's password; empty if the pod has none."""
    if any(item["name"] == _PASSWORD and item.get("value") for item in member.container.get("env", ())):
        return f"env/{_PASSWORD}"
    return member.references.get(_PASSWORD) or member.file_reference(member.environment.get(f"{_PASSWORD}_FILE", ""))


def find_ca(member: MemberPod) -> str:
    """The reference to the CA of the server's certificate, which need not be the CA of its clients."""
    path = member.server.path("cert-file")
    paths = (member.server.path("trusted-ca-file"), os.path.join(os.path.dirname(path), "ca.crt"))
    references = list(filter(None, map(member.file_reference, paths)))
    chain = _read(member, member.file_reference(path))
    return min(references, key=lambda reference: not _is_issued_by(chain, _read(member, reference)), default="")


def find_client_certificate(member: MemberPod) -> dict[str, str]:
    """The references `cert` and `key`. With authentication enabled, a snapshot needs the common name `root`."""
    trusted = _read(member, member.file_reference(member.server.path("trusted-ca-file")))
    if not trusted:
        return {}
    chains = {pair: _parse(pair.pem) for pair in _candidates(member)}
    usable = [pair for pair, chain in chains.items() if _is_issued_by(chain, trusted) and _is_for_clients(chain[0])]
    best = min(usable, key=lambda pair: not _is_root(chains[pair][0]), default=None)
    return {} if best is None else {"cert": best.cert, "key": best.key}


def _candidates(member: MemberPod) -> Iterator[_Pair]:
    """The member's own certificates, then the TLS Secrets of its namespace."""
    for prefix in ("", "peer-"):
        cert, key = (member.file_reference(member.server.path(f"{prefix}{name}-file")) for name in ("cert", "key"))
        if cert and key:
            yield _Pair(cert, key, member.statefulset.content(cert))
    api = member.statefulset.api
    if api.is_allowed("list", "secrets"):
        for secret in api.request("GET", "secrets?fieldSelector=type=kubernetes.io/tls")["items"]:
            source = f"secret/{secret['metadata']['name']}"
            yield _Pair(f"{source}/tls.crt", f"{source}/tls.key", base64.b64decode(secret["data"]["tls.crt"]))


def _read(member: MemberPod, reference: str) -> list[x509.Certificate]:
    return _parse(member.statefulset.content(reference)) if reference else []


def _parse(pem: bytes) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError:
        return []


def _is_issued_by(chain: Sequence[x509.Certificate], issuers: Sequence[x509.Certificate]) -> bool:
    for certificate in chain:
        for issuer in issuers:
            with suppress(ValueError, TypeError, InvalidSignature):
                certificate.verify_directly_issued_by(issuer)
                return True
    return False


def _is_for_clients(certificate: x509.Certificate) -> bool:
    """cert-manager keeps the CA's own key in a TLS Secret too, and that one is not used."""
    values = [extension.value for extension in certificate.extensions]
    usages = [value for value in values if isinstance(value, x509.ExtendedKeyUsage)]
    if usages:
        return ExtendedKeyUsageOID.CLIENT_AUTH in usages[0]
    return not any(isinstance(value, x509.BasicConstraints) and value.ca for value in values)


def _is_root(certificate: x509.Certificate) -> bool:
    return any(name.value == "root" for name in certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME))
