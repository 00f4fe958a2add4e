"""Requests to other members, served by our own handlers and by servers that respond differently."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from balsad.errors import (
    ClusterIDMismatchError,
    CompactedError,
    FutureRevError,
    LearnerNotReadyError,
    LeaseNotFoundError,
    MemberNotFoundError,
    MemberNotLearnerError,
    RequestTimedOutError,
    UnhealthyError,
)
from balsad.server.config.urls import parse_url
from balsad.server.membership.member import Member
from balsad.server.peer import member_handlers
from balsad.server.peer.peer_client import PeerClient, PeerRequestError, Versions
from balsad.server.transport import http1_client
from tests.integration.server.peer.conftest import Run
from tests.kit.clusters.peers import bound, end, url_of
from tests.kit.waiting import TIMEOUT_S


@contextlib.asynccontextmanager
async def peer_client() -> AsyncIterator[PeerClient]:
    client = PeerClient(dial_timeout_s=1.0)
    try:
        yield client
    finally:
        client.close()


@contextlib.asynccontextmanager
async def port_that_says(answer: bytes) -> AsyncIterator[str]:
    """The URL of a port that gives every request the same answer and hangs up."""

    async def talk(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(ConnectionError, EOFError):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(answer)
            await writer.drain()

    server = await asyncio.start_server(talk, "127.0.0.1", 0)
    try:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    finally:
        server.close()
        await asyncio.sleep(0.01)


def test_the_next_address_of_a_host_is_tried_when_one_is_silent(run_once: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """Source: Go net.Dialer. One is silent where a firewall drops IPv6, or a queue of clients is full, as here."""
    look_up = socket.getaddrinfo

    async def work() -> None:
        with contextlib.ExitStack() as opened:
            full = opened.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
            for _ in range(4):
                client = opened.enter_context(socket.socket())
                client.setblocking(False)
                client.connect_ex(full.getsockname())

            def addresses(host: str, port: int, **more: Any) -> list[Any]:
                ports = (full.getsockname()[1], port) if host == "two.invalid" else (port,)
                return [found for each in ports for found in look_up("127.0.0.1", each, **more)]

            monkeypatch.setattr(socket, "getaddrinfo", addresses)
            http = http1_client.HttpClient(http1_client.Dialer(None, timeout_s=6.0))
            opened.callback(http.close)
            async with port_that_says(ok(b"here")) as url:
                host = parse_url(url.replace("127.0.0.1", "two.invalid"))
                assert (await http.request("GET", host, "/", timeout_s=60.0)).body == b"here"

    run_once(work())


def ok(body: bytes) -> bytes:
    return b"HTTP/1.1 200 OK\r\nX-Etcd-Cluster-Id: c1\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)


def test_the_cluster_is_learned_from_the_first_that_answers(run: Run, tmp_path: Path) -> None:
    async def work() -> None:
        nobody = bound()
        async with (
            end(1, tmp_path, cluster_id=0xABC) as ours,
            peer_client() as client,
            port_that_says(ok(b"nonsense")) as other,
        ):
            ours.pages.known = [Member(id=1, peer_urls=(ours.url,), name="one")]
            cluster = await client.get_cluster_from_peers([url_of(nobody), "no url", other, ours.url])
            assert (cluster.cluster_id, cluster.members) == (0xABC, tuple(ours.pages.known))
            with pytest.raises(PeerRequestError, match="could not retrieve cluster information from the given URLs"):
                await client.get_cluster_from_peers([url_of(nobody)])
            ours.pages.known = []
            with pytest.raises(PeerRequestError, match=r"failed to get raft cluster member\(s\)"):
                await client.get_cluster_from_peers([ours.url])
        nobody.close()

    run(work())


def test_versions_of_all_members_are_asked(run_once: Run, tmp_path: Path) -> None:
    async def work() -> None:
        nobody = bound()
        async with end(1, tmp_path) as ours, peer_client() as client, port_that_says(ok(b"[]")) as other:
            ours.pages.cluster_version = "3.5.0"
            members = [
                Member(id=1, peer_urls=(url_of(nobody), ours.url)),
                Member(id=2, peer_urls=(url_of(nobody),)),
                Member(id=3, peer_urls=(other,)),
                Member(id=4),
            ]
            versions = await client.get_versions(members)
            assert versions == {1: Versions(server="3.5.37", cluster="3.5.0"), 2: None, 3: None, 4: None}
            ours.pages.downgrade = True
            assert await client.is_downgrade_enabled(members)
            assert not await client.is_downgrade_enabled(members[1:])
        nobody.close()

    run_once(work())


def test_leases_are_asked_of_the_leader(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(member_handlers, "APPLY_S_MAX", 0.02)

    async def work() -> None:
        nobody = bound()
        async with end(1, tmp_path) as ours, peer_client() as client:
            ours.pages.lease_keys = (b"k1", b"k2")
            urls = [url_of(nobody), ours.url]
            assert await client.renew_lease(urls, 77) == 60
            times = await client.lease_time_to_live(urls, 77, True)
            assert (times.ttl_s, times.granted_ttl_s, tuple(times.keys)) == (59, 60, (b"k1", b"k2"))
            assert tuple((await client.lease_time_to_live(urls, 77, False)).keys) == ()
            ours.pages.failure = LeaseNotFoundError()
            with pytest.raises(LeaseNotFoundError):
                await client.renew_lease(urls, 77)
            with pytest.raises(LeaseNotFoundError):
                await client.lease_time_to_live(urls, 77, True)
            ours.pages.applied = lambda: asyncio.sleep(60)
            with pytest.raises(RequestTimedOutError):
                await client.lease_time_to_live(urls, 77, False)
            with pytest.raises(PeerRequestError, match="connection refused"):
                await client.renew_lease([url_of(nobody)], 77)
            with pytest.raises(PeerRequestError):
                await client.renew_lease([], 77)
        nobody.close()

    run(work())


def test_a_promotion_is_asked_of_the_leader(run_once: Run, tmp_path: Path) -> None:
    async def work() -> None:
        async with end(1, tmp_path) as ours, peer_client() as client:
            ours.pages.known = [Member(id=1, peer_urls=(ours.url,), name="one")]
            assert await client.promote_member([ours.url], 5, token="secret") == ours.pages.known
            assert ours.pages.promoted == [(5, "secret")]
            for failure in (MemberNotFoundError(), MemberNotLearnerError(), LearnerNotReadyError()):
                ours.pages.failure = failure
                with pytest.raises(type(failure)):
                    await client.promote_member([ours.url], 5)
            ours.pages.failure = UnhealthyError()
            with pytest.raises(PeerRequestError, match="unknown error"):
                await client.promote_member([ours.url], 5)

    run_once(work())


def test_hashes_are_asked(run_once: Run, tmp_path: Path) -> None:
    async def work() -> None:
        async with end(1, tmp_path) as ours, peer_client() as client:
            found = await client.hashkv([ours.url], 3, 0xC1)
            assert (found.hash, found.current_revision, found.compact_revision) == (1234, 3, -1)
            assert (await client.hashkv([ours.url], 0, 0xC1)).current_revision == 7
            with pytest.raises(ClusterIDMismatchError):
                await client.hashkv([ours.url], 3, 0xC2)
            for failure in (CompactedError(), FutureRevError()):
                ours.pages.failure = failure
                with pytest.raises(type(failure)):
                    await client.hashkv([ours.url], 3, 0xC1)

    run_once(work())


@pytest.mark.parametrize(
    "answer",
    [
        b"",
        b"SSH-2.0\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nshort",
        b"HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n",
        b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: 2\r\n\r\nno",
        ok(b"\xff\xff\xff"),
        ok(b"[1, 2]"),
        ok(b'{"hash":"x"}'),
    ],
)
def test_unexpected_responses_are_reported(run_once: Run, answer: bytes) -> None:
    """Nothing but a PeerRequestError comes out, whatever the other side says; redirects are not followed."""

    async def work() -> None:
        async with port_that_says(answer) as url, peer_client() as client:
            questions = [
                lambda: client.renew_lease([url], 1),
                lambda: client.lease_time_to_live([url], 1, True),
                lambda: client.promote_member([url], 1),
                lambda: client.hashkv([url], 1, 1),
                lambda: client.get_cluster_from_peers([url]),
            ]
            for question in questions:
                with pytest.raises(PeerRequestError):
                    await question()
            assert await client.get_versions([Member(id=1, peer_urls=(url,))]) in (
                {1: None},
                {1: Versions(server="", cluster="")},
            )

    run_once(work())


def test_a_request_times_out(run_once: Run) -> None:
    async def work() -> None:
        sock = bound()
        sock.listen()
        async with peer_client() as client:
            with pytest.raises(PeerRequestError, match="deadline exceeded"):
                await client.hashkv([url_of(sock)], 1, 1, timeout_s=0.05)
        sock.close()

    run_once(work())


def test_an_endless_response_is_cut_off(run_once: Run) -> None:
    async def work() -> None:
        async with port_that_says(ok(bytes(100_000))) as url:
            client = http1_client.HttpClient(http1_client.Dialer(None, 1.0))
            with pytest.raises(http1_client.RequestFailedError, match="exceeds 1000 bytes"):
                await client.request("GET", parse_url(url), "/x", timeout_s=TIMEOUT_S, body_bytes_max=1000)
            client.close()

    run_once(work())


def test_live_connections_are_reused(run: Run, tmp_path: Path) -> None:
    async def work() -> None:
        async with end(1, tmp_path) as ours:
            client = http1_client.HttpClient(http1_client.Dialer(None, 1.0))
            url = parse_url(ours.url)
            for _ in range(3):
                assert (await client.request("GET", url, "/version", timeout_s=TIMEOUT_S)).status == 200
            assert len(ours.listener.server.connections) == 1
            used = set()
            for _ in range(2):
                await asyncio.gather(*(client.request("GET", url, "/version", timeout_s=TIMEOUT_S) for _ in range(40)))
                used.update(ours.listener.server.connections)
            assert len(used) == len(ours.listener.server.connections) == 40
            for connection in list(ours.listener.server.connections):
                connection.close()
            assert (await client.request("GET", url, "/version", timeout_s=TIMEOUT_S)).status == 200
            client.close()

    run(work())


@pytest.mark.skipif(sys.platform != "linux", reason="other systems have one loopback address")
@pytest.mark.parametrize("scheme", ["http", "https"])
def test_peer_requests_use_the_configured_local_address(run: Run, scheme: str) -> None:
    callers: list[str] = []

    async def work() -> None:
        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            callers.append(writer.get_extra_info("peername")[0])
            writer.close()

        server = await asyncio.start_server(answer, "127.0.0.1", 0)
        url = parse_url(f"{scheme}://127.0.0.1:{server.sockets[0].getsockname()[1]}")
        client = http1_client.HttpClient(http1_client.Dialer(None, 60.0, "127.0.0.2"))
        with pytest.raises(http1_client.RequestFailedError):
            await client.request("GET", url, "/version", {}, timeout_s=60.0)
        server.close()

    run(work())
    assert set(callers) == {"127.0.0.2"}
