"""Peer TLS: verification of inbound and outbound connections, and generated and renewed certificates."""

from __future__ import annotations

import asyncio
import logging
import os
import shutil
import socket
import ssl
import stat
import threading
from pathlib import Path

import pytest

from balsad.base.tls.names import is_for_host
from balsad.server.config.server_config import ServerConfig, StartError, TlsConfig
from balsad.server.config.urls import parse_urls
from balsad.server.env.real import real_env
from balsad.server.raft.messages import Message, MessageType, Snapshot
from balsad.server.transport.http1_client import Dialer, DialError, HttpClient
from balsad.server.transport.tls.peer import CertificateRefusedError, PeerTls, check_address
from tests.integration.server.peer.conftest import Run
from tests.kit.certs.authority import Authority
from tests.kit.certs.certificate_kinds import KINDS
from tests.kit.clusters.peers import Db, End, end, has_streams, join, until
from tests.kit.waiting import TIMEOUT_S


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


def tls_of(authority: Authority, name: str, hosts: tuple[str, ...] = ("127.0.0.1",), **fields: object) -> PeerTls:
    cert, key = authority.issue(name, hosts)
    return PeerTls(TlsConfig(cert_file=cert, key_file=key, trusted_ca_file=authority.file, **fields))  # type: ignore[arg-type]


def test_members_speak_over_tls(run: Run, tmp_path: Path, authority: Authority) -> None:
    async def work() -> None:
        async with (
            end(1, tmp_path / "a", tls=tls_of(authority, "one")) as one,
            end(2, tmp_path / "b", tls=tls_of(authority, "two")) as other,
        ):
            await join(one, other)
            beat = Message(MessageType.HEARTBEAT, to=2, from_=1, term=1)
            one.transport.send([beat])
            await until(lambda: len(other.inbox.messages) == 1)
            # Posts and databases as well.
            db = Db(bytes(range(256)) * 10_000)
            one.transport.send_snapshot(Message(MessageType.SNAP, to=2, from_=1, snapshot=Snapshot(3, 1)), db)
            await until(lambda: one.inbox.snapshots == [(2, True)])
            assert (tmp_path / "b" / f"{3:016x}.snap.db").read_bytes() == db.data

    run(work())


@pytest.mark.parametrize("name", ["kubernetes_recipe", "only_the_issuing_authority_is_trusted"])
def test_members_with_certificates_that_openssl_would_refuse(run: Run, tmp_path: Path, name: str) -> None:
    cert, key, trust = KINDS[name]().write(tmp_path)

    async def work() -> None:
        files = TlsConfig(cert_file=cert, key_file=key, trusted_ca_file=trust, client_cert_auth=True)
        async with (
            end(1, tmp_path / "a", tls=PeerTls(files)) as one,
            end(2, tmp_path / "b", tls=PeerTls(files)) as other,
        ):
            await join(one, other)

    run(work())


async def never_joins(one: End, other: End, caplog: pytest.LogCaptureFixture, *texts: str) -> None:
    """`one` gets no stream of `other`, and says why."""
    one.transport.add_peer(other.id, [other.url])
    other.transport.add_peer(one.id, [one.url])
    await until(lambda: any(text in str(record.__dict__) for record in caplog.records for text in texts), str(texts))
    await asyncio.sleep(0.1)
    assert not has_streams(other, one.id)


def test_a_certificate_of_another_ca_is_refused(
    run: Run, tmp_path: Path, authority: Authority, caplog: pytest.LogCaptureFixture
) -> None:
    foreign_server = Authority(tmp_path, "stranger")

    async def work() -> None:
        async with (
            end(1, tmp_path / "a", tls=tls_of(foreign_server, "one")) as one,
            end(2, tmp_path / "b", tls=tls_of(authority, "two")) as other,
        ):
            await never_joins(one, other, caplog, "x509: certificate signed by unknown authority")

    with caplog.at_level(logging.DEBUG, "balsad.server.peer"):
        run(work())


@pytest.mark.parametrize(
    ("issuer", "allowed", "error", "alert"),
    [
        (
            "stranger",
            {},
            "tls: failed to verify certificate: x509: certificate signed by unknown authority",
            "TLSV1_ALERT_UNKNOWN_CA",
        ),
        (
            "authority",
            {"allowed_cns": ("member",)},
            "client certificate authentication failed",
            "SSLV3_ALERT_BAD_CERTIFICATE",
        ),
        (
            "authority",
            {"allowed_hostnames": ("member.example",)},
            "client certificate authentication failed",
            "SSLV3_ALERT_BAD_CERTIFICATE",
        ),
    ],
)
def test_a_server_whose_certificate_is_refused_gets_an_alert(
    run: Run, tmp_path: Path, authority: Authority, issuer: str, allowed: dict[str, object], error: str, alert: str
) -> None:
    """Event loops drop the alert: a real etcd would log no more than EOF."""
    issued_by = authority if issuer == "authority" else Authority(tmp_path, issuer)
    cert, key = issued_by.issue("server")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(cert, key)

    def serve(listener: socket.socket) -> str:
        with listener.accept()[0] as client, pytest.raises(ssl.SSLError) as told:
            client.settimeout(120)
            with context.wrap_socket(client, server_side=True) as secure:
                secure.recv(1)
        return told.value.reason or ""

    async def work() -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            heard = asyncio.ensure_future(asyncio.to_thread(serve, listener))
            client = HttpClient(Dialer(tls_of(authority, "one", **allowed), timeout_s=TIMEOUT_S))
            (url,) = parse_urls([f"https://127.0.0.1:{listener.getsockname()[1]}"])
            with pytest.raises(DialError) as refusal:
                await client.request("GET", url, "/members", timeout_s=TIMEOUT_S)
            assert await heard == alert
            assert str(refusal.value) == error

    run(work())


def test_a_server_of_another_name_is_not_trusted(
    run_once: Run, tmp_path: Path, authority: Authority, caplog: pytest.LogCaptureFixture
) -> None:
    async def work() -> None:
        skip = tls_of(authority, "two", ("10.9.8.7",), skip_client_san_verification=True)
        async with (
            end(1, tmp_path / "a", tls=tls_of(authority, "one")) as one,
            end(2, tmp_path / "b", tls=skip) as other,
        ):
            one.transport.add_peer(2, [other.url])
            await until(lambda: any("for 10.9.8.7, not 127.0.0.1" in str(record.__dict__) for record in caplog.records))

    with caplog.at_level(logging.DEBUG, "balsad.server.peer"):
        run_once(work())


@pytest.mark.parametrize("field", ["allowed_cns", "allowed_hostnames"])
def test_only_allowed_names_are_accepted(
    run_once: Run, tmp_path: Path, authority: Authority, caplog: pytest.LogCaptureFixture, field: str
) -> None:
    """Source: etcd baseConfig, which asks it of both ends."""

    async def work() -> None:
        # Theirs says friend and friend.example, ours both that and something else.
        strict = tls_of(authority, "friend", ("127.0.0.1", "friend.example"), **{field: ("friend", "friend.example")})
        good = tls_of(authority, "friend", ("127.0.0.1", "friend.example"))
        bad = tls_of(authority, "foe", ("127.0.0.1", "foe.example"), skip_client_san_verification=True)
        async with (
            end(1, tmp_path / "a", tls=strict) as one,
            end(2, tmp_path / "b", tls=good) as friend,
            end(3, tmp_path / "c", tls=bad) as foe,
        ):
            await join(one, friend)
            await never_joins(one, foe, caplog, "client certificate authentication failed")
            await asyncio.sleep(0.1)
            peer = next(peer for peer in one.transport.peers if peer.id == 3)
            assert not peer.status.is_active

    with caplog.at_level(logging.DEBUG, "balsad.server.peer"):
        run_once(work())


def test_a_certificate_for_another_host_is_rejected(
    run_once: Run, tmp_path: Path, authority: Authority, caplog: pytest.LogCaptureFixture
) -> None:
    """A client certificate that names addresses must name the one it comes from; a flag lifts that."""

    async def work() -> None:
        for skip in (False, True):
            cert, key = authority.issue(f"server{skip}", ("127.0.0.1",))
            client_cert, client_key = authority.issue(f"client{skip}", ("10.1.2.3",))
            roaming = PeerTls(
                TlsConfig(
                    cert_file=cert,
                    key_file=key,
                    client_cert_file=client_cert,
                    client_key_file=client_key,
                    trusted_ca_file=authority.file,
                )
            )
            home = tls_of(authority, f"home{skip}", skip_client_san_verification=skip)
            async with (
                end(1, tmp_path / f"a{skip}", tls=roaming) as one,
                end(2, tmp_path / f"b{skip}", tls=home) as other,
            ):
                one.transport.add_peer(2, [other.url])
                other.transport.add_peer(1, [one.url])
                if skip:
                    await until(lambda: has_streams(other, 1), "the streams")
                else:
                    await until(lambda: any("not 127.0.0.1" in str(record.__dict__) for record in caplog.records))
                    assert not has_streams(other, 1)

    with caplog.at_level(logging.DEBUG, "balsad.server.peer"):
        run_once(work())


def test_addresses_and_names_are_verified_as_in_etcd(run_once: Run) -> None:
    """Source: etcd checkCertSAN."""

    def certificate(*names: tuple[str, str]) -> dict[str, object]:
        return {"subjectAltName": names}

    async def work() -> None:
        await check_address({}, "127.0.0.1")
        await check_address(certificate(("IP Address", "127.0.0.1")), "127.0.0.1")
        await check_address(certificate(("IP Address", "0:0:0:0:0:0:0:1")), "::1")
        await check_address(certificate(("DNS", "localhost")), "127.0.0.1")
        await check_address(certificate(("IP Address", "10.0.0.1"), ("DNS", "localhost")), "127.0.0.1")
        for refused in (
            certificate(("IP Address", "10.0.0.1")),
            certificate(("DNS", "name.invalid")),
            certificate(("DNS", "*.invalid")),
        ):
            with pytest.raises(CertificateRefusedError):
                await check_address(refused, "127.0.0.1")

    run_once(work())


def test_certificate_checks_time_out_when_dns_is_unresponsive(
    run_once: Run, tmp_path: Path, authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_over = threading.Event()
    checks: set[asyncio.Task[object]] = set()

    def look_up(_address: str) -> None:
        is_over.wait(120)
        raise socket.herror

    def has_ended() -> bool:
        checks.update(task for task in asyncio.all_tasks() if task.get_name().startswith("certificate of"))
        return any(task.done() for task in checks)

    async def work() -> None:
        async with (
            end(1, tmp_path / "a", tls=tls_of(authority, "one"), read_timeout_s=0.3) as one,
            end(2, tmp_path / "b", tls=tls_of(authority, "two", ("two.invalid",))) as other,
        ):
            other.transport.add_peer(1, [one.url])
            try:
                await until(has_ended, "the end of a check", 30.0)
            finally:
                is_over.set()

    monkeypatch.setattr(socket, "gethostbyaddr", look_up)
    run_once(work())


@pytest.mark.parametrize(
    ("names", "host", "fits"),
    [
        (["a.example"], "a.example", True),
        (["A.Example"], "a.example.", True),
        (["*.example"], "a.example", True),
        (["*.example"], "a.b.example", False),
        (["*.example"], "example", False),
        (["*"], "example", False),
        (["a.example"], "b.example", False),
        (["a.example."], "a.example", False),
        ([], "a.example", False),
    ],
)
def test_hosts_of_certificates(names: list[str], host: str, fits: bool) -> None:
    """Source: Go's x509 VerifyHostname."""
    assert is_for_host({"subjectAltName": tuple(("DNS", name) for name in names)}, host) is fits


def test_a_renewed_certificate_applies_to_the_next_connection(
    run_once: Run, tmp_path: Path, authority: Authority
) -> None:
    tls = tls_of(authority, "one")
    before = tls.client_context()
    assert tls.client_context() is before
    cert, key = authority.issue("renewed")
    shutil.copy(cert, tls.files.cert_file)
    shutil.copy(key, tls.files.key_file)
    assert tls.client_context() is not before


def test_a_client_without_certificate_is_refused(run: Run, tmp_path: Path, authority: Authority) -> None:
    async def work() -> None:
        async with end(1, tmp_path / "a", tls=tls_of(authority, "one")) as ours:
            context = ssl.create_default_context(cafile=authority.file)
            host, port = ours.listener.addresses[0]
            with pytest.raises((ssl.SSLError, ConnectionError, EOFError)):
                reader, writer = await asyncio.open_connection(host, port, ssl=context)
                writer.write(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n")
                if not await reader.read(100):
                    raise EOFError
            # And plain HTTP is not spoken there.
            reader, writer = await asyncio.open_connection(host, port)
            writer.write(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n")
            try:
                assert not (await reader.read(100)).startswith(b"HTTP/1.1 200")
            except ConnectionError:
                pass
            writer.close()

    run(work())


# From the flags.


def config_of(tmp_path: Path, scheme: str = "https", **tls: object) -> ServerConfig:
    return ServerConfig(
        data_dir=str(tmp_path / "data"),
        listen_peer_urls=parse_urls([f"{scheme}://127.0.0.1:2380", f"{scheme}://localhost:2381"]),
        peer_tls=TlsConfig(**tls),  # type: ignore[arg-type]
    )


def test_plain_members_need_no_certificates(tmp_path: Path) -> None:
    assert PeerTls.from_config(config_of(tmp_path, "http"), real_env()) is None


def test_refusals_at_the_start(tmp_path: Path, authority: Authority) -> None:
    """Source: etcd transport.TLSInfo."""
    cert, key = authority.issue("one")
    for tls, text in (
        ({}, "cannot listen on TLS for 127.0.0.1:2380: KeyFile and CertFile are not presented"),
        ({"cert_file": cert}, "KeyFile and CertFile must both be present"),
        ({"cert_file": cert, "key_file": key, "client_cert_file": cert}, "must both be present or both absent"),
        ({"cert_file": cert, "key_file": "/nowhere/key.pem"}, "open /nowhere/key.pem: no such file or directory"),
        (
            {"cert_file": cert, "key_file": key, "allowed_cns": ("a",), "allowed_hostnames": ("b",)},
            'AllowedCN and AllowedHostname are mutually exclusive (cn="a", hostname="b")',
        ),
    ):
        with pytest.raises(StartError) as refused:
            PeerTls.from_config(config_of(tmp_path, **tls), real_env())
        assert text in str(refused.value)


def test_a_self_signed_certificate_is_generated_once(run_once: Run, tmp_path: Path) -> None:
    env = real_env()
    tls = PeerTls.from_config(config_of(tmp_path, auto_tls=True), env)
    assert tls is not None
    directory = tmp_path / "data" / "fixtures" / "peer"
    assert sorted(path.name for path in directory.iterdir()) == ["cert.pem", "key.pem"]
    assert stat.S_IMODE(os.stat(directory / "key.pem").st_mode) == 0o600
    made = (directory / "cert.pem").read_bytes()
    again = PeerTls.from_config(config_of(tmp_path, auto_tls=True), env)
    assert again is not None
    assert (directory / "cert.pem").read_bytes() == made
    other_tls = PeerTls.from_config(config_of(tmp_path / "other", auto_tls=True), env)

    async def work() -> None:
        async with end(1, tmp_path / "a", tls=tls) as one, end(2, tmp_path / "b", tls=other_tls) as other:
            await join(one, other)

    run_once(work())


def test_given_certificates_win_over_auto_tls(
    tmp_path: Path, authority: Authority, caplog: pytest.LogCaptureFixture
) -> None:
    cert, key = authority.issue("one")
    tls = PeerTls.from_config(config_of(tmp_path, auto_tls=True, cert_file=cert, key_file=key), real_env())
    assert tls is not None
    assert tls.files.cert_file == cert
    assert "ignoring peer auto TLS since certs given" in caplog.messages
