"""The event loop that the client runs on: asyncio's, or a small one for command line tools.

The client is written against `Loop`, the few methods of an asyncio event loop
that it needs. A library user passes nothing and gets the running asyncio loop;
a command line tool runs the very same coroutines on `SmallLoop`, because
importing asyncio takes longer than the whole command should.

Futures and tasks of the small loop are awaited like asyncio's. A cancelled
task gets `Cancelled`, a BaseException, at its await.
"""

from __future__ import annotations

import errno
import heapq
import select
import socket
import time
import weakref
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Generator
from functools import partial
from types import CoroutineType
from typing import TYPE_CHECKING, Any, Final, TypeVar

if TYPE_CHECKING:
    from ssl import SSLContext, SSLSocket

    from balsad.client.loop_protocols import FutureLike, Loop, ProtocolLike

T = TypeVar("T")

_READ_SIZE: Final = 64 << 10
_SHORT_READ_BYTES: Final = 16 << 10
# Windows has only `select`; `SelectPoll` uses the same event numbers.
POLLIN: Final[int] = getattr(select, "POLLIN", 1)
POLLOUT: Final[int] = getattr(select, "POLLOUT", 4)
_WAIT_MS_MAX: Final = 86_400_000.0
"""`poll` takes a C int. A later timer is waited for in several steps."""
_TIMERS_PURGED_MIN: Final = 1024


def _real_clock() -> Callable[[], float]:
    """The clock of `time.monotonic`, in a form that freezegun does not replace: timeouts must pass in frozen tests."""
    clock = getattr(time, "CLOCK_UPTIME_RAW", getattr(time, "CLOCK_MONOTONIC", None))  # the first on macOS
    return partial(time.monotonic) if clock is None else partial(time.clock_gettime, clock)


monotonic: Final = _real_clock()


class Cancelled(BaseException):
    """Thrown into a task of the small loop that was cancelled."""


async def sleep(loop: Loop, seconds: float) -> None:
    """Sleep, on either loop."""
    future = loop.create_future()
    handle = loop.call_later(seconds, wake, future)
    try:
        await future
    finally:
        handle.cancel()


async def _awaiting(value: Awaitable[T]) -> T:
    return await value


def wake(future: FutureLike | None) -> None:
    """Resume the task that waits for a future of either loop, if one still does."""
    if future is not None and not future.done():
        future.set_result(None)


class Future:
    """A future of the small loop."""

    __slots__ = ("_callbacks", "_done", "_error", "_loop", "_value")

    def __init__(self, loop: SmallLoop) -> None:
        self._loop = loop
        self._done = False
        self._value: Any = None
        self._error: BaseException | None = None
        self._callbacks: list[Callable[[Any], None]] = []

    def done(self) -> bool:
        return self._done

    def set_result(self, value: Any, /) -> None:
        assert not self._done, "a future is decided once"
        self._value = value
        self._finish()

    def set_exception(self, error: BaseException, /) -> None:
        assert not self._done, "a future is decided once"
        self._error = error
        self._finish()

    def result(self) -> Any:
        if self._error is not None:
            raise self._error
        return self._value

    def _finish(self) -> None:
        self._done = True
        for callback in self._callbacks:
            self._loop.call_soon(callback, self)
        self._callbacks.clear()

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        if self._done:
            self._loop.call_soon(callback, self)
        else:
            self._callbacks.append(callback)

    def remove_done_callback(self, callback: Callable[[Any], None]) -> int:
        if callback not in self._callbacks:
            return 0
        self._callbacks.remove(callback)
        return 1

    def __await__(self) -> Generator[Future, None, Any]:
        if not self._done:
            yield self
        return self.result()


class Task(Future):
    """A coroutine that runs on the small loop."""

    __slots__ = ("_cancelled", "_coro", "_waits_for")

    def __init__(self, loop: SmallLoop, coro: Coroutine[Any, Any, Any]) -> None:
        super().__init__(loop)
        self._coro = coro
        self._cancelled = False
        self._waits_for: FutureLike | None = None

    def cancel(self) -> None:
        """Throw Cancelled at its await; does nothing if the task has ended."""
        if not self._done and not self._cancelled:
            self._cancelled = True
            waits_for, self._waits_for = self._waits_for, None
            if waits_for is not None and waits_for.remove_done_callback(self._step):
                self._loop.call_soon(self._step)
            # Otherwise the next step is already due, and will throw.

    def _step(self, _ended: object = None) -> None:
        """Run the coroutine up to its next await, and continue when the future that it awaits is done."""
        self._waits_for = None
        try:
            if self._cancelled:
                self._cancelled = False
                waits_for = self._coro.throw(Cancelled())
            else:
                waits_for = self._coro.send(None)
        except StopIteration as stop:
            self.set_result(stop.value)
        except (Exception, Cancelled) as error:
            self.set_exception(error)
        else:
            self._waits_for = waits_for
            waits_for.add_done_callback(self._step)


class _Timer:
    """A scheduled callback, which is None once it is cancelled. `order` breaks ties between equal times."""

    __slots__ = ("args", "callback", "order", "when")

    def __init__(self, when: float, order: int, callback: Callable[..., Any], args: tuple[Any, ...]) -> None:
        self.when = when
        self.order = order
        self.callback: Callable[..., Any] | None = callback
        self.args = args

    def cancel(self) -> None:
        self.callback = None
        self.args = ()

    def __lt__(self, other: _Timer) -> bool:
        return (self.when, self.order) < (other.when, other.order)


def make_poll() -> Any:
    """A poll object for sockets; eventlet and Windows have only `select`."""
    if hasattr(select, "poll"):
        return select.poll()
    from balsad.client.thread_loop import SelectPoll

    return SelectPoll()


def _close_all(sockets: list[socket.socket]) -> None:
    for sock in sockets:
        sock.close()


class SmallLoop:
    """Callbacks, timers, sockets and coroutines for one command."""

    def __init__(self) -> None:
        self._ready: deque[_Timer] = deque()  # the callbacks of the next iteration
        self._timers: list[_Timer] = []  # a heap, the earliest first
        self._purge_at = _TIMERS_PURGED_MIN
        self._order = 0
        self._poll = make_poll()
        self._watched: dict[int, tuple[Callable[[], None] | None, Callable[[], None] | None]] = {}
        self._sleeps = False
        """The loop is waiting, or about to: see `ThreadLoop`."""
        self.before_wait: Callable[[], None] | None = None
        """If set, it is called each time before the loop waits."""
        self._sockets: list[socket.socket] = []
        # The loop has no `close`: connections that are still open end with the last reference to it.
        weakref.finalize(self, _close_all, self._sockets).atexit = False

    def own(self, sock: socket.socket) -> None:
        """Close `sock` when this loop is discarded, if it is still open then."""
        self._sockets[:] = [other for other in self._sockets if other.fileno() >= 0]
        self._sockets.append(sock)

    def __del__(self) -> None:
        # A connection may be reconnecting when a command finishes: Python warns of coroutines that never ran.
        for timer in list(self._ready):
            task = getattr(timer.callback, "__self__", None)
            if isinstance(task, Task):
                task._coro.close()

    def time(self) -> float:
        return monotonic()

    def call_soon(self, callback: Callable[..., Any], /, *args: Any) -> _Timer:
        timer = _Timer(0.0, 0, callback, args)
        self._ready.append(timer)
        return timer

    def call_later(self, delay: float, callback: Callable[..., Any], /, *args: Any) -> _Timer:
        if len(self._timers) >= self._purge_at:
            # A cancelled timer would otherwise stay until it is due, which may be never.
            self._timers = [timer for timer in self._timers if timer.callback is not None]
            heapq.heapify(self._timers)
            self._purge_at = max(_TIMERS_PURGED_MIN, 2 * len(self._timers))
        self._order += 1
        timer = _Timer(self.time() + delay, self._order, callback, args)
        heapq.heappush(self._timers, timer)
        return timer

    def create_future(self) -> Future:
        return Future(self)

    def create_task(self, coro: Coroutine[Any, Any, Any], /) -> Task:
        task = Task(self, coro)
        self.call_soon(task._step)
        return task

    def run(self, main: Awaitable[T]) -> T:
        """Run until `main` is done and return its result; other tasks remain suspended."""
        coro = main if isinstance(main, CoroutineType) else _awaiting(main)
        woken: list[object] = []
        try:
            while True:
                coro.send(None).add_done_callback(woken.append)
                while not woken:
                    self._run_once()
                woken.clear()
        except StopIteration as stop:
            value: T = stop.value
            return value

    def _run_once(self) -> None:
        """Run one iteration: wait if no callback is ready, then run those that are ready now."""
        ready = self._ready
        if not ready:
            self._wait()
        for _ in range(len(ready)):
            timer = ready.popleft()
            if timer.callback is not None:
                timer.callback(*timer.args)

    def _wait(self) -> None:
        """Wait for the next timer or socket event, and run its callback."""
        timeout_ms: float | None = None
        if self._timers:
            timeout_ms = min((self._timers[0].when - monotonic()) * 1000, _WAIT_MS_MAX)
            if timeout_ms <= 0:
                timeout_ms = 0.0  # all due timers may be cancelled, with others queued behind them
                self._take_due()
        if self.before_wait is not None:
            self.before_wait()
        self._collect(timeout_ms)

    def _take_due(self) -> None:
        """Move the timers that are due to `_ready`."""
        now, timers = monotonic(), self._timers
        while timers and timers[0].when <= now:
            timer = heapq.heappop(timers)
            if timer.callback is not None:
                self._ready.append(timer)

    def catch_up(self) -> None:
        """Process the data that arrived since the last run."""
        self._collect(0)
        while self._ready:
            self._run_once()

    def _collect(self, timeout_ms: float | None) -> None:
        """Poll the sockets, and call their readers and writers."""
        # The order matters: a thread that adds a callback after `_ready` is checked sees that it must wake the loop.
        self._sleeps = True
        ready_fds = self._poll.poll(0 if self._ready else timeout_ms)
        self._sleeps = False
        for fd, events in ready_fds:
            on_read, on_write = self._watched.get(fd, (None, None))
            if on_read is not None and events & ~POLLOUT:
                on_read()
            if on_write is not None and events & ~POLLIN:
                on_write()

    # ---- sockets

    def watch(self, fd: int, on_read: Callable[[], None] | None, on_write: Callable[[], None] | None = None) -> None:
        """Register callbacks for when `fd` is readable or writable; two Nones unregister it."""
        events = (POLLIN if on_read is not None else 0) | (POLLOUT if on_write is not None else 0)
        if not events:
            if self._watched.pop(fd, None) is not None:
                self._poll.unregister(fd)
            return
        self._watched[fd] = (on_read, on_write)
        self._poll.register(fd, events)

    async def until_ready(self, fd: int, *, to_write: bool = False) -> None:
        """Wait until `fd` can be read, or written."""
        ready = Future(self)
        if to_write:
            self.watch(fd, None, lambda: wake(ready))
        else:
            self.watch(fd, lambda: wake(ready))
        try:
            await ready
        finally:
            self.watch(fd, None)

    async def create_connection(
        self,
        protocol_factory: Callable[[], Any],
        host: str,
        port: int,
        /,
        *,
        ssl: SSLContext | None = None,
        server_hostname: str | None = None,
    ) -> tuple[SmallTransport, Any]:
        """Connect over TCP, to the first of the host's addresses that responds. Raises OSError."""
        error: OSError = OSError(f"no address for {host!r}")
        # Passing the name as bytes avoids importing the IDNA codec.
        name = host.encode() if host.isascii() else host
        for family, kind, number, _name, address in await self.getaddrinfo(name, port, type=socket.SOCK_STREAM):
            sock = socket.socket(family, kind, number)
            try:
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                return await self._connect(sock, address, protocol_factory, ssl, server_hostname)
            except OSError as failed:
                error = failed
        raise error

    async def getaddrinfo(self, host: bytes | str, port: int, *, type: int = 0) -> list[Any]:
        """The addresses of a host. Raises OSError."""
        return socket.getaddrinfo(host, port, type=type)

    async def create_unix_connection(
        self,
        protocol_factory: Callable[[], Any],
        path: str,
        /,
        *,
        ssl: SSLContext | None = None,
        server_hostname: str | None = None,
    ) -> tuple[SmallTransport, Any]:
        """Connect to a socket in the file system. Raises OSError."""
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        return await self._connect(sock, path, protocol_factory, ssl, server_hostname)

    async def _connect(
        self,
        sock: socket.socket,
        address: Any,
        protocol_factory: Callable[[], Any],
        ssl: SSLContext | None,
        server_hostname: str | None,
    ) -> tuple[SmallTransport, Any]:
        """Connect a socket, add TLS if `ssl` is given, and attach a new protocol. A failure closes the socket."""
        self.own(sock)
        try:
            sock.setblocking(False)
            code = sock.connect_ex(address)
            if code in (errno.EINPROGRESS, errno.EWOULDBLOCK):  # the second on Windows
                await self.until_ready(sock.fileno(), to_write=True)
                code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            if code:
                raise OSError(code, f"connect: {errno.errorcode.get(code, code)}")
            is_green = type(sock).__module__ != "socket"  # patched by gevent or eventlet
            if ssl is not None and not is_green:
                sock = await self._handshake(sock, ssl, server_hostname)
        except BaseException:
            self.watch(sock.fileno(), None)
            sock.close()
            raise
        if ssl is not None and is_green:
            return await self._start_tls_layer(sock, protocol_factory, ssl, server_hostname)
        protocol = protocol_factory()
        transport = SmallTransport(self, sock, protocol, tls=ssl is not None)
        protocol.connection_made(transport)
        return transport, protocol

    async def _start_tls_layer(
        self, sock: socket.socket, protocol_factory: Callable[[], Any], context: SSLContext, server_hostname: str | None
    ) -> tuple[SmallTransport, Any]:
        """Run TLS in a `TlsLayer` between the transport and the protocol.

        It is used for sockets of gevent and eventlet.
        """
        from balsad.client.tls_layer import TlsLayer

        handshake = Future(self)
        try:
            layer = TlsLayer(context, server_hostname, handshake)
        except BaseException:
            sock.close()
            raise
        transport = SmallTransport(self, sock, layer, tls=False)
        try:
            layer.connection_made(transport)
            await handshake
        except BaseException:
            transport.abort()
            raise
        protocol = protocol_factory()
        layer.attach(protocol)
        return transport, protocol

    async def _handshake(self, sock: socket.socket, context: SSLContext, server_hostname: str | None) -> SSLSocket:
        """Wrap a connected socket in TLS, and complete the handshake without blocking the loop."""
        from ssl import SSLWantReadError, SSLWantWriteError

        secure = context.wrap_socket(sock, server_hostname=server_hostname, do_handshake_on_connect=False)
        self.own(secure)
        while True:
            try:
                secure.do_handshake()
                return secure
            except SSLWantReadError:
                await self.until_ready(secure.fileno())
            except SSLWantWriteError:
                await self.until_ready(secure.fileno(), to_write=True)
            except BaseException:
                secure.close()
                raise


class SmallTransport:
    """A connected socket of the small loop, as asyncio's transports are."""

    def __init__(self, loop: SmallLoop, sock: socket.socket, protocol: ProtocolLike, *, tls: bool) -> None:
        self._loop = loop
        self._sock = sock
        self._protocol = protocol
        self._out = bytearray()
        self._closing = False
        self._lost = False
        self._is_tls = tls
        # The errors which mean that the socket is not ready yet.
        self._again: tuple[type[Exception], ...] = (BlockingIOError, InterruptedError)
        if tls:
            from ssl import SSLWantReadError, SSLWantWriteError

            self._again = (BlockingIOError, InterruptedError, SSLWantReadError, SSLWantWriteError)
        loop.watch(sock.fileno(), self._on_readable)
        # TLS may already hold decrypted bytes that poll knows nothing of.
        loop.call_soon(self._on_readable)

    def write(self, data: bytes, /) -> None:
        if self._lost or self._closing:
            return
        if not self._out:
            try:
                sent = self._sock.send(data)
            except self._again:
                sent = 0
            except OSError as error:
                self._loop.call_soon(self._lose, error)
                return
            if sent == len(data):
                return
            data = data[sent:]
        self._out += data
        self._flush()

    def get_extra_info(self, name: str) -> Any:
        """Only `sockname`."""
        return self._sock.getsockname() if name == "sockname" and not self._lost else None

    def close(self) -> None:
        """Close once the write buffer is flushed."""
        if not self._closing:
            self._closing = True
            self._flush()

    def abort(self) -> None:
        self._lose(None)

    def _flush(self) -> None:
        """Send the buffered bytes, and wait for the socket if it is full.

        Once all are sent, complete a pending `close`.
        """
        while self._out and not self._lost:
            try:
                del self._out[: self._sock.send(self._out)]
            except self._again:
                self._loop.watch(self._sock.fileno(), self._on_readable, self._flush)
                return
            except OSError as error:
                self._loop.call_soon(self._lose, error)
                return
        if self._lost:
            return
        if self._closing:
            self._lose(None)
        else:
            self._loop.watch(self._sock.fileno(), self._on_readable)

    def _on_readable(self) -> None:
        while not self._lost:
            try:
                data = self._sock.recv(_READ_SIZE)
            except self._again:
                return
            except OSError as error:
                self._lose(error)
                return
            if not data:
                self._lose(None)
                return
            self._protocol.data_received(data)
            # After a short read, poll reports any further data. TLS returns one record at a time, so read until it has
            # none.
            if len(data) < _SHORT_READ_BYTES and not self._is_tls:
                return

    def disown(self) -> None:
        """Close this process's descriptor without notifying the peer.

        Used in a forked child: the connection is the parent's.
        """
        self._lost = True
        self._sock.close()

    def _lose(self, error: Exception | None) -> None:
        """Close the socket and schedule the protocol's `connection_lost`, at most once."""
        if not self._lost:
            self._lost = True
            self._loop.watch(self._sock.fileno(), None)
            self._sock.close()
            self._loop.call_soon(self._protocol.connection_lost, error)
