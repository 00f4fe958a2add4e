"""No call leaves anything in memory, on any transport, however it ends.

The calls come from the protobuf services and the servers' route tables, so a new one is included without a change here.
"""

import contextlib
import http.client
import socket
import ssl
import struct
import tempfile
from collections import Counter
from functools import partial
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest
from cryptography import x509
from google.protobuf import json_format, message_factory
from websockets.frames import Frame, Opcode

from balsad.client.sync import Client
from balsad.errors import AuthFailedError
from balsad.server.api.gateway.routes import ROUTES
from balsad.server.api.v2 import v2_mounts
from balsad.server.peer.member_handlers import MemberHandlers
from balsad.server.peer.raft_handlers import RaftHandlers
from balsad.server.proto import health_pb2, rpc_pb2, v3election_pb2, v3lock_pb2
from balsad.testing.certificates import write_certificates
from tests.integration.server.transport.test_interop_attacks import resident_mb
from tests.kit.certs.certificate_kinds import Kind, authority, issue
from tests.kit.clusters.clusters import cluster
from tests.kit.fakes import wire
from tests.kit.processes.proxies import start_proxy
from tests.kit.processes.servers import HeldPort, balsad, fetch, start
from tests.kit.programs.inspected_server import inspected, read_report
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.slow

HOLDER, WAITER = 1, 2
"""Leases: the first holds the lock and the election `busy`."""
METHODS = {
    f"/{service.full_name}/{method.name}": method
    for module in (rpc_pb2, v3lock_pb2, v3election_pb2, health_pb2)
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}
METHODS["/grpc.health.v1.Health/List"] = METHODS["/grpc.health.v1.Health/Check"]  # served without its own messages
WATCH = {"create_request": {"key": b"large", "start_revision": 1, "progress_notify": True}}
REQUESTS = {
    "Range": [{"key": b"small"}, {"key": b"large", "range_end": b"largf"}],
    "RangeStream": [{"key": b"large", "range_end": b"largf"}],
    "Put": [{"key": b"small", "value": b"v"}],
    "DeleteRange": [{"key": b"absent"}],
    "Txn": [{"success": [{"request_range": {"key": b"large", "range_end": b"largf"}}]}],
    "Compact": [{"revision": 1 << 40}],
    "Watch": [WATCH],
    "LeaseGrant": [{"TTL": 9000}],
    "LeaseKeepAlive": [{"ID": HOLDER}],
    "LeaseTimeToLive": [{"ID": HOLDER, "keys": True}],
    "Lock": [{"name": b"free", "lease": HOLDER}, {"name": b"busy", "lease": WAITER}],
    "Campaign": [{"name": b"free", "lease": HOLDER}, {"name": b"busy", "lease": WAITER}],
    "Leader": [{"name": b"busy"}],
    "Observe": [{"name": b"busy"}],
}
"""Requests that succeed or wait, by method. Any other method gets the empty request."""
ENDINGS = ("success", "error", "cancellation", "deadline", "lost connection", "unread response")
RESPONSE_S = 120


def requests_of(path):
    method = METHODS[path]
    kind = message_factory.GetMessageClass(method.input_type)
    is_health = path.startswith("/grpc.health")
    return [kind(**fields) for fields in ([{}] if is_health else REQUESTS.get(method.name, [{}]))]


def waits(request):
    """Whether the call waits for another client, without any response."""
    return getattr(request, "lease", 0) == WAITER


class Connection:
    """A client's socket. It accepts little data, so that a large response stays in the server until it is read."""

    def __init__(self, port, tls=None):
        self.socket = socket.socket()
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 10)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.settimeout(RESPONSE_S)
        self.socket.connect(("127.0.0.1", port))
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.file = self.socket.makefile("rb")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.file.close()
        self.socket.close()

    def reset_on_close(self):
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    def read_frames_until(self, is_last):
        while True:
            word, flags, _ = struct.unpack(">IBI", self.file.read(9))
            self.file.read(word >> 8)
            if is_last(word & 0xFF, flags):
                return

    def ping(self):
        """Return when the server has read all HTTP/2 frames so far."""
        self.socket.sendall(wire.frame(6, 0, 0, bytes(8)))
        self.read_frames_until(lambda kind, flags: kind == 6 and flags & 1)


def call_grpc(world, port, path, request, ending, tls=None):
    method = METHODS[path]
    extra = [("hasleader", "true"), *[("grpc-timeout", "20m")] * (ending == "deadline")]
    body = b"\xff" if ending == "error" else request.SerializeToString()
    window = 0 if ending == "unread response" else 1 << 30
    with Connection(port, tls) as connection:
        connection.socket.sendall(
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
            + wire.settings((4, window))
            + wire.window_update(0, 1 << 30)
            + wire.frame(1, 4, 1, wire.stateless_block(wire.request_fields(path, *extra)))
            + wire.frame(0, int(not method.client_streaming), 1, wire.message(body))
        )
        is_endless = method.name in ("Watch", "LeaseKeepAlive", "Observe")
        if ending in ("error", "deadline") or (ending == "success" and not waits(request)):
            # A status, a reset, or a message of a stream that never ends.
            enough = ending == "success" and is_endless
            connection.read_frames_until(
                lambda kind, flags: kind == 3 or (kind == 1 and flags & 1) or (enough and not kind)
            )
        elif waits(request):
            world.wait_for_waiter()
        elif ending == "unread response":
            connection.read_frames_until(lambda kind, _: kind in (1, 3))
        else:
            connection.ping()
        if ending == "success" and waits(request):
            world.pass_lock_on(lambda: connection.read_frames_until(lambda kind, flags: kind == 1 and flags & 1))
        elif ending == "cancellation":
            connection.socket.sendall(wire.frame(3, 0, 1, struct.pack(">I", 8)))
            connection.ping()
        elif ending == "lost connection":
            connection.reset_on_close()
    if waits(request):
        world.wait_for_no_waiter()


def call_http(world, port, verb, target, body, ending, *, is_waiting=False, is_endless=False, headers=""):
    head = f"{verb} {target} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n{headers}"
    if ending == "deadline":
        head += "Grpc-Timeout: 20m\r\n"
    with Connection(port) as connection:
        connection.socket.sendall(head.encode() + b"\r\n" + body)
        if is_waiting and ending not in ("error", "deadline"):
            world.wait_for_waiter()
            if ending == "success":
                world.pass_lock_on(connection.file.readline)
        elif ending == "unread response" or (is_endless and ending == "success"):
            assert connection.file.readline()
        elif ending in ("success", "error", "deadline"):
            with contextlib.closing(http.client.HTTPResponse(connection.socket)) as response:
                response.begin()
                if not is_endless:
                    response.read()
        if ending == "lost connection":
            connection.reset_on_close()
    if is_waiting:
        world.wait_for_no_waiter()


def json_of(request, ending):
    return b"{]" if ending == "error" else json_format.MessageToJson(request, indent=None).encode()


def call_websocket(world, path, request, ending):
    def send(opcode, data):
        connection.socket.sendall(Frame(opcode, data).serialize(mask=True))

    with Connection(world.port) as connection:
        connection.socket.sendall(
            f"GET {path} HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            f"Sec-WebSocket-Key: {'A' * 22}==\r\nSec-WebSocket-Version: 13\r\n\r\n".encode()
        )
        assert b" 101 " in connection.file.readline()
        while connection.file.readline().strip():
            pass
        if ending == "deadline":
            # A WebSocket has no deadline. In its place: a frame that the server refuses, after a part of a message.
            connection.socket.sendall(
                Frame(Opcode.TEXT, b"{", fin=False).serialize(mask=True) + b"\x80\xff" + b"\x01" * 12
            )
            connection.file.read(1)
            return
        send(Opcode.TEXT, json_of(request, ending))
        if waits(request) and ending != "error":
            world.wait_for_waiter()
            if ending == "success":
                world.pass_lock_on(lambda: connection.file.read(1))
        elif ending in ("success", "error", "unread response"):
            assert connection.file.read(1)
        if ending == "lost connection":
            connection.reset_on_close()
        elif ending != "unread response":
            send(Opcode.CLOSE, b"")
            with contextlib.suppress(ConnectionError):
                connection.file.read()
    if waits(request):
        world.wait_for_no_waiter()


def grpc_calls(world, ending, port=None, tls=None):
    for path in METHODS:
        for request in requests_of(path):
            call_grpc(world, port or world.port, path, request, ending, tls)


def tls_calls(world, ending):
    grpc_calls(world, ending, world.tls_port, world.tls)


def proxy_calls(world, ending):
    grpc_calls(world, ending, world.proxy_port)


def gateway_calls(world, ending):
    for path, route in ROUTES.items():
        is_endless = route.is_kept_open or path.endswith("observe")
        for request in requests_of(route.method):
            body = json_of(request, ending)
            call_http(world, world.port, "POST", path, body, ending, is_waiting=waits(request), is_endless=is_endless)
    # Large enough for the parser's thread.
    call_http(
        world, world.port, "POST", "/v3/kv/range", b" " * (300 << 10) + json_of(rpc_pb2.RangeRequest(), ending), ending
    )


def websocket_calls(world, ending):
    for path, route in ROUTES.items():
        for request in requests_of(route.method):
            call_websocket(world, path, request, ending)


def page_calls(world, port, paths, ending):
    for path in paths:
        for verb in ("GET", "PUT", "POST", "DELETE"):
            suffix = "?ttl=x" if ending == "error" else ""
            body = b"{]" if ending == "error" else b""
            call_http(world, port, verb, path + "1" * path.endswith("/") + suffix, body, ending)


def v2_calls(world, ending):
    page_calls(world, world.port, v2_mounts(MagicMock(cluster_id=1), MagicMock(), MagicMock(), tuple), ending)
    for query in ("wait=true", "wait=true&stream=true"):
        with Connection(world.port) as waiting:
            waiting.socket.sendall(f"GET /v2/keys/w?{query} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
            assert b" 200 " in waiting.file.readline()
            if ending in ("success", "unread response"):
                call_http(world, world.port, "PUT", "/v2/keys/w?value=1", b"", "success")
            elif ending == "lost connection":
                waiting.reset_on_close()


def peer_calls(world, ending):
    anything = MagicMock()
    paths = {
        **RaftHandlers(anything, disk=anything, snapshotter=anything).routes(),
        **MemberHandlers(anything, anything).routes(),
    }
    page_calls(world, world.peer_port, paths, ending)


def monitoring_calls(world, ending):
    page_calls(world, world.port, ("/metrics", "/health", "/livez", "/readyz", "/version", "/debug/vars"), ending)


TRANSPORTS = {
    "gRPC": grpc_calls,
    "TLS": tls_calls,
    "gateway": gateway_calls,
    "WebSocket": websocket_calls,
    "v2": v2_calls,
    "peer": peer_calls,
    "monitoring": monitoring_calls,
    "proxy": proxy_calls,
}


class World(SimpleNamespace):
    """A member and a proxy, with keys and a lock."""

    def queue_length(self):
        return len(self.client.get_prefix("busy/"))

    def wait_for_waiter(self):
        wait_until(lambda: self.queue_length() == 2, "a waiter", interval_s=0.005)

    def wait_for_no_waiter(self):
        wait_until(lambda: self.queue_length() == 1, "the waiter has left", interval_s=0.005)

    def take_lock(self):
        self.client.kv.put("busy/1", "", lease=HOLDER)

    def pass_lock_on(self, read_response):
        self.client.delete("busy/1")
        read_response()
        self.client.delete("busy/2")
        self.take_lock()

    def inspect(self):
        reports = [read_report(path) for path in self.sockets]
        return [sum((Counter(report[kind]) for report in reports), Counter()) for kind in ("garbage", "alive")]


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    directory = tmp_path_factory.mktemp("ended")
    certificates, tls_port = write_certificates(str(directory)), HeldPort()
    like = SimpleNamespace(client_port=HeldPort(), peer_port=HeldPort())
    flags = (
        *("--unsafe-no-fsync", "--enable-v2", "--etcd-level=3.5", "--log-level=error"),
        f"--listen-client-urls=http://127.0.0.1:{like.client_port.number},https://127.0.0.1:{tls_port.number}",
        *(f"--cert-file={certificates.cert}", f"--key-file={certificates.key}"),
    )
    with contextlib.ExitStack() as stack:
        short = stack.enter_context(tempfile.TemporaryDirectory())  # a socket's path has at most 107 bytes
        sockets = [f"{short}/member", f"{short}/proxy"]
        member = stack.enter_context(start(inspected(sockets[0]), directory / "data", *flags, like=like))
        proxy = stack.enter_context(start_proxy(inspected(sockets[1]), directory, member.address))
        client = stack.enter_context(Client([member.client_url], timeout=RESPONSE_S))
        tls = ssl.create_default_context(cafile=certificates.ca)
        tls.verify_flags = ssl.VERIFY_DEFAULT
        tls.set_alpn_protocols(["h2"])
        world = World(member=member, client=client, sockets=sockets, tls=tls, tls_port=tls_port.number)
        world.port, world.peer_port = member.client_port.number, member.peer_port.number
        world.proxy_port = proxy.port.number
        for lease in (HOLDER, WAITER):
            fetch(f"{member.client_url}/v3/lease/grant", "POST", b'{"ID": %d, "TTL": 9000}' % lease)
        for number in range(6):
            client.put(f"large{number}", bytes(100_000))
        world.take_lock()
        yield world


def test_every_served_method_is_called(world):
    metrics = fetch(f"{world.member.client_url}/metrics")[1].decode()
    lines = [line.split('"') for line in metrics.splitlines() if line.startswith("grpc_server_started_total{")]
    served = {f"/{line[3]}/{line[1]}" for line in lines}

    assert len(served) > 40
    assert served - set(METHODS) == set()


@pytest.mark.parametrize(
    "transport", [pytest.param(name, marks=pytest.mark.long) if name == "TLS" else name for name in TRANSPORTS]
)
def test_ended_calls_leave_nothing_in_memory(world, transport):
    # The first use imports modules and opens connections that are kept.
    TRANSPORTS[transport](world, "success")
    world.inspect()
    garbage = {}

    for ending in ENDINGS:
        TRANSPORTS[transport](world, ending)
        garbage[ending] = found = Counter()
        alive = Counter()

        def is_idle(found=found, alive=alive):
            new, alive_now = world.inspect()
            found.update(new)
            alive.clear()
            alive.update(alive_now)
            return not alive - IDLE

        wait_until(is_idle, lambda ending=ending, alive=alive: f"after {ending}: {alive}", interval_s=0.1)

    assert not any(garbage.values()), "\n".join(f"{ending}: {dict(found)}" for ending, found in garbage.items())


@pytest.mark.long
def test_members_make_no_garbage_with_forwarded_calls_logins_and_a_peer_that_comes_and_goes(tmp_path):
    with tempfile.TemporaryDirectory() as short:
        programs = {"a": inspected(f"{short}/a"), "b": inspected(f"{short}/b"), "c": balsad()}
        with (
            cluster(tmp_path, programs, "--unsafe-no-fsync") as members,
            Client([members.seat("a").client_url]) as client,
        ):
            world = World(client=client, sockets=[f"{short}/a", f"{short}/b"])
            ports = [members.seat(name).client.number for name in "ab"]
            garbage = []
            for _ in range(2):
                members.members["c"].kill()
                members.wait_healthy("a", "b")
                for port in ports:
                    # Without the requests that wait, or change the cluster.
                    for path in METHODS:
                        if "Lease" in path or "/etcdserverpb.KV/" in path or path.endswith("MemberPromote"):
                            call_grpc(world, port, path, requests_of(path)[0], "success")
                members.start("c", balsad())
                members.wait_healthy()
                garbage.append(world.inspect()[0])
            client.auth.user_add("root", "secret")
            client.auth.user_grant_role("root", "root")
            client.auth.enable()
            for port in ports:
                for path in METHODS:
                    if not path.endswith("Health/Watch"):
                        call_grpc(world, port, path, requests_of(path)[0], "success")
                with Client([f"127.0.0.1:{port}"], user="root", password="secret") as root:
                    root.put("a", "b")
                    with pytest.raises(AuthFailedError):
                        root.auth.authenticate("root", "wrong")
            garbage.append(world.inspect()[0])

    # The first round imports modules.
    assert not any(garbage[1:]), str([dict(found) for found in garbage[1:]])


def probe_over_tls(port, tls):
    """One request, and a proper shutdown: without that, OpenSSL discards the session."""
    with Connection(port, tls) as connection:
        connection.socket.sendall(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n")
        with contextlib.closing(http.client.HTTPResponse(connection.socket)) as response:
            response.begin()
            response.read()
        with contextlib.suppress(OSError):
            connection.socket.unwrap()
    return True


@pytest.mark.long
def test_closed_tls_connections_leave_nothing_in_the_process(tmp_path):
    """OpenSSL's memory is not Python's. The client's certificate is large, so that a few sessions would show."""
    root = authority("ca")
    cert, key, ca = Kind((issue("member", root),), (root,)).write(tmp_path / "member")
    padding = x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3.4"), bytes(80_000))
    client_pair = Kind((issue("client", root, extensions=[(padding, False)]),), ()).write(tmp_path / "client")[:2]
    files = (f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={ca}")
    like = SimpleNamespace(client_port=HeldPort(), peer_port=HeldPort())
    client_port, peer_port = HeldPort(), HeldPort()
    flags = (
        *files,
        *[flag.replace("--", "--peer-", 1) for flag in files],
        f"--listen-client-urls=http://127.0.0.1:{like.client_port.number},https://127.0.0.1:{client_port.number}",
        f"--listen-peer-urls=http://127.0.0.1:{like.peer_port.number},https://127.0.0.1:{peer_port.number}",
    )
    growth_mb = {}
    with (
        start(balsad(), tmp_path / "data", *flags, like=like) as member,
        start_proxy(balsad(), tmp_path, member.address, *files, healthy=False) as proxy,
    ):
        listeners = {"client": (member, client_port), "peer": (member, peer_port), "proxy": (proxy, proxy.port)}
        for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.maximum_version = version
            tls.load_verify_locations(ca)
            tls.load_cert_chain(*client_pair)
            for name, (server, port) in listeners.items():
                probe = partial(probe_over_tls, port.number, tls)
                for _ in range(10):
                    wait_until(probe, server.logs, ignoring=ConnectionRefusedError)
                before = resident_mb(server)
                for _ in range(80):
                    probe()
                growth_mb[name, version.name] = resident_mb(server) - before

    assert max(growth_mb.values()) < 6, growth_mb


IDLE = Counter(Http2Connection=7, Task=10)
"""What may exist without calls: the connections of the test's client, the proxy and the gateway, and their tasks."""
