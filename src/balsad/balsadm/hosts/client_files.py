"""The TLS files with which a client can reach a member, taken from that member's own settings."""

from __future__ import annotations

import os
from contextlib import suppress
from datetime import UTC, datetime

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.files import read_file
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.machine import Machine, machine_of


def client_files(server: EtcdServer, machine: Machine) -> dict[str, str]:
    """Return the paths `cacert`, `cert` and `key` with which a client reaches the server; empty without TLS.

    The candidates are kubeadm's health check certificate, and the server's own, client and peer certificates. The first
    one that a client may present is taken, or else the server's own.
    """
    if not any(url.startswith("https") for url in server.endpoints):
        return {}
    ca = server.path("trusted-ca-file") or server.path("peer-trusted-ca-file")
    kubeadm = f"{os.path.dirname(ca)}/healthcheck-client"
    pairs = [
        (f"{kubeadm}.crt", f"{kubeadm}.key"),
        *((server.path(f"{kind}cert-file"), server.path(f"{kind}key-file")) for kind in ("", "client-", "peer-")),
    ]
    if server.path("peer-trusted-ca-file") not in ("", ca):
        pairs.pop()  # the client port does not trust the peers' CA
    usable = (pair for pair in pairs if all(pair) and _is_for_clients(machine, pair[0]))
    cert, key = next(usable, pairs[1])
    return {"cacert": ca, "cert": cert, "key": key}


def _is_for_clients(machine: Machine, path: str) -> bool:
    """Whether the certificate at this path may be used for client authentication, and has not expired."""
    try:
        text = read_file(machine.without_data(), path)
        from balsad.balsadm.base import pem
    except Problem:
        return False
    except ImportError:  # without the extra `ops`
        return text is not None
    with suppress(ValueError, IndexError):
        leaf = pem.parse(text or "")[0]
        return pem.CLIENT_AUTH in pem.usages(leaf) and pem.expiry(leaf) > datetime.now(UTC)
    return False


def borrow_files(server: EtcdServer, host: MemberHost) -> dict[str, str]:
    """`client_files`, as paths of this machine; empty if they cannot be read. Raises Problem.

    Another host's files are held in the memory of this process, and its key only if the member requires one.
    """
    machine = machine_of(host).without_data()
    files = client_files(server, machine)
    if not files or not host.ssh:
        return files
    if not server.flags.get("trusted-ca-file"):
        files |= {"cert": "", "key": ""}
    texts = {name: read_file(machine, path) for name, path in files.items() if path}
    if not texts.get("cacert") or None in texts.values() or not hasattr(os, "memfd_create"):
        return {}
    return files | {name: _in_memory(name, text or "") for name, text in texts.items()}


def _in_memory(name: str, text: str) -> str:
    """A path that only this user can read, and that ends with this process."""
    descriptor = os.memfd_create(name)
    os.write(descriptor, text.encode())
    return f"/proc/{os.getpid()}/fd/{descriptor}"
