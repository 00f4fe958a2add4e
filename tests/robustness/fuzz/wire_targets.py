"""Fuzz targets for network input: HTTP/2 and HTTP/1.1 of clients and servers, header blocks and peer streams."""

from __future__ import annotations

import base64
import re
from collections.abc import Callable
from typing import Any, Final

import hpack

from balsad.base.http2_frames import Http2Error
from balsad.client.grpc_status import Status
from balsad.client.http2 import ClientConnection
from balsad.client.stream import Stream
from balsad.server.peer.codec import AppDecoder, AppEncoder, EncodedEntries, FrameError, MessageDecoder, frame_message
from balsad.server.raft import messages as raft
from balsad.server.transport.grpc_headers import GzipError, decode_binary, gunzip, gzip, parse_timeout
from balsad.server.transport.header_block import HeaderBlockError, decode_stateless, encode
from balsad.server.transport.http1_reader import HEAD_BYTES_MAX, MalformedResponseError, ResponseReader
from tests.kit.fakes import wire as kit
from tests.kit.fakes.wire import RawClient, RawHttp1, Toy, frame, message
from tests.robustness.fuzz.codec_targets import encoded_messages, message_values
from tests.robustness.fuzz.engine import Target

FRAME_BYTES_MAX: Final = 5000
_LISTS_MAX: Final = 1 << 14


def pieces(data: bytes) -> tuple[bytes, list[bytes]]:
    """The first byte says where the rest is cut."""
    if not data:
        return b"", []
    step, data = data[0] or 1, data[1:]
    return data, [data[at : at + step] for at in range(0, len(data), step)]


# Between members.


def _decode_stream(decoder: Any, parts: list[bytes]) -> tuple[list[Any], str]:
    messages: list[Any] = []
    fed = 0
    for part in parts:
        fed += len(part)
        try:
            messages += [message_values(each) for each in decoder.feed(part)]
        except FrameError as error:
            return messages, str(error)
        assert decoder.pending_bytes <= min(fed, FRAME_BYTES_MAX + 16 + len(part))
    return messages, ""


def _stream(make: Callable[[], Any]) -> Callable[[bytes], str]:
    def check(data: bytes) -> str:
        whole, parts = pieces(data)
        messages, error = _decode_stream(make(), parts)
        together, error_together = _decode_stream(make(), [whole])
        # A read that ends in a broken frame returns none of its earlier messages, because the stream is closed.
        assert error == error_together
        assert together == (messages if not error else []), (messages, together)
        return f"refused: {error}" if error else f"{len(messages)} messages"

    return check


def _messages() -> list[raft.Message]:
    entries = [raft.Entry(0, 5, index, b"e" * index) for index in range(11, 14)]
    return [
        raft.Message(3, to=1, from_=2, term=5, log_term=4, index=10, entries=entries, commit=9),
        raft.Message(3, to=1, from_=2, term=5, log_term=5, index=13, entries=[], commit=13),
        raft.Message(3, to=1, from_=2, term=5, log_term=5, index=13, entries=[raft.Entry(0, 5, 14, b"x")], commit=13),
    ]


def _app_corpus() -> list[bytes]:
    encoder = AppEncoder(EncodedEntries())
    stream = encoder.beat + b"".join(encoder.encode(each) for each in _messages())
    return [bytes((step,)) + stream for step in (1, 7, 255)]


def _message_corpus() -> list[bytes]:
    frames = b"".join(len(each).to_bytes(8, "big") + each for each in encoded_messages())
    return [b"\x05" + frames, b"\xff" + frame_message(_messages()[0])]


def _read_response(parts: list[bytes]) -> tuple[Any, ...]:
    reader = ResponseReader()
    body = b""
    try:
        for part in parts:
            body += reader.feed(part)
        reader.feed_eof()
    except MalformedResponseError as error:
        return (body, str(error))
    return (body, "", reader.status, reader.headers, reader.surplus, reader.may_stay_open)


def _check_response(data: bytes) -> str:
    whole, parts = pieces(data)
    result = _read_response(parts)
    together = _read_response([whole])
    # The size limit does not apply to a header that arrives in one read.
    if result[1] != "response header is too large" or len(whole) <= HEAD_BYTES_MAX:
        assert result[1] == together[1], (result[1], together[1])
        assert result == together or result[1], (result, together)
    return f"refused: {result[1]}" if result[1] else f"{result[2]} {len(result[3])} {result[5]}"


_ANSWERS: Final = (
    b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nX-A: b\r\n\r\n3\r\nabc\r\nA;x=y\r\n0123456789\r\n0\r\n\r\n",
    b"HTTP/1.1 404 Not Found\r\nContent-Length: 3\r\nX-Etcd-Cluster-ID: 7\r\n\r\nabc",
    b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n",
    b"HTTP/1.0 200 OK\r\n\r\nuntil the end",
)

# A client's frames, and the server that takes them.


def _check_http2_server(data: bytes) -> str:
    """A call gets the same response however the input is split, although unsplit input takes fast paths."""
    whole, parts = pieces(data)
    secure = bool(data[:1] < b"\x80")
    outcome, responses = _feed_session(parts if whole else [], secure)
    if len(parts) > 1:
        _, together = _feed_session([whole], secure)
        for stream_id, response in responses.items():
            other = together.get(stream_id)
            if response.ended and other is not None and other.ended and not response.reset and not other.reset:
                assert response == other, f"stream {stream_id}: {response} in pieces, {other} at once"
    return outcome


def _feed_session(parts: list[bytes], secure: bool) -> tuple[str, dict[int, kit.Answer]]:
    toy = Toy()
    client = RawClient(toy, secure=secure, sink_limit=3000)
    for part in parts:
        if client.sink.over:
            break
        client.send(part)
        client.sink.client_reads()
    connection = client.connection
    limits = toy.server.limits
    assert connection.queued_bytes >= 0
    assert connection.partial_bytes >= 0
    assert len(connection.streams) <= limits.streams_max
    toy.loop.advance(0.5)
    for _ in range(100):
        if client.sink.over or not client.sink.unread:
            break
        client.sink.client_reads()
        toy.loop.turn()
    over = client.sink.over
    goaway = client.goaway
    responses = client.answers
    connection.connection_lost(None)
    assert not connection.streams
    assert connection.queued_bytes == connection.partial_bytes == 0
    # Other clients are still served, whatever the input was.
    assert RawClient(toy).open().ask("/toy.Toy/Echo", b"x").messages == [b"x"]
    if goaway is not None:
        return f"refused: {goaway[2].decode(errors='replace')}", responses
    ended = sum(response.ended for response in responses.values())
    kinds = {
        response.reset if response.reset is not None else f"{len(response.headers)}{bool(response.data)}"
        for response in responses.values()
    }
    return f"{'closed' if over else 'open'} {min(ended, 9)} {sorted(map(str, kinds))}", responses


def _sessions() -> list[bytes]:
    hello = kit.PREFACE + kit.settings((4, 1 << 20)) + frame(kit.SETTINGS, kit.ACK, 0)
    encoder = hpack.Encoder()
    sessions = []
    for stateless in (False, True):
        if stateless:
            encoder = hpack.Encoder()
            encoder.header_table_size = 0
        session = hello
        for number, (method, bodies) in enumerate(
            (("Echo", [b"x"]), ("Talk", [b"a", b"many9000", b"bye"]), ("Soon", [b"missing"]), ("Hold", [b"h"]))
        ):
            stream_id = 2 * number + 1
            extra = (("grpc-timeout", "5S"),) if number % 2 else ()
            block = bytes(encoder.encode(kit.request_fields(f"/toy.Toy/{method}", *extra)))
            session += frame(kit.HEADERS, kit.END_HEADERS, stream_id, block)
            for body in bodies:
                session += frame(kit.DATA, 0, stream_id, message(body))
            session += frame(kit.DATA, kit.END_STREAM, stream_id)
            session += kit.window_update(stream_id, 1000)
        session += frame(kit.RST, 0, 7, b"\0\0\0\x08") + frame(kit.PING, 0, 0, b"12345678") + kit.settings((4, 100))
        sessions += [b"\xff" + session, b"\x1f" + session]
    session = hello + _usual_calls()
    return [*sessions, b"\xff" + session, b"\x7b" + session, b"\xff" + hello + _unusual_calls()]


_USUAL: Final = (("Echo", b"x"), ("Echo", b"many300"), ("Echo", b"missing"), ("Soon", b"s"), ("Hold", b"h"))


def _usual_calls() -> bytes:
    """Whole calls, as clients send them that keep no header table, again and again the same: the fast lane."""
    encoder = hpack.Encoder()
    encoder.header_table_size = 0
    session = b""
    stream_id = 1
    for _ in range(3):
        for method, body in (
            ("Echo", b"x"),
            ("Echo", b"many300"),
            ("Echo", b"missing"),
            ("Soon", b"s"),
            ("Hold", b"h"),
        ):
            for extra in ((), (("grpc-timeout", f"{stream_id}S"),)):
                block = bytes(encoder.encode(kit.request_fields(f"/toy.Toy/{method}", *extra)))
                session += frame(kit.HEADERS, kit.END_HEADERS, stream_id, block)
                session += frame(kit.DATA, kit.END_STREAM, stream_id, message(body))
                stream_id += 2
    heads = b""
    bodies = b""
    for late_id in (stream_id, stream_id + 2, stream_id + 4):
        block = bytes(encoder.encode(kit.request_fields("/toy.Toy/Echo")))
        heads += frame(kit.HEADERS, kit.END_HEADERS, late_id, block)
        bodies += frame(kit.DATA, kit.END_STREAM, late_id, message(b"later"))
    return session + heads + bodies


def _unusual_calls() -> bytes:
    """A block in three frames, padding, priority, a compressed message, a page."""
    encoder = hpack.Encoder()
    block = bytes(encoder.encode(kit.request_fields("/toy.Toy/Echo", ("grpc-encoding", "gzip"))))
    session = frame(kit.HEADERS, 0, 1, block[:5]) + frame(kit.CONTINUATION, 0, 1, block[5:9])
    session += frame(kit.CONTINUATION, kit.END_HEADERS, 1, block[9:])
    session += frame(kit.DATA, kit.END_STREAM, 1, message(gzip(b"text" * 50), 1))
    block = bytes(encoder.encode(kit.request_fields("/toy.Toy/Soon")))
    session += frame(kit.HEADERS, kit.END_HEADERS | 0x28, 3, b"\2" + bytes(5) + block + b"\0\0")
    session += frame(kit.DATA, kit.END_STREAM | 8, 3, b"\3" + message(b"padded") + bytes(3))
    page = [(":method", "POST"), (":scheme", "https"), (":path", "/page"), (":authority", "toy")]
    session += frame(kit.HEADERS, kit.END_HEADERS, 5, bytes(encoder.encode(page)))
    session += frame(kit.DATA, 0, 5, b"body") + frame(kit.DATA, kit.END_STREAM, 5, b"more")
    return session


_FRAMES: Final = (
    kit.settings((4, 0)),
    kit.settings((1, 0), (5, 1 << 20)),
    kit.window_update(0, 1 << 30),
    frame(kit.RST, 0, 1, bytes(4)),
    frame(kit.PING, 0, 0, bytes(8)),
    frame(kit.DATA, 0, 1),
    frame(kit.GOAWAY, 0, 0, bytes(8)),
    frame(kit.CONTINUATION, 0, 1),
    frame(kit.PRIORITY, 0, 3, bytes(5)),
    frame(kit.DATA, kit.END_STREAM, 61, message(b"word")),
    kit.stateless_block(kit.request_fields("/toy.Toy/Echo")),
)

# A server's frames, and the client that takes them.


class _Heard:
    def __init__(self) -> None:
        self.messages: list[bytes] = []
        self.ends: list[tuple[int, str]] = []

    def on_message(self, data: bytes) -> None:
        assert not self.ends
        self.messages.append(bytes(data))

    def on_end(self, status: Status) -> None:
        assert not self.ends, "an end after the end"
        assert int(status.code) >= 0
        self.ends.append((int(status.code), status.text))


def _check_http2_client(data: bytes) -> str:
    whole, parts = pieces(data)
    heard, why = _feed_responses(parts)
    if len(parts) > 1:
        together, why_together = _feed_responses([whole])
        assert why == why_together
        assert [(each.messages, each.ends) for each in heard] == [(each.messages, each.ends) for each in together]
    summary = sorted((min(len(each.messages), 3), each.ends[0][0]) for each in heard)
    return f"refused: {why}"[:60] if why else f"{summary}"


def _feed_responses(parts: list[bytes]) -> tuple[list[_Heard], str]:
    """What three callers hear of a server that says this, and what is wrong with it."""
    connection = ClientConnection(scheme="http", authority="a:1", user_agent="t/1")
    heard = [_Heard() for _ in range(3)]
    streams: list[Stream] = [connection.open("/p", (), each) for each in heard]
    for stream in streams:
        stream.send(b"request", last=True)
    sent = 0
    why = ""
    for part in parts:
        try:
            connection.receive(part)
        except Http2Error as error:
            why = str(error)
            connection.lost(why)
            break
        sent += len(connection.data_to_send())
        assert sent < 100_000 + 4 * sum(map(len, parts)), "much more is said than heard"
    if not why:
        connection.lost("over")
    assert all(len(each.ends) == 1 for each in heard)
    return heard, why


def _answers_of_servers() -> list[bytes]:
    encoder = hpack.Encoder()
    session = kit.settings((3, 100), (4, 1 << 20))
    for stream_id in (1, 3):
        head = encoder.encode([(":status", "200"), ("content-type", "application/grpc")])
        session += frame(kit.HEADERS, kit.END_HEADERS, stream_id, head)
        session += frame(kit.DATA, 0, stream_id, message(b"answer") + message(b""))
        tail = encoder.encode([("grpc-status", "0"), ("grpc-message", "")])
        session += frame(kit.HEADERS, kit.END_HEADERS | kit.END_STREAM, stream_id, tail)
    refused = encoder.encode([(":status", "200"), ("grpc-status", "5"), ("grpc-message", "a%20b")])
    session += frame(kit.HEADERS, kit.END_HEADERS | kit.END_STREAM, 5, refused)
    session += frame(kit.PING, 0, 0, bytes(8)) + frame(kit.GOAWAY, 0, 0, b"\0\0\0\x05" + bytes(4))
    return [b"\xff" + session, b"\x0b" + session]


# Words within frames.


def _check_block(data: bytes) -> str:
    """With a table of size 0 the hpack package reads the same."""
    decoder = hpack.Decoder(max_header_list_size=_LISTS_MAX)
    decoder.max_allowed_table_size = 0
    decoder.header_table_size = 0
    expected: Any = None
    try:
        expected = [(bytes(name), bytes(value)) for name, value in decoder.decode(data, raw=True)]
    except Exception as error:
        why = type(error).__name__
    try:
        decoded = decode_stateless(data, _LISTS_MAX)
    except HeaderBlockError as error:
        # Our decoder rejects overlong integers earlier.
        assert expected is None or b"\x80\x80\x80" in data, f"refused ({error}): {expected}"
        return f"refused: {error}"
    assert sum(len(name) + len(value) + 32 for name, value in decoded) <= _LISTS_MAX
    if expected is None:
        return f"read by us alone: {why}"
    assert decoded == expected
    assert decode_stateless(encode(decoded), _LISTS_MAX) == decoded
    return f"{min(len(decoded), 9)} fields"


def _blocks() -> list[bytes]:
    fields = [*kit.request_fields("/toy.Toy/Echo", ("grpc-timeout", "1S")), ("token", "x" * 200), ("a-bin", "AAE=")]
    return [kit.stateless_block(fields), kit.stateless_block(fields, huffman=False)]


def _check_words(data: bytes) -> str:
    kind, data = data[:1], data[1:]
    if kind == b"z":
        try:
            text = gunzip(data, 4000)
        except GzipError as error:
            return f"refused: {error}"
        assert len(text) <= 4001
        return f"unzipped {len(text).bit_length()}"
    if kind == b"t":
        seconds = parse_timeout(data)
        if seconds is None:
            return "refused: timeout"
        assert 0 <= seconds < 1e12
        return "timeout"
    value = decode_binary(data)
    if value is None:
        return "refused: binary"
    assert decode_binary(base64.b64encode(value)) == value
    return "binary"


def _check_http1(data: bytes) -> str:
    whole, parts = pieces(data)
    written = _feed_http1(parts)
    if not written:
        return "nothing"
    assert written.startswith(b"HTTP/1."), written[:40]
    together = _feed_http1([whole])
    assert written == together, f"{written!r} in pieces, {together!r} at once"
    statuses = re.findall(rb"^HTTP/1\.[01] (\d\d\d)", written, re.MULTILINE)
    # Encode as letters, because the engine treats all numbers as equal.
    summary = b" ".join(statuses[:4]).translate(bytes.maketrans(b"0123456789", b"abcdefghij")).decode()
    return ("refused: " if written[9:10] not in b"12" else "") + summary


def _feed_http1(parts: list[bytes]) -> bytes:
    client = RawHttp1(secure=False)
    for part in parts:
        if client.sink.over:
            break
        client.send(part)
        client.sink.client_reads()
    written = bytes(client.sink.written)
    client.connection.connection_lost(None)
    return written


_REQUESTS: Final = (
    b"GET /health HTTP/1.1\r\nHost: a\r\n\r\nGET /x HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n",
    b"POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello",
    b"POST /x HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\nExpect: 100-continue\r\n\r\n"
    b"5\r\nhello\r\n0\r\nA: b\r\n\r\n",
    b"GET http://a/x?b=%20c HTTP/1.0\r\nConnection: keep-alive\r\nA: b\r\n\r\n",
)
_HTTP_WORDS: Final = (
    *(b"\r\n", b"\r\n\r\n", b"\n", b": ", b"Content-Length: 5\r\n", b"Content-Length: 99999999999999999999\r\n"),
    *(b"Transfer-Encoding: chunked\r\n", b"HTTP/1.1 100 Continue\r\n\r\n", b"ffffffffffffffff\r\n", b"0\r\n\r\n"),
    *(b"Host: a\r\n", b"%", b"\xff", b"\0", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"0" * 50),
)

_LENGTHS: Final = (bytes(8), b"\xff" * 8)

WIRE: Final = (
    Target("message_stream", _stream(lambda: MessageDecoder(FRAME_BYTES_MAX)), _message_corpus, _LENGTHS),
    Target("msgapp_stream", _stream(lambda: AppDecoder(1, 2, FRAME_BYTES_MAX)), _app_corpus, _LENGTHS),
    Target("http_answer", _check_response, lambda: [b"\x03" + each for each in _ANSWERS], _HTTP_WORDS),
    Target("http2_server", _check_http2_server, _sessions, _FRAMES),
    Target("http2_client", _check_http2_client, _answers_of_servers, _FRAMES),
    Target("http1_server", _check_http1, lambda: [b"\xff" + each for each in _REQUESTS], _HTTP_WORDS),
    Target("header_block", _check_block, _blocks, (b"\x82", b"\x40", b"\x3f\xe1\x1f", b"\x7f", b"\xff\xff\xff\x0f")),
    Target(
        "grpc_headers",
        _check_words,
        lambda: [b"z" + gzip(b"text" * 100), b"t5S", b"t99999999n", b"bAAECAw==", b"bAAE"],
        (b"=", b"-", b"+", b"H"),
    ),
)
