"""Waits until the API server of this machine is ready, and reachable at the addresses in the kubeconfigs."""

from __future__ import annotations

import re
import socket
import ssl
import time
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.doctor.control_plane.kubeadm_commands import (
    RESTART,
)
from balsad.balsadm.doctor.control_plane.kubeadm_files import (
    ApiServer,
    read_endpoints,
)
from balsad.balsadm.output.reporter import Reporter
from balsad.base.go.errors import reason

_REQUEST_S: Final = 5.0
_RESPONSE_BYTES_MAX: Final = 1 << 16
_FAILED_CHECK: Final = re.compile(r"\[-\]([\w/-]+)")
"""A line of /readyz, such as `[-]etcd failed: reason withheld`."""


def await_ready(output: Reporter, server: ApiServer) -> list[Finding]:
    """Wait for the API server, and return what is still wrong at the deadline."""
    deadline = time.monotonic() + TIMING.wait_s
    failures = _probe(server)
    if failures:
        output.status("kubernetes.awaits", seconds=round(TIMING.wait_s))
    while failures and time.monotonic() < deadline:
        time.sleep(4 * TIMING.poll_s)
        failures = _probe(server)
    if not failures:
        output.add_note("kubernetes.ready")
    return failures


def _probe(server: ApiServer) -> list[Finding]:
    if (failure := why_not_ready(server)) is not None:
        show_log = "tail /var/log/pods/kube-system_kube-apiserver-*/kube-apiserver/*.log"
        facts = {"reason": failure}
        return [Finding(id="apiserver-not-ready", severity="error", remedy=RESTART, otherwise=show_log, facts=facts)]
    # These two may name a load balancer, which can be down although the API server is ready.
    findings = []
    for (host, port), paths in read_endpoints(server.root, ("kubelet.conf", "admin.conf")).items():
        if not accepts_connections(host, port):
            remedy = command_line("grep", "-Hn", "server:", *paths)
            facts = {"host": host, "port": str(port)}
            findings.append(Finding(id="apiserver-unreachable", severity="error", remedy=remedy, facts=facts))
    return findings


def accepts_connections(host: str, port: int) -> bool:
    try:
        socket.create_connection((host, port), _REQUEST_S).close()
    except OSError:
        return False
    return True


def why_not_ready(server: ApiServer) -> str | None:
    """Request /readyz, and return the error or the failed checks; None if the API server is ready."""
    bound = server.flags.get("bind-address", "localhost")
    host = "localhost" if is_loopback(bound) else bound
    connection = HTTPSConnection(host, server.port, timeout=_REQUEST_S, context=_tls_context(server))
    try:
        with closing(connection):
            connection.request("GET", "/readyz")
            response = connection.getresponse()
            body = response.read(_RESPONSE_BYTES_MAX).decode(errors="replace")
    except OSError as error:
        return reason(error)
    except HTTPException as error:
        return repr(error)
    if response.status == HTTPStatus.OK:
        return None
    return " ".join([f"/readyz {response.status}", *_FAILED_CHECK.findall(body)])


def _tls_context(server: ApiServer) -> ssl.SSLContext:
    """A context that, like the kubelet's probe, does not verify the server. The request has no secret."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with suppress(OSError, KeyError):  # a certificate is needed only if anonymous requests are off
        context.load_cert_chain(server.flags["kubelet-client-certificate"], server.flags["kubelet-client-key"])
    return context
