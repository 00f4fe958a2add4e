"""Generated certificates beside the other TLS flags, and the default cipher suites, in balsad and in etcd."""

import http.client
import socket
import ssl
from contextlib import closing, contextmanager

import pytest

from tests.kit.certs.authority import Authority
from tests.kit.processes.servers import HeldPort, balsad, real, start
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = [pytest.mark.real, pytest.mark.long]


def anonymous_context():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def serves(port):
    connection = http.client.HTTPSConnection("127.0.0.1", port, context=anonymous_context(), timeout=TIMEOUT_S)
    with closing(connection):
        connection.request("GET", "/version")
        return connection.getresponse().status == 200


@contextmanager
def started(program, directory, *flags):
    """A member with generated certificates, and its client and peer ports, once both serve an anonymous client."""
    client, peer = HeldPort(), HeldPort()
    flags += ("--auto-tls", f"--listen-client-urls=https://127.0.0.1:{client.number}")
    flags += ("--peer-auto-tls", f"--listen-peer-urls=https://127.0.0.1:{peer.number}")
    with start(program, directory, *flags, healthy=False) as member:
        ports = client.number, peer.number
        wait_until(lambda: all(map(serves, ports)), member.logs, ignoring=OSError, process=member.process)
        yield member, ports


def accepted_suites(port):
    everything = anonymous_context()
    everything.set_ciphers("ECDHE:!eNULL")
    accepted = set()
    for suite in [cipher["name"] for cipher in everything.get_ciphers() if cipher["protocol"] != "TLSv1.3"]:
        context = anonymous_context()
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers(suite)
        try:
            with socket.create_connection(("127.0.0.1", port), TIMEOUT_S) as plain, context.wrap_socket(plain):
                accepted.add(suite)
        except OSError:
            continue
    return accepted


def test_generated_certificates_override_the_other_settings_with_a_warning(tmp_path):
    ca, missing = Authority(tmp_path).file, tmp_path / "missing"
    shared = ["client-cert-auth", f"trusted-ca-file={ca}", f"client-cert-file={missing}"]
    flags = [f"--{side}{flag}" for side in ("", "peer-") for flag in shared]
    flags += [f"--client-crl-file={missing}", f"--peer-crl-file={missing}", "--client-cert-allowed-hostname=other"]
    flags += ["--peer-cert-allowed-cn=other", "--peer-cert-allowed-hostname=other"]
    with started(real(), tmp_path / "etcd", *flags), started(balsad(), tmp_path / "balsad", *flags) as (member, _):
        log = member.log_path.read_text()
    assert [flag for flag in flags if f'"flag":"{flag.partition("=")[0]}"' not in log] == []


@pytest.mark.parametrize("flags", [(), ("--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",)])
def test_the_cipher_suites_are_those_of_etcd(tmp_path, flags):
    with started(real(recent=True), tmp_path / "etcd", *flags) as (_, ports):
        expected = list(map(accepted_suites, ports))
    assert all(expected)
    with started(balsad(), tmp_path / "balsad", *flags) as (_, ports):
        assert list(map(accepted_suites, ports)) == expected
