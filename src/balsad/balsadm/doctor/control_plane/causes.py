"""Finds two causes that keep Kubernetes down after its etcd is repaired: a lost address, and expired certificates.

Each finding has the commands that remain to be run, also after a partial repair by hand.

check.py calls it before it waits for the API server. If this machine has moved from address A to B:

    manifest   kubeconfigs   certificate   finding
    A          any           any           `kubernetes-address`; B is taken from the local etcd member
    B          A             any           `kubernetes-address`; B is taken from the manifest
    B          B             A             `apiserver-certificate`
    B          B             B             none
"""

from __future__ import annotations

from datetime import UTC, datetime
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from cryptography import x509

from balsad.balsadm.base import pem
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.local_address import is_local_address
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.doctor.control_plane.kubeadm_commands import (
    RESTART_GROUP,
    reissue_api_certificate,
    renew_kubelet_certificate,
    replace_address,
)
from balsad.balsadm.doctor.control_plane.kubeadm_files import (
    KUBECONFIGS,
    LOCAL_KUBECONFIGS,
    ApiServer,
    read_certificate,
    read_endpoints,
)
from balsad.balsadm.doctor.control_plane.readiness import accepts_connections

_CERTIFICATE_FLAGS: Final = ("tls-cert-file", "etcd-certfile", "kubelet-client-certificate", "proxy-client-cert-file")


def find_expired_certificates(server: ApiServer) -> Finding | None:
    """Check the certificates of the API server and of the kubeconfigs."""
    paths = [Path(server.flags[name]) for name in _CERTIFICATE_FLAGS if name in server.flags]
    paths += [server.root / name for name in KUBECONFIGS]
    expired: dict[str, x509.Certificate] = {}
    for path in paths:
        certificate = read_certificate(path)
        if isinstance(certificate, Unknown):  # if the API server needs this file, the wait for it will fail
            continue
        if pem.expiry(certificate) < datetime.now(UTC):
            expired[path.name] = certificate
    if not expired:
        return None

    commands = ["kubeadm certs renew all"]
    if "kubelet.conf" in expired:  # The kubelet renews its own certificate, but only while that is valid.
        commands += renew_kubelet_certificate(server, expired["kubelet.conf"])
    affects_only_admins = all(name.endswith("admin.conf") for name in expired)
    return Finding(
        id="kubernetes-certificates",
        severity="info" if affects_only_admins else "error",
        remedy=" && ".join([*commands, RESTART_GROUP]),
        facts={"files": ", ".join(expired), "path": str(server.root / "admin.conf")},
    )


def find_changed_address(server: ApiServer, etcd_address: str) -> Finding | None:
    """Check that the control plane's files and its certificate have the present address of this machine."""
    kubeconfig_hosts = [host for host, port in read_endpoints(server.root, LOCAL_KUBECONFIGS) if port == server.port]
    configured_hosts = kubeconfig_hosts if server.address is None else [server.address, *kubeconfig_hosts]
    old_address = next((host for host in dict.fromkeys(configured_hosts) if _is_lost(host, server.port)), None)
    new_address = etcd_address
    if server.address is not None and server.address != old_address:  # the manifest is already correct
        new_address = server.address

    if old_address is not None:
        # The files change last, so that this finding remains if kubeadm fails.
        commands = [
            *reissue_api_certificate(server, new_address, old_address),
            replace_address(server, old_address, new_address),
            RESTART_GROUP,
        ]
        facts = {"old": old_address, "new": new_address, "path": str(server.root / "admin.conf")}
        return Finding(id="kubernetes-address", severity="error", remedy=" && ".join(commands), facts=facts)
    # The operator may have edited all files, and forgotten the certificate.
    if new_address in kubeconfig_hosts and (commands := reissue_api_certificate(server, new_address)):
        remedy = " && ".join([*commands, RESTART_GROUP])
        return Finding(id="apiserver-certificate", severity="error", remedy=remedy, facts={"address": new_address})
    return None


def _is_lost(host: str, port: int) -> bool:
    """Whether it is an IP address that no longer leads to this machine."""
    try:
        ip_address(host)
    except ValueError:
        return False
    # Behind address translation, an address works although it is not assigned here.
    return not is_local_address(host) and not accepts_connections(host, port)
