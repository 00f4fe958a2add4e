"""A connection's first bytes: TLS to a plaintext port, HTTP to a TLS port, a split preface, a partial ClientHello.

Source: etcd embed/serve.go (cmux), Go crypto/tls, grpc-go.
"""

from __future__ import annotations

import contextlib
import os
import random
import re
import socket
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.kit.certs.authority import Authority
from tests.kit.fakes.wire import PREFACE, SETTINGS, frame
from tests.kit.processes.servers import HeldPort, Member, Program, balsad, real, start
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.real

SILENCE_S = 4.0
CROWD = 1500
GET = b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n"
EMPTY_SETTINGS = frame(SETTINGS, 0, 0)


def client_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def hello() -> bytes:
    """What a TLS client begins with."""
    outgoing = ssl.MemoryBIO()
    session = client_context().wrap_bio(ssl.MemoryBIO(), outgoing)
    with contextlib.suppress(ssl.SSLWantReadError):
        session.do_handshake()
    return outgoing.read()


def first_words() -> dict[str, bytes]:
    payloads = {
        "get": GET,
        "half a get": GET[:10],
        "get of 1.0": b"GET /version HTTP/1.0\r\n\r\n",
        "get without a host": b"GET /version HTTP/1.1\r\n\r\n",
        "get with bare newlines": b"GET /version HTTP/1.1\nHost: x\n\n",
        "get of 0.9": b"GET /\r\n",
        "get of 3.0": b"GET / HTTP/3.0\r\n\r\n",
        "half a hello": hello()[:100],
        "a byte of a hello": b"\x16",
        "preface, wrong at the end": PREFACE[:20] + b"XXXX",
        "preface of 1.1": b"PRI * HTTP/1.1\r\n\r\n",
        "preface and junk": PREFACE + b"junkjunkjunkjunkjunk",
        "preface and a ping first": PREFACE + frame(6, 0, 0, bytes(8)),
        "preface and a short ping": PREFACE + EMPTY_SETTINGS + frame(6, 0, 0, bytes(7)),
        "binary": b"\x00\x01\x02\x03" * 10,
        "text": b"hello world\r\n\r\n",
        "ssh": b"SSH-2.0-OpenSSH_8\r\n",
        "nothing": b"",
        "options": b"OPTIONS * HTTP/1.1\r\nHost: x\r\n\r\n",
        "bad header": b"GET / HTTP/1.1\r\nHost: x\r\nbad header\r\n\r\n",
    }
    return payloads | {f"preface cut at {cut}": PREFACE[:cut] for cut in (1, 3, 4, 14, 16, 18, 20, 23)}


def say(port: int, data: bytes, half_closed: bool) -> tuple[bytes, bool]:
    """Send `data`. Return the response, and whether the connection ended before the timeout."""
    received = b""
    ended = False
    with (
        contextlib.suppress(TimeoutError),
        socket.create_connection(("127.0.0.1", port), timeout=SILENCE_S) as sock,
    ):
        try:
            sock.sendall(data)
            if half_closed:
                sock.shutdown(socket.SHUT_WR)
            while len(received) < 5000 and (part := sock.recv(65536)):
                received += part
            ended = True
        except OSError as error:
            if isinstance(error, TimeoutError):
                raise
            ended = True
    if received[3:4] == b"\x04":
        # HTTP/2 starts with SETTINGS, which differ between servers, and a reset may discard later frames.
        received = b"HTTP/2"
    return re.sub(rb"Date: [^\r]*", b"Date: X", received), ended


@contextlib.contextmanager
def serving(who: Program, directory: Path) -> Iterator[tuple[int, int, Member]]:
    """A plain and a secure port, and the member."""
    directory.mkdir()
    cert, key = Authority(directory).issue("server")
    plain, secure = HeldPort(), HeldPort()
    urls = f"http://127.0.0.1:{plain.number},https://127.0.0.1:{secure.number}"
    flags = (
        f"--listen-client-urls={urls}",
        f"--advertise-client-urls={urls}",
        f"--cert-file={cert}",
        f"--key-file={key}",
        # Who leaves without a word is told of there alone.
        "--log-level=debug",
    )
    with start(who, directory / "data", *flags, healthy=False) as member:
        wait_until(
            lambda: serves(plain.number, secure=False) and serves(secure.number, secure=True),
            member.logs,
            interval_s=0.1,
        )
        wait_until(lambda: b'"etcdcluster":"3.' in say(plain.number, GET, True)[0], "the cluster version is decided")
        yield plain.number, secure.number, member
    plain.release()
    secure.release()


def serves(port: int, *, secure: bool) -> bool:
    try:
        sock = socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT_S)
        with client_context().wrap_socket(sock) if secure else sock as wrapped:
            wrapped.sendall(GET)
            return b"etcdserver" in wrapped.recv(4096)
    except OSError:
        return False


def test_first_bytes_get_the_same_response_as_from_etcd(tmp_path: Path) -> None:
    payloads = first_words()
    with (
        serving(balsad(), tmp_path / "ours") as (plain, secure, _),
        serving(real(recent=True), tmp_path / "theirs") as (their_plain, their_secure, _),
        ThreadPoolExecutor(32) as pool,
    ):
        cases = [(name, tls, half) for name in payloads for tls in (False, True) for half in (False, True)]
        # A hello to the plain port is served here: see the tests of the TLS relay.
        cases = [case for case in cases if case[1] or "hello" not in case[0]]
        ours = [pool.submit(say, secure if tls else plain, payloads[name], half) for name, tls, half in cases]
        theirs = [
            pool.submit(say, their_secure if tls else their_plain, payloads[name], half) for name, tls, half in cases
        ]
        results = {
            case: (our_future.result(), their_future.result())
            for case, our_future, their_future in zip(cases, ours, theirs, strict=True)
        }

    assert {case: pair for case, pair in results.items() if pair[0] != pair[1]} == {}


def test_garbage_first_bytes_do_not_harm_the_member(tmp_path: Path) -> None:
    rng = random.Random(11)
    seeds = [hello(), PREFACE + EMPTY_SETTINGS, GET]

    def mutated() -> bytes:
        data = bytearray(rng.choice(seeds))
        for _ in range(rng.randrange(4)):
            data[rng.randrange(len(data))] = rng.randrange(256)
        return bytes(data[: rng.randrange(len(data) + 1)])

    with serving(balsad(), tmp_path / "ours") as (plain, secure, member):
        for number in range(600):
            port = (plain, secure)[number % 2]
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=10) as sock:
                sock.sendall(mutated())
                if rng.randrange(3):
                    sock.shutdown(socket.SHUT_WR)
                    sock.recv(100)
            if number % 100 == 0:
                assert serves(plain, secure=False)
                assert serves(secure, secure=True)
        logs = member.log_path.read_text("utf-8", "replace")
    assert '"level":"error"' not in logs
    assert "Traceback" not in logs


def test_unfinished_handshakes_do_not_block_other_clients(tmp_path: Path) -> None:
    """Other clients are served meanwhile, and the file descriptors are released when the connections close."""
    half = hello()[:150]
    with serving(balsad(), tmp_path / "ours") as (plain, secure, member), contextlib.ExitStack() as stack:
        fd_dir = Path(f"/proc/{member.process.pid}/fd")
        before = len(os.listdir(fd_dir))
        for number in range(CROWD):
            sock = stack.enter_context(socket.create_connection(("127.0.0.1", secure), timeout=TIMEOUT_S))
            sock.sendall(half)
            if number % 300 == 0:
                assert serves(plain, secure=False)
                assert serves(secure, secure=True)
        assert serves(secure, secure=True)
        stack.close()
        wait_until(lambda: len(os.listdir(fd_dir)) <= before + 20, interval_s=0.1)
        assert serves(secure, secure=True)
        logged = member.log_path.read_text("utf-8", "replace").count("rejected connection")
        # The log is sampled: the first 100 lines in each second, then one in 100.
        assert 0 < logged < CROWD
