"""Whether Kubernetes works on this machine once its etcd does. It changes nothing, and prints kubeadm's commands.

the API server uses another etcd       nothing, unless this cluster is kubeadm's own and the API server is not ready
a manifest was moved away              mentioned
a manifest is invalid                  named, with its line
a lost address; expired certificates   the commands that remain, also after a partial repair by hand
otherwise                              waits until the API server is ready, and reachable as the kubeconfigs name it
"""

from __future__ import annotations

import base64
import os
import re
import socket
import ssl
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from http import HTTPStatus
from http.client import HTTPS_PORT, HTTPException, HTTPSConnection
from ipaddress import ip_address
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import yaml
from cryptography import x509

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import reason
from balsad.balsadm.base.shell import command_line, quote
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.hosts.model import unit
from balsad.balsadm.hosts.model.host import hostname_of, is_loopback
from balsad.balsadm.hosts.model.settings import PARSE_ERRORS
from balsad.balsadm.hosts.supervisors.static_pod.supervisor import describe_parse_error
from balsad.balsadm.operations.certs import pem
from balsad.balsadm.output.printer import Output

_ROOT: Final = Path("/etc/kubernetes")
_CERTIFICATE_FLAGS: Final = ("tls-cert-file", "etcd-certfile", "kubelet-client-certificate", "proxy-client-cert-file")
_COMPONENTS: Final = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
_LOCAL_KUBECONFIGS: Final = ("controller-manager.conf", "scheduler.conf")
"""They name the API server of their own host. The others may name a load balancer."""
_KUBECONFIGS: Final = (*_LOCAL_KUBECONFIGS, "kubelet.conf", "admin.conf", "super-admin.conf")
_KUBELET_FLAGS: Final = ("/var/lib/kubelet/kubeadm-flags.env", "/etc/default/kubelet", "/etc/sysconfig/kubelet")
_RESTART: Final = (
    "{ pkill -9 --ns 1 --nslist net '^kube-(apiserver|controller|scheduler)'; systemctl restart kubelet; }"
)
"""Moving the manifests away does not end their pods while the kubelet cannot reach the API server.
Control planes that run in ordinary pods have other network namespaces."""
_REQUEST_S: Final = 5.0


@dataclass(frozen=True, slots=True, kw_only=True)
class _ApiServer:
    root: Path
    flags: Mapping[str, str]
    port: int
    version: str

    @property
    def address(self) -> str:
        return self.flags.get("advertise-address", "")


def check_control_plane(output: Output, client_urls: Sequence[str], root: Path = _ROOT) -> list[Finding]:
    """`client_urls` are those of a healthy cluster's members. `root` is kubeadm's directory."""
    if not os.path.isdir(root):
        return []
    own = [url for url in client_urls if _is_here(hostname_of(url))]
    manifests = [root / f"manifests/{name}.yaml" for name in _COMPONENTS]
    try:
        text = manifests[0].read_text(errors="replace")
    except OSError:
        return [*_check_manifest(manifests[0])] if own and os.path.exists(root / "pki/apiserver.crt") else []
    if not _uses_cluster(text, client_urls, own):
        return [*_wrong_etcd_servers(manifests[0], text, own)]
    findings = [finding for manifest in manifests for finding in _check_manifest(manifest)]
    if _has_error(findings):
        return findings
    server = _parse(root, text)
    new_address = next((host for host in map(hostname_of, own) if not is_loopback(host)), "NEW-ADDRESS")
    findings += [*_changed_address(server, new_address)] or [*_expired_certificates(server)]
    return findings if _has_error(findings) else [*findings, *_await_ready(output, server)]


def _has_error(findings: Sequence[Finding]) -> bool:
    return any(finding.severity == "error" for finding in findings)


def _check_manifest(path: Path) -> Iterator[Finding]:
    try:
        _parse(path.parents[1], path.read_text(errors="replace"))
    except OSError as error:
        facts = {"component": path.stem, "path": str(path), "reason": reason(error)}
        yield Finding(id="control-plane-unchecked", severity="info", remedy="", facts=facts)
    except PARSE_ERRORS as error:
        details = describe_parse_error(str(path), error)
        yield Finding(id="control-plane-manifest", severity="error", remedy=details["command"], facts=details)


def _flag_urls(flag: str, manifest: str) -> list[str]:
    return [url for urls in re.findall(rf"--{flag}=([^\s\"']+)", manifest) for url in urls.split(",")]


def _wrong_etcd_servers(path: Path, manifest: str, own: Sequence[str]) -> Iterator[Finding]:
    """If the cluster is kubeadm's own, an API server that does not name it must be ready with another etcd."""
    try:
        advertised = _flag_urls("advertise-client-urls", path.with_name("etcd.yaml").read_text(errors="replace"))
    except OSError:
        return
    if set(own).isdisjoint(advertised):
        return
    if invalid := [*_check_manifest(path)]:
        yield from invalid
    elif _why_not_ready(_parse(path.parents[1], manifest)):
        remedy = command_line("grep", "-n", "etcd", str(path))
        yield Finding(
            id="apiserver-other-etcd", severity="error", remedy=remedy, facts={"path": str(path), "url": own[0]}
        )


def _uses_cluster(manifest: str, client_urls: Sequence[str], own: Sequence[str]) -> bool:
    """Also for a manifest that cannot be parsed, or that names etcd by the address which this machine has lost."""
    advertised = re.findall(r"--advertise-address=([^\s\"']+)", manifest)
    for url in _flag_urls("etcd-servers", manifest):
        with suppress(ValueError):
            host, has_own_port = hostname_of(url), urlsplit(url).port in {urlsplit(other).port for other in own}
            if url in client_urls or (has_own_port and (host in advertised or _is_here(host))):
                return True
    return False


def _parse(root: Path, text: str) -> _ApiServer:
    container = yaml.safe_load(text)["spec"]["containers"][0]
    words = [str(word) for key in ("command", "args") for word in container.get(key) or ()]
    flags = {name: value for name, value, _, _ in unit.flags(words)}
    version = container["image"].partition("@")[0].rpartition(":")[2]
    return _ApiServer(root=root, flags=flags, port=int(flags.get("secure-port", "6443")), version=version)


def _is_here(address: str) -> bool:
    try:
        socket.create_server((address, 0), family=socket.AF_INET6 if ":" in address else socket.AF_INET).close()
    except OSError:
        return False
    return True


# ---- causes that only the operator may remove


def _certificate_in(path: str) -> x509.Certificate | None:
    """In a PEM file or a kubeconfig. If it cannot be read, its component shows whether that matters."""
    with suppress(OSError, *PARSE_ERRORS):
        text = Path(path).read_text()
        if path.endswith(".conf"):
            user = yaml.safe_load(text)["users"][0]["user"]
            data = user.get("client-certificate-data")
            text = base64.b64decode(data).decode() if data else Path(user["client-certificate"]).read_text()
        return pem.parse(text)[0]
    return None


def _has_expired(path: str) -> bool:
    certificate = _certificate_in(path)
    return certificate is not None and pem.expiry(certificate) < datetime.now(UTC)


def _expired_certificates(server: _ApiServer) -> Iterator[Finding]:
    paths = [server.flags.get(name, "") for name in _CERTIFICATE_FLAGS]
    expired = list(filter(_has_expired, [*paths, *(str(server.root / name) for name in _KUBECONFIGS)]))
    commands, kubelet = ["kubeadm certs renew all"], server.root / "kubelet.conf"
    if str(kubelet) in expired:  # The kubelet renews its own certificate, but only while that is valid.
        certificate = _certificate_in(str(kubelet))
        assert certificate is not None
        node = pem.common_name(certificate).removeprefix("system:node:")
        endpoint = "".join(re.findall(r"server: https://(\S+)", kubelet.read_text())[:1])
        options = (f"--node-name={node}", f"--control-plane-endpoint={endpoint}")
        commands += [_move_aside(str(kubelet)), _kubeadm(server, server.address, "kubeconfig", "kubelet", *options)]
    is_needed = any(not path.endswith("admin.conf") for path in expired)
    if expired:
        yield Finding(
            id="kubernetes-certificates",
            severity="error" if is_needed else "info",
            remedy=" && ".join([*commands, _RESTART]),
            facts={"files": ", ".join(map(os.path.basename, expired)), "path": str(server.root / "admin.conf")},
        )


def _changed_address(server: _ApiServer, new: str) -> Iterator[Finding]:
    """Behind address translation, the advertised address is not assigned here, and works all the same."""
    local = [host for host, port in _endpoints(server, _LOCAL_KUBECONFIGS) if port == server.port]
    used = filter(_is_ip_address, dict.fromkeys([server.address, *local]))
    old = next((host for host in used if not _is_here(host) and not _responds(host, server.port)), None)
    if server.address and server.address != old:
        new = server.address
    if old is not None:
        # The files change last, so that this finding remains if kubeadm fails.
        commands = [*_reissue_commands(server, new, old), _replace_command(server, old, new), _RESTART]
        facts = {"old": old, "new": new, "path": str(server.root / "admin.conf")}
        yield Finding(id="kubernetes-address", severity="error", remedy=" && ".join(commands), facts=facts)
    elif new in local and (commands := _reissue_commands(server, new)):
        remedy = " && ".join([*commands, _RESTART])
        yield Finding(id="apiserver-certificate", severity="error", remedy=remedy, facts={"address": new})


def _is_ip_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def _endpoints(server: _ApiServer, kubeconfigs: Sequence[str]) -> dict[tuple[str, int], list[str]]:
    """The paths of the readable kubeconfigs, by the host and port of their API server."""
    paths: dict[tuple[str, int], list[str]] = {}
    for path in (server.root / name for name in kubeconfigs):
        with suppress(OSError, *PARSE_ERRORS):
            url = yaml.safe_load(path.read_text())["clusters"][0]["cluster"]["server"]
            paths.setdefault((hostname_of(url), urlsplit(url).port or HTTPS_PORT), []).append(str(path))
    return paths


def _replace_command(server: _ApiServer, old: str, new: str) -> str:
    pattern, files = rf"\b{re.escape(old)}\b", []
    candidates = [*server.root.glob("manifests/kube-*.yaml"), *(server.root / name for name in _KUBECONFIGS)]
    for path in (*candidates, *map(Path, _KUBELET_FLAGS)):
        with suppress(OSError):
            if re.search(pattern, path.read_text(errors="replace")):
                files.append(str(path))
    return command_line("sed", "-i", f"s/{pattern}/{new}/g", *files)


def _reissue_commands(server: _ApiServer, address: str, old: str | None = None) -> list[str]:
    """None are needed if the API server's certificate is valid for the address. A new one keeps the other names."""
    pair = [server.flags.get(name, "") for name in ("tls-cert-file", "tls-private-key-file")]
    certificate = _certificate_in(pair[0])
    if not pair[0] or (certificate is not None and pem.is_valid_for(certificate, address)):
        return []
    certificate = certificate or _certificate_in(f"{pair[0]}.old")
    names = [name for name in pem.names(certificate) if name != old] if certificate else []
    issue = _kubeadm(server, address, "certs", "apiserver", f"--apiserver-cert-extra-sans={','.join(names)}")
    return [*(_move_aside(path) for path in pair if os.path.exists(path)), issue]


def _move_aside(path: str) -> str:
    return f"mv {quote(path)} {quote(path + '.old')}"


def _kubeadm(server: _ApiServer, address: str, *words: str) -> str:
    """Without a version, kubeadm asks the Internet for the newest."""
    options = (f"--apiserver-advertise-address={address}", f"--kubernetes-version={server.version}")
    return command_line("kubeadm", "init", "phase", *words, *options)


# ---- readiness


def _responds(address: str, port: int) -> bool:
    with suppress(OSError), socket.create_connection((address, port), _REQUEST_S):
        return True
    return False


def _await_ready(output: Output, server: _ApiServer) -> list[Finding]:
    deadline = time.monotonic() + TIMING.wait_s
    if failures := [*_probe(server)]:
        output.note("kubernetes.awaits", seconds=round(TIMING.wait_s))
    while failures and time.monotonic() < deadline:
        time.sleep(4 * TIMING.poll_s)
        failures = [*_probe(server)]
    if not failures:
        output.note("kubernetes.ready")
    return failures


def _probe(server: _ApiServer) -> Iterator[Finding]:
    if failure := _why_not_ready(server):
        yield Finding(
            id="apiserver-not-ready",
            severity="error",
            remedy=_RESTART.strip("{}; "),
            otherwise="tail /var/log/pods/kube-system_kube-apiserver-*/kube-apiserver/*.log",
            facts={"reason": failure},
        )
        return
    for (host, port), paths in _endpoints(server, ("kubelet.conf", "admin.conf")).items():
        if not _responds(host, port):
            remedy = command_line("grep", "-Hn", "server:", *paths)
            facts = {"host": host, "port": str(port)}
            yield Finding(id="apiserver-unreachable", severity="error", remedy=remedy, facts=facts)


def _why_not_ready(server: _ApiServer) -> str:
    """Like the kubelet's probe, it does not verify the server, and sends no secret."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with suppress(OSError, KeyError):  # needed only without anonymous requests
        context.load_cert_chain(server.flags["kubelet-client-certificate"], server.flags["kubelet-client-key"])
    bound = server.flags.get("bind-address", "localhost")
    host = "localhost" if is_loopback(bound) else bound
    try:
        with closing(HTTPSConnection(host, server.port, timeout=_REQUEST_S, context=context)) as connection:
            connection.request("GET", "/readyz")
            response = connection.getresponse()
            failed = re.findall(r"\[-\]([\w/-]+)", response.read(1 << 16).decode(errors="replace"))
    except (OSError, HTTPException) as error:
        return reason(error) if isinstance(error, OSError) else repr(error)
    return "" if response.status == HTTPStatus.OK else " ".join([f"/readyz {response.status}", *failed])
