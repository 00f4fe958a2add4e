"""Handlers for /debug/pprof/. They are enabled by `--enable-pprof` or by log level debug.

    /debug/pprof/                list of the profiles
    /debug/pprof/profile         CPU time for ?seconds= (30)
    /debug/pprof/goroutine       threads and tasks; ?debug=1 as text, ?debug=2 each by itself
    /debug/pprof/heap, allocs    memory
    .../threadcreate, block, mutex, cmdline, symbol, trace

Source: Go net/http/pprof; etcd pkg/debugutil/pprof.go.
"""

from __future__ import annotations

import asyncio
import re
import sys
import threading
import time
from collections.abc import Callable, Mapping
from typing import Final
from urllib.parse import parse_qs

from balsad.server.api.web.pprof.cpu import CpuSampler
from balsad.server.api.web.pprof.heap import heap_profile, heap_text
from balsad.server.api.web.pprof.profile import Stack, ValueType, count_text, encode
from balsad.server.api.web.pprof.stacks import list_goroutines
from balsad.server.api.web.responses import NOT_FOUND, OK, TEXT, Handler
from balsad.server.transport.http import HttpRequest, HttpResponder
from balsad.server.transport.task_set import TaskSet

INTERNAL_SERVER_ERROR: Final = 500
SECONDS: Final = 30
SECONDS_MAX: Final = 3600
_NOSNIFF: Final = {"X-Content-Type-Options": "nosniff"}
_INT: Final = re.compile(r"[+-]?[0-9]{1,18}")
_CONTENTIONS: Final = (ValueType("contentions", "count"), ValueType("delay", "nanoseconds"))

_DESCRIPTIONS: Final = {
    "allocs": "The same as heap: freed memory is not tracked",
    "block": "Empty: waits for locks are not measured",
    "cmdline": "The arguments the server was started with",
    "goroutine": "The stacks of all threads and asyncio tasks",
    "heap": "Memory in use; by source line if the server was started with PYTHONTRACEMALLOC=16",
    "mutex": "Empty: waits for locks are not measured",
    "profile": "CPU profile; the seconds parameter sets its duration (default: 30). Read it with go tool pprof",
    "threadcreate": "The current threads",
    "trace": "Not available: requires the Go runtime",
}


def pprof_handlers() -> Mapping[str, Handler]:
    """The handlers by path, to register on a Mux."""
    sampler = CpuSampler()

    def profile(request: HttpRequest, responder: HttpResponder) -> None:
        _profile(sampler, request, responder)

    return {
        "/debug/pprof/": _index,
        "/debug/pprof/profile": profile,
        "/debug/pprof/symbol": _symbol,
        "/debug/pprof/cmdline": _cmdline,
        "/debug/pprof/trace": _trace,
    }


def _index(request: HttpRequest, responder: HttpResponder) -> None:
    """Serve the profile of `_NAMED` that the rest of the path names, or the HTML list if it names none."""
    name = request.path.removeprefix("/debug/pprof/")
    if name:
        handler = _NAMED.get(name)
        if handler is None:
            _refuse(responder, NOT_FOUND, "Unknown profile")
        else:
            handler(name, _number(request, "debug", 0), responder)
        return
    counts = {"goroutine": len(list_goroutines()), "threadcreate": threading.active_count(), "allocs": 1, "heap": 1}
    rows = "".join(
        f"<tr><td>{counts.get(profile, 0)}</td><td><a href='{profile}?debug=1'>{profile}</a></td></tr>\n"
        for profile in _DESCRIPTIONS
    )
    descriptions = "".join(
        f"<li><div class=profile-name>{profile}:</div> {text}</li>\n" for profile, text in _DESCRIPTIONS.items()
    )
    body = f"""<html>
<head>
<title>/debug/pprof/</title>
<style>
.profile-name{{
	display:inline-block;
	width:6rem;
}}
</style>
</head>
<body>
/debug/pprof/<br>
<br>
<table>
<thead><td>Count</td><td>Profile</td></thead>
{rows}</table>
<a href="goroutine?debug=2">full stack dump</a>
<br/>
<ul>
{descriptions}</ul>
</body>
</html>
"""
    responder.respond(OK, {**_NOSNIFF, "Content-Type": "text/html; charset=utf-8"}, body.encode())


def _goroutine(name: str, debug: int, responder: HttpResponder) -> None:
    goroutines = list_goroutines()
    if debug >= 2:
        blocks = [
            f"goroutine {number} [{goroutine.state}]:\n"
            + "".join(f"{place.function}(...)\n\t{place.file}:{place.line} +0x0\n" for place in goroutine.stack)
            for number, goroutine in enumerate(goroutines, 1)
        ]
        _respond_text(responder, "\n".join(blocks))
        return
    _respond_counts(name, debug, [goroutine.stack for goroutine in goroutines], responder)


def _threads(name: str, debug: int, responder: HttpResponder) -> None:
    # The creator of a thread is not known, as for most threads in Go.
    _respond_counts(name, debug, [()] * threading.active_count(), responder)


def _respond_counts(name: str, debug: int, stacks: list[Stack], responder: HttpResponder) -> None:
    """Respond with the number of occurrences of each stack: as text if `debug` is set, else as a pprof file."""
    if debug:
        _respond_text(responder, count_text(name, stacks))
        return
    counts: dict[Stack, tuple[int]] = {}
    for stack in stacks:
        counts[stack] = (counts.get(stack, (0,))[0] + 1,)
    kind = ValueType(name, "count")
    _respond_file(responder, name, encode(counts, (kind,), period=(kind, 1), time_ns=time.time_ns()))


def _contention(name: str, debug: int, responder: HttpResponder) -> None:
    """Serve the `block` or `mutex` profile, which is always empty."""
    if debug:
        title = "contention" if name == "block" else "mutex"
        sampling = "" if name == "block" else "sampling period=0\n"
        _respond_text(responder, f"--- {title}:\ncycles/second=1000000000\n{sampling}")
        return
    _respond_file(responder, name, encode({}, _CONTENTIONS, period=(_CONTENTIONS[0], 1), time_ns=time.time_ns()))


def _heap(name: str, debug: int, responder: HttpResponder) -> None:
    # In a thread: with traced allocations it takes seconds.
    async def respond() -> None:
        if debug:
            text = await asyncio.to_thread(heap_text)
            if not responder.closed:
                _respond_text(responder, text)
            return
        data = await asyncio.to_thread(heap_profile, "alloc_space" if name == "allocs" else "inuse_space")
        if not responder.closed:
            _respond_file(responder, name, data)

    _TASKS.start(respond(), "heap profile")


_TASKS: Final = TaskSet()
_NAMED: Final[Mapping[str, Callable[[str, int, HttpResponder], None]]] = {
    "allocs": _heap,
    "block": _contention,
    "goroutine": _goroutine,
    "heap": _heap,
    "mutex": _contention,
    "threadcreate": _threads,
}


def _profile(sampler: CpuSampler, request: HttpRequest, responder: HttpResponder) -> None:
    """Sample the CPU for ?seconds=, or until the client disconnects. Only one profile can run at a time."""
    seconds = _number(request, "seconds", 0)
    if seconds <= 0:
        seconds = SECONDS
    if sampler.is_running:
        _refuse(responder, INTERNAL_SERVER_ERROR, "Could not enable CPU profiling: cpu profiling already in use")
        return
    try:
        sampler.start()
    except ValueError as error:
        _refuse(responder, INTERNAL_SERVER_ERROR, f"Could not enable CPU profiling: {error}")
        return

    def end() -> None:
        timer.cancel()
        responder.on_close = None
        data = sampler.stop()
        if not responder.closed:
            responder.write(data)
            responder.end()

    timer = asyncio.get_running_loop().call_later(min(seconds, SECONDS_MAX), end)
    responder.on_close = end
    # Start the response now, to notice a client that disconnects during the profile.
    responder.start(OK, _file_headers("profile"))


def _symbol(_request: HttpRequest, responder: HttpResponder) -> None:
    # Profiles contain their symbols. This response means: lookups are possible, but no address is known.
    _respond_text(responder, "num_symbols: 1\n")


def _cmdline(_request: HttpRequest, responder: HttpResponder) -> None:
    _respond_text(responder, "\0".join(sys.argv))


def _trace(_request: HttpRequest, responder: HttpResponder) -> None:
    _refuse(responder, INTERNAL_SERVER_ERROR, "Could not enable tracing: execution traces require the Go runtime")


def _number(request: HttpRequest, name: str, otherwise: int) -> int:
    given = parse_qs(request.query).get(name, [""])[0]
    return int(given) if _INT.fullmatch(given) else otherwise


def _respond_text(responder: HttpResponder, text: str) -> None:
    responder.respond(OK, {**TEXT, **_NOSNIFF}, text.encode("utf-8", "replace"))


def _respond_file(responder: HttpResponder, name: str, data: bytes) -> None:
    responder.respond(OK, _file_headers(name), data)


def _file_headers(name: str) -> dict[str, str]:
    headers = {"Content-Type": "application/octet-stream", "Content-Disposition": f'attachment; filename="{name}"'}
    return {**_NOSNIFF, **headers}


def _refuse(responder: HttpResponder, status: int, text: str) -> None:
    responder.respond(status, {**TEXT, **_NOSNIFF, "X-Go-Pprof": "1"}, f"{text}\n".encode())
