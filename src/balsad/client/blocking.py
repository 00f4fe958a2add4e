"""Runs the client's coroutines for programs without asyncio: on a small event loop, in a dedicated thread.

    any thread: run(coroutine) --call_soon_threadsafe--> the loop's thread: a task
                     '------ waits on a lock <------------- ended

Any number of threads may call at once; their calls share the connection. After a fork the child's first call creates a
new loop and thread.
"""

from __future__ import annotations

import os
import threading
import time
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator
from typing import TYPE_CHECKING, Any, Final, Generic, ParamSpec, TypeVar, cast

from balsad.client.errors import CallTimeoutError, ClientClosedError
from balsad.client.loops import Cancelled, Task, monotonic, wake
from balsad.client.preload import preload
from balsad.client.thread_loop import ThreadLoop
from balsad.errors import InternalError

if TYPE_CHECKING:
    from balsad.client.client import Client

_process = os.getpid()
"""The process ID, cached because reading it is a system call."""

_runners: weakref.WeakSet[Runner] = weakref.WeakSet()

_CANCEL_WAIT_S: Final = 0.25
"""Time for a cancelled call to end."""
_WAIT_S_MAX: Final = threading.TIMEOUT_MAX / 2
"""A lock refuses a timeout that ends after its clock's range."""
_FAILURE_PAUSE_S: Final = 0.1


def _after_fork() -> None:
    """In a forked child, record the new process ID, and leave the renewal of the leases to the parent."""
    global _process
    _process = os.getpid()
    for runner in _runners:
        for client in runner.clients:
            client.lease.start_over()


if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_after_fork)

T = TypeVar("T")
P = ParamSpec("P")


class _Job(Generic[T]):
    """A call that one thread waits for.

    `_ended` is a lock that is held until the call ends. `jobs`, which the methods take, is the runner's set of
    unfinished calls. Whoever removes a job from it releases that lock, so it is released only once.
    """

    __slots__ = ("_awaitable", "_ended", "_has_begun", "_is_cancelled", "_task", "error", "failure", "value")

    def __init__(self, awaitable: Awaitable[T]) -> None:
        self._awaitable = awaitable
        self._ended = threading.Lock()
        self._ended.acquire()
        self._task: Task | None = None
        self._has_begun = self._is_cancelled = False
        self.value: T | None = None
        self.error: BaseException | None = None
        """What the call raised."""
        self.failure: InternalError | None = None
        """Set if the event loop itself failed."""

    def start(self, loop: ThreadLoop, jobs: set[_Job[Any]]) -> None:
        jobs.add(self)
        self._task = loop.create_task(self._work(jobs))

    async def _work(self, jobs: set[_Job[Any]]) -> None:
        """Await the call in the loop's thread, store its result or error, and release the waiting thread."""
        self._has_begun = True
        try:
            if self._is_cancelled:
                _close(self._awaitable)
                raise Cancelled
            self.value = await self._awaitable
        except BaseException as error:
            self.error = error
        finally:
            if self in jobs:
                jobs.remove(self)
                self._ended.release()

    def fail(self, error: BaseException, jobs: set[_Job[Any]]) -> None:
        """End the wait without the loop, which has failed, and cancel the call in case the loop recovers."""
        self.failure = InternalError(f"the client's event loop failed: {error!r}")
        self.failure.__cause__ = error
        jobs.remove(self)
        self.cancel()
        self._ended.release()

    def cancel(self) -> None:
        self._is_cancelled = True
        # A task that is cancelled before its first step never runs, and could not report that it has ended.
        if self._task is not None and self._has_begun:
            self._task.cancel()

    def wait(self, timeout: float | None = None) -> bool:
        """Block until the call has ended. Returns False after `timeout` seconds."""
        if timeout is None or timeout > _WAIT_S_MAX:
            return self._ended.acquire()
        return self._ended.acquire(timeout=max(0.0, timeout))


class Runner:
    """The loop and its thread. Both end with `close`, with the last reference to the runner, or with the program."""

    def __init__(self) -> None:
        preload()
        self._closed = False
        self._starting = threading.Lock()
        self.clients: weakref.WeakSet[Client] = weakref.WeakSet()
        self._start()
        _runners.add(self)

    def adopt(self, client: Client) -> Client:
        """Make a client of this loop usable in forked children."""
        self.clients.add(client)
        return client

    def _resume_after_fork(self) -> None:
        with self._starting:
            if self._process != _process:
                self._start()

    def _start(self) -> None:
        """Create the loop and start its thread: at first, and again in a forked child."""
        loop, jobs = ThreadLoop(), set[_Job[Any]]()
        for client in self.clients:
            # Reset the clients created before the fork. Other threads may call at once, so this runs first in the loop.
            loop.call_soon(client.start_over, loop)
        stop = loop.create_future()
        thread = threading.Thread(target=_serve, args=(loop, stop, jobs), name="balsad-client", daemon=True)
        thread.start()
        self.loop, self._jobs, self._ident = loop, jobs, thread.ident
        self._end = weakref.finalize(self, _end, loop, stop, thread, _process)
        self._process = _process

    def run(self, awaitable: Awaitable[T], *, timeout: float | None = None) -> T:
        """Run a coroutine and wait at most `timeout` seconds. Raises its error, CallTimeoutError, ClientClosedError."""
        if self._process != _process and not self._closed:
            self._resume_after_fork()
        job = _Job(awaitable)
        try:
            if threading.get_ident() == self._ident:
                raise RuntimeError("the client was called from its own thread, for example by a logging handler")
            self._post(job.start, self.loop, self._jobs)
        except BaseException:
            _close(awaitable)
            raise
        try:
            # Another thread may have closed the client just before its loop received this call.
            in_time = job.wait(2 * _CANCEL_WAIT_S if self._closed else timeout)
        except BaseException:
            # An interrupt, such as Ctrl-C: the caller has stopped waiting.
            self._post(job.cancel)
            raise
        if not in_time:
            self._post(job.cancel)
            if not job.wait(_CANCEL_WAIT_S):
                raise CallTimeoutError
        if job.failure is not None:
            raise job.failure
        if job.error is None:
            return cast(T, job.value)
        if isinstance(job.error, Cancelled):
            raise ClientClosedError if in_time else CallTimeoutError from None
        raise job.error

    def is_here(self) -> bool:
        """Whether the loop runs in the current process."""
        return self._process == _process

    def may_wait(self) -> bool:
        """Whether `run` would wait for a response in this thread, or raise."""
        return not self._closed and self._process == _process and threading.get_ident() != self._ident

    def later(self, seconds: float, callback: Callable[..., object], *args: Any) -> None:
        """Call a function in the loop's thread after a delay. Thread-safe."""
        self._post(self.loop.call_later, seconds, callback, *args)

    def call(self, function: Callable[P, T], *args: P.args, **options: P.kwargs) -> T:
        """Call a synchronous function of the client in the loop's thread."""

        async def call() -> T:
            return function(*args, **options)

        return self.run(call())

    def iterate(self, source: AsyncIterator[T]) -> Generator[T, None, None]:
        """The items of an asynchronous iterator, one by one."""
        try:
            while True:
                try:
                    item = self.run(anext(source))
                except StopAsyncIteration:
                    return
                yield item
        finally:
            close = getattr(source, "aclose", None)
            if close is not None and not self._closed:
                if threading.get_ident() == self._ident:
                    # The iterator was abandoned, and the garbage collector runs in this thread.
                    self._post(self.loop.create_task, close())
                else:
                    self.run(close())

    def close(self, last: Callable[[], Awaitable[None]] | None = None) -> None:
        """Run `last`, cancel the calls that other threads wait for, and stop the thread."""
        if last is not None and not self._closed and self._process == _process:
            self.run(last())
        self._closed = True
        self._end()

    def _post(self, callback: Callable[..., object], *args: Any) -> None:
        """Schedule a callback in the loop's thread. Raises ClientClosedError."""
        if self._closed:
            raise ClientClosedError
        self.loop.call_soon_threadsafe(callback, *args)


def _close(awaitable: Awaitable[Any]) -> None:
    """Close the coroutine: Python warns about one that was never awaited."""
    if isinstance(awaitable, Coroutine):
        awaitable.close()


def _serve(loop: ThreadLoop, stop: Any, jobs: set[_Job[Any]]) -> None:
    """The client's thread: run the loop until the future `stop` is done. An error of the loop fails all open calls."""
    last_logged_error = ""
    while not stop.done():
        try:
            loop.run(stop)
        except Exception as error:
            # The event that a call waits for may be lost with the error.
            for job in list(jobs):
                job.fail(error, jobs)
            if repr(error) == last_logged_error:
                time.sleep(_FAILURE_PAUSE_S)  # it may recur in every iteration
            else:
                import logging

                last_logged_error = repr(error)
                logging.getLogger("balsad.client").exception("an error in the client's thread")
    try:
        _end_jobs(loop, jobs)
    except Exception as error:
        for job in list(jobs):
            job.fail(error, jobs)
    finally:
        loop.end()


def _end_jobs(loop: ThreadLoop, jobs: set[_Job[Any]]) -> None:
    """Cancel the unfinished calls of a closing client, and run the loop briefly so that they can end."""
    # These iterations let watch readers observe the end of the watch. Tasks that still run afterwards are cancelled.
    for _ in range(3):
        loop.catch_up()
    for job in list(jobs):
        job.cancel()
    until = monotonic() + _CANCEL_WAIT_S
    while jobs and monotonic() < until:
        loop.catch_up()
        time.sleep(0.001)


def _end(loop: ThreadLoop, stop: Any, thread: threading.Thread, process: int) -> None:
    """Stop the client's thread and wait for it, if it belongs to the current process."""
    if process == _process and thread.is_alive():
        loop.call_soon_threadsafe(wake, stop)
        # The garbage collector may run anywhere, also in the loop's thread.
        if threading.current_thread() is not thread:
            thread.join()
