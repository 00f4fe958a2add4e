"""`ATTENDANCE`: the state that all ssh logins of the running command share.

It lets only one thread at a time prompt on the terminal, prints the logins' notes, records which hosts have
refused access, and closes the connections when the command ends.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import TYPE_CHECKING, Final, Protocol

from balsad.balsadm.texts import Texts

if TYPE_CHECKING:
    from balsad.balsadm.hosts.transport.interface import Refusal


class Terminal(Protocol):
    """What a login needs of the command's output. Its messages belong between the prompts of ssh and sudo."""

    text: Texts

    def log(self, text: str) -> None: ...

    def clear_status_line(self) -> None: ...


class Attendance:
    """It may be used from several threads."""

    def __init__(self) -> None:
        self.output: Terminal | None = None
        self.batch_options: list[str] = []
        """Options for ssh. While there are any, nothing prompts."""
        self.named_hosts: frozenset[str] = frozenset()
        """The hosts of the endpoints that the operator has given."""
        self.refusals: dict[str, tuple[str, Refusal]] = {}
        """By host: why its last login, or sudo there, was refused."""
        self.is_interrupted = False
        """Threads that outlive an interrupted command must not log in again."""
        self._cleanups = ExitStack()
        self._noted: set[str] = set()
        """The messages that were printed, so that none is repeated."""
        self._terminal = threading.Lock()
        self._prompted_s = 0.0
        """The total duration of the finished prompts, which `clock` leaves out."""
        self._prompting_since = 0.0
        """When the present prompt began; 0 while there is none."""

    @contextmanager
    def of_command(self, output: Terminal) -> Iterator[None]:
        """Attach a command's output for the block, and run the cleanups at its end."""
        self.output, self.is_interrupted = output, False
        try:
            yield
        except KeyboardInterrupt:
            self.is_interrupted = True
            if self.may_prompt and os.isatty(2):  # the cursor may be behind a prompt
                with suppress(OSError):
                    os.write(2, b"\n")
            raise
        finally:
            self.close()

    @contextmanager
    def printing_to(self, output: Terminal) -> Iterator[None]:
        """For a step of the command that has an output of its own."""
        outer, self.output = self.output, output
        try:
            yield
        finally:
            self.output = outer

    def at_end(self, cleanup: Callable[[], object]) -> None:
        """Register a function that runs when the command ends. The last one registered runs first."""
        self._cleanups.callback(cleanup)

    def close(self) -> None:
        self.output = None
        self._noted.clear()
        self.refusals.clear()
        self._cleanups.close()

    def note(self, text_id: str, /, **facts: object) -> None:
        """Print a message, unless it was printed before. It waits for the end of a prompt."""
        if (output := self.output) is not None and (text := output.text(text_id, **facts)) not in self._noted:
            self._noted.add(text)
            with self._terminal:
                output.log(text)

    def note_refusals(self) -> None:
        """Print which hosts have refused access. It is for a command that ends before its findings could say so."""
        for host, (reason, refusal) in list(self.refusals.items()):
            if refusal.needs_terminal and self.output is not None:
                reason = self.output.text("access.needs-terminal", reason=reason)
            self.note("access.refused", host=host, reason=reason, command=refusal.test)

    @property
    def may_prompt(self) -> bool:
        """Whether prompts are allowed, and this process is in the foreground of a terminal.

        A background job has a terminal too, but is stopped when it reads that.
        """
        if self.output is None or self.batch_options:
            return False
        for descriptor in (0, 2):
            with suppress(OSError):
                return os.tcgetpgrp(descriptor) == os.getpgrp()
        return False

    @contextmanager
    def prompting(self) -> Iterator[None]:
        """One block at a time has the terminal."""
        with self._terminal:
            if self.output is not None:
                self.output.clear_status_line()
            self._prompting_since = time.monotonic()
            try:
                yield
            finally:
                self._prompted_s += time.monotonic() - self._prompting_since
                self._prompting_since = 0.0

    def clock(self) -> float:
        """A monotonic time for deadlines, which stands still during a prompt."""
        return (self._prompting_since or time.monotonic()) - self._prompted_s

    def read_password(self, text_id: str, /, **facts: object) -> str:
        """Ask for a password, inside `prompting`. Returns an empty string if the operator gives none."""
        import termios
        from getpass import getpass

        from balsad.balsadm.output.terminal import printable

        if self.output is None:
            return ""
        descriptor = 0 if os.isatty(0) else 2
        modes = termios.tcgetattr(descriptor)

        def restore_echo() -> None:
            """Ctrl+C ends the command while this thread still reads."""
            with suppress(termios.error):
                if self._prompting_since:
                    termios.tcsetattr(descriptor, termios.TCSANOW, modes)

        self.at_end(restore_echo)
        try:
            return getpass(printable(self.output.text(text_id, **facts)) + " ").replace("\0", "")
        except (EOFError, UnicodeError):
            return ""


ATTENDANCE: Final = Attendance()
