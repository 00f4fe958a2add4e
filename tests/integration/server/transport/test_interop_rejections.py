"""The reason for a failed TLS handshake is logged with the message of etcd 3.5.1."""

from __future__ import annotations

import contextlib
import json
import socket
import ssl
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.kit.certs.authority import Authority
from tests.kit.processes.servers import HeldPort, Member, program, start, subjects
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.real


def plain(port: int, data: bytes) -> None:
    with socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT_S) as sock:
        sock.sendall(data)
        if data:
            with contextlib.suppress(OSError):
                sock.recv(100)


def secure(port: int, *, trusts: str = "", shows: tuple[str, str] | None = None, version: str = "") -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    if trusts:
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(trusts)
    if shows is not None:
        context.load_cert_chain(*shows)
    if version:
        context.set_ciphers("ALL:@SECLEVEL=0")
        context.minimum_version = context.maximum_version = ssl.TLSVersion[version]
    with (
        contextlib.suppress(OSError),
        socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT_S) as sock,
        context.wrap_socket(sock) as wrapped,
    ):
        wrapped.sendall(b"GET /version HTTP/1.0\r\n\r\n")
        wrapped.recv(100)


def rejections(member: Member) -> list[str]:
    """The logged reasons for rejected connections, without the details that only etcd logs."""
    log = member.log_path.read_text("utf-8", "replace")
    lines = [json.loads(line) for line in log.splitlines() if '"rejected connection on client endpoint"' in line]
    for line in lines:
        assert line["level"] == ("debug" if line["error"] == "EOF" else "warn")
        assert line["remote-addr"].startswith("127.0.0.1:")
    return [str(line["error"]).split(": current time")[0].split(": [3")[0] for line in lines]


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion.TLSv1_1")
@pytest.mark.parametrize("who", subjects())
def test_failed_handshakes_are_logged(who: str, tmp_path: Path) -> None:
    (tmp_path / "other").mkdir()
    ca, foreign_server = Authority(tmp_path), Authority(tmp_path / "other", "stranger")
    cert, key = ca.issue("server")
    mine, theirs = ca.issue("mine"), foreign_server.issue("theirs")
    port = HeldPort()
    url = f"https://127.0.0.1:{port.number}"
    flags = (
        f"--listen-client-urls={url}",
        f"--advertise-client-urls={url}",
        f"--cert-file={cert}",
        f"--key-file={key}",
        f"--trusted-ca-file={ca.file}",
        "--enable-grpc-gateway=false",
        "--log-level=debug",
    )
    acts: list[tuple[Callable[[], None], str | tuple[str, ...]]] = [
        (lambda: plain(port.number, b"GET /health HTTP/1.1\r\n\r\n"), "tls: first record does not look like a TLS"),
        (lambda: plain(port.number, b""), "EOF"),
        (lambda: secure(port.number), "tls: client didn't provide a certificate"),
        (
            lambda: secure(port.number, shows=theirs),
            "tls: failed to verify certificate: x509: certificate signed by unknown authority",
        ),
        (
            lambda: secure(port.number, trusts=foreign_server.file, shows=mine),
            # Go cannot read the alert that OpenSSL sends then.
            ("remote error: tls: unknown certificate authority", "local error: tls: bad record MAC"),
        ),
        (lambda: secure(port.number, shows=mine, version="TLSv1_1"), "tls: client offered only unsupported versions"),
    ]
    with start(program(who), tmp_path / "data", *flags, healthy=False) as member:
        wait_until(lambda: "serving client" in member.logs(500), member.logs, interval_s=0.1)
        for act, reason in acts:
            before = len(rejections(member))
            act()
            wait_until(
                lambda: any(logged.startswith(reason) for logged in rejections(member)[before:]),
                lambda: (reason, rejections(member)[before:]),
            )
        # A valid client is not logged.
        before = len(rejections(member))
        secure(port.number, trusts=ca.file, shows=mine)
        assert rejections(member)[before:] == []
    port.release()
