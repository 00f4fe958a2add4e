"""A full client budget delays clients, and closes only connections that have stopped."""

from __future__ import annotations

import random
from struct import pack

import pytest

from balsad.client.http2 import ClientConnection
from balsad.server.transport.admission import HOLD_S
from balsad.server.transport.budget import STALL_S
from balsad.server.transport.http2_base import PASSING_CALLS_MAX
from balsad.server.transport.limits import Limits
from tests.kit.fakes.wire import RST, RawClient, RawHttp1, Toy, frame, settings, window_update

BUDGET = 1_000_000
HOLD, ECHO = "/toy.Toy/Hold", "/toy.Toy/Echo"
READ_BYTES = 20_000


@pytest.fixture
def toy() -> Toy:
    return Toy(Limits(held_bytes_max=BUDGET))


class FlowClient:
    """The real client, which keeps to its windows, behind a socket that the server reads a little at a time."""

    def __init__(self, toy: Toy) -> None:
        self.raw = RawClient(toy)
        self.client = ClientConnection(scheme="http", authority="toy", user_agent="test")
        self.unread = bytearray()
        self.codes: list[int] = []

    def call(self, path: str, size: int) -> None:
        self.client.open(path, (), self).send(bytes(size), last=True)

    def on_message(self, data: bytes) -> None:
        pass

    def on_end(self, status) -> None:
        self.codes.append(status.code)

    def exchange(self) -> None:
        self.unread += self.client.data_to_send()
        if self.unread and self.raw.sink.reading:
            self.raw.send(bytes(self.unread[:READ_BYTES]))
            del self.unread[:READ_BYTES]
        self.client.receive(bytes(self.raw.sink.written))
        self.raw.sink.written.clear()


@pytest.mark.parametrize("seed", range(6))
def test_a_burst_of_many_times_the_budget_completes_within_it(toy: Toy, seed: int) -> None:
    rnd = random.Random(seed)
    clients = [FlowClient(toy) for _ in range((1, 4, 12)[seed % 3])]
    calls = peak = 0
    for _ in range(5000):
        for _ in range(min(rnd.choice((0, 0, 30)), 300 - calls)):
            rnd.choice(clients).call(HOLD, rnd.choice((10, 1083, 1084, 15_000, 100_000)))
            calls += 1
        for client in clients:
            client.exchange()
        peak = max(peak, toy.server.budget.used_bytes())
        if toy.held and rnd.random() < 0.4:
            toy.held.pop(0).respond(b"")
        toy.loop.advance(0.01)
        if sum(len(client.codes) for client in clients) == 300:
            break

    assert [code for client in clients for code in client.codes] == [0] * 300
    assert BUDGET / 2 < peak < 2 * BUDGET
    toy.loop.advance(1)
    assert (toy.server.budget.used_bytes(), toy.server.budget.intake.is_tight) == (0, False)


def test_connections_that_begin_many_messages_before_they_end_one_are_read_in_turn() -> None:
    toy = Toy(Limits(held_bytes_max=16 * BUDGET))
    clients = [FlowClient(toy) for _ in range(8)]
    for client in clients:
        client.exchange()
        for _ in range(5):
            client.call(HOLD, 1_100_000)  # more than a stream's window
    for step in range(4000):
        for client in clients:
            client.exchange()
        if toy.held and step % 50 == 0:
            toy.held.pop(0).respond(b"")
        toy.loop.advance(0.01)
        assert toy.server.budget.intake.partial_bytes < 16 * BUDGET

    assert [code for client in clients for code in client.codes] == [0] * 40


def test_small_calls_pass_the_delayed_ones_on_the_same_connection(toy: Toy) -> None:
    client = FlowClient(toy)
    for size in [15_000] * 80 + [10] * 20:
        client.call(HOLD, size)
        client.exchange()
    assert len(toy.held) < 40

    client.call("/toy.Toy/Soon", 10)
    for _ in range(5):
        client.exchange()

    assert client.codes == [0]


def test_a_cancelled_call_stays_charged_while_its_work_may_continue(toy: Toy) -> None:
    started = []
    toy.server.unary("/toy.Toy/Work", lambda call, message: started.append(call))
    client = RawClient(toy).open()
    for _ in range(10):
        client.send(frame(RST, 0, client.call("/toy.Toy/Work", bytes(100_000)), pack(">I", 8)))
    client.call("/toy.Toy/Work", bytes(100_000))
    assert len(started) == 3

    toy.loop.advance(HOLD_S + 1)

    assert len(started) == 4


def test_a_client_may_cancel_all_its_calls() -> None:
    client = RawClient(Toy(Limits(nuisance_burst=10))).open()
    stream_ids = [client.call(HOLD, b"") for _ in range(100)]

    client.send(b"".join(frame(RST, 0, stream_id, pack(">I", 8)) for stream_id in stream_ids))

    assert client.ask(ECHO, b"x").status == 0


def test_http_bodies_that_fill_the_budget_together_are_all_served(toy: Toy) -> None:
    request = b"POST /later HTTP/1.1\r\nHost: a\r\nContent-Length: 200000\r\n\r\n" + bytes(200_000)
    unread = {RawHttp1(toy): bytearray(request) for _ in range(20)}
    for step in range(1000):
        for client, data in unread.items():
            if data and client.sink.reading:
                client.send(bytes(data[:READ_BYTES]))
                del data[:READ_BYTES]
        if toy.responders and step % 20 == 0:
            toy.responders.pop().respond(200, {}, b"")
        toy.loop.advance(0.01)
        assert toy.server.budget.used_bytes() < 2 * BUDGET

    assert {bytes(client.sink.written[:12]) for client in unread} == {b"HTTP/1.1 200"}


def test_requests_that_are_never_completed_are_closed_when_they_fill_the_budget(toy: Toy) -> None:
    for _ in range(10):
        RawHttp1(toy).send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 200000\r\n\r\n" + bytes(80_000))

    toy.loop.advance(2 * STALL_S)

    assert toy.server.held_bytes == 3 * 80_000


def test_calls_wait_for_a_backlog_of_responses_to_be_read() -> None:
    client = RawClient(Toy(Limits(queue_bytes_max=250_000))).open((4, 0))
    stream_ids = [client.call(ECHO, b"many100000") for _ in range(20)]
    assert client.connection.queued_bytes < 500_000

    client.send(settings((4, 1 << 20)) + window_update(0, 1 << 30))

    responses = client.answers
    assert [len(responses[stream_id].messages[0]) for stream_id in stream_ids] == [100_000] * 20


def test_only_a_connection_that_has_stopped_reading_is_closed(toy: Toy) -> None:
    slow, stopped = RawClient(toy).open((4, 0)), RawClient(toy).open((4, 0))
    slow.call(ECHO, b"many700000")
    stopped.call(ECHO, b"many200000")

    for _ in range(int(STALL_S) + 2):
        slow.send(window_update(1, 100))
        toy.loop.advance(1)

    assert (slow.sink.over, stopped.sink.over) == (False, True)


def test_a_shared_response_is_charged_once(toy: Toy) -> None:
    clients, body = [RawClient(toy).open((4, 0)) for _ in range(30)], bytes(200_000)
    for client in clients:
        client.call("/toy.Toy/Talk", b"", end=False)
        toy.talks[-1].call.send_shared(b"", body)

    toy.loop.advance(2 * STALL_S)

    assert len(body) < toy.server.budget.used_bytes() < len(body) + 1000
    assert not any(client.sink.over for client in clients)


def test_a_call_is_read_while_a_large_response_keeps_the_socket_full() -> None:
    client = RawClient(sink_limit=10_000).open((4, 1 << 30))
    client.send(window_update(0, 1 << 30))
    client.call(ECHO, b"many20000000")
    request = client.call_bytes(ECHO, b"x")

    for part in (request[:12], request[12:]):
        assert client.sink.reading
        client.send(part)
    assert not client.sink.reading
    client.sink.client_reads()

    assert client.answers[3].messages == [b"x"]
    assert client.connection.queued_bytes > 10_000_000


def test_only_a_few_unread_priority_calls_pass_a_backlog() -> None:
    toy = Toy(Limits(queue_bytes_max=250_000))
    toy.server.router.methods[ECHO].classify = lambda message: "small" if message == b"x" else ""
    client = RawClient(toy).open((4, 0))
    for message in [b"many300000"] * 2 + [b"x"] * 100:
        client.call(ECHO, message)

    assert len(client.connection.deferred) == 100 - PASSING_CALLS_MAX
