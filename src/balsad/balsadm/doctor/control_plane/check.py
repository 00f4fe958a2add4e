"""Checks the control plane of kubeadm on this machine, in this order. The first error ends the check.

the API server uses another etcd       nothing, unless this cluster is kubeadm's own and the API server is not ready
a manifest was moved away              mentioned
a manifest is invalid                  named, with its line
a lost address; expired certificates   the commands that remain, also after a partial repair by hand
otherwise                              waits until the API server is ready, and reachable as the kubeconfigs name it

`balsadm recover` calls it once etcd is healthy. `local_urls` are the client URLs of the members on this machine.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.local_address import is_local_address
from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.doctor.control_plane.causes import find_changed_address, find_expired_certificates
from balsad.balsadm.doctor.control_plane.kubeadm_files import (
    parse_api_server,
    read_settings,
)
from balsad.balsadm.doctor.control_plane.readiness import await_ready, why_not_ready
from balsad.balsadm.hosts.model.config_file import describe_parse_error
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.settings import PARSE_ERRORS
from balsad.balsadm.output.reporter import Reporter
from balsad.base.go.errors import reason

_ROOT: Final = Path("/etc/kubernetes")
_API_SERVER: Final = "kube-apiserver"
_COMPONENTS: Final = (_API_SERVER, "kube-controller-manager", "kube-scheduler")


def check_control_plane(output: Reporter, client_urls: Sequence[str], root: Path = _ROOT) -> list[Finding]:
    """Find what keeps Kubernetes from using the healthy cluster at `client_urls`. `root` is kubeadm's directory."""
    if not os.path.isdir(root):
        return []
    local_urls = [url for url in client_urls if is_local_address(hostname_of(url))]
    try:
        manifest = read_settings(_manifest_path(root, _API_SERVER))
    except OSError:
        has_certificate = any(os.path.exists(root / name / "apiserver.crt") for name in ("pki", "ssl"))
        is_control_plane_host = bool(local_urls) and has_certificate
        return _check_manifests(root, [_API_SERVER]) if is_control_plane_host else []
    if not _uses_cluster(manifest, client_urls, local_urls):
        return _check_other_etcd(root, manifest, local_urls)

    findings = _check_manifests(root, _COMPONENTS)
    if _has_error(findings):
        return findings
    server = parse_api_server(root, manifest)
    if cause := find_changed_address(server, _public_address(local_urls)) or find_expired_certificates(server):
        findings.append(cause)
    if _has_error(findings):
        return findings
    return findings + await_ready(output, server)


def _has_error(findings: Sequence[Finding]) -> bool:
    return any(finding.severity == "error" for finding in findings)


def _manifest_path(root: Path, component: str) -> Path:
    return root / f"manifests/{component}.yaml"


def _public_address(local_urls: Sequence[str]) -> str:
    """The address at which other hosts reach this machine's member, or a placeholder for the operator."""
    for host in map(hostname_of, local_urls):
        if not is_loopback(host):
            return host
    return "NEW-ADDRESS"


def _check_manifests(root: Path, components: Sequence[str]) -> list[Finding]:
    """Report the manifests that are missing or invalid. One may have been moved away on purpose."""
    findings = []
    for component in components:
        path = _manifest_path(root, component)
        try:
            parse_api_server(root, read_settings(path))  # all components have this structure
        except OSError as error:
            facts = {"component": component, "path": str(path), "reason": reason(error)}
            findings.append(Finding(id="control-plane-unchecked", severity="info", remedy="", facts=facts))
        except PARSE_ERRORS as error:
            facts = describe_parse_error(str(path), error)
            findings.append(
                Finding(id="control-plane-manifest", severity="error", remedy=facts["command"], facts=facts)
            )
    return findings


def _flag_values(flag: str, manifest: str) -> list[str]:
    """The comma-separated values of a flag. The text is searched, because it may not be valid YAML."""
    without_comments = re.sub(r"(^|\s)#.*", "", manifest)
    values = []
    for listed in re.findall(rf"--{flag}=([^\s\"']+)", without_comments):
        values += listed.split(",")
    return values


def _uses_cluster(manifest: str, client_urls: Sequence[str], local_urls: Sequence[str]) -> bool:
    """Whether the API server's --etcd-servers names a member of this cluster."""
    for url in _flag_values("etcd-servers", manifest):
        if url in client_urls:
            return True
        try:
            host = hostname_of(url)
            has_local_port = urlsplit(url).port in {urlsplit(local).port for local in local_urls}
        except ValueError:  # a mistyped URL names no member
            continue
        # The API server's own address means this machine, even if the machine has lost it.
        if has_local_port and (host in _flag_values("advertise-address", manifest) or is_local_address(host)):
            return True
    return False


def _check_other_etcd(root: Path, manifest: str, local_urls: Sequence[str]) -> list[Finding]:
    """Check an API server that does not name this cluster. If the cluster is kubeadm's own, that may be a typo."""
    try:
        etcd_manifest = read_settings(_manifest_path(root, "etcd"))
    except OSError:  # kubeadm runs no etcd here
        return []
    if set(local_urls).isdisjoint(_flag_values("advertise-client-urls", etcd_manifest)):
        return []
    if invalid := _check_manifests(root, [_API_SERVER]):
        return invalid
    if why_not_ready(parse_api_server(root, manifest)) is None:
        return []
    path = str(_manifest_path(root, _API_SERVER))
    remedy = command_line("grep", "-n", "etcd", path)
    facts = {"path": path, "url": local_urls[0]}
    return [Finding(id="apiserver-other-etcd", severity="error", remedy=remedy, facts=facts)]
