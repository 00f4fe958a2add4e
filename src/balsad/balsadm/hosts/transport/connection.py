"""A POSIX shell that reads requests from its standard input, and the frame around each response.

A login shell only has to start `sh`. The request is one line, so a part of it never runs. The response is

    ANYTHING  BOUNDARY  OUTPUT  BOUNDARY  ERRORS  BOUNDARY  EXIT CODE  BOUNDARY

where BOUNDARY is a random line. What a login prints comes before the frame and is ignored. Input is sent only after
the first boundary, because a shell reads ahead. The call ends at the last one, even if the connection stays open.
"""

from __future__ import annotations

import fcntl
import io
import os
import secrets
import selectors
import shlex
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import IO, Any, Final, NamedTuple

from balsad.balsadm.hosts.transport.script import load_script

BLOCK_BYTES: Final = 1 << 20
FRAME: Final = load_script(__name__, "frame.sh")
_TAIL_BYTES: Final = 4096
_EXIT_S: Final = 2.0
_IDLE_S_MAX: Final = 20.0
"""A load balancer may drop an idle connection without notice."""

Consumer = Callable[[IO[bytes]], None]


@dataclass(frozen=True, slots=True)
class Request:
    """A script to run. `send` is its input, in blocks. `consume` reads its output as a stream, in place of a string."""

    script: str
    timeout_s: float
    """The limit on the whole call. With `send` or `consume`, on each pause in the transfer."""
    send: Iterable[bytes] | None = None
    consume: Consumer | None = None


class Completed(NamedTuple):
    code: int
    data: bytes
    errors: str

    @property
    def output(self) -> str:
        """`data` as text, without surrounding whitespace."""
        return _text(self.data)


class Interrupted(Exception):
    """The frame is incomplete, so the outcome of the script is unknown."""

    def __init__(self, *, is_late: bool) -> None:
        self.is_late = is_late
        """True after a timeout, and False if the connection has closed."""
        self.has_begun = False
        """Whether the first boundary has arrived."""
        self.code = 0
        """The exit code of the local program, such as ssh."""
        self.output = self.errors = ""
        """What the login and the local program have printed."""


class Connection:
    """One shell, which runs one request at a time. It ends with its input, and so with this process."""

    def __init__(self, command: Sequence[str], *, linger_s: int = 0, launch: Mapping[str, Any] | None = None) -> None:
        """`linger_s`: how long the shell stays after a call with input, for a program that could lose its last output.

        `launch` are more arguments for `Popen`. Raises OSError.
        """
        self._log = tempfile.TemporaryFile()  # noqa: SIM115
        try:
            pipe = subprocess.PIPE
            self._process = subprocess.Popen(
                command, bufsize=0, stdin=pipe, stdout=pipe, stderr=self._log, **launch or {}
            )
        except OSError:
            self._log.close()
            raise
        assert self._process.stdin is not None and self._process.stdout is not None
        self._input, self._output = self._process.stdin, self._process.stdout
        os.set_blocking(self._input.fileno(), False)
        self._linger_s = linger_s
        self._is_busy = False
        self._used_at = time.time()

    @property
    def is_usable(self) -> bool:
        """Whether another request may be sent: the shell is idle, was used recently, and still has its input open."""
        is_recent = time.time() - self._used_at < _IDLE_S_MAX
        return is_recent and not (self._is_busy or self._input.closed) and self._process.poll() is None

    def call(self, request: Request) -> Completed:
        """Run one request, and read its frame. Raises Interrupted, and whatever `send` and `consume` raise.

        A request with input closes the shell's input to mark the end, so the connection cannot be used again.
        """
        boundary = secrets.token_hex(12)
        exchange = _Exchange(self._input, self._output, request, f"\n{boundary}\n".encode())
        function = "call_without_input" if request.send is None else "call_with_input"
        exchange.write([_one_line(FRAME.call(function, boundary, request.script, self._linger_s))])
        self._is_busy, has_begun = True, False
        try:
            exchange.skip_part()
            has_begun = True
            if request.send is not None:
                exchange.write(request.send, is_last=True)
            if request.consume is not None:
                request.consume(io.BufferedReader(_Part(exchange)))
                exchange.skip_part()
            data = exchange.read_part() if request.consume is None else b""
            errors, code = _text(exchange.read_part()), exchange.read_part()
        except Interrupted as interrupted:
            self._end(is_expected=not interrupted.is_late)
            interrupted.has_begun, interrupted.code = has_begun, self._process.returncode
            interrupted.output = "" if has_begun else _text(exchange.pending[-_TAIL_BYTES:])
            self._log.seek(max(0, self._log.seek(0, os.SEEK_END) - _TAIL_BYTES))
            interrupted.errors = _text(self._log.read())
            raise
        self._is_busy, self._used_at = False, time.time()
        if request.send is not None:
            self._input.close()
        if exchange.input_error is not None:
            raise exchange.input_error
        return Completed(int(code), data, errors)

    def close(self) -> None:
        self._end(is_expected=not self._is_busy and not self._linger_s)
        self._output.close()
        self._log.close()

    def _end(self, *, is_expected: bool) -> None:
        """End the local program. If its exit `is_expected`, it gets a moment before it is killed."""
        self._input.close()
        if is_expected:
            with suppress(subprocess.TimeoutExpired):  # a process on the host keeps the connection open
                self._process.wait(_EXIT_S)
        self._process.kill()
        self._process.wait()


class ConnectionPool:
    """Shells that stay open between calls. A slow call does not delay another one, such as the renewal of a lock."""

    def __init__(self, connect: Callable[[], Connection]) -> None:
        self._connect = connect
        self._idle: list[Connection] = []
        self._mutex = threading.Lock()

    def call(self, request: Request) -> Completed:
        """Raises Interrupted, and whatever `send` and `consume` raise."""
        if (idle := self._take_idle()) is not None:
            try:
                return self._call(idle, request)
            except Interrupted as interrupted:
                if interrupted.has_begun or interrupted.is_late:
                    raise  # otherwise the shell had ended while it was idle, as after Ctrl+C or a reboot
        return self._call(self._connect(), request)

    def close(self) -> None:
        with self._mutex:
            while self._idle:
                self._idle.pop().close()

    def _call(self, connection: Connection, request: Request) -> Completed:
        try:
            return connection.call(request)
        finally:
            if connection.is_usable:
                with self._mutex:
                    self._idle.append(connection)
            else:
                connection.close()

    def _take_idle(self) -> Connection | None:
        with self._mutex:
            while self._idle:
                if (connection := self._idle.pop()).is_usable:
                    return connection
                connection.close()
        return None


class _Exchange:
    """Writes to a shell while it waits for the shell's output, so that neither side blocks the other.

    A *part* is the output between two boundaries. `pending` holds what was received and not yet consumed.
    """

    def __init__(self, shell_input: IO[bytes], shell_output: IO[bytes], request: Request, boundary: bytes) -> None:
        self._input, self._output = shell_input, shell_output.fileno()
        self._boundary = boundary
        self._timeout_s = self._remaining_s = request.timeout_s
        self._is_transfer = request.send is not None or request.consume is not None
        self._blocks: Iterator[bytes] | None = None
        self._unsent = memoryview(b"")
        self._is_last = False
        """Whether the shell's input is closed after the last of `_blocks`."""
        self._searched = 0
        """No boundary begins in `pending` before this offset."""
        self.pending = bytearray()
        self.input_error: Exception | None = None
        """What the source of the input has raised. `Connection.call` raises it once the script has ended."""
        if self._is_transfer and hasattr(fcntl, "F_SETPIPE_SZ"):
            for descriptor in (self._input.fileno(), self._output):
                with suppress(OSError):  # above the user's limit
                    fcntl.fcntl(descriptor, fcntl.F_SETPIPE_SZ, BLOCK_BYTES)

    def write(self, blocks: Iterable[bytes], *, is_last: bool = False) -> None:
        """Set the blocks that are sent during the following reads. With `is_last`, the input is closed after them."""
        self._blocks, self._is_last = iter(blocks), is_last

    def read_part(self) -> bytes:
        """Receive up to the next boundary, and return what is before it."""
        while (end := self._find_boundary()) < 0:
            self._receive()
        part = bytes(self.pending[:end])
        self._drop(end + len(self._boundary))
        return part

    def skip_part(self) -> None:
        """Discard the output up to the next boundary. Until that arrives, its tail is kept for an error message."""
        while (end := self._find_boundary()) < 0:
            self._drop(max(0, len(self.pending) - _TAIL_BYTES))
            self._receive()
        self._drop(end + len(self._boundary))

    def read_into(self, buffer: Any) -> int:
        """Copy the next bytes of this part, and return their number: 0 at the boundary, which `skip_part` passes."""
        while (end := self._find_boundary()) < 0 and len(self.pending) <= len(self._boundary):
            self._receive()
        size = min(len(buffer), end if end >= 0 else len(self.pending) - len(self._boundary))
        with memoryview(self.pending) as view:
            buffer[:size] = view[:size]
        self._drop(size)
        return size

    def _find_boundary(self) -> int:
        position = self.pending.find(self._boundary, self._searched)
        self._searched = position if position >= 0 else max(0, len(self.pending) - len(self._boundary))
        return position

    def _drop(self, size: int) -> None:
        del self.pending[:size]
        self._searched = max(0, self._searched - size)

    def _receive(self) -> None:
        """Wait for more output, and send input meanwhile. Raises Interrupted at the timeout, or if the shell ends."""
        while True:
            self._take_block()
            with selectors.PollSelector() as selector:
                selector.register(self._output, selectors.EVENT_READ)
                if self._unsent:
                    selector.register(self._input, selectors.EVENT_WRITE)
                began = time.monotonic()
                ready = {key.fd for key, _ in selector.select(self._remaining_s)}
            if not ready or self._remaining_s <= 0:
                raise Interrupted(is_late=True)
            # If this process was suspended, it still reads what has arrived meanwhile.
            waited_s = min(time.monotonic() - began, self._timeout_s / 2)
            self._remaining_s = self._timeout_s if self._is_transfer else self._remaining_s - waited_s
            if self._output in ready:
                if not (block := os.read(self._output, BLOCK_BYTES)):
                    raise Interrupted(is_late=False)
                self.pending += block
                return
            try:
                self._unsent = self._unsent[os.write(self._input.fileno(), self._unsent) :]
            except BlockingIOError:
                pass
            except BrokenPipeError:  # the output says why
                self._blocks, self._unsent = None, memoryview(b"")

    def _take_block(self) -> None:
        """Load the next block of input, once the previous one is sent."""
        while self._blocks is not None and not self._unsent:
            try:
                block = next(self._blocks, None)
            except Exception as error:  # raised when the script has seen the end of its input, and has finished
                block, self.input_error = None, error
            if block is not None:
                self._unsent = memoryview(block)
                continue
            self._blocks = None
            if self._is_last:
                self._input.close()


class _Part(io.RawIOBase):
    """The output of a script."""

    def __init__(self, exchange: _Exchange) -> None:
        self._exchange = exchange

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._exchange.read_into(buffer)


def _one_line(script: str) -> bytes:
    """Encode a script as a single line, so that the shell runs either all of it or nothing."""
    if "\0" in script:
        raise ValueError("embedded null byte")
    escaped = shlex.quote(script.replace("\\", "\\\\").replace("\n", "\\n"))
    return os.fsencode(f'eval "$(printf %b {escaped})"\n')


def _text(data: bytes | bytearray) -> str:
    return data.decode(errors="replace").strip()
