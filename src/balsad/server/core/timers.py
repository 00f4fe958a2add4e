"""Timers of a member, repeated and single ones."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from balsad.server.storage.errors import StorageError


class Timers:
    """Each timer has a name. All end with `stop`."""

    def __init__(self, failed: Callable[[BaseException], None]) -> None:
        """`failed` is called with an error that a timer's action raised."""
        self._failed = failed
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[str, asyncio.TimerHandle] = {}
        self._is_stopped = False

    def every(self, name: str, seconds: float, action: Callable[[], None]) -> None:
        due = self._loop.time() + seconds

        def run() -> None:
            nonlocal due
            due = max(due + seconds, self._loop.time())
            # Before the action: after an unexpected error, which the event loop logs, there must still be ticks.
            self._waiting[name] = self._loop.call_at(due, run)
            try:
                action()
            except (StorageError, OSError, AssertionError) as error:
                self._waiting.pop(name).cancel()
                self._failed(error)

        self._waiting[name] = self._loop.call_at(due, run)

    def once(self, name: str, seconds: float, action: Callable[[], None]) -> None:
        """Run `action` once after `seconds`, unless a timer of this name is waiting or all have ended."""

        def run() -> None:
            del self._waiting[name]
            action()

        if name not in self._waiting and not self._is_stopped:
            self._waiting[name] = self._loop.call_later(seconds, run)

    def stop(self) -> None:
        self._is_stopped = True
        for timer in self._waiting.values():
            timer.cancel()
