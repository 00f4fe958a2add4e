"""The stages of `secure` from any starting point, and which clients count as plain."""

import os
import socket

import pytest

from balsad.balsadm.hosts.client_traffic import classify, own_sockets
from balsad.balsadm.operations.secure import wanted

PLAIN = {
    "listen-client-urls": "http://0.0.0.0:2379",
    "advertise-client-urls": "http://m1:2379",
    "listen-peer-urls": "http://0.0.0.0:2380",
    "initial-cluster": "m1=http://m1:2380,m2=http://m2:2380",
}
OWN_CLIENT_TLS = {
    **PLAIN,
    "listen-client-urls": "https://0.0.0.0:2379",
    "advertise-client-urls": "https://m1:2379",
    "cert-file": "/own.pem",
    "key-file": "/own.key",
    "trusted-ca-file": "/own-ca.pem",
}


@pytest.mark.parametrize("start", [PLAIN, OWN_CLIENT_TLS])
def test_each_stage_has_nothing_to_do_the_second_time(start):
    serving = start | wanted.to_serve(start, "cluster-member")
    between_peers = serving | wanted.for_peers(serving, ["http://m1:2380"])
    closed = between_peers | wanted.to_close(between_peers, "")

    assert set(wanted.client_urls(start)) <= set(wanted.client_urls(between_peers))
    assert serving["listen-peer-urls"] == start["listen-peer-urls"]
    assert closed["cert-file"] == start.get("cert-file", wanted.CERT_FILE)
    assert closed["initial-cluster"] == "m1=https://m1:2380,m2=https://m2:2380"
    assert not wanted.is_open(closed)
    assert {name for name, _ in closed.items() - start.items()} <= wanted.NAMES
    for values in (between_peers, closed):
        assert not wanted.to_serve(values, "cluster-member")
        assert not wanted.for_peers(values, ["https://m1:2380"])


def test_a_member_with_tls_that_asks_for_no_certificate_is_open():
    values = {name: value for name, value in OWN_CLIENT_TLS.items() if name != "trusted-ca-file"}

    assert wanted.is_open(values)
    assert "trusted-ca-file" not in wanted.to_serve(values, "")
    assert wanted.to_close(values, "/ca.pem") == {"trusted-ca-file": "/ca.pem", "client-cert-auth": "true"}


def test_an_idle_client_is_plain_or_unknown_unless_its_address_uses_tls():
    active = {"10.0.0.1:1": True, "10.0.0.2:1": False, "10.0.0.5:1": True}
    received = {"10.0.0.1:2": 5000, "10.0.0.3:1": 5000, "10.0.0.4:1": 200, "10.0.0.5:2": 200}

    found = classify(active, received)

    assert found.plain == {"10.0.0.2", "10.0.0.4", "10.0.0.5"}
    assert found.unknown == {"10.0.0.3"}


def test_balsadm_knows_its_own_connections():
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        name = f"127.0.0.1:{client.getsockname()[1]}"
        assert name in own_sockets()
    assert name not in own_sockets()


def test_listing_its_connections_keeps_no_pipe_open():
    reader, writer = os.pipe()
    os.set_blocking(reader, False)
    own_sockets()
    os.close(writer)

    assert os.read(reader, 1) == b""
    os.close(reader)
