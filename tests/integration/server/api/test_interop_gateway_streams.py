"""The JSON gateway responds to each request of a body that is still open, and holds little memory for such a body."""

import contextlib
import http.client
import json
import os
import select
import shutil
import socket
import struct
import subprocess
from types import SimpleNamespace

import hpack
import pytest

from balsad.base.http2_frames import (
    DATA,
    FLAG_END_HEADERS,
    HEADERS,
    PREFACE,
    SETTINGS_INITIAL_WINDOW_SIZE,
    WINDOW_UPDATE,
    frame,
    settings_frame,
)
from tests.kit.certs.authority import Authority
from tests.kit.differential.members import program_of
from tests.kit.processes.servers import HeldPort, balsad, start
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.slow

MIB = 1 << 20
RENEWAL = b'{"ID":"7"}'
CLIENT_BYTES = 'balsad_memory_budget_used_bytes{budget="clients"}'
WATCHERS = "etcd_debugging_mvcc_watcher_total"


@contextlib.contextmanager
def serving(program, directory):
    """A member with lease 7, and a second client URL with TLS, which is where the gateway speaks HTTP/2."""
    authority, tls_port, plain_port = Authority(directory), HeldPort(), HeldPort()
    certificate, key = authority.issue("member")
    urls = f"--listen-client-urls=http://127.0.0.1:{plain_port.number},https://127.0.0.1:{tls_port.number}"
    like = SimpleNamespace(client_port=plain_port, peer_port=HeldPort())
    with start(
        program, directory / "data", f"--cert-file={certificate}", f"--key-file={key}", urls, like=like
    ) as member:
        member.authority, member.tls_port = authority, tls_port.number
        assert member.http("POST", "/v3/lease/grant", b'{"ID":7,"TTL":9000}')[0] == 200
        yield member


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    with serving(balsad(), tmp_path_factory.mktemp("streams")) as started:
        yield started


@pytest.fixture(scope="module")
def etcd(tmp_path_factory):
    with serving(program_of("etcd", "3.7"), tmp_path_factory.mktemp("streams")) as started:
        yield started


@contextlib.contextmanager
def curl(server, version, path):
    """A function that sends bytes in the open body of `curl -T -`, and returns the next response."""
    if shutil.which("curl") is None:
        pytest.skip("curl is not installed")
    url = f"https://127.0.0.1:{server.tls_port}" if version == "2" else server.client_url
    command = ["curl", "-sNk", "--noproxy", "*", f"--http{version}", "-X", "POST", "-T", "-", url + path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        received = bytearray()

        def has_line():
            # curl reads no response while it waits for its standard input.
            process.stdin.write(b"\n")
            if select.select([process.stdout], [], [], 0)[0]:
                received.extend(os.read(process.stdout.fileno(), MIB))
            return b"\n" in received

        def ask(request):
            process.stdin.write(request)
            wait_until(has_line, "a response", interval_s=0.01)
            line = received[: received.index(b"\n") + 1]
            del received[: len(line)]
            return json.loads(line)["result"]

        try:
            yield ask
        finally:
            process.kill()


@pytest.mark.parametrize("version", ["1.1", "2"])
@pytest.mark.parametrize("name", ["member", pytest.param("etcd", marks=pytest.mark.long)])
def test_curl_gets_a_response_to_each_request_while_its_body_is_open(name, version, request):
    server = request.getfixturevalue(name)
    with curl(server, version, "/v3/watch") as watch, curl(server, version, "/v3beta/lease/keepalive") as renew:
        assert watch(b'{"create_request":{"key":"YQ=="}}')["created"]
        assert [renew(RENEWAL)["TTL"] for _ in range(3)] == ["9000"] * 3
        server.http("POST", "/v3/kv/put", b'{"key":"YQ==","value":"MQ=="}')
        assert watch(b"")["events"][0]["kv"]["value"] == "MQ=="
        assert watch(b'{"create_request":{"key":"Yg==","note":"}\\"{"}}')["watch_id"] == "1"
        assert watch(b'{"cancel_request":{"watch_id":1}}')["canceled"]

    wait_until(lambda: server.metric(WATCHERS) == 0, "the watches end with their client")


@pytest.mark.parametrize("body", [b"nonsense", RENEWAL + b"nonsense"], ids=["error", "result"])
def test_curl_shows_a_response_that_ends_at_once_over_http2(member, body):
    if shutil.which("curl") is None:
        pytest.skip("curl is not installed")
    url = f"https://127.0.0.1:{member.tls_port}/v3/lease/keepalive"
    command = ["curl", "-sNk", "--noproxy", "*", "--http2", "-X", "POST", "-T", ".", url]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        try:
            process.stdin.write(body)
            assert select.select([process.stdout], [], [], TIMEOUT_S)[0]
            assert process.stdout.read(MIB).startswith(b"{")
        finally:
            process.kill()


@contextlib.contextmanager
def open_body(member, path="/v3/lease/keepalive"):
    with contextlib.closing(http.client.HTTPConnection(member.address, timeout=TIMEOUT_S)) as connection:
        connection.putrequest("POST", path)
        connection.putheader("Transfer-Encoding", "chunked")
        connection.endheaders()
        yield connection


def chunk(data):
    return b"%x\r\n%b\r\n" % (len(data), data)


def test_requests_may_be_cut_anywhere_and_the_connection_is_kept(member):
    body = b' {"ID":"7","x":["\\\\",{"y":"\\"}"}]}\n' * 3
    with open_body(member) as connection:
        connection.send(chunk(RENEWAL))
        response = connection.getresponse()
        for byte in body:
            connection.send(chunk(bytes([byte])))
        connection.send(chunk(b""))
        assert [json.loads(line)["result"]["TTL"] for line in response] == ["9000"] * 4

        connection.request("POST", "/v3/lease/keepalive", RENEWAL)
        assert json.load(connection.getresponse())["result"]["TTL"] == "9000"


def test_null_may_be_cut_too(member):
    with open_body(member) as connection:
        connection.send(chunk(RENEWAL + b"nu"))
        response = connection.getresponse()
        assert json.loads(response.readline())["result"]["ID"] == "7"
        connection.send(chunk(b"ll" + RENEWAL) + chunk(b""))
        assert [json.loads(line)["result"].get("ID") for line in response] == [None, "7"]


def test_a_malformed_chunk_adds_no_second_status_to_a_response(member):
    with open_body(member) as connection:
        connection.send(chunk(RENEWAL))
        received = b""
        while b"TTL" not in received:
            received += connection.sock.recv(MIB)
        connection.send(b"no size\r\n")
        while data := connection.sock.recv(MIB):
            received += data

    assert received.count(b"HTTP/1.1 ") == 1


def test_too_many_values_are_refused_before_their_request_ends(member):
    with open_body(member) as connection:
        connection.send(chunk(b'{"x":[' + b"0," * 270_000))
        with connection.getresponse() as response:
            assert b"JSON values" in response.read()


@pytest.mark.parametrize("broken", [b"nonsense", b'{"ID":[]}', b'{"x":' + b"[" * 20_000], ids=len)
def test_broken_json_is_an_error_at_first_and_later_ends_the_requests(member, broken):
    with open_body(member) as connection:
        connection.send(chunk(broken))
        with connection.getresponse() as response:
            assert (response.status, json.load(response)["code"]) == (500, 2)

    with open_body(member) as connection:
        connection.send(chunk(RENEWAL + broken + RENEWAL))
        assert [list(json.loads(line)) for line in connection.getresponse()] == [["result"]]


@pytest.mark.parametrize("rest", [b"", chunk(RENEWAL * 10_000)], ids=len)
def test_the_connection_is_kept_if_the_response_ends_before_the_body(member, rest):
    with open_body(member) as connection:
        connection.send(chunk(RENEWAL + b"nonsense"))
        with connection.getresponse() as response:
            assert json.load(response)["result"] and not response.will_close
        connection.send(rest + chunk(b""))

        connection.request("POST", "/v3/lease/keepalive", RENEWAL)
        assert json.load(connection.getresponse())["result"]["TTL"] == "9000"


def test_a_body_that_goes_on_and_on_after_its_response_is_cut_off(member):
    with open_body(member) as connection:
        connection.send(chunk(RENEWAL + b"nonsense"))
        connection.getresponse().read()
        with pytest.raises(ConnectionError):
            for _ in range(1000):
                connection.send(chunk(b" " * MIB))


@pytest.mark.long
@pytest.mark.parametrize("excess", [b'"%b"' % (b"x" * 16 * MIB), b"[%b0]" % (b"0," * 250_000)], ids=["bytes", "values"])
def test_the_limits_apply_to_each_request_and_not_to_the_body(member, excess):
    with open_body(member) as connection:
        connection.send(chunk(b'{"ID":"7","x":"%b"}' % (b"x" * 6 * MIB) * 3))
        connection.send(chunk(b'{"ID":"7","x":%b}' % excess))

        *results, last = map(json.loads, connection.getresponse())

    assert [result["result"]["TTL"] for result in results] == ["9000"] * 3
    assert last["error"].get("grpc_code", last["error"].get("code")) == 8


def send_without_reading_http1(member, stack):
    plain = stack.enter_context(socket.socket())
    plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    plain.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    plain.connect(("127.0.0.1", member.client_port.number))
    plain.sendall(b"POST /v3/lease/keepalive HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000000\r\n\r\n")
    plain.settimeout(1)
    with pytest.raises(TimeoutError):
        for _ in range(10_000):
            plain.sendall(RENEWAL * 1000)


def send_without_reading_http2(member, stack):
    """Send as much as the stream's window allows, and give the responses no window."""
    context = member.authority.client_context(alpn=["h2"])
    plain = socket.create_connection(("127.0.0.1", member.tls_port))
    tls = stack.enter_context(context.wrap_socket(plain, server_hostname="127.0.0.1"))
    reader = stack.enter_context(tls.makefile("rb"))
    head = [(":method", "POST"), (":scheme", "https"), (":path", "/v3/lease/keepalive"), (":authority", "localhost")]
    block = hpack.Encoder().encode(head)
    tls.sendall(
        PREFACE + settings_frame([(SETTINGS_INITIAL_WINDOW_SIZE, 0)]) + frame(HEADERS, FLAG_END_HEADERS, 1, block)
    )
    tls.settimeout(1)
    window, data = MIB, RENEWAL * 1000
    with pytest.raises(TimeoutError):
        for _ in range(1000):
            while window < len(data):
                word, _flags, stream_id = struct.unpack(">IBI", reader.read(9))
                payload = reader.read(word >> 8)
                if (word & 0xFF, stream_id) == (WINDOW_UPDATE, 1):
                    window += int.from_bytes(payload)
            tls.sendall(frame(DATA, 0, 1, data))
            window -= len(data)


@pytest.mark.long
@pytest.mark.parametrize("send_without_reading", [send_without_reading_http1, send_without_reading_http2])
def test_a_client_that_does_not_read_has_to_wait_and_is_cleaned_up(member, send_without_reading):
    with contextlib.ExitStack() as stack:
        send_without_reading(member, stack)
        assert member.metric(CLIENT_BYTES) < 4 * MIB

    wait_until(lambda: member.metric(CLIENT_BYTES) == 0, "the memory is released")


def test_an_unfinished_request_is_charged_until_its_client_disconnects(member):
    with open_body(member, "/v3/watch") as connection:
        connection.send(chunk(b'{"create_request":{"key":"YQ=="}}{"create_request":{"key":"' + b"x" * MIB))
        wait_until(lambda: member.metric(CLIENT_BYTES) >= MIB and member.metric(WATCHERS) == 1, "the body is read")

    wait_until(lambda: member.metric(CLIENT_BYTES) == member.metric(WATCHERS) == 0, "the memory is released")
