"""gRPC calls between simulated clients and members: whole messages, without HTTP/2.

    ResponseSink  the responses that a client receives for one call
    SimCall       transport.Call for the member, which runs its handlers unchanged
    Endpoint      the member's methods, and the calls that are open

Responses are buffered until the member flushes, as on a socket.

The client calls `Endpoint.begin`, which runs the member's handler. Each response becomes an *action*, a function that
passes it to the `ResponseSink`. It goes from `SimCall._queue` to `Endpoint.queue`, and at the next `Endpoint.flush` to
`Line.carry`, which runs it at the client after the network's delay.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from balsad.errors import (
    Code,
    MemberNotEnoughStartedError,
    NotSupportedForLearnerError,
    RequestError,
    TooManyRequestsError,
    UnhealthyError,
)
from balsad.server.config.budgets import CLIENT_BYTES
from balsad.server.transport.call import Call
from balsad.server.transport.limits import Limits
from balsad.server.transport.methods import Headers, Method
from balsad.server.transport.rpc_server import RpcServer

if TYPE_CHECKING:
    from collections.abc import Callable

    from sim.loop import Process

OK: Final = 0
LOST: Final = -1
"""The connection broke: the outcome of the request is unknown."""
REFUSED: Final = -2
"""There was no connection: the request was never made."""

PIECE_BYTES: Final = 8 * 1024
"""Bytes of past events that a watcher gets at once, as from a member with many such watchers."""
PIECE_S: Final = 0.02
"""The time that a client takes to read one piece of a response."""
HEAVY: Final = 8 << 20
"""The backlog in bytes that is reported for a client that does not read."""


class ResponseSink(Protocol):
    """The client's end of a call."""

    def on_message(self, message: bytes) -> None: ...

    def on_end(self, code: int, text: str) -> None:
        """`code` is gRPC's, or LOST, or REFUSED."""


class Line(Protocol):
    """The return path to the client."""

    def carry(self, call: SimCall, action: Callable[[], None]) -> None:
        """Run the action at the client after the network's delay, in order, or abort the call."""


class SimCall(Call):
    """A call whose other end is a simulated client.

    It overrides the methods of `Call` that need an HTTP/2 connection, and keeps their meaning. Output is a queue of
    actions, which `line` runs at the client.
    """

    def __init__(self, endpoint: Endpoint, headers: Headers, responses: ResponseSink, line: Line) -> None:
        # `Call.__init__` needs a connection, so it is not called. The next lines give the fields of `Call` their
        # initial values; transport/call.py describes them. The simulator's own fields begin with `_pieces`.
        self.headers = headers
        self.begun = self.closed = self.recv_closed = self.headers_sent = False
        self.send_used = self.timer_tick = 0
        self.began = self.read_at = 0.0
        self.asked = None
        self.message = None
        self.prepared = None
        self.handler = None
        self.lane = None
        self.charge = 0
        self._pieces: list[bytes] = []  # the parts of a response that is sent in pieces
        self.endpoint = endpoint
        self.responses = responses
        self.line = line
        self.arrives_last = 0.0  # when the last response arrives at the client; later ones do not overtake it
        self.reads = True  # False while the client has stopped reading
        self._unread: list[Callable[[], None]] = []  # the actions that are held back meanwhile

    @property
    def peer_name(self) -> str:
        return ""

    @property
    def certificate_name(self) -> None:
        return None

    @property
    def peer_address(self) -> str:
        return "simulated"

    # For the application.

    def respond(self, message: bytes) -> None:
        self.send(message)
        self.finish()

    def capacity(self, most: int) -> int:
        """Return how many bytes the application may send now; 0 if the backlog exceeds `most`."""
        # The simulator does not count unread bytes.
        return 0 if self.pending_bytes > most else PIECE_BYTES

    def send(self, message: bytes) -> None:
        if not self.closed:
            self._queue(lambda: self.responses.on_message(message))

    def send_shared(self, head: bytes, body: bytes | memoryview) -> None:
        self.send(head + bytes(body))

    def begin_pieces(self, length: int) -> None:
        """Begin a large response. Its pieces are collected, and the client gets them as one message."""
        self.send_used = length  # there is no window here, so this keeps the length for `end_pieces`

    def send_piece(self, data: bytes, start: int) -> int:
        """Take all of `data` from `start` on, and report it as pending for PIECE_S. Returns the end of `data`."""
        # Each piece takes time, so that compactions and snapshots come in between.
        self._pieces.append(data[start:])
        self.pending_bytes = len(data)
        self.endpoint.process.call_later(PIECE_S, self._on_piece_read)
        return len(data)

    def _on_piece_read(self) -> None:
        """Clear the backlog, and let the application send its next piece."""
        self.pending_bytes = 0
        if self.on_drained is not None:
            self.on_drained()

    def end_pieces(self, summary: bytes) -> None:
        message = b"".join(self._pieces)
        assert len(message) == self.send_used, "a response does not have the announced length"
        self.respond(message)

    def retain(self, size: int) -> None:
        """There are no windows to withhold."""

    def drop_received(self) -> None:
        """Messages arrive whole."""

    def waits_for_budget(self) -> bool:
        """Return False: the simulator has no limit on the unread data of all clients."""
        return False

    def drop_pending(self) -> None:
        self._pieces.clear()

    def _defer(self, method: Method, message: bytes) -> bool:
        """Return False: a simulated call is never delayed because its client has too much to read."""
        return False

    def _end(self, code: int, text: str, response: bytes = b"") -> None:
        """Close the call, and queue its status for the client."""
        self.closed = True
        self.endpoint.calls.pop(self, None)
        self._queue(lambda: self.responses.on_end(code, text))

    def _queue(self, action: Callable[[], None]) -> None:
        """Queue an action for the client, or hold it back and report a backlog while the client does not read."""
        if self.reads:
            self.endpoint.queue(self, action)
        else:
            self._unread.append(action)
            self.pending_bytes = HEAVY

    # For the client.

    def stop_reading(self) -> None:
        self.reads = False

    def read_on(self) -> None:
        """Read again, in the member's process."""
        self.reads = True
        unread, self._unread = self._unread, []
        for action in unread:
            self.endpoint.queue(self, action)
        self.pending_bytes = 0
        if unread and not self.closed and self.on_writable is not None:
            self.on_writable()

    def hang_up(self) -> None:
        """End the call from the client's side, in the member's process."""
        self.endpoint.calls.pop(self, None)
        self.on_gone()


class Endpoint:
    """A member's methods, and the calls that are open."""

    def __init__(self, process: Process, budget_bytes: int = CLIENT_BYTES) -> None:
        self.process = process
        self.server = RpcServer(limits=Limits(held_bytes_max=budget_bytes), scheduler=process)
        self.calls: dict[SimCall, None] = {}
        self._headers: dict[tuple[str, bytes], Headers] = {}
        self._ready: list[tuple[SimCall, Callable[[], None]]] = []
        """The output that waits for `flush`: each call, with the action to run at its client."""
        self._flush_is_due = False

    def headers(self, path: str, token: bytes) -> Headers:
        """Return the request headers for a method and a token. As in the real transport, calls share them."""
        cached = self._headers.get((path, token))
        if cached is None:
            metadata = {b"token": token} if token else {}
            cached = self._headers[path, token] = Headers(path, "simulated", metadata, [])
            cached.method = self.server.router.methods[path]
        return cached

    def begin(
        self,
        path: str,
        message: bytes,
        token: bytes,
        responses: ResponseSink,
        line: Line,
        on_open: Callable[[SimCall], None],
    ) -> None:
        """Start a call, in the member's process; `on_open` is given the call before its first response."""
        headers = self.headers(path, token)
        method = headers.method
        assert method is not None
        call = SimCall(self, headers, responses, line)
        self.calls[call] = None
        on_open(call)
        # Only a streaming method has a factory. It makes the handler that gets the stream's messages.
        if method.factory is not None:
            method.calls += 1
            call.begun = True
            try:
                call.handler = method.factory(call)
            except RequestError as error:
                call.fail(error.code, error.text)
                return
        call.on_message(message)

    def queue(self, call: SimCall, action: Callable[[], None]) -> None:
        """Buffer an action. It is sent in the next event-loop iteration, unless the member flushes before that."""
        self._ready.append((call, action))
        if not self._flush_is_due:
            self._flush_is_due = True
            self.process.call_soon(self._flush_soon)

    def _flush_soon(self) -> None:
        self._flush_is_due = False
        self.flush()

    def flush(self) -> None:
        """Send the responses."""
        ready, self._ready = self._ready, []
        for call, action in ready:
            call.line.carry(call, action)


# The codes and texts of errors that prove that a request had no effect.
_CERTAIN: Final = frozenset(
    (
        Code.INVALID_ARGUMENT,
        Code.NOT_FOUND,
        Code.FAILED_PRECONDITION,
        Code.OUT_OF_RANGE,
        Code.UNIMPLEMENTED,
        Code.PERMISSION_DENIED,
        Code.UNAUTHENTICATED,
    )
)
_CERTAIN_TEXTS: Final = frozenset(
    (
        NotSupportedForLearnerError.message,
        UnhealthyError.message,
        MemberNotEnoughStartedError.message,
        TooManyRequestsError.message,
    )
)


def is_refusal(code: int, text: str = "") -> bool:
    """Whether the response guarantees that the request had no effect."""
    return code == REFUSED or code in _CERTAIN or text in _CERTAIN_TEXTS
