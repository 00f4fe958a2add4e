"""A command's standard streams and exit codes."""

from __future__ import annotations

import os
import sys
from typing import Final, NoReturn

from balsad.base.go.errors import reason as reason_of
from balsad.ctl.go_text import bytes_of

EXIT_OK: Final = 0
EXIT_ERROR: Final = 1
EXIT_BAD_CONNECTION: Final = 2
EXIT_INVALID_INPUT: Final = 3
EXIT_BAD_FEATURE: Final = 4
EXIT_INTERRUPTED: Final = 5
EXIT_BAD_ARGS: Final = 128
INPUT_BYTES_MAX: Final = 64 << 20
"""etcd accepts requests of 1.5 MiB by default, and warns of a limit above 10 MiB."""
_PIECE_BYTES: Final = 64 << 10


class Exit(Exception):
    """Ends the command with this status; everything is printed already."""

    def __init__(self, status: int) -> None:
        super().__init__(status)
        self.status = status


class Failure(Exit):
    """Ends the command with an error that is still to be printed."""

    def __init__(self, status: int, text: object) -> None:
        super().__init__(status)
        self.text = str(text)


class Console:
    """Buffered output, written before an error, before waiting, and at the end."""

    def __init__(self, out_fd: int = 1, error_fd: int = 2) -> None:
        self._out_fd = out_fd
        self._error_fd = error_fd
        self._out: list[bytes] = []
        self._size = 0

    @property
    def is_terminal(self) -> bool:
        return os.isatty(self._out_fd)

    @property
    def is_error_terminal(self) -> bool:
        return os.isatty(self._error_fd)

    def write(self, data: bytes) -> None:
        self._out.append(data)
        self._size += len(data)
        if self._size > 1 << 20:
            self.flush()

    def print(self, text: str) -> None:
        """A line on standard output."""
        self.write(bytes_of(text) + b"\n")

    def error(self, text: str) -> None:
        """A line on standard error, after all that was printed before it."""
        self.flush()
        self._write_stderr(text)

    def write_error(self, text: str) -> None:
        """A part of a line on standard error."""
        self.flush()
        self._write_stderr(text, end=b"")

    def error_from_thread(self, text: str, end: bytes = b"\n") -> None:
        """A line on standard error. It leaves the buffer to the main thread."""
        self._write_stderr(text, end)

    def _write_stderr(self, text: str, end: bytes = b"\n") -> None:
        try:
            _write_all(self._error_fd, bytes_of(text) + end)
        except OSError:
            return  # no stream is left to report it on

    def flush(self) -> None:
        """Raises: Exit when standard output cannot be written, as on a full disk."""
        if self._out:
            data = b"".join(self._out)
            self._out.clear()
            self._size = 0
            try:
                _write_all(self._out_fd, data)
            except BrokenPipeError:
                raise
            except OSError as error:
                self._write_stderr(f"Error: write /dev/stdout: {reason_of(error)}")
                raise Exit(EXIT_ERROR) from error


def expect(args: list[str], count: int, text: str) -> None:
    """Raises: Failure with this text when there are more or fewer arguments."""
    if len(args) != count:
        raise Failure(EXIT_BAD_ARGS, text)


def _write_all(fd: int, data: bytes) -> None:
    view = memoryview(data)
    try:
        while view:
            view = view[os.write(fd, view) :]
    except BrokenPipeError:
        if fd not in (1, 2):
            raise
        # Like a Go program, die of SIGPIPE when the output is a closed pipe. Restoring the default action at startup
        # would also kill the process on a write to a connection that the server has just closed.
        import signal

        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        os.kill(os.getpid(), signal.SIGPIPE)


def read_all_stdin() -> bytes:
    """Everything on standard input. Raises: Failure."""
    data = bytearray()
    while piece := sys.stdin.buffer.read(_PIECE_BYTES):
        data += piece
        check_input_size(len(data))
        if len(piece) < _PIECE_BYTES:  # a terminal would wait for a second end of input
            break
    return bytes(data)


def check_input_size(read_bytes: int) -> None:
    """Raises: Failure, once more has been read from standard input than a request can hold."""
    if read_bytes > INPUT_BYTES_MAX:
        raise Failure(EXIT_INVALID_INPUT, f"standard input is larger than the limit of {INPUT_BYTES_MAX:,} bytes")


def leave(console: Console, status: int) -> NoReturn:
    """End the process at once, without Python's clean-up."""
    try:
        console.flush()
    except Exit as ended:
        status = status or ended.status
    os._exit(status)
