"""The CPU time of this process and of all processes that it starts from now on, whether running or ended.

`os.times` omits members that still run, and all processes that end with their PID namespace. A counter from
perf_event_open(2) is inherited by every descendant.
"""

import ctypes
import os
import platform
import struct

_PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
_TYPE_SOFTWARE = 1
_TASK_CLOCK = 1
_INHERIT = 1 << 1
_CLOSE_ON_EXEC = 1 << 3
_ATTRIBUTES = struct.Struct("=IIQ24xQ16x")  # type, size, config, flags


def start():
    """Return a function that reads the clock in seconds, or None if the kernel offers this user no counter."""
    number = _PERF_EVENT_OPEN.get(platform.machine())
    if number is None:
        return None
    attributes = _ATTRIBUTES.pack(_TYPE_SOFTWARE, _ATTRIBUTES.size, _TASK_CLOCK, _INHERIT)
    this_process, any_cpu, no_group = 0, -1, -1
    counter = ctypes.CDLL(None).syscall(number, attributes, this_process, any_cpu, no_group, _CLOSE_ON_EXEC)
    if counter < 0:
        return None
    return lambda: struct.unpack("Q", os.read(counter, 8))[0] / 1e9
