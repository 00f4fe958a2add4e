"""--listen-client-http-urls: these URLs serve only HTTP, and the client URLs only gRPC.

etcd 3.5.9 added the flag, and the reference binary is 3.5.1, so the expected results come from embed/serve.go of 3.5.9.
"""

from __future__ import annotations

import base64
import json
import re
import socket
import ssl
from pathlib import Path

import grpc
import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.v3 import V3
from tests.kit.processes.servers import HeldPort, Member, balsad, fetch, finish, start
from tests.kit.real import real_etcdctl
from tests.kit.waiting import TIMEOUT_S, wait_until

RANGE = json.dumps({"key": base64.b64encode(b"k").decode()}).encode()


def test_http_and_grpc_are_served_on_separate_urls(tmp_path: Path) -> None:
    port = HeldPort()
    url = f"http://127.0.0.1:{port.number}"
    with start(balsad(), tmp_path / "data", f"--listen-client-http-urls={url}", healthy=False) as member:
        member.client_url, grpc_url = url, member.client_url
        member.wait_healthy()
        with pytest.raises((OSError, ValueError)):
            fetch(f"{grpc_url}/health")
        code, printed = finish(real_etcdctl(), f"--endpoints={grpc_url}", "put", "k", "v")
        assert (code, printed) == (0, "OK\n")

        status, body, _ = member.http("POST", "/v3/kv/range", RANGE)
        assert (status, body["kvs"][0]["value"]) == (200, base64.b64encode(b"v").decode())
        assert fetch(f"{url}/version")[0] == 200
        assert b"etcd_server_has_leader 1" in fetch(f"{url}/metrics")[1]
        assert fetch(f"{url}/v2/keys/a", "PUT", b"value=1")[0] == 201

        # The HTTP-only port closes HTTP/2 connections, as cmux does.
        with socket.create_connection(("127.0.0.1", port.number), timeout=TIMEOUT_S) as client:
            client.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\4\0\0\0\0\0")
            assert _is_closed(client)
        v3 = V3(f"127.0.0.1:{port.number}")
        with pytest.raises(grpc.RpcError) as refused:
            v3.call("KV/Range", rpc.RangeRequest(key=b"k"), rpc.RangeResponse)
        v3.close()
        assert refused.value.code() == grpc.StatusCode.UNAVAILABLE
        logs = member.logs(400)
        assert '"traffic":"grpc"' in logs and '"traffic":"http"' in logs


def test_an_http_only_tls_port_gives_grpc_an_http_response(tmp_path: Path) -> None:
    data, port = tmp_path / "data", HeldPort()
    probe = HeldPort()
    client_url = f"https://127.0.0.1:{probe.number}"
    flags = (
        "--auto-tls",
        f"--listen-client-urls={client_url}",
        f"--advertise-client-urls={client_url}",
        f"--listen-client-http-urls=https://127.0.0.1:{port.number}",
    )
    with start(balsad(), data, *flags, healthy=False) as member:
        _wait_for_log(member, '"traffic":"http"')
        trusted = data / "fixtures/client/cert.pem"
        context = ssl.create_default_context(cafile=trusted)
        assert b'"health":"true"' in _fetch_health(port.number, context)
        assert _fetch_health(probe.number, context) == b""
        ctl = (real_etcdctl(), f"--cacert={trusted}", "put", "k", "v")
        assert finish(*ctl, f"--endpoints={client_url}") == (0, "OK\n")
        code, printed = finish(*ctl, f"--endpoints=https://127.0.0.1:{port.number}")
        assert code == 1
        assert re.search(r"HTTP status code.* 404", printed), printed


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_url_cannot_be_both_a_client_url_and_an_http_url(scheme: str, tmp_path: Path) -> None:
    port = HeldPort()
    url = f"{scheme}://127.0.0.1:{port.number}"
    flags = (f"--listen-client-urls={url}", f"--advertise-client-urls={url}", f"--listen-client-http-urls={url}")
    with start(balsad(), tmp_path / "data", *flags, healthy=False) as member:
        assert member.process.wait(TIMEOUT_S) == 1
        expected = (
            f"cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {url}"
            if scheme == "http"
            else f"must be provided for client url {url} with HTTPS scheme"
        )
        assert expected in member.logs()


def _is_closed(client: socket.socket) -> bool:
    try:
        return client.recv(1) == b""
    except ConnectionResetError:
        return True


def _wait_for_log(member: Member, text: str) -> None:
    wait_until(lambda: text in member.logs(400), member.logs, process=member.process)


def _fetch_health(port: int, context: ssl.SSLContext) -> bytes:
    """The raw response to GET /health over HTTP/1.1 and TLS; empty if the server closes the connection."""
    with (
        socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT_S) as plain,
        context.wrap_socket(plain, server_hostname="127.0.0.1") as client,
    ):
        client.sendall(b"GET /health HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        got = b""
        try:
            while piece := client.recv(65536):
                got += piece
        except (ConnectionResetError, ssl.SSLError):
            pass
        return got
