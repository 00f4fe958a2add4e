"""Stacks of all threads, and of the tasks of the event loop."""

from __future__ import annotations

import asyncio
import sys
import threading
from types import CodeType, FrameType
from typing import Any, NamedTuple

from balsad.server.api.web.pprof.profile import Location, Stack


class Goroutine(NamedTuple):
    """A thread or a task, shown as a goroutine in the profiles."""

    state: str
    stack: Stack


def list_goroutines() -> list[Goroutine]:
    """The threads, this one first, then the tasks."""
    own = threading.get_ident()
    names = {thread.ident: thread.name for thread in threading.enumerate()}
    frames = sys._current_frames()
    result = []
    for ident in sorted(frames, key=lambda ident: ident != own):
        state = "running" if ident == own else "waiting"
        result.append(Goroutine(f"{state}, thread {names.get(ident, ident)}", stack_of(frames[ident])))
    current = asyncio.current_task()
    for task in asyncio.all_tasks():
        if task is not current:
            result.append(Goroutine(f"waiting, task {task.get_name()}", task_stack(task.get_coro())))
    return result


def stack_of(frame: FrameType | None) -> Stack:
    places = []
    while frame is not None:
        places.append(place_of(frame.f_code, frame.f_lineno, frame.f_globals.get("__name__")))
        frame = frame.f_back
    return tuple(places)


def task_stack(coroutine: Any) -> Stack:
    """The stack of a coroutine, the innermost await first."""
    places: list[Location] = []
    while coroutine is not None:
        frame = getattr(coroutine, "cr_frame", None) or getattr(coroutine, "gi_frame", None)
        if frame is not None:
            places.append(place_of(frame.f_code, frame.f_lineno, frame.f_globals.get("__name__")))
        coroutine = getattr(coroutine, "cr_await", None) or getattr(coroutine, "gi_yieldfrom", None)
    return tuple(reversed(places))


def place_of(code: CodeType, line: int | None, module: object = None) -> Location:
    name = f"{module}.{code.co_qualname}" if module else code.co_qualname
    return Location(name, code.co_filename, line or code.co_firstlineno)
