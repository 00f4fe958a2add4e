"""`etcd grpc-proxy` gives the same responses as etcd's proxy."""

from __future__ import annotations

import contextlib
import random
import re
import socket
import ssl
import struct
import urllib.request
from pathlib import Path

import grpc
import pytest

from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.proxy.services import ERRORS_MATCHED_BY_TEXT, PASSED, STREAMS
from tests.kit.clients.v3 import V3
from tests.kit.judges import judge
from tests.kit.processes.proxies import at_once, start_proxy
from tests.kit.processes.servers import HeldPort, balsad, fetch, finish, program, programs, real, start
from tests.kit.processes.tool_pair import without_additions
from tests.kit.real import real_etcdctl
from tests.kit.waiting import TIMEOUT_S, wait_until

METHODS = (
    *PASSED,
    *ERRORS_MATCHED_BY_TEXT,
    *(f"/etcdserverpb.KV/{name}" for name in ("Range", "Put", "DeleteRange", "Txn")),
)
# What is typed at a proxy, or asked of its pages, each in front of a member of its own kind; what differs by nature is
# blotted out below.
TYPED = (
    "put a 1",
    "put b 2 --prev-kv",
    "get a -w json",
    "get --prefix --consistency=s ''",
    "get a --rev=99",
    "get ''",
    "del b --prev-kv",
    "put c 3 --lease=1234",
    "lease grant 600 -w fields",
    "lease timetolive 1234",
    "lease revoke 1234",
    "lease keep-alive 1234 --once",
    "compaction 3",
    "get a --rev=2",
    "member list",
    "member list -w json",
    "member add x --peer-urls=nonsense",
    "member promote 1234",
    "endpoint health",
    "alarm list",
    "defrag",
    "move-leader 1234",
    "user add u:p",
    "role add r",
    "role grant-permission r readwrite a",
    "user grant-role u r",
    "user get u --detail",
    "user add root:r",
    "user grant-role root root",
    "auth enable",
    "/health",
    "/proxy/health",
    "get a",
    "get a --user u:p",
    "get a --user u:wrong",
    "put a 9 --user u:p",
    "user list --user u:p",
    "auth disable --user root:r",
    "get a",
)


@pytest.mark.real
@pytest.mark.long
def test_commands_give_the_same_output_through_both_proxies(tmp_path: Path) -> None:
    def typed(who: str) -> list[object]:
        with (
            start(program(who), tmp_path / f"{who}-data") as member,
            start_proxy(program(who), tmp_path, member.address) as proxy,
        ):
            printed = [
                fetch(proxy.url + line)[:2]
                if line.startswith("/")
                else _mask(proxy.etcdctl(*_split_arguments(line), check=False), proxy.port.number)
                for line in TYPED
            ]
            assert fetch(f"{proxy.url}/health")[:2] == (200, b'{"health":"true","reason":""}')
            assert fetch(f"{proxy.url}/proxy/health")[:2] == (200, b'{"health":"true","reason":""}')
            assert b"etcd_server_has_leader 1" in fetch(f"{proxy.url}/metrics")[1]
            assert fetch(f"{proxy.url}/version")[0] == 404
            member.stop()
            status, body, _ = fetch(f"{proxy.url}/health")
            assert (status, body[:28]) == (503, b'{"health":"false","reason":"')
            return printed

    printed = at_once(typed)
    for line, ours, theirs in zip(TYPED, printed["balsad"], printed["real"], strict=True):
        assert ours == theirs, line


def _split_arguments(line: str) -> list[str]:
    return [word.strip("'") for word in line.split(" ")]


def _mask(text: str, port: int) -> str:
    lines = [line for line in text.splitlines() if '"level":"warn"' not in line]
    text = "\n".join(lines).replace(f"127.0.0.1:{port}", "PROXY")
    text = re.sub(r'"(cluster_id|member_id|raft_term)":\d+', r'"\1":N', text)
    text = re.sub(r'"(ClusterID|MemberID|RaftTerm|ID)" : \d+', r'"\1" : N', text)
    text = re.sub(r"(?m)^[0-9a-f]{16}$", "LEASE", text)
    return re.sub(r"(?<=took = )\S+|\d+(\.\d+)?(ms|µs)", "T", text)


# Typed at a proxy with a namespace. What follows `:` goes to the member itself. Ranges without an end come last: those
# etcd's proxy never forgets, whoever writes there; and then a compaction, after which it remembers nothing new.
NAMESPACED = (
    "put a 1",
    "put b 2",
    ":put other 9",
    ":put ns0 9",
    "get a --consistency=s",
    "get a --consistency=s",
    "get a",
    "get a z --consistency=s",
    "get a z --consistency=s",
    "get a c",
    "get ''",
    "put a 3 --prev-kv",
    "get a --consistency=s",
    ":put ns/a 4",
    "get a --consistency=s",
    "get a --rev=2 --consistency=s",
    "get b --rev=3 --consistency=s",
    "lease grant 600",
    "del a z --prev-kv",
    "get a z --consistency=s",
    ":get '' --prefix",
    "put '' x",
    "del ''",
    "put c 1",
    "get '' --from-key -w json",
    "get '' --prefix",
    "compaction 5",
    "get a --rev=2 --consistency=s",
)
CACHE_METRICS = ("hits", "misses", "keys")
TXN = rpc.TxnRequest(
    compare=[rpc.Compare(target=rpc.Compare.VERSION, key=b"t", version=0)],
    success=[
        rpc.RequestOp(request_put=rpc.PutRequest(key=b"t", value=b"1", prev_kv=True)),
        rpc.RequestOp(request_range=rpc.RangeRequest(key=b"s", range_end=b"u")),
        rpc.RequestOp(
            request_txn=rpc.TxnRequest(
                failure=[rpc.RequestOp(request_range=rpc.RangeRequest(key=b"never"))],
                success=[rpc.RequestOp(request_put=rpc.PutRequest(key=b"u", value=b"2"))],
            )
        ),
    ],
    failure=[rpc.RequestOp(request_delete_range=rpc.DeleteRangeRequest(key=b"t", prev_kv=True))],
)


@pytest.mark.real
@pytest.mark.long
def test_namespace_and_range_cache(tmp_path: Path) -> None:
    """Serializable ranges are cached until a write to the range passes through the same proxy."""

    def run_commands(who: str) -> list[object]:
        with (
            start(real(), tmp_path / f"{who}-data") as member,
            start_proxy(program(who), tmp_path, member.address, "--namespace=ns/", healthy=False) as proxy,
        ):
            wait_until(lambda: proxy.etcdctl("member", "list", check=False).startswith("0, started"), proxy.logs)
            results: list[object] = []
            for line in NAMESPACED:
                target = member if line.startswith(":") else proxy
                text = target.etcdctl(*_split_arguments(line.lstrip(":")), check=False)
                text = re.sub(r"lease [0-9a-f]{16}", "lease ID", _mask(text, proxy.port.number))
                numbers = [proxy.metric(f"etcd_grpc_proxy_cache_{name}_total") for name in CACHE_METRICS]
                results.append((line, text, numbers))
            v3 = V3(proxy.address)
            for _ in range(2):
                response = v3.txn(TXN)
                response.header.Clear()
                results.append(str(response))
            v3.close()
            results.append(member.etcdctl("get", "", "--prefix"))
            return results

    printed = at_once(run_commands)
    for ours, theirs in zip(printed["balsad"], printed["real"], strict=True):
        assert ours == theirs


@pytest.mark.long
@pytest.mark.real
@pytest.mark.parametrize(
    "flags",
    [
        ("--help",),
        ("--nosuch",),
        ("--resolver-prefix=a",),
        ("--resolver-ttl=5",),
        ("--resolver-prefix=a", "--resolver-ttl=5", "--advertise-client-url="),
        ("--auto-tls", "--self-signed-cert-validity=0"),
        ("--self-signed-cert-validity=-1",),
        ("--tls-min-version=x",),
        ("--tls-max-version=x",),
        ("--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"),
        ("--tls-min-version=TLS1.3", "--listen-cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA"),
        ("--max-concurrent-streams=4294967296",),
        ("--dial-keepalive-time=5",),
    ],
)
def test_command_lines_that_exit_without_starting_a_proxy(flags: tuple[str, ...]) -> None:
    newest = judge("3.5")
    status, output = finish(*balsad().command, "grpc-proxy", "start", *flags)
    assert (status, without_additions(output)) == finish(newest, "grpc-proxy", "start", *flags)
    assert finish(*balsad().command, "grpc-proxy") == finish(newest, "grpc-proxy")


@pytest.mark.real
def test_a_port_that_is_taken() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        results = [
            finish(*who.command, "grpc-proxy", "start", f"--listen-addr={address}") for who in (balsad(), real())
        ]
    assert results[0][0] == results[1][0] == 1
    assert results[0][1].splitlines()[-1] == results[1][1].splitlines()[-1]


@pytest.mark.real
def test_status_codes_match_the_etcd_proxy(tmp_path: Path) -> None:
    """Errors of calls that etcd's proxy makes through its own client become Unknown; others keep their code."""
    errors = {}
    requests = (
        ("KV/Range", rpc.RangeRequest(key=b"a", revision=99), rpc.RangeResponse),
        ("KV/Put", rpc.PutRequest(), rpc.PutResponse),
        ("KV/Compact", rpc.CompactionRequest(revision=99), rpc.CompactionResponse),
        ("Lease/LeaseRevoke", rpc.LeaseRevokeRequest(ID=5), rpc.LeaseRevokeResponse),
        ("Lease/LeaseGrant", rpc.LeaseGrantRequest(TTL=1 << 60), rpc.LeaseGrantResponse),
        ("Auth/UserGet", rpc.AuthUserGetRequest(name="x"), rpc.AuthUserGetResponse),
        ("Maintenance/MoveLeader", rpc.MoveLeaderRequest(targetID=5), rpc.MoveLeaderResponse),
        ("KV/Put", rpc.PutRequest(key=b"k", value=b"v" * 1_600_000), rpc.PutResponse),
        ("KV/Put", rpc.PutRequest(key=b"k", value=b"v" * 5_000_000), rpc.PutResponse),
    )
    with start(real(), tmp_path / "data") as member:
        for who in programs():
            with start_proxy(program(who), tmp_path, member.address) as proxy:
                v3 = V3(proxy.address)
                errors[who] = [_call_error(v3, *request) for request in requests]
                v3.close()
    assert errors["balsad"] == errors["real"]


def _call_error(v3: V3, method: str, request: object, response: object) -> tuple[grpc.StatusCode, str]:
    with pytest.raises(grpc.RpcError) as refused:
        v3.call(method, request, response)
    return refused.value.code(), refused.value.details() or ""


def test_the_proxy_survives_a_member_restart(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with start(real(), data) as member, start_proxy(balsad(), tmp_path, member.address) as proxy:
        v3 = V3(proxy.address)
        v3.put(b"a", b"1")
        member.kill()
        with pytest.raises(grpc.RpcError) as refused:
            v3.put(b"a", b"2")
        assert refused.value.code() == grpc.StatusCode.UNAVAILABLE
        with start(real(), data, like=member):
            proxy.wait_healthy()
            v3.put(b"a", b"3")
            assert v3.range(b"a").kvs[0].value == b"3"
        v3.close()


@pytest.mark.long
def test_malicious_clients_do_not_affect_others(tmp_path: Path) -> None:
    """Garbage, cancelled calls, and a stream that sends faster than the member reads."""
    with start(real(), tmp_path / "data") as member, start_proxy(balsad(), tmp_path, member.address) as proxy:
        v3 = V3(proxy.address)
        v3.put(b"a", b"1")
        for garbage in (b"\0" * 100, b"GET / HTTP/1.1\r\n" + b"a" * 100_000, b"\x16\x03\x01" + b"\xff" * 50):
            with socket.create_connection(("127.0.0.1", proxy.port.number), timeout=TIMEOUT_S) as client:
                client.sendall(garbage)
        preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\4\0\0\0\0\0"
        with socket.create_connection(("127.0.0.1", proxy.port.number), timeout=TIMEOUT_S) as client:
            # Frames of every type, with an invalid size, on a stream that was never opened.
            client.sendall(
                preface + b"".join(struct.pack(">IBI", 9 << 8 | kind, 0, 7) + b"\xff" * 9 for kind in range(12))
            )
            with contextlib.suppress(ConnectionError):
                while client.recv(65536):
                    pass
        for _ in range(50):
            call = v3.channel.unary_unary("/etcdserverpb.KV/Range")
            call.future(rpc.RangeRequest(key=b"a").SerializeToString()).cancel()
        nonsense = v3.channel.unary_unary("/etcdserverpb.KV/Txn")
        with pytest.raises(grpc.RpcError):
            nonsense(b"\xff\xff\xff", timeout=TIMEOUT_S)
        random.seed(3)
        for path in METHODS:
            for _ in range(5):
                # No request of any kind, or one that is cut short, or too long.
                noise = random.choice([b"", b"\x0a\x03abc"]) + random.randbytes(random.randrange(1, 40))
                with contextlib.suppress(grpc.RpcError):
                    v3.channel.unary_unary(path)(noise, timeout=1)
        for path in (*STREAMS, "/etcdserverpb.Watch/Watch"):
            with contextlib.suppress(grpc.RpcError):
                list(v3.channel.stream_stream(path)(iter([random.randbytes(30) for _ in range(5)]), timeout=1))
        flood = v3.channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")
        responses = flood(iter([b"\x08\x01"] * 5_000), timeout=120)
        assert sum(1 for _ in responses) == 5_000
        wait_until(lambda: v3.range(b"a").kvs[0].value == b"1")
        assert proxy.process.poll() is None
        v3.close()


@pytest.mark.real
def test_proxies_of_a_prefix_list_each_other(tmp_path: Path) -> None:
    """balsad's and etcd's proxies read each other's keys; a stopped proxy is no longer listed."""
    flags = ("--resolver-prefix=___proxies", "--resolver-ttl=2")
    with (
        start(real(), tmp_path / "data") as member,
        start_proxy(balsad(), tmp_path, member.address, *flags) as ours,
    ):
        with start_proxy(real(), tmp_path, member.address, *flags) as theirs:
            both = sorted([ours.address, theirs.address])
            for proxy in (ours, theirs):
                wait_until(lambda: _client_urls(proxy.etcdctl("member", "list")) == both, proxy.logs)
            kept = member.etcdctl("get", "--prefix", "___proxies").splitlines()
            assert {kept[0], kept[2]} == {f"___proxies/{address}" for address in both}
            assert kept[1].replace(both[0], "") == kept[3].replace(both[1], "")
        wait_until(lambda: _client_urls(ours.etcdctl("member", "list")) == [ours.address], ours.logs, interval_s=0.1)


def _client_urls(printed: str) -> list[str]:
    return sorted(line.split(", ")[4] for line in printed.splitlines())


def test_tls_towards_clients_and_members(tmp_path: Path) -> None:
    """The member's clients show certificates, and so do the proxy's; its pages and the member's are read over TLS."""
    port = HeldPort()
    url = f"https://127.0.0.1:{port.number}"
    flags = ("--auto-tls", f"--listen-client-urls={url}", f"--advertise-client-urls={url}")
    with start(real(), tmp_path / "data", *flags, healthy=False) as member:
        trusted = tmp_path / "data/fixtures/client/cert.pem"
        wait_until(lambda: "serving client traffic securely" in member.logs(400), member.logs)
        with start_proxy(
            balsad(), tmp_path, url, f"--cacert={trusted}", "--auto-tls", f"--data-dir={tmp_path}/proxy", healthy=False
        ) as proxy:
            own = tmp_path / "proxy/fixtures/proxy/cert.pem"
            wait_until(lambda: "started gRPC proxy" in proxy.logs(), proxy.logs)
            ctl = (real_etcdctl(), f"--endpoints=https://{proxy.address}", f"--cacert={own}")
            assert finish(*ctl, "put", "a", "1") == (0, "OK\n")
            assert finish(*ctl, "get", "a") == (0, "a\n1\n")
            context = ssl.create_default_context(cafile=own)
            opener = urllib.request.build_opener(
                urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
            )
            for path in ("/health", "/proxy/health"):
                assert b'"health":"true"' in opener.open(f"https://{proxy.address}{path}", timeout=TIMEOUT_S).read()
            assert (
                b"etcd_server_has_leader 1" in opener.open(f"https://{proxy.address}/metrics", timeout=TIMEOUT_S).read()
            )
            # A client that speaks plainly, or trusts somebody else, comes to nothing.
            code, _ = finish(real_etcdctl(), f"--endpoints=http://{proxy.address}", "--command-timeout=1s", "get", "a")
            assert code == 1


def test_ordered_ranges_never_return_an_older_revision(tmp_path: Path) -> None:
    """Two independent members simulate a cluster with a lagging member."""
    with start(real(), tmp_path / "far") as far, start(real(), tmp_path / "behind") as behind:
        for number in range(5):
            far.etcdctl("put", "a", str(number))
        behind.etcdctl("put", "a", "old")
        both = f"{far.address},{behind.address}"
        ordering = "--experimental-serializable-ordering"
        with (
            start_proxy(balsad(), tmp_path, both) as either,
            start_proxy(balsad(), tmp_path, both, ordering) as ordered,
        ):
            v3 = V3(either.address)
            unordered_revisions: list[int] = []

            def read_revisions() -> list[int]:
                unordered_revisions.append(v3.range(b"a").header.revision)
                return unordered_revisions

            wait_until(lambda: read_revisions() != sorted(unordered_revisions), "both members are asked", interval_s=0)
            v3.close()
            v3 = V3(ordered.address)
            ordered_revisions = [v3.range(b"a").header.revision for _ in range(12)]

            def reads_newest() -> bool:
                ordered_revisions.append(v3.range(b"a").header.revision)
                return ordered_revisions[-1] == 6

            if ordered_revisions[-1] != 6:
                wait_until(reads_newest, lambda: ordered_revisions, interval_s=0)
            ordered_revisions += [v3.range(b"a").header.revision for _ in range(12)]
            assert ordered_revisions == sorted(ordered_revisions)
            far.kill()
            details = ""

            def is_refused() -> bool:
                nonlocal details
                details = _call_error(v3, "KV/Range", rpc.RangeRequest(key=b"a"), rpc.RangeResponse)[1]
                return "no cluster members have a revision higher" in details

            wait_until(is_refused, lambda: details, interval_s=0)
            v3.close()


def test_a_certificate_with_a_common_name_is_refused(tmp_path: Path) -> None:
    """As in etcd: members would authenticate every client as the proxy's user."""
    pytest.importorskip("cryptography")
    path = tmp_path / "cert.pem"
    _write_certificate_with_common_name(path)
    flags = ("grpc-proxy", "start", f"--cert={path}", f"--key={path}", "--listen-addr=127.0.0.1:0")
    results = [finish(*who.command, *flags) for who in (balsad(), real())]
    assert results[0][0] == results[1][0] == 1
    assert results[0][1].splitlines()[-1] == results[1][1].splitlines()[-1]


def _write_certificate_with_common_name(path: Path) -> None:
    import datetime

    from cryptography import x509
    from cryptography.hazmat.primitives import hashes
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
    from cryptography.x509.oid import NameOID

    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "someone")])
    now = datetime.datetime.now(datetime.UTC)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(now - datetime.timedelta(days=1))
        .not_valid_after(now + datetime.timedelta(days=1))
        .sign(key, hashes.SHA256())
    )
    secret = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
    path.write_bytes(certificate.public_bytes(Encoding.PEM) + secret)


def test_connections_to_members_follow_the_flags(tmp_path: Path) -> None:
    """Endpoints are asked of the cluster, which knows its member by another name than the proxy was given."""
    flags = ("--endpoints-auto-sync-interval=100ms", "--dial-keepalive-time=10s", "--permit-without-stream")
    with start(balsad(), tmp_path / "data") as member:
        given = f"localhost:{member.client_port.number}"
        with start_proxy(balsad(), tmp_path, given, *flags, "--max-concurrent-streams=7") as proxy:
            assert proxy.etcdctl("put", "a", "1") == "OK\n"
            wait_until(lambda: "endpoints of the cluster have changed" in proxy.logs(), proxy.logs)
            assert proxy.etcdctl("get", "a") == "a\n1\n"
