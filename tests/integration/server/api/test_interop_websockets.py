"""The JSON gateway over WebSockets, with a real client, on balsad and real etcd."""

import base64
import contextlib
import json
import socket
from types import SimpleNamespace

import pytest
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import connect

from tests.kit.certs.authority import Authority
from tests.kit.clients import auth_calls
from tests.kit.clients import v3 as grpc_client
from tests.kit.differential.members import program_of
from tests.kit.processes.servers import HeldPort, balsad, start
from tests.kit.processes.variants import long_except
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.slow

SERVERS = [(kind, line) for line in ("3.5", "3.7") for kind in ("balsad", "etcd")]


def b64(data):
    return base64.b64encode(data).decode()


def open_socket(member, path, **options):
    plain = socket.create_connection(("127.0.0.1", member.client_port.number))
    return connect(f"ws://{member.address}{path}", sock=plain, max_size=None, open_timeout=TIMEOUT_S, **options)


def ask(websocket, request):
    websocket.send(json.dumps(request))
    return receive(websocket)


def receive(websocket):
    text = websocket.recv(TIMEOUT_S)
    assert isinstance(text, str) and not text.endswith("\n")
    return json.loads(text)


def watch_of(key):
    return {"create_request": {"key": b64(key)}}


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    with start(balsad(), tmp_path_factory.mktemp("websockets") / "data") as started:
        yield started


@pytest.mark.parametrize(("kind", "line"), long_except(SERVERS[0], SERVERS))
def test_streams_and_authentication(kind, line, tmp_path):
    with start(program_of(kind, line), tmp_path / "data") as server, grpc_client.connect(server.address) as v3:
        with open_socket(server, "/v3/watch") as watch:
            assert ask(watch, watch_of(b"a"))["result"]["created"]
            # Messages are one stream of JSON values, whatever their type and boundaries.
            watch.send(['{"create_request"', ': {"key": "Yg=="}} {"create_request":'])
            watch.send(b'{"key": "Yw=="}}')
            assert [receive(watch)["result"]["watch_id"] for _ in range(2)] == ["1", "2"]
            assert watch.ping().wait(TIMEOUT_S)
            v3.put(b"b", b"x" * 500_000)
            assert receive(watch)["result"]["events"][0]["kv"]["value"] == b64(b"x" * 500_000)
            assert ask(watch, {"cancel_request": {"watch_id": 1}})["result"]["canceled"]
        wait_until(lambda: server.metric("etcd_debugging_mvcc_watcher_total") == 0, "the watches end")

        v3.lease_grant(7, 100)
        with open_socket(server, "/v3beta/lease/keepalive") as keepalive:
            assert [ask(keepalive, {"ID": 7})["result"]["TTL"] for _ in range(3)] == ["100"] * 3

        with auth_calls.connect(server.address) as calls:
            calls.add_user("guest", "password")
            calls.enable()
            root, guest = calls.login(*auth_calls.ROOT), calls.login("guest", "password")
        for options, refusal in (
            ({"subprotocols": ["Bearer", root]}, ""),
            ({"additional_headers": {"Cookie": f"theme=dark; token={root}"}}, ""),
            ({"subprotocols": ["Bearer", guest]}, "permission denied"),
            ({"subprotocols": ["Bearer", "wrong.1"]}, "invalid auth token"),
            ({"additional_headers": {"Authorization": root}}, "user name is empty"),
            ({}, "user name is empty"),
        ):
            with open_socket(server, "/v3/watch", **options) as watch:
                assert watch.subprotocol == ("Bearer" if "subprotocols" in options else None)
                result = ask(watch, watch_of(b"a"))["result"]
                assert result.get("cancel_reason", "").rpartition("etcdserver: ")[2] == refusal


@pytest.mark.parametrize("kind", long_except("balsad", ["balsad", "etcd"]))
def test_broken_json_has_the_code_that_it_has_in_a_body(kind, tmp_path):
    with start(program_of(kind, "3.5"), tmp_path / "data") as server, open_socket(server, "/v3/watch") as watch:
        watch.send("[]")
        assert receive(watch)["code"] == server.http("POST", "/v3/watch", b"[]")[1]["code"]


def test_a_socket_over_tls(tmp_path):
    authority, port, plain_port = Authority(tmp_path), HeldPort(), HeldPort()
    certificate, key = authority.issue("member")
    flags = (f"--cert-file={certificate}", f"--key-file={key}")
    like = SimpleNamespace(client_port=plain_port, peer_port=HeldPort())
    urls = f"--listen-client-urls=http://127.0.0.1:{plain_port.number},https://127.0.0.1:{port.number}"
    with (
        start(balsad(), tmp_path / "data", *flags, urls, like=like) as server,
        grpc_client.connect(server.address) as v3,
    ):
        url = f"wss://127.0.0.1:{port.number}/v3/watch"
        with connect(url, ssl=authority.client_context(), proxy=None, max_size=None, open_timeout=TIMEOUT_S) as watch:
            assert ask(watch, watch_of(b"a" * 100_000))["result"]["created"]
            v3.put(b"a" * 100_000, b"x" * 500_000)
            assert receive(watch)["result"]["events"][0]["kv"]["value"] == b64(b"x" * 500_000)
        assert watch.protocol.close_code == 1000
        wait_until(lambda: server.metric("etcd_debugging_mvcc_watcher_total") == 0, "the watch ends")


def test_a_call_with_one_response_closes_the_socket_after_it(member):
    value = b64(bytes(range(256)) * 4000)
    for path, request in (("put", {"key": "bGFyZ2U=", "value": value}), ("range", {"key": "bGFyZ2U="})):
        with open_socket(member, f"/v3/kv/{path}") as websocket:
            response = ask(websocket, request)
            with pytest.raises(ConnectionClosed):
                websocket.recv(TIMEOUT_S)
            assert websocket.protocol.close_code == 1000
    assert response["kvs"][0]["value"] == value


def test_many_requests_are_served_in_order(member):
    with open_socket(member, "/v3/lease/keepalive") as keepalive:
        keepalive.send("".join(json.dumps({"ID": number}) for number in range(1001, 3000)))
        for number in range(3000, 3500):
            keepalive.send(json.dumps({"ID": number}))
        assert [int(receive(keepalive)["result"]["ID"]) for _ in range(1001, 3500)] == list(range(1001, 3500))


def test_a_waiter_that_closes_its_socket_leaves_the_queue(member):
    with grpc_client.connect(member.address) as v3:
        v3.lease_grant(0x22, 100)
        v3.put(b"l/11", b"")
        with open_socket(member, "/v3/lock/lock") as waiter:
            waiter.send(json.dumps({"name": b64(b"l"), "lease": 0x22}))
            waiter.send("ignored")
            wait_until(lambda: v3.range(b"l/22").count, "the client waits")
        wait_until(lambda: not v3.range(b"l/22").count, "the client has left the queue")


def test_invalid_json_gets_an_error_and_ends_the_call(member):
    with open_socket(member, "/v3/watch") as watch:
        assert ask(watch, watch_of(b"a"))["result"]["created"]
        watch.send("nonsense")
        assert receive(watch)["code"] == 2
        with pytest.raises(ConnectionClosed):
            watch.recv(TIMEOUT_S)


@pytest.mark.parametrize(
    ("frame", "code"),
    [
        (b"\x81\x02{}", 1002),  # not masked
        (b"\x83\x80\0\0\0\0", 1002),  # an unknown opcode
        (b"\x80\x80\0\0\0\0", 1002),  # a continuation of nothing
        (b"\xc1\x80\0\0\0\0", 1002),  # a reserved bit
        (b"\x81\xff" + (1 << 40).to_bytes(8, "big") + b"\0\0\0\0", 1009),
    ],
)
def test_a_bad_frame_closes_only_its_connection(member, frame, code):
    with open_socket(member, "/v3/watch") as other, open_socket(member, "/v3/watch") as watch:
        assert ask(watch, watch_of(b"a"))["result"]["created"]
        watch.socket.sendall(frame)
        with pytest.raises(ConnectionClosed) as closed:
            watch.recv(TIMEOUT_S)
        assert closed.value.rcvd.code == code
        assert ask(other, watch_of(b"a"))["result"]["created"]


def test_fragments_count_towards_the_size_limit(member):
    with open_socket(member, "/v3/watch") as watch:
        with contextlib.suppress(ConnectionClosed):
            watch.send(" " * (1 << 20) for _ in range(17))
        with pytest.raises(ConnectionClosed) as closed:
            watch.recv(TIMEOUT_S)
        assert closed.value.rcvd.code == 1009


@pytest.mark.parametrize(
    ("method", "changed", "status"),
    [("GET", {"Sec-WebSocket-Version": "8"}, 400), ("GET", {"Sec-WebSocket-Key": "short"}, 400), ("POST", {}, 405)],
)
def test_an_invalid_handshake_is_refused(member, method, changed, status):
    headers = {"Host": "x", "Upgrade": "websocket", "Connection": "keep-alive, Upgrade", "Sec-WebSocket-Version": "13"}
    headers |= {"Sec-WebSocket-Key": b64(bytes(16)), **changed}
    lines = [f"{method} /v3/watch HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
    with socket.create_connection(("127.0.0.1", member.client_port.number)) as client:
        client.sendall("\r\n".join(lines).encode())
        assert client.recv(4096).startswith(b"HTTP/1.1 %d" % status)


@pytest.mark.parametrize(
    ("path", "text", "code"),
    [
        ("/v3/kv/range", '{"key": "YQ=="}', 1000),
        ("/v3/kv/range", "{}", 1008),
        ("/v3/watch", "{]", 1008),
        ("/v3/election/leader", '{"name": "bm9uZQ=="}', 1011),
    ],
)
def test_the_close_code_gives_the_kind_of_error(member, path, text, code):
    with open_socket(member, path) as websocket:
        websocket.send(text)
        receive(websocket)
        with pytest.raises(ConnectionClosed) as closed:
            receive(websocket)

    assert closed.value.rcvd.code == code


def test_cors_refuses_pages_of_other_origins(tmp_path):
    with start(balsad(), tmp_path / "data", "--cors=https://app.example:443") as member:
        for origin in (None, "https://app.example", member.client_url):
            with open_socket(member, "/v3/watch", origin=origin) as websocket:
                websocket.send(json.dumps(watch_of(b"a")))
                assert receive(websocket)["result"]["created"]
        for origin in ("https://other.example", "null"):
            with pytest.raises(InvalidStatus) as refused:
                open_socket(member, "/v3/kv/deleterange", origin=origin).__enter__()
            assert refused.value.response.status_code == 403
