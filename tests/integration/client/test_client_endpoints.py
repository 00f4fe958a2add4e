"""Parsing of endpoints. Source: the cases of etcd client/v3/internal/endpoint/endpoint_test.go."""

from __future__ import annotations

import pytest

from balsad.client.endpoints import Endpoint
from balsad.client.sync import Client
from balsad.testing import Member
from tests.kit.waiting import TIMEOUT_S


@pytest.mark.parametrize(
    ("text", "host", "port", "secure", "name"),
    [
        ("127.0.0.1:2379", "127.0.0.1", 2379, None, "127.0.0.1"),
        ("localhost:2379", "localhost", 2379, None, "localhost"),
        (":2379", "localhost", 2379, None, "localhost"),
        ("http://:2379", "localhost", 2379, False, "localhost"),
        ("http://127.0.0.1:2379", "127.0.0.1", 2379, False, "127.0.0.1"),
        ("https://example.org:2379", "example.org", 2379, True, "example.org"),
        ("https://[::1]:2379", "::1", 2379, True, "::1"),
        ("[fe80::1]:2379", "fe80::1", 2379, None, "fe80::1"),
        ("http://127.0.0.1:2379/", "127.0.0.1", 2379, False, "127.0.0.1"),
        ("http://127.0.0.1", "127.0.0.1", 0, False, "127.0.0.1"),
        ("HTTPS://Example.org:2379", "Example.org", 2379, True, "Example.org"),
        ("http://[fe80::1%25eth0]:2379", "fe80::1%eth0", 2379, False, "fe80::1%eth0"),
        (":2379", "localhost", 2379, None, "localhost"),
        ("https://:2379", "localhost", 2379, True, "localhost"),
        ("foo", "foo", 0, None, "foo"),
        (" https://127.0.0.1:2379\r", "127.0.0.1", 2379, True, "127.0.0.1"),
        ("127.0.0.1:65535", "127.0.0.1", 65535, None, "127.0.0.1"),
        ("127.0.0.1:67915", "127.0.0.1", 0, None, "127.0.0.1"),
        ("", "", 0, None, ""),
        ("ftp://127.0.0.1:2379", "", 0, None, "ftp://127.0.0.1:2379"),
    ],
)
def test_addresses(text: str, host: str, port: int, secure: bool | None, name: str) -> None:
    endpoint = Endpoint(text)

    assert (endpoint.host, endpoint.port, endpoint.secure, endpoint.server_name) == (host, port, secure, name)


@pytest.mark.parametrize(
    ("text", "path", "secure", "name"),
    [
        ("unix:///run/etcd/sock:1", "/run/etcd/sock:1", None, "sock"),
        ("unix://local/sock", "local/sock", None, "sock"),
        ("unix:local.sock", "local.sock", None, "local.sock"),
        ("UNIX:///run/Etcd.sock", "/run/Etcd.sock", None, "Etcd.sock"),
        ("unixs:///run/etcd.sock", "/run/etcd.sock", True, "etcd.sock"),
    ],
)
def test_sockets_in_the_file_system(text: str, path: str, secure: bool | None, name: str) -> None:
    endpoint = Endpoint(text)

    assert (endpoint.path, endpoint.secure, endpoint.server_name) == (path, secure, name)


@pytest.mark.parametrize(
    ("text", "authority"),
    [
        ("unix:localhost:2379", "localhost:2379"),
        ("unixs:///run/etcd.sock", "etcd.sock"),
        ("https://127.0.0.1:2379/", "127.0.0.1:2379"),
        ("host:2379", "host:2379"),
    ],
)
def test_the_authority_that_a_server_reads(text: str, authority: str) -> None:
    assert Endpoint(text).authority == authority


@pytest.mark.parametrize(
    ("text", "is_loopback"),
    [("127.0.0.1:1", True), ("127.9.9.9:1", True), ("localhost:1", True), ("[::1]:1", True), ("10.0.0.1:1", False)],
)
def test_local_only_addresses(text: str, is_loopback: bool) -> None:
    assert Endpoint(text).is_loopback == is_loopback


def test_one_endpoint_may_be_a_str() -> None:
    with Member() as member, Client(member.url, timeout=TIMEOUT_S) as client:
        client.kv.put("a", "1")
        assert client.kv.get("a").kvs[0].value == b"1"
