"""Builds the shell commands with which the operator repairs a control plane of kubeadm. It runs none of them."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from cryptography import x509

from balsad.balsadm.base import pem
from balsad.balsadm.base.shell import command_line, quote
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.doctor.control_plane.kubeadm_files import (
    KUBECONFIGS,
    ApiServer,
    read_certificate,
    read_kubeconfig_user,
    read_settings,
)

RESTART: Final = "pkill -9 --ns 1 --nslist net '^kube-(apiserver|controller|scheduler)'; systemctl restart kubelet"
"""Restarts the control plane. Moving the manifests away would not, while the kubelet cannot reach the API server.

`--ns 1` spares control planes that run in ordinary pods, which have other network namespaces.
"""
RESTART_GROUP: Final = f"{{ {RESTART}; }}"
"""`RESTART` as one command, for the end of a chain with `&&`."""
_KUBELET_FLAG_FILES: Final = ("/var/lib/kubelet/kubeadm-flags.env", "/etc/default/kubelet", "/etc/sysconfig/kubelet")
_ROTATED_FILE: Final = "/var/lib/kubelet/pki/kubelet-client-current.pem"
"""Where a kubelet that renews its own certificate keeps it, together with the key."""


def renew_kubelet_certificate(server: ApiServer, expired: x509.Certificate) -> list[str]:
    """The commands that replace the kubelet's client certificate, which `kubeadm certs renew` leaves out."""
    kubeconfig = server.root / "kubelet.conf"
    node = pem.common_name(expired).removeprefix("system:node:")
    options = [f"--node-name={node}"]
    if endpoint := re.search(r"server: https://(\S+)", read_settings(kubeconfig)):
        options.append(f"--control-plane-endpoint={endpoint[1]}")
    issue = _init_phase(server, server.address, "kubeconfig", "kubelet", *options)
    return [_move_aside(str(kubeconfig)), issue, *_resume_rotation(kubeconfig)]


def _resume_rotation(kubeconfig: Path) -> list[str]:
    """The commands that move a new certificate from kubelet.conf to the file that the kubelet renews.

    kubeadm embeds the certificate in kubelet.conf, where it would expire after a year.
    """
    rotated_file = read_kubeconfig_user(kubeconfig).get("client-key", _ROTATED_FILE)
    if not os.path.exists(rotated_file):  # this kubelet does not rotate its certificate
        return []
    extract = command_line("sed", "-n", "s/.*client-.*-data: //p", str(kubeconfig))
    point_to_rotated = command_line("sed", "-i", rf"s|\(client-.*\)-data: .*|\1: {rotated_file}|", str(kubeconfig))
    return [f"{extract} | base64 -d > {quote(rotated_file)}", point_to_rotated]


def reissue_api_certificate(server: ApiServer, address: str, old_address: str | None = None) -> list[str]:
    """The commands that make the API server's certificate valid for an address; none if it already is."""
    path = server.flags.get("tls-cert-file")
    if path is None:
        return []
    certificate = read_certificate(Path(path))
    if isinstance(certificate, Unknown):
        certificate = read_certificate(Path(f"{path}.old"))  # an earlier attempt may have moved it aside
    elif pem.is_valid_for(certificate, address):
        return []

    kept_names = []
    if not isinstance(certificate, Unknown):
        kept_names = [name for name in pem.names(certificate) if name != old_address]
    commands = []
    for file in (path, server.flags.get("tls-private-key-file")):
        if file is not None and os.path.exists(file):  # kubeadm overwrites neither
            commands.append(_move_aside(file))
    names_option = f"--apiserver-cert-extra-sans={','.join(kept_names)}"
    return [*commands, _init_phase(server, address, "certs", "apiserver", names_option)]


def replace_address(server: ApiServer, old: str, new: str) -> str:
    """The command that replaces an address in the manifests, the kubeconfigs and the kubelet's flags."""
    pattern = rf"\b{re.escape(old)}\b"
    candidates = list(server.root.glob("manifests/kube-*.yaml"))
    candidates += [server.root / name for name in KUBECONFIGS]
    candidates += map(Path, _KUBELET_FLAG_FILES)
    files = []
    for path in candidates:
        with suppress(OSError):  # each distribution has only some of these files
            if re.search(pattern, read_settings(path)):
                files.append(str(path))
    return command_line("sed", "-i", f"s/{pattern}/{new}/g", *files)


def _move_aside(path: str) -> str:
    return command_line("mv", path, f"{path}.old")


def _init_phase(server: ApiServer, address: str | None, *arguments: str) -> str:
    """A `kubeadm init phase` command. Without a version, kubeadm would ask the Internet for the newest."""
    options = [] if address is None else [f"--apiserver-advertise-address={address}"]
    return command_line("kubeadm", "init", "phase", *arguments, *options, f"--kubernetes-version={server.version}")
