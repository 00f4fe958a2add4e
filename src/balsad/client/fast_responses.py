"""Fast path for responses that arrive in one read, as those of small calls do:

    HEADERS | one message in one DATA frame | HEADERS that end the stream

Once a server's header blocks repeat, its responses differ only in the stream ID, the message and its length. Anything
else goes through `ClientConnection.receive` frame by frame.

Each frame begins with 9 bytes: length (3), type (1), flags (1) and stream ID (4). In a DATA frame, a gRPC message has a
prefix of 5 bytes: a compression flag (1) and its length (4). A *header block* is the payload of a HEADERS frame.
"""

from __future__ import annotations

from collections import deque
from struct import Struct
from typing import TYPE_CHECKING, Any, Final

from balsad.base.http2_frames import FLAG_END_HEADERS, FLAG_END_STREAM, FRAME_SIZE_MAX, HEADERS

if TYPE_CHECKING:
    from balsad.client.grpc_status import Status
    from balsad.client.stream import Call, Reply

_MESSAGE_HEAD: Final = "IBIBI"
MESSAGE_HEAD: Final = Struct(f">{_MESSAGE_HEAD}")
"""The header of a DATA frame followed by the message prefix: compression flag and length."""
_MESSAGE_BYTES_MAX: Final = FRAME_SIZE_MAX - 5


class FastResponses:
    """The base class of `ClientConnection` (http2.py), which keeps this state up to date.

    The subclass adds each open call to `_streams`, and sends a window update for `_to_credit`. When it has parsed a
    response frame by frame, it stores the opening header block in `_before`. If that block and the closing one can be
    reused, it passes both to `_expect`, which enables `_parse_responses` for later responses.
    """

    __slots__ = (
        "_around",
        "_before",
        "_expected",
        "_streams",
        "_to_credit",
        "ended",
    )

    def __init__(self) -> None:
        self.ended: deque[Reply] = deque()
        """Replies whose tasks are ready to resume."""
        self._streams: dict[int, Call] = {}
        """The open calls, by stream ID."""
        self._to_credit = 0
        """Bytes of DATA frames not yet returned to the server's flow-control window."""
        self._before = b""
        """The header block that the last response began with."""
        self._expected: tuple[bytes, bytes] | None = None
        """The header blocks expected around the next messages."""
        self._around: tuple[Any, ...] = ()
        """What `_expect` has derived from them. A plain tuple is the cheapest to unpack, which every read does.

        status       Status     what the trailers mean
        read_first   function   unpacks the first HEADERS frame, the DATA frame's header and the message prefix
        first        bytes      the first frame's length, type and flags
        before       bytes      its header block
        message_at   int        the offset of the message in a response
        read_last    function   unpacks the last HEADERS frame
        last         bytes      its length, type and flags
        after        bytes      its header block
        last_bytes   int        its size
        """

    def _expect(self, before: bytes, after: bytes, status: Status) -> None:
        """Set the header blocks expected around each message, and the status that the trailers mean."""
        if self._expected == (before, after):
            return
        self._expected = before, after
        self._around = (
            status,
            # This reads the first frame's 5 leading bytes, skips its stream ID, and reads its block and `MESSAGE_HEAD`.
            Struct(f">5s4x{len(before)}s{_MESSAGE_HEAD}").unpack_from,
            _head(before, FLAG_END_HEADERS),
            before,
            9 + len(before) + MESSAGE_HEAD.size,  # the first frame, the DATA frame's header and the prefix
            Struct(f">5sI{len(after)}s").unpack_from,
            _head(after, FLAG_END_HEADERS | FLAG_END_STREAM),
            after,
            9 + len(after),  # the last frame
        )

    def _parse_responses(self, data: bytes) -> int:
        """Complete the calls whose responses are at the start of `data`. Returns the offset of the rest.

        It stops at the first response that is incomplete or differs from the expected form, and leaves that untouched.
        """
        pos = 0
        if self._expected is None:
            return pos
        status, read_first, first, before, message_at, read_last, last, after, last_bytes = self._around
        available = len(data) - last_bytes  # a message must end by here, to leave room for the last frame
        while pos + message_at <= available:
            start = pos + message_at
            # `head` (length and type), `flags` and `number` (the stream ID) are those of the DATA frame. `compressed`
            # and `length` are the message's prefix.
            first_head, block, head, flags, number, compressed, length = read_first(data, pos)
            end = start + length
            call = self._streams.get(number)
            if (
                first_head != first
                or block != before
                or head != (length + 5) << 8  # 24 bits of length, with the 5 of the prefix; type 0 is DATA
                or flags
                or compressed
                or length > _MESSAGE_BYTES_MAX
                or end > available
                or call is None
                or call.handler is not None  # it is a streaming call
                or call.status is not None  # it has timed out or was cancelled
                or call.queue  # its request is not completely sent
                or read_last(data, end) != (last, number, after)
            ):
                break
            del self._streams[number]
            self._to_credit += length + 5  # the DATA frame's payload
            call.answer = data[start:end]
            call.status = status
            call.finished = True
            self.ended.append(call)  # type: ignore[arg-type]  # only replies have no handler
            pos = end + last_bytes
        return pos


def _head(block: bytes, flags: int) -> bytes:
    """The start of a HEADERS frame, up to its stream ID."""
    return len(block).to_bytes(3, "big") + bytes((HEADERS, flags))
