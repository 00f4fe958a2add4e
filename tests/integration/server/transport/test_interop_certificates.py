"""Real etcd and etcdctl accept and reject the certificates that the unit tests assume they do."""

from __future__ import annotations

import contextlib
import socket
import ssl
import subprocess
from pathlib import Path

import pytest

from balsad.base.tls.files import load_pair
from tests.kit.certs.certificate_kinds import KINDS
from tests.kit.judges import judge
from tests.kit.processes.servers import HeldPort, Program, balsad, clean_environment, start
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.real

ADDRESS = "127.0.0.1"


def is_served(port: int, chain: str, key: str) -> bool:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    load_pair(context, chain, key)
    try:
        with socket.create_connection((ADDRESS, port), TIMEOUT_S) as plain, context.wrap_socket(plain) as sock:
            sock.sendall(b"GET /version HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            return sock.recv(12) == b"HTTP/1.1 200"
    except OSError:
        return False


def served(who: str, directory: Path, *more: str) -> dict[str, bool]:
    """For each kind of certificate, whether a member that trusts all their CAs accepts a client with it."""
    program = balsad() if who == "balsad" else Program(f"etcd {who}", (judge(who),))
    files = {name: make().write(directory / name) for name, make in KINDS.items()}
    trust = directory / "trust.pem"
    trust.write_bytes(b"".join([Path(paths[2]).read_bytes() for paths in files.values()]))
    chain, key, _ = files["ordinary"]
    port = HeldPort()
    url = f"https://{ADDRESS}:{port.number}"
    flags = (f"--listen-client-urls={url}", f"--advertise-client-urls={url}", "--client-cert-auth")
    flags += (f"--cert-file={chain}", f"--key-file={key}", f"--trusted-ca-file={trust}")

    with start(program, directory / "data", *flags, *more, healthy=False) as member:
        wait_until(lambda: is_served(port.number, chain, key), member.logs, interval_s=0.1)
        taken = {name: is_served(port.number, paths[0], paths[1]) for name, paths in files.items()}

    port.release()
    return taken


@pytest.mark.long
@pytest.mark.parametrize("who", ["3.5", "3.6", "3.7", "balsad"])
def test_client_certificates_are_accepted_or_rejected_as_expected(who: str, tmp_path: Path) -> None:
    assert served(who, tmp_path) == {name: make().as_client for name, make in KINDS.items()}


@pytest.mark.long
@pytest.mark.parametrize("who", ["3.7", "balsad"])
def test_only_clients_with_allowed_hostnames_are_accepted(who: str, tmp_path: Path) -> None:
    taken = served(who, tmp_path, "--client-cert-allowed-hostname=one.local,three.local")

    foreign_servers = {"common_name_only", "other_host", "user_of_constrained_ca", "unusual_user_of_constrained_ca"}
    assert taken == {name: make().as_client and name not in foreign_servers for name, make in KINDS.items()}


# Nothing here makes a name of theirs lead to this machine.
BY_NAME = {"common_name_only", "other_host", "wildcard_of_one_label"}


@pytest.mark.parametrize("name", sorted(KINDS.keys() - BY_NAME))
def test_server_certificates_are_accepted_or_rejected_as_expected(name: str, tmp_path: Path) -> None:
    """The first thing that the server receives from etcdctl after the handshake is HTTP/2 or an alert."""
    etcdctl = judge("3.7", "etcdctl")
    kind = KINDS[name]()
    chain, key, trust = kind.write(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_pair(context, chain, key)
    context.set_alpn_protocols(["h2"])

    is_taken = False
    with socket.create_server((ADDRESS, 0)) as listening:
        url = f"https://{ADDRESS}:{listening.getsockname()[1]}"
        command = [etcdctl, f"--endpoints={url}", f"--cacert={trust}", "get", "a"]
        asking = subprocess.Popen(
            command, env=clean_environment(), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        try:
            listening.settimeout(120)
            plain, _ = listening.accept()
            plain.settimeout(120)
            with plain, contextlib.suppress(ssl.SSLError), context.wrap_socket(plain, server_side=True) as sock:
                is_taken = sock.recv(3) == b"PRI"
        finally:
            asking.kill()
            asking.wait()

    assert is_taken == kind.as_server
