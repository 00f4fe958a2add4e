"""Repeats a target's request after a network fault.

A target that has never responded is probably down or misconfigured, so its request is repeated only once. Otherwise the
attempts continue for FAULT_S, unless the caller is impatient.
"""

from __future__ import annotations

import errno
import socket
import time
from collections import deque
from collections.abc import Callable
from typing import Final, TypeVar

from balsad.balsadm.base.problem import Problem

T = TypeVar("T")
FAULT_S: Final = 10.0
_FIRST_PAUSE_S: Final = 0.25
_PAUSE_S_MAX: Final = 2.0
_RECENT_NAMES: Final = 64
_NETWORK_ERRNOS: Final = (errno.EHOSTDOWN, errno.EHOSTUNREACH, errno.ENETDOWN, errno.ENETUNREACH, errno.ESTALE)


def is_network_error(error: BaseException | None) -> bool:
    """Whether a socket or a mounted file server has failed in a way that may pass."""
    if isinstance(error, ConnectionError | TimeoutError | socket.gaierror):
        return True
    return isinstance(error, OSError) and error.errno in _NETWORK_ERRNOS


class Retries:
    """`is_network_fault` examines the cause of a Problem. The methods may be called from several threads."""

    def __init__(self, is_network_fault: Callable[[BaseException | None], bool], *, patient: bool) -> None:
        self._is_network_fault = is_network_fault
        self._patient = patient
        self._has_responded = False
        self._recent_names: deque[str] = deque(maxlen=_RECENT_NAMES)

    def call(self, request: Callable[[], T]) -> T:
        """For a request that may run twice. Raises the Problem of the last attempt."""
        started = time.monotonic()
        deadline, pause_s = None, 0.0
        while True:
            try:
                result = request()
            except Problem as problem:
                now = time.monotonic()
                if not self._is_network_fault(problem.__cause__):
                    raise
                if deadline is None:
                    waits = self._patient and self._has_responded
                    if not waits and now - started > _PAUSE_S_MAX:
                        raise  # The request has timed out.
                    deadline = now + FAULT_S if waits else now
                elif now >= deadline:
                    raise
                time.sleep(pause_s)
                pause_s = min(2 * pause_s or _FIRST_PAUSE_S, _PAUSE_S_MAX)
            else:
                self._has_responded = True
                return result

    def put_new(self, name: str, data: bytes, create: Callable[[], bool], get: Callable[[str], bytes | None]) -> bool:
        """Implement `Target.put_new` with `create`, which makes one attempt and never replaces a file.

        An attempt whose response was lost may have created the file. So a repeated attempt that finds the name taken
        has succeeded if the file has this data, unless an earlier call has written it.
        """
        attempt_count, was_written = 0, name in self._recent_names

        def attempt() -> bool:
            nonlocal attempt_count
            attempt_count += 1
            return create()

        is_new = self.call(attempt) or (attempt_count > 1 and not was_written and get(name) == data)
        if is_new:
            self._recent_names.append(name)
        return is_new
