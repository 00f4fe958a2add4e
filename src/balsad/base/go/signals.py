"""Effects of signals on Go programs, such as etcd and its tools.

    INT, TERM, HUP      terminate the process, unless the program handles them
    QUIT                writes the stacks of all threads to standard error and ends it with status 2
    USR1, USR2, ALRM..  ignored; Python's default would terminate the process

Source: Go's os/signal, "Default behavior of signals in Go programs".
"""

from __future__ import annotations

import faulthandler
import os
from types import FrameType
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import signal
else:
    import _signal as signal  # the built-in part: the rest takes as long to import as all of a tool's own modules

_NAMES: Final = ("SIGUSR1", "SIGUSR2", "SIGALRM", "SIGVTALRM", "SIGPROF", "SIGXCPU", "SIGIO", "SIGPWR")
IGNORED: Final = (
    *(getattr(signal, name) for name in _NAMES if hasattr(signal, name)),
    *(range(signal.SIGRTMIN, signal.SIGRTMAX + 1) if hasattr(signal, "SIGRTMIN") else ()),
)
"""Child processes must have their default signal handling restored."""

_SIGNAL_STACK_BYTES: Final = 256 << 10


def take_signals_as_go(*, handles_interrupts: bool = False) -> None:
    """Set up signals as in a Go program, at its start. Handlers of interrupts get a KeyboardInterrupt."""
    if not handles_interrupts:
        end_by_interrupt()
    for number in IGNORED:
        signal.signal(number, signal.SIG_IGN)
    signal.signal(signal.SIGQUIT, _quit)


def heed_all() -> None:
    """Reset ignored signals, for a child process before it runs."""
    for number in IGNORED:
        signal.signal(number, signal.SIG_DFL)


def end_by_interrupt() -> None:
    """Let an interrupt end the process without a traceback, unless it was started with interrupts ignored."""
    if signal.getsignal(signal.SIGINT) is not signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.SIG_DFL)


def _quit(number: int, frame: FrameType | None) -> None:
    os.write(2, b"SIGQUIT: quit\n")
    if not _Stack.has_written:
        faulthandler.dump_traceback(file=2, all_threads=True)
    os._exit(2)


class _Stack:
    """State of `write_stacks_at_once`: the signal stack, kept alive here, and whether a C handler writes the traces."""

    memory: object = None
    has_written = False


def write_stacks_at_once() -> None:
    """Let SIGQUIT write stack traces even while the interpreter waits, for example on a hung disk.

    The underlying C handler makes Python's handlers run on a 16 KiB stack. On processors with large registers, two
    simultaneous signals overflow it, so a larger stack replaces it.
    """
    import ctypes

    class SignalStack(ctypes.Structure):
        _fields_ = (("memory", ctypes.c_void_p), ("flags", ctypes.c_int), ("size", ctypes.c_size_t))

    faulthandler.register(signal.SIGQUIT, file=2, all_threads=True, chain=True)
    faulthandler.enable(file=2)
    _Stack.memory = memory = ctypes.create_string_buffer(_SIGNAL_STACK_BYTES)
    stack = SignalStack(ctypes.addressof(memory), 0, _SIGNAL_STACK_BYTES)
    ctypes.CDLL(None).sigaltstack(ctypes.byref(stack), None)
    _Stack.has_written = True
