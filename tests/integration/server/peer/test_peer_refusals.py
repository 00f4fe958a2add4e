"""Distinguishing a peer process that has exited from a port that refuses connections for another reason."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path
from typing import Any

import pytest

from balsad.server.config.urls import parse_url
from balsad.server.peer.refusals import GONE_S, REFUSALS_MIN, Refusals
from balsad.server.transport.http1_client import Dialer, DialError
from tests.integration.server.peer.conftest import Run
from tests.kit.clusters.peers import bound, end, join, until, url_of

A, B = "http://10.0.0.1:2380", "http://10.0.0.2:2380"


def test_a_peer_is_gone_after_enough_refusals_over_enough_time() -> None:
    refusals = Refusals()
    assert not refusals.is_gone([A], 0.0)
    for _ in range(REFUSALS_MIN):
        refusals.note(A, 10.0)
    assert not refusals.is_gone([A], 10.0 + GONE_S / 2)
    assert refusals.is_gone([A], 10.0 + GONE_S)


def test_once_is_not_enough_however_long_ago() -> None:
    refusals = Refusals()
    refusals.note(A, 10.0)
    assert not refusals.is_gone([A], 100.0)


def test_every_url_has_to_refuse() -> None:
    refusals = Refusals()
    for now in (10.0, 10.1, 10.2):
        refusals.note(A, now)
    assert not refusals.is_gone([A, B], 10.2)
    for now in (10.2, 10.4):
        refusals.note(B, now)
    assert refusals.is_gone([A, B], 10.4)


def test_any_other_dial_result_resets_the_refusal_count() -> None:
    refusals = Refusals()
    for now in (10.0, 10.2):
        refusals.note(A, now)
    refusals.clear()
    refusals.note(A, 10.3)
    assert not refusals.is_gone([A], 10.3)


def test_a_name_refuses_when_all_its_addresses_do(run_once: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    closed, look_up = bound(), socket.getaddrinfo
    port = closed.getsockname()[1]
    hosts = {"refusing.invalid": "127.0.0.1", "another.invalid": "::1"}

    def addresses(host: str, port: int, **more: Any) -> list[Any]:
        return [found for each in ("127.0.0.1", hosts[host]) for found in look_up(each, port, **more)]

    async def dial(host: str, local_address: str = "") -> DialError:
        with pytest.raises(DialError) as refused:
            dialer = Dialer(None, 5.0, local_address)
            await dialer.connect(parse_url(f"http://{host}:{port}"), asyncio.Protocol())
        return refused.value

    async def work() -> None:
        monkeypatch.setattr(socket, "getaddrinfo", addresses)
        refused = await dial("refusing.invalid")
        assert str(refused) == f"dial tcp refusing.invalid:{port}: connect: connection refused"
        assert refused.is_refused
        # From an IPv4 address there is no way to one of IPv6.
        assert not (await dial("another.invalid", "127.0.0.1")).is_refused

    run_once(work())
    closed.close()


def test_an_exited_peer_is_reported_gone_until_it_returns(run_once: Run, tmp_path: Path) -> None:
    async def work() -> None:
        async with end(1, tmp_path / "a") as one:
            async with end(2, tmp_path / "b") as other:
                await join(one, other)
                url = other.url
            await until(lambda: len(one.inbox.gone) > 1, "the report")
            assert set(one.inbox.gone) == {2}
            assert url == other.url

    run_once(work())


def test_a_listener_that_is_down_is_not_a_process_that_has_ended(run_once: Run, tmp_path: Path) -> None:
    """Open streams stay open; a broken one is refused when it is redialed."""

    async def work() -> None:
        async with end(1, tmp_path / "a") as one, end(2, tmp_path / "b") as other:
            await join(one, other)
            other.listener.close()  # with all that it had accepted
            before = one.transport.peers
            assert [peer.id for peer in before] == [2]
            await asyncio.sleep(6 * GONE_S)
            # What the other dialled is open: it lives.
            assert any(writer.is_working for peer in one.transport.peers for writer in peer.writers)
            assert one.inbox.gone == []

    run_once(work())


def test_a_peer_that_never_listened_is_gone_but_an_unresponsive_one_is_not(run_once: Run, tmp_path: Path) -> None:
    async def work() -> None:
        silent = bound()
        silent.listen()  # it accepts, and says nothing
        closed = bound()
        nowhere = url_of(closed)
        closed.close()
        async with end(1, tmp_path / "a") as one:
            one.transport.add_peer(2, [url_of(silent)])
            one.transport.add_peer(3, [nowhere])
            await until(lambda: 3 in one.inbox.gone, "the report")
            assert 2 not in one.inbox.gone
        silent.close()

    run_once(work())
