"""A WebSocket under the limits and the budget of its server."""

from balsad.server.transport.websocket import WebSocket
from tests.kit.fakes.wire import RawHttp1

HANDSHAKE = (
    b"GET /socket HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
)


def frame(payload, first=0x81):
    """A frame with a mask of zeros."""
    size = len(payload)
    length = bytes([0x80 | size]) if size < 126 else b"\xfe" + size.to_bytes(2, "big")
    return bytes([first]) + length + bytes(4) + payload


class Opened:
    def __init__(self, **options):
        self.client = RawHttp1(**options)
        self.server = self.client.toy.server
        self.bodies = []
        self.server.http = self._accept
        self.response = self.client.send(HANDSHAKE)

    def _accept(self, request, responder):
        self.socket = WebSocket(request, "", lambda message: self.bodies.append(message.body))


def test_the_handshake_is_answered_as_in_the_standard():
    assert b"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n" in Opened().response


def test_incomplete_messages_are_charged_until_the_connection_is_lost():
    opened = Opened()
    opened.client.send(frame(b"x" * 3000, first=0x01) + frame(b"y" * 3000, first=0x80)[:-1000])
    assert opened.server.budget.intake.partial_bytes == opened.server.held_bytes == 5000

    opened.client.connection.connection_lost(None)

    assert opened.server.budget.intake.partial_bytes == opened.server.held_bytes == 0


def test_a_client_that_stalls_within_a_message_is_closed_and_an_idle_one_is_not():
    idle, stalled = Opened(), Opened()
    stalled.client.send(frame(b"{}")[:-1])
    for opened in (idle, stalled):
        opened.client.toy.loop.advance(3600)
    assert (idle.client.sink.closed, stalled.client.sink.closed) == (False, True)


def test_input_waits_until_the_handler_asks_for_more():
    opened = Opened()
    opened.client.send(frame(b"x" * 999) * 200)
    opened.client.toy.loop.turn()
    assert len(opened.bodies) == 1 and not opened.client.sink.reading
    assert opened.server.budget.admission.used_bytes > len(opened.bodies[0])

    for _ in range(200):
        opened.socket.receive_more()
        opened.client.toy.loop.turn()

    assert b"".join(opened.bodies) == (b"x" * 999 + b"\n") * 200
    assert opened.client.sink.reading
    assert opened.server.budget.admission.used_bytes == opened.server.held_bytes == 0


def test_pings_of_a_client_that_does_not_read_are_not_read():
    opened = Opened(sink_limit=1000)
    opened.client.send(frame(b"x" * 100, first=0x89) * 5000)
    assert not opened.client.sink.reading
    assert len(opened.client.sink.written) + opened.socket.pending_bytes < 300_000


def test_a_client_that_ignores_the_close_frame_is_closed():
    opened = Opened()
    opened.socket.respond(200, {}, b"{}")
    opened.client.toy.loop.turn()
    assert opened.client.sink.written.endswith(b"\x81\x02{}\x88\x02\x03\xe8")
    opened.client.toy.loop.advance(3600)
    assert opened.client.sink.closed
