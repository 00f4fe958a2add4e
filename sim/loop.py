"""Virtual time: one event queue for the whole simulation, and one event loop for each simulated process.

    Timeline   the pending events, totally ordered by (time, sequence number)
    Process    an asyncio event loop over it: its clock may run fast or slow, it may be frozen, paused and killed

A process takes no time to run, except where it calls `spend`, which moves its own clock ahead of global time and delays
its other work. Messages that it sends meanwhile leave at its own time. A dead process runs no more callbacks.
"""

from __future__ import annotations

import asyncio
import contextvars
import heapq
from asyncio import events
from collections.abc import Callable, Coroutine, Generator
from typing import TYPE_CHECKING, Any, Final, TypeVar

if TYPE_CHECKING:
    import random

    # A type checker rejects instantiating the abstract class, which has many unimplemented methods.
    Loop = asyncio.BaseEventLoop
else:
    Loop = asyncio.AbstractEventLoop

T = TypeVar("T")

EXECUTOR_DELAY_S_MAX: Final = 0.002
"""Longest wait of a job for a free thread."""
READ_UP_S_MAX: Final = 0.015
"""Longest time after a pause until a process has read the data that arrived on each connection meanwhile."""


class Dead(BaseException):
    """Raised in a process that was killed; no `except Exception` may stop it."""


class Event:
    """A scheduled callback; a process sees it as its TimerHandle."""

    __slots__ = ("_cancelled", "args", "callback", "context", "number", "process", "when", "when_local")

    def __init__(
        self,
        when: float,
        number: int,
        process: Process | None,
        callback: Callable[..., object],
        args: tuple[Any, ...],
        context: contextvars.Context | None,
        when_local: float = 0.0,
    ) -> None:
        self.when = when
        self.number = number
        self.process = process
        self.callback: Callable[..., object] | None = callback
        self.args = args
        self.context = context
        self.when_local = when_local  # a timer's time on its process's clock; 0: not a timer
        self._cancelled = False

    def __lt__(self, other: Event) -> bool:
        return (self.when, self.number) < (other.when, other.number)

    def cancel(self) -> None:
        self._cancelled = True
        self.callback = None
        self.args = ()

    def cancelled(self) -> bool:
        return self._cancelled


class Timeline:
    """The simulation's global time and its event queue."""

    def __init__(self, rnd: random.Random) -> None:
        self.now = 0.0
        self.random = rnd
        self.steps = 0
        self._number = 0
        self._heap: list[tuple[float, int, Event]] = []

    def at(self, when: float, callback: Callable[..., object], *args: Any) -> Event:
        """Schedule a callback for the time `when`, or for now if that is past."""
        return self.put(when, None, callback, args, None)

    def put(
        self,
        when: float,
        process: Process | None,
        callback: Callable[..., object],
        args: tuple[Any, ...],
        context: contextvars.Context | None,
        when_local: float = 0.0,
    ) -> Event:
        """Schedule a callback. With a `process` it waits while that is busy, and is dropped if that is dead."""
        self._number += 1
        event = Event(max(when, self.now), self._number, process, callback, args, context, when_local)
        heapq.heappush(self._heap, (event.when, self._number, event))
        return event

    def run(self, until: float) -> None:
        """Run all events up to the time `until`."""
        heap = self._heap
        while heap and heap[0][0] <= until:
            when, number, event = heapq.heappop(heap)
            callback = event.callback
            if callback is None:
                continue
            process = event.process
            self.now = when
            if process is None:
                self.steps += 1
                callback(*event.args)
                continue
            if process.is_dead:
                continue
            if process.busy_until > when:
                # As in asyncio, timers that are due are queued behind the callbacks that are already ready.
                self._number += 1
                heapq.heappush(heap, (process.busy_until, self._number, event))
                continue
            if event.when_local and process.time() + 1e-9 < event.when_local:
                # The process's clock was slowed down since.
                heapq.heappush(heap, (process.world_time(event.when_local), number, event))
                continue
            self.steps += 1
            process.run_callback(callback, event.args, event.context)
        self.now = max(self.now, until)


class Process(Loop):
    """The event loop of one process."""

    def __init__(self, timeline: Timeline, name: str) -> None:
        self.timeline = timeline
        self.name = name
        self.is_dead = False
        self.busy_until = 0.0  # the global time before which no callback runs
        # Called with an exception that escaped a callback or a task.
        self.on_exception: Callable[[str, BaseException | None], None] | None = None
        # Its clock showed `_local_then` at the global time `_world_then`, and runs at `_rate` since.
        self._rate = 1.0
        self._world_then = 0.0
        self._local_then = 1000.0
        self._offload_now: float | None = None  # the time of a job of `run_in_executor`, while one runs
        self._readers: dict[int, tuple[Callable[..., object], tuple[Any, ...]]] = {}
        self._unread: set[int] = set()  # became readable before a reader was registered
        self._paused_at = self._paused_until = -READ_UP_S_MAX
        self._read_up: dict[str, float] = {}  # by connection: how long after the pause it is read
        # A pending task logs a warning when it is garbage collected, at a time that does not depend on the seed.
        self._tasks: list[asyncio.Task[Any]] = []

    # Time.

    @property
    def now(self) -> float:
        """The process's current time, expressed in global time."""
        if self._offload_now is not None:
            return self._offload_now
        return max(self.timeline.now, self.busy_until)

    def spend(self, seconds: float) -> None:
        """Let time pass for the process, or for its thread that is running."""
        if self._offload_now is not None:
            self._offload_now += seconds
        else:
            self.busy_until = self.now + seconds

    def freeze(self, seconds: float) -> None:
        """Stop the process for a while, as when the machine swaps or a VM is migrated."""
        self.busy_until = max(self.busy_until, self.timeline.now + seconds)

    def pause(self, seconds: float) -> None:
        """Stop the process by a signal. Afterwards it reads the connections with the newest data first."""
        if self._paused_until > self.timeline.now:
            return
        self.freeze(seconds)
        self._paused_at, self._paused_until = self.timeline.now, self.busy_until
        self._read_up = {}

    def reads_at(self, connection: str) -> float:
        """The time at which the process reads what arrives now on a connection."""
        now = self.timeline.now
        if now > self._paused_until + READ_UP_S_MAX:
            return now
        lag = self._read_up.get(connection)
        if lag is None:
            # The later in the pause a connection's first data arrives, the sooner after the pause it is read.
            left = max(0.0, self._paused_until - now) / (self._paused_until - self._paused_at)
            lag = self._read_up[connection] = left * READ_UP_S_MAX
        return max(now, self._paused_until + lag)

    def drift(self, rate: float) -> None:
        """Let its monotonic clock run at `rate` from now on."""
        local = self.time()
        self._world_then, self._local_then, self._rate = self.now, local, rate

    def time(self) -> float:
        return self._local_then + (self.now - self._world_then) * self._rate

    def world_time(self, local: float) -> float:
        """Convert a time of this process's clock to global time."""
        return self._world_then + (local - self._local_then) / self._rate

    # Callbacks.

    def run_callback(
        self, callback: Callable[..., object], args: tuple[Any, ...], context: contextvars.Context | None
    ) -> None:
        """Run a callback in this process."""
        before = events._get_running_loop()
        events._set_running_loop(self)
        try:
            if context is None:
                callback(*args)
            else:
                context.run(callback, *args)
        except Dead:
            pass
        except Exception as error:
            self._report_exception(f"in {getattr(callback, '__qualname__', callback)}", error)
        finally:
            events._set_running_loop(before)

    def _report_exception(self, message: str, error: BaseException | None) -> None:
        if not self.is_dead and self.on_exception is not None:
            self.on_exception(message, error)

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> Event:
        return self.timeline.put(self.now, self, callback, args, context)

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> Event:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> Event:
        return self.timeline.put(self.world_time(when), self, callback, args, context, when)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        self._report_exception(str(context.get("message", "")), context.get("exception"))

    # Futures, tasks, threads.

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(
        self,
        coro: Generator[Any, None, T] | Coroutine[Any, Any, T],
        *,
        name: object = None,
        context: contextvars.Context | None = None,
    ) -> asyncio.Task[T]:
        task: asyncio.Task[T] = asyncio.Task(coro, loop=self, name=None if name is None else str(name), context=context)
        task._log_destroy_pending = False  # type: ignore[attr-defined]
        if len(self._tasks) > 64:
            self._tasks = [pending for pending in self._tasks if not pending.done()]
        self._tasks.append(task)
        return task

    def run_in_executor(  # type: ignore[override]
        self, executor: Any, func: Callable[..., T], *args: Any
    ) -> asyncio.Future[T]:
        """Run `func` uninterrupted after a short delay; the future completes when its simulated duration ends."""
        future: asyncio.Future[T] = self.create_future()
        began = self.now + self.timeline.random.random() * EXECUTOR_DELAY_S_MAX
        self.timeline.put(began, None, self._run_offloaded, (future, func, args), None)
        return future

    def _run_offloaded(self, future: asyncio.Future[Any], func: Callable[..., object], args: tuple[Any, ...]) -> None:
        if self.is_dead:
            return
        result: object = None
        error: Exception | None = None
        self._offload_now = self.timeline.now
        try:
            result = func(*args)
        except Dead:
            return
        except Exception as raised:
            error = raised
        finally:
            ended = self._offload_now
            self._offload_now = None
        self.timeline.put(ended, self, _settle, (future, result, error), None)

    # Files that become readable.

    def add_reader(self, fd: Any, callback: Callable[..., object], *args: Any) -> None:  # type: ignore[override]
        self._readers[fd] = (callback, args)
        if fd in self._unread:
            self.call_soon(self.make_readable, fd)

    def remove_reader(self, fd: Any) -> bool:
        return self._readers.pop(fd, None) is not None

    def make_readable(self, fd: int) -> None:
        """Call the reader of `fd`, now or once there is one."""
        reader = self._readers.get(fd)
        if reader is None:
            self._unread.add(fd)
        else:
            self._unread.discard(fd)
            callback, args = reader
            callback(*args)

    # The methods that asyncio requires of a loop.

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return True

    def is_closed(self) -> bool:
        return False

    def kill(self) -> None:
        """Kill the process immediately."""
        self.is_dead = True
        self._readers.clear()
        tasks, self._tasks = self._tasks, []
        for task in tasks:
            coroutine = task.get_coro()
            if not task.done() and isinstance(coroutine, Coroutine):
                try:
                    coroutine.close()
                except (Dead, RuntimeError, ValueError):
                    pass  # it is the running task, or it refused to close


def _settle(future: asyncio.Future[Any], result: object, error: Exception | None) -> None:
    if future.cancelled():
        return
    if error is None:
        future.set_result(result)
    else:
        future.set_exception(error)
