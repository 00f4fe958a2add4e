"""Reads the files below /etc/kubernetes: the API server's manifest, the kubeconfigs and the certificates."""

from __future__ import annotations

import base64
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from http.client import HTTPS_PORT
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from cryptography import x509

from balsad.balsadm.base import pem
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.hosts.model import unit
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.settings import PARSE_ERRORS
from balsad.base.go.errors import reason
from balsad.base.small_files import SETTINGS_BYTES_MAX, read_small_file
from balsad.base.yaml_loader import load_yaml

LOCAL_KUBECONFIGS: Final = ("controller-manager.conf", "scheduler.conf")
"""These name the API server of their own host. The others may name a load balancer."""
KUBECONFIGS: Final = (*LOCAL_KUBECONFIGS, "kubelet.conf", "admin.conf", "super-admin.conf")


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiServer:
    """The kube-apiserver of this machine, as its manifest describes it."""

    root: Path
    """kubeadm's directory."""
    flags: Mapping[str, str]
    port: int
    version: str

    @property
    def address(self) -> str | None:
        """Its advertised address; None if it detects that by itself."""
        return self.flags.get("advertise-address") or None


def read_settings(path: Path) -> str:
    """Read a manifest, a kubeconfig or the kubelet's flags. Raises OSError."""
    return read_small_file(path, SETTINGS_BYTES_MAX).decode(errors="replace")


def parse_api_server(root: Path, manifest_text: str) -> ApiServer:
    """Parse the manifest of a static pod. Raises one of PARSE_ERRORS."""
    container = load_yaml(manifest_text)["spec"]["containers"][0]
    command = [*(container.get("command") or ()), *(container.get("args") or ())]
    flags = {name: value for name, value, _, _ in unit.flags([str(word) for word in command])}
    image, _, _digest = container["image"].partition("@")
    _, _, tag = image.rpartition(":")
    return ApiServer(root=root, flags=flags, port=int(flags.get("secure-port", "6443")), version=tag)


def read_kubeconfig_user(path: Path) -> dict[str, str]:
    """Read the credentials of a kubeconfig's first user. Raises OSError, or one of PARSE_ERRORS."""
    return dict(load_yaml(read_settings(path))["users"][0]["user"])


def read_certificate(path: Path) -> x509.Certificate | Unknown:
    """Read the first certificate of a PEM file, or the client certificate of a kubeconfig."""
    try:
        text = _client_certificate(path) if path.suffix == ".conf" else read_small_file(path).decode()
        return pem.parse(text)[0]
    except OSError as error:
        return Unknown(reason(error))
    except PARSE_ERRORS:
        return Unknown("no valid certificate")


def _client_certificate(kubeconfig: Path) -> str:
    user = read_kubeconfig_user(kubeconfig)
    if embedded := user.get("client-certificate-data"):
        return base64.b64decode(embedded).decode()
    return read_small_file(Path(user["client-certificate"])).decode()


def read_endpoints(root: Path, kubeconfigs: Sequence[str]) -> dict[tuple[str, int], list[str]]:
    """Group the paths of the readable kubeconfigs by the host and port of their API server."""
    paths: dict[tuple[str, int], list[str]] = {}
    for name in kubeconfigs:
        try:
            url = load_yaml(read_settings(root / name))["clusters"][0]["cluster"]["server"]
            endpoint = hostname_of(url), urlsplit(url).port or HTTPS_PORT
        except (OSError, *PARSE_ERRORS):  # not every host has every kubeconfig
            continue
        paths.setdefault(endpoint, []).append(str(root / name))
    return paths
