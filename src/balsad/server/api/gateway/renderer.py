"""Conversion of responses to JSON. Large ones are converted in slices, one for each iteration of the event loop."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from typing import Final

from google.protobuf.message import DecodeError, Message

from balsad.server.api.gateway.dialects import Dialect
from balsad.server.api.gateway.jsonpb import render, render_parts

INLINE_BYTES_MAX: Final = 8 << 10
SLICE_S: Final = 0.002
_CACHED_BYTES_MAX: Final = 4 << 20

_Key = tuple[type[Message], bytes]


class _Job:
    def __init__(self, parts: Iterator[str]) -> None:
        self.parts = parts
        self.output: list[bytes] = []
        self.waiters: list[Callable[[bytes], None]] = []


class Renderer:
    """Renders equal responses once, because many watchers get the same events."""

    def __init__(self, dialect: Dialect) -> None:
        self._dialect = dialect
        self._jobs: dict[_Key, _Job] = {}  # the next one to run comes first
        self._is_scheduled = False
        self._last: tuple[_Key, bytes] | None = None

    def render(self, kind: type[Message], data: bytes, done: Callable[[bytes], None]) -> None:
        """Call `done` with the JSON of an encoded message, at once if it is small."""
        key = kind, data
        if self._last is not None and self._last[0] == key:
            done(self._last[1])
        elif len(data) <= INLINE_BYTES_MAX:
            self._last = key, self._dialect.finish(render(_decode(kind, data))).encode()
            done(self._last[1])
        else:
            if key not in self._jobs:
                self._jobs[key] = _Job(render_parts(_decode(kind, data)))
            self._jobs[key].waiters.append(done)
            self._schedule()

    def _schedule(self) -> None:
        if self._jobs and not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._step)

    def _step(self) -> None:
        """Run the first job for one slice. An unfinished job goes to the end of the queue."""
        self._is_scheduled = False
        key = next(iter(self._jobs))
        job = self._jobs.pop(key)
        stop_at = time.perf_counter() + SLICE_S
        parts: list[str] = []
        for part in job.parts:
            parts.append(part)
            if time.perf_counter() > stop_at:
                self._jobs[key] = job
                break
        job.output.append(self._dialect.finish("".join(parts)).encode())
        self._schedule()
        if key not in self._jobs:
            text = b"".join(job.output)
            if len(text) <= _CACHED_BYTES_MAX:
                self._last = key, text
            for done in job.waiters:
                done(text)


def _decode(kind: type[Message], data: bytes) -> Message:
    try:
        return kind.FromString(data)
    except DecodeError as error:
        raise AssertionError(f"this server's own response is not a valid {kind.__name__}") from error
