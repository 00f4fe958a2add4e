"""What counts toward the client budget, and the log lines about exceeded limits."""

from __future__ import annotations

import logging

import pytest

from balsad.server.observe.limit_log import INTERVAL_S, Limit, LimitLog
from balsad.server.transport.limits import Limits
from tests.kit.fakes.wire import RawClient, RawHttp1, Toy, settings


def test_unfinished_http_headers_are_charged() -> None:
    toy = Toy(Limits(held_bytes_max=200_000))
    clients = [RawHttp1(toy) for _ in range(10)]
    for client in clients:
        client.send(b"GET / HTTP/1.1\r\nHost: a\r\nX: " + b"x" * 30_000)

    assert sum(not client.sink.aborted for client in clients) == 3
    assert toy.server.limit_log.counts == {Limit.CLIENT_BUDGET: 7}
    for client in clients:
        client.connection.connection_lost(None)
    assert toy.server.held_bytes == 0


def test_large_headers_of_open_streams_are_charged() -> None:
    toy = Toy(Limits(held_bytes_max=50_000))
    client = RawClient(toy).open()
    for number in range(20):
        client.ask("/toy.Toy/Echo", b"x", extra=(("x", f"{number}" + "a" * 5000),))
    assert not client.sink.aborted

    for number in range(12):
        if not client.sink.aborted:
            client.call("/toy.Toy/Hold", b"x", extra=(("x", f"{number}" + "a" * 5000),))

    assert client.sink.aborted
    assert toy.server.held_bytes == 0


def test_each_exceeded_limit_is_counted() -> None:
    toy = Toy(Limits(message_bytes_max=20_000, streams_max=1, header_list_bytes_max=1000, nuisance_burst=20))
    RawClient(toy).open().call("/toy.Toy/Hold", bytes(30_000))
    client = RawClient(toy).open()
    client.call("/toy.Toy/Hold", b"x")
    client.call("/toy.Toy/Hold", b"x")
    RawClient(toy).open().call("/toy.Toy/Hold", b"x", extra=(("x", "a" * 2000),))
    RawClient(toy).open().send(settings() * 30)

    expected = {Limit.MESSAGE_SIZE, Limit.STREAMS, Limit.HEADER_SIZE, Limit.CONTROL_FRAMES}
    assert toy.server.limit_log.counts.keys() == expected


def test_a_limit_is_logged_once_in_an_interval(caplog: pytest.LogCaptureFixture) -> None:
    now = [0.0]
    limit_log = LimitLog(lambda: now[0])
    with caplog.at_level(logging.WARNING):
        for _ in range(5):
            limit_log.exceeded(Limit.STREAMS, 10)
        now[0] += INTERVAL_S
        limit_log.exceeded(Limit.STREAMS, 10)

    assert [vars(record)["fields"]["occurrences"] for record in caplog.records] == [1, 5]


@pytest.mark.parametrize(("lines", "status"), [(500, b"200"), (501, b"431")])
def test_the_number_of_http_header_lines_is_limited(lines: int, status: bytes) -> None:
    response = RawHttp1().send(b"GET / HTTP/1.1\r\nHost: a\r\n" + b"X: y\r\n" * (lines - 1) + b"\r\n")

    assert response.split()[1] == status
