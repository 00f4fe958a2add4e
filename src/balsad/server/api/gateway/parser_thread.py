"""Thread that parses large JSON bodies, in slices of two milliseconds between iterations of the event loop.

A plain thread is not enough: the event loop would wait for the interpreter lock after each system call. So the thread
stops after each slice until the loop has completed an iteration. It checks the time in a profile hook, because part of
the work is done by the protobuf library's JSON reader, which cannot be suspended in any other way.
"""

from __future__ import annotations

import asyncio
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from balsad.base.error_values import without_frames
from balsad.server.api.gateway.go_scan import GoJsonError

SLICE_S: Final = 0.002
_EVENTS_PER_CHECK: Final = 200
"""The profile hook runs at each call and return of a function. It reads the clock only once in this many runs."""
_LOOP_CHECK_S: Final = 0.5
"""How often a paused thread checks whether the event loop was closed."""

Outcome = list[bytes] | Exception
"""What a job's `parse` has returned or raised."""


class TooLargeError(Exception):
    """A request exceeds a limit, and is not parsed."""


class _AbandonedError(BaseException):
    """Ends a parse whose result is no longer needed."""


@dataclass(slots=True, eq=False)
class ParseJob:
    """One body to parse. `parse` runs in the thread, and `done` on the event loop.

    Setting `is_canceled` ends the parse after its current slice, and `done` is then not called.
    """

    parse: Callable[[], list[bytes]]
    done: Callable[[Outcome], None]
    is_canceled: bool = False


class ParserThread:
    """Runs one job at a time, so that the temporary memory of only one parse is in use."""

    def __init__(self) -> None:
        self._jobs: deque[ParseJob] = deque()  # the first one is running

    def submit(self, job: ParseJob) -> None:
        """Call `job.done` on the event loop with the result or the exception, unless the job is canceled."""
        self._jobs.append(job)
        if len(self._jobs) == 1:
            self._start()

    def _start(self) -> None:
        """Start a new thread for the first job."""
        arguments = (asyncio.get_running_loop(), self._jobs[0])
        threading.Thread(target=self._run, args=arguments, name="JSON parser", daemon=True).start()

    def _run(self, loop: asyncio.AbstractEventLoop, job: ParseJob) -> None:
        """Parse in the job's thread, and pass the outcome to `_finish` on the event loop."""
        outcome: Outcome = []
        sys.setprofile(_slicing_hook(loop, job))
        try:
            outcome = job.parse()
        except _AbandonedError:
            job.is_canceled = True
        except Exception as error:
            outcome = without_frames(error) if isinstance(error, GoJsonError) else error
        finally:
            sys.setprofile(None)
        _call_in_loop(loop, lambda: self._finish(outcome))

    def _finish(self, outcome: Outcome) -> None:
        """On the event loop, start the next job and deliver the outcome of this one."""
        job = self._jobs.popleft()
        if self._jobs:
            self._start()
        if not job.is_canceled:
            job.done(outcome)


def _slicing_hook(loop: asyncio.AbstractEventLoop, job: ParseJob) -> Callable[[object, str, object], None]:
    """Return the function for `sys.setprofile` that pauses the thread after each SLICE_S of CPU time.

    The hook blocks until the event loop has run. It raises _AbandonedError into the parse if the job was canceled or
    the loop is closed.
    """
    events = 0
    slice_began = time.thread_time()

    def hook(frame: object, event: str, argument: object) -> None:
        nonlocal events, slice_began
        events += 1
        if events % _EVENTS_PER_CHECK or time.thread_time() - slice_began < SLICE_S:
            return
        resumed = threading.Event()
        # The first callback only schedules a second one, which resumes this thread. In between, the loop polls its
        # sockets.
        if job.is_canceled or not _call_in_loop(loop, lambda: loop.call_soon(resumed.set)):
            raise _AbandonedError
        while not resumed.wait(_LOOP_CHECK_S):
            if loop.is_closed():
                raise _AbandonedError
        slice_began = time.thread_time()

    return hook


def _call_in_loop(loop: asyncio.AbstractEventLoop, callback: Callable[[], object]) -> bool:
    """Schedule a callback from another thread; False if the loop is closed."""
    try:
        loop.call_soon_threadsafe(callback)
    except RuntimeError:
        return False
    return True
