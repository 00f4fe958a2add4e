"""Cycle sweep: frees reference cycles among old objects, which a member's garbage collector does not check.

Python's full collection visits every key of the store in one pause. A sweep lets it check only the objects that can be
part of a leaked cycle:

    list the old objects, and freeze them all --> in slices: thaw the candidates --> collect what is not frozen

A frozen object counts as alive, so leaving one out can never free too much. Python thaws only all objects at once; a
single one is thawed by taking it out of the collector's lists and adding it again, with two functions of the C API.
"""

from __future__ import annotations

import asyncio
import ctypes
import dataclasses
import gc
import time
import types
from collections import deque
from collections.abc import Iterable
from importlib.machinery import ModuleSpec, SourceFileLoader
from typing import Any, Final

INTERVAL_S: Final = 60.0
CPU_SHARE: Final = 0.002
"""With many objects, sweeps become rarer, so that they take at most this share of a core."""
SLICE_S: Final = 0.002
PAUSE_S: Final = 0.004
ITEMS_MAX: Final = 10_000
"""A container with more items is an index of the member, and no candidate."""
_OBJECTS_PER_CHECK: Final = 16
_CONTAINERS: Final = frozenset((list, tuple, dict, set, frozenset, deque))
_DEFINITIONS: Final = (
    *(types.ModuleType, ModuleSpec, SourceFileLoader, property, dataclasses.Field),
    *(types.MemberDescriptorType, types.GetSetDescriptorType, types.WrapperDescriptorType, types.MethodDescriptorType),
)
"""Parts of modules and classes. They are most of an idle member's objects, and last as long as the process."""

_TAKES_OBJECT: Final = ctypes.PYFUNCTYPE(None, ctypes.c_void_p)
_untrack: Final = _TAKES_OBJECT(("PyObject_GC_UnTrack", ctypes.pythonapi))
_track: Final = _TAKES_OBJECT(("PyObject_GC_Track", ctypes.pythonapi))


class CycleSweep:
    """Sweeps regularly on the running event loop, from `start` to `stop`."""

    def __init__(self, records: Iterable[type] = ()) -> None:
        """`records`: classes of which there may be millions of instances, and which their owners always unlink."""
        self.sweeps = 0
        self.freed_objects = 0
        self._skipped = frozenset((*records, *_DEFINITIONS))
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._objects: list[Any] = []
        self._cpu_s = 0.0

    def start(self) -> None:
        self._timer = self._loop.call_later(max(INTERVAL_S, self._cpu_s / CPU_SHARE), self._begin)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._objects = []

    def _begin(self) -> None:
        began = time.thread_time()
        gc.unfreeze()
        # Not the young ones: another thread may be building a tuple, to which there must be no second reference.
        self._objects = gc.get_objects(generation=2)
        gc.freeze()
        self._cpu_s = time.thread_time() - began
        self._timer = self._loop.call_later(PAUSE_S, self._step)

    def _step(self) -> None:
        began = time.thread_time()
        objects = self._objects
        while objects and time.thread_time() - began < SLICE_S:
            candidates = []
            for item in objects[-_OBJECTS_PER_CHECK:]:
                if self._is_candidate(item):
                    candidates.append(item)
                elif type(item) is list and 0 < len(item) <= ITEMS_MAX and type(item[0]) is tuple:
                    # A key's old revisions. Out of the collector's lists, they do not lengthen the next sweep's start.
                    _untrack(id(item))
            _thaw(candidates)
            del objects[-_OBJECTS_PER_CHECK:]
        # Thawed objects count as new. Unless they age now, the next young collection would check them all at once.
        self.freed_objects += gc.collect(1)
        self._cpu_s += time.thread_time() - began
        self._timer = self._loop.call_later(PAUSE_S, self._step if objects else self._collect)

    def _collect(self) -> None:
        began = time.thread_time()
        self.freed_objects += gc.collect()
        self.sweeps += 1
        self._cpu_s += time.thread_time() - began
        self.start()

    def _is_candidate(self, item: Any) -> bool:
        kind = type(item)
        if kind is types.FunctionType:
            return "<locals>" in item.__qualname__ or item.__closure__ is not None
        if kind is dict and ("__module__" in item or "__spec__" in item):
            return False  # the namespace of a class or a module
        if kind in _CONTAINERS:
            # Keys and revisions refer to nothing, so a container of only those is in no cycle.
            return len(item) <= ITEMS_MAX and any(map(gc.is_tracked, gc.get_referents(item)))
        if issubclass(kind, dict):
            return dict.__len__(item) <= ITEMS_MAX
        return kind not in self._skipped and not issubclass(kind, type)


def _thaw(objects: list[Any]) -> None:
    # No Python code may run between the two calls for an object: adding it twice would abort the process. So the loop
    # is in C, where threads do not switch, and the collector, which runs finalizers, is off.
    addresses = list(map(id, objects))
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        deque(zip(map(_untrack, addresses), map(_track, addresses), strict=True), maxlen=0)
    finally:
        if was_enabled:
            gc.enable()
