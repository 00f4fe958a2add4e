"""Watches with callbacks: each watch has a thread, so that a slow callback holds up no other.

They resume when a connection is lost. A callback receives a `WatchResponse`, or the exception that ended its watch.
"""

from __future__ import annotations

import itertools
import logging
import threading
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from balsad.client.errors import CallTimeoutError
from balsad.errors import CompactedError, RequestError
from balsad.etcd3 import exceptions
from balsad.etcd3.events import Event, new_event

if TYPE_CHECKING:
    from balsad.client import sync
    from balsad.client.kv import Key
    from balsad.client.messages import ResponseHeader

_log = logging.getLogger("balsad.etcd3")


class WatchResponse:
    def __init__(self, header: ResponseHeader, events: Sequence[Event]) -> None:
        self.header = header
        self.events = events


class Watcher:
    """All watches of a client, by the numbers that `add_callback` gives."""

    def __init__(self, client: sync.Client) -> None:
        self._client = client
        self._numbers = itertools.count(1)
        self._watches: dict[int, sync.Watcher] = {}

    def add_callback(
        self,
        key: Key,
        callback: Callable[[Any], object],
        range_end: Key | None = None,
        start_revision: int | None = None,
        progress_notify: bool = False,
        filters: Sequence[int] | None = None,
        prev_kv: bool = False,
    ) -> int:
        """Returns once the server has created the watch. Raises WatchTimedOut after the client's `timeout`."""
        try:
            watcher = self._client.watch.watch(
                key,
                range_end or b"",
                revision=start_revision or 0,
                progress_notify=progress_notify,
                filters=filters or (),
                prev_kv=prev_kv,
                require_leader=False,  # like python-etcd3's watches, they survive a period without a leader
            )
        except CallTimeoutError as error:
            raise exceptions.WatchTimedOut from error
        number = next(self._numbers)
        self._watches[number] = watcher
        threading.Thread(target=self._run, args=(number, watcher, callback), name="etcd3-watch", daemon=True).start()
        return number

    def _run(self, number: int, watcher: sync.Watcher, callback: Callable[[Any], object]) -> None:
        try:
            for response in watcher:
                if number not in self._watches:
                    return
                _call(callback, WatchResponse(response.header, [new_event(event) for event in response.events]))
        except CompactedError:
            _call(callback, exceptions.RevisionCompactedError(watcher.compact_revision))
        except RequestError as error:
            if number in self._watches:
                _call(callback, exceptions.translated(error))
        finally:
            self._watches.pop(number, None)

    def cancel(self, number: int) -> None:
        """End a watch and its thread. It does not block, because the garbage collector calls it too."""
        watcher = self._watches.pop(number, None)
        if watcher is not None:
            watcher._inner._state.cancel_soon()

    def close(self) -> None:
        """End all watches without calling their callbacks."""
        self._watches.clear()


def _call(callback: Callable[[Any], object], response: object) -> None:
    try:
        callback(response)
    except Exception:
        _log.exception("a callback of a watch failed")
