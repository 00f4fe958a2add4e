"""--enable-pprof: the endpoints return etcd's statuses and headers, and valid profiles."""

from __future__ import annotations

import contextlib
import gzip
import shutil
import socket
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.base.wire import read_uvarint
from tests.kit.clients.v3 import V3
from tests.kit.processes.servers import balsad, fetch, program, start, subjects
from tests.kit.tiers import FULL_SOAK
from tests.kit.waiting import wait_until

FILES = ("goroutine", "heap", "allocs", "threadcreate", "block", "mutex", "profile?seconds=1")
TEXTS = ("cmdline", "symbol", "goroutine?debug=1", "goroutine?debug=2", "heap?debug=1", "block?debug=1", "nosuch")


@pytest.mark.real
@pytest.mark.parametrize("who", subjects())
def test_pprof_headers_match_etcd(who: str, tmp_path: Path) -> None:
    with start(program(who), tmp_path / "data", "--enable-pprof") as member:
        base = f"{member.client_url}/debug/pprof"
        status, body, headers = fetch(f"{base}/")
        assert (status, headers["Content-Type"]) == (200, "text/html; charset=utf-8")
        assert b"<a href='heap?debug=1'>heap</a>" in body
        for path in FILES:
            status, body, headers = fetch(f"{base}/{path}")
            name = path.partition("?")[0]
            assert (status, headers["Content-Type"]) == (200, "application/octet-stream"), path
            assert headers["Content-Disposition"] == f'attachment; filename="{name}"'
            assert headers["X-Content-Type-Options"] == "nosniff"
            assert _strings(body), path
        for path in TEXTS:
            status, body, headers = fetch(f"{base}/{path}")
            assert status == (404 if path == "nosuch" else 200), path
            assert headers["Content-Type"] == "text/plain; charset=utf-8", path
        assert fetch(f"{base}/symbol")[1] == b"num_symbols: 1\n"
        assert fetch(f"{base}/nosuch")[1] == b"Unknown profile\n"
        assert b"goroutine 1 [" in fetch(f"{base}/goroutine?debug=2")[1]
        assert fetch(f"{base}/goroutine?debug=1")[1].startswith(b"goroutine profile: total ")
        assert b"--enable-pprof" in fetch(f"{base}/cmdline")[1].split(b"\0")


@pytest.mark.real
@pytest.mark.parametrize("who", subjects())
def test_pprof_is_disabled_without_the_flag(who: str, tmp_path: Path) -> None:
    with start(program(who), tmp_path / "data") as member:
        for path in ("/debug/pprof/", "/debug/pprof/profile", "/debug/pprof/heap", "/debug/requests"):
            assert fetch(f"{member.client_url}{path}")[0] == 404
        assert fetch(f"{member.client_url}/debug/vars")[0] == 200


def test_a_profile_shows_busy_code_and_does_not_block_requests(tmp_path: Path) -> None:
    """Requests are served during profiling, only one profile runs at a time, and a disconnect ends it."""
    with start(balsad(), tmp_path / "data", "--enable-pprof") as member:
        url = f"{member.client_url}/debug/pprof/profile?seconds="
        with socket.create_connection(("127.0.0.1", member.client_port.number)) as client:
            client.sendall(b"GET /debug/pprof/profile?seconds=1000 HTTP/1.1\r\nHost: a\r\n\r\n")
            refused = _fetch_until(500, f"{url}1")
            assert b"already in use" in refused
            assert fetch(f"{member.client_url}/version")[0] == 200
        with _background_puts(member.address):
            # On a busy machine a profile may contain no sample of the member.
            profile = wait_until(lambda: "balsad.main.serve" in _strings(body := _fetch_until(200, f"{url}1")) and body)
        assert {"samples", "cpu"} <= set(_strings(profile))
        if FULL_SOAK and shutil.which("go") is not None:
            path = tmp_path / "profile"
            path.write_bytes(profile)
            top = subprocess.run(["go", "tool", "pprof", "-top", path], capture_output=True, text=True, check=True)
            assert "Type: cpu" in top.stdout and "balsad.main.serve" in top.stdout


def _fetch_until(status: int, url: str) -> bytes:
    """Fetch `url` until the response has this status, and return the body."""
    return wait_until(lambda: (response := fetch(url))[0] == status and response, f"{url} returns {status}")[1]


@contextlib.contextmanager
def _background_puts(address: str) -> Iterator[None]:
    """Put keys continuously during the block."""
    done = threading.Event()

    def run() -> None:
        v3 = V3(address)
        while not done.is_set():
            v3.put(b"k", b"v")
        v3.close()

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join(60)


def _strings(profile: bytes) -> list[str]:
    """The names in a profile.proto."""
    return [value.decode() for number, value in _fields(gzip.decompress(profile)) if number == 6]


def _fields(message: bytes) -> Iterator[tuple[int, bytes]]:
    pos = 0
    while pos < len(message):
        tag, pos = read_uvarint(message, pos)
        if tag & 7 == 0:
            _, pos = read_uvarint(message, pos)
            continue
        assert tag & 7 == 2
        size, pos = read_uvarint(message, pos)
        assert pos + size <= len(message)
        yield tag >> 3, message[pos : pos + size]
        pos += size


@pytest.mark.real
@pytest.mark.parametrize("who", subjects())
def test_the_last_calls_are_shown_at_a_log_level_of_debug(who: str, tmp_path: Path) -> None:
    """Source: golang.org/x/net/trace."""
    with start(program(who), tmp_path / "data", "--log-level=debug", "--metrics=extensive") as member:
        member.etcdctl("put", "a", "1")
        member.etcdctl("get", "a", "--rev=99", check=False)
        url = f"{member.client_url}/debug/requests"
        status, body, headers = fetch(url)
        assert (status, headers["Content-Type"]) == (200, "text/html; charset=utf-8")
        assert b"<title>/debug/requests</title>" in body
        assert b"grpc.Recv.etcdserverpb.KV" in body
        for bucket in (0, 8):
            assert f"?fam=grpc.Recv.etcdserverpb.KV&b={bucket}".encode() in body
            assert fetch(f"{url}?fam=grpc.Recv.etcdserverpb.KV&b={bucket}")[0] == 200
        assert b"/etcdserverpb.KV/Put" in fetch(f"{url}?fam=grpc.Recv.etcdserverpb.KV&b=0&exp=1")[1]
        assert b"/etcdserverpb.KV/Range" in fetch(f"{url}?fam=grpc.Recv.etcdserverpb.KV&b=8&exp=1")[1]
        assert b"Count" in fetch(f"{url}?fam=grpc.Recv.etcdserverpb.KV&b=11")[1]
        for query in ("fam=nosuch&b=0", "fam=grpc.Recv.etcdserverpb.KV&b=x", "b=5"):
            assert fetch(f"{url}?{query}")[0] == 200
        assert b"<h1>/debug/events</h1>" in fetch(f"{member.client_url}/debug/events")[1]
        assert b"grpc_server_handling_seconds_count" in fetch(f"{member.client_url}/metrics")[1]
