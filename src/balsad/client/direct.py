"""Runs blocking calls in the caller's own thread, without the cost of waking another thread.

    closed --20 calls in a second--> open --a second without calls, or anything unusual--> closed

While it is open, one thread at a time calls here, on a separate small loop with separate connections. All others, and
all calls while it is closed, run in the client's thread (`blocking`). Both paths run the same client.
"""

from __future__ import annotations

import os
import threading
import weakref
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Final, TypeVar

from balsad.client.client import Client
from balsad.client.errors import ClientClosedError
from balsad.client.loops import monotonic
from balsad.client.thread_loop import ThreadLoop
from balsad.errors import AuthOldRevisionError, InvalidAuthTokenError, RequestError, UserEmptyError

if TYPE_CHECKING:
    from balsad.client.blocking import Runner

T = TypeVar("T")

_CALLS_MIN: Final = 20
"""The number of calls per second that justifies a separate connection."""
_CONNECT_S: Final = 0.25
_IDLE_S: Final = 1.0
_FRESH_S: Final = 0.001
"""For this long after a response, the connection is assumed to be open."""


_instances: weakref.WeakSet[Direct] = weakref.WeakSet()


class Direct:
    """Runs the key-value calls of one client: in the calling thread if possible, otherwise in the client's thread."""

    def __init__(self, runner: Runner, inner: Client) -> None:
        self._runner = runner
        self._inner = inner
        self._caller_lock = threading.Lock()  # held by the one thread that calls on `_loop`
        self._loop: ThreadLoop | None = None  # None while the direct path is closed
        self._direct_client = inner  # while it is open, the copy of `inner` that runs on `_loop`
        self._endpoints: object = None  # the list of links of `inner` at that time; a new list means new endpoints
        self._closed = False  # whether the client is closed
        self._calls = 0  # since `_counted_since`
        self._counted_since = 0.0
        self._used_at = 0.0
        _instances.add(self)

    def forget(self) -> None:
        """Reset in a forked child: the connection is the parent's, and another thread may have been calling."""
        self._caller_lock = threading.Lock()
        self._loop, self._direct_client, self._calls = None, self._inner, 0

    def run(self, method: Callable[..., Coroutine[Any, Any, T]], args: Any, options: Any, *, of_kv: bool = False) -> T:
        """Wait for a method of the asynchronous client, or of its `kv`."""
        if self._closed or not self._runner.may_wait() or not self._caller_lock.acquire(blocking=False):
            return self._runner.run(method(self._inner.kv if of_kv else self._inner, *args, **options))
        try:
            loop = self._ready_loop()
            if loop is not None:
                client = self._direct_client
                response = loop.run(method(client.kv if of_kv else client, *args, **options))
                self._used_at = monotonic()
                return response
        except (InvalidAuthTokenError, AuthOldRevisionError, UserEmptyError):
            # The token was refused. The call is repeated below in the client's thread, which renews the token.
            self._drop()
        except RequestError:
            if self._closed:
                raise ClientClosedError from None
            raise
        except BaseException:
            # An exception from a signal handler can be raised anywhere, so discard the half-updated state.
            self._drop()
            raise
        finally:
            if self._closed:
                self._drop()
            self._caller_lock.release()
        return self._runner.run(method(self._inner.kv if of_kv else self._inner, *args, **options))

    def close(self) -> None:
        """Cancel a call in progress and close the connections."""
        self._closed = True
        loop = self._loop
        if self._caller_lock.acquire(blocking=False):
            self._drop()
            self._caller_lock.release()
        elif loop is not None:
            loop.call_soon_threadsafe(self._direct_client.channel.close)

    def __del__(self) -> None:
        # In a forked child the connection is the parent's.
        if self._runner.is_here():
            self._drop()

    def _ready_loop(self) -> ThreadLoop | None:
        """Return the direct path's loop, or None if this call must use the client's thread.

        While the path is closed, count the calls, and open it once they are frequent. While it is open, close it if the
        endpoints have changed or the connection was lost.
        """
        loop = self._loop
        now = monotonic()
        if loop is None:
            if now - self._counted_since > 1.0:
                self._counted_since, self._calls = now, 0
            self._calls += 1
            return self._open() if self._calls > _CALLS_MIN else None
        if self._endpoints is self._inner.channel.links:
            if now - self._used_at < _FRESH_S:
                return loop
            loop.catch_up()
            if self._direct_client.channel.is_ready:
                return loop
        self._drop()
        return None

    def _open(self) -> ThreadLoop | None:
        """Connect; None if that takes long."""
        self._loop = loop = ThreadLoop()
        self._endpoints = self._inner.channel.links
        channel = self._inner.channel.twin(loop)
        self._direct_client = Client(channel.endpoints, loop=loop, channel=channel)
        try:
            if loop.run(channel.wire(loop.time() + _CONNECT_S)) is not None:
                self._used_at = monotonic()
                self._runner.later(_IDLE_S, _close_if_idle, weakref.ref(self))
                return loop
        except RequestError:
            pass
        self._drop()
        return None

    def _drop(self) -> None:
        """Close the direct path, with its loop and connections."""
        loop, self._loop = self._loop, None
        if loop is not None:
            self._calls = 0
            self._direct_client.channel.close()
            loop.end()

    def _close_unless_used(self) -> bool:
        """Close the connection after an idle second, as no thread reads it then. Returns whether it is still open."""
        if monotonic() - self._used_at > _IDLE_S and self._caller_lock.acquire(blocking=False):
            self._drop()
            self._caller_lock.release()
        return self._loop is not None


def _close_if_idle(known: weakref.ref[Direct]) -> None:
    """Check in the client's thread, once a second, whether the direct path is idle, until it is closed."""
    direct = known()
    if direct is not None and direct._close_unless_used():
        direct._runner.later(_IDLE_S, _close_if_idle, known)


def _after_fork() -> None:
    for direct in _instances:
        direct.forget()


if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_after_fork)
