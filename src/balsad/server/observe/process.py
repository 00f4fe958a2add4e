"""Metrics of the process: CPU, memory, file descriptors; for dashboards of Go programs also tasks and objects.

Memory figures come from the kernel and exclude shared pages (code). Metrics about Go's allocator, stacks and garbage
collector have no counterpart.

Source: prometheus/client_golang process_collector.go, go_collector.go; etcd server/etcdserver/metrics.go for os_fd_*.
"""

from __future__ import annotations

import asyncio
import os
import resource
import sys
import threading
from typing import Final

from balsad.server.observe.exposition import Family, single

_PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")
_TICKS_PER_S: Final = os.sysconf("SC_CLK_TCK")
_UNLIMITED: Final = float((1 << 64) - 1)


def process_families() -> list[Family]:
    """Values that cannot be read, as on other systems than Linux, are omitted."""
    used, limit = open_fds(), fd_limit()
    families = [
        single("os_fd_used", "gauge", "The number of used file descriptors.", used),
        single("os_fd_limit", "gauge", "The file descriptor limit.", limit),
        single("process_open_fds", "gauge", "Number of open file descriptors.", used),
        single("process_max_fds", "gauge", "Maximum number of open file descriptors.", limit),
        single(
            "process_virtual_memory_max_bytes",
            "gauge",
            "Maximum amount of virtual memory available in bytes.",
            _soft_limit(resource.RLIMIT_AS),
        ),
    ]
    try:
        with open("/proc/self/stat", encoding="ascii", errors="replace") as file:
            # The program's name, in parentheses, may hold spaces.
            stat = file.read().rpartition(")")[2].split()
        with open("/proc/stat", encoding="ascii") as file:
            boot_s = next(int(line.split()[1]) for line in file if line.startswith("btime "))
    except (OSError, StopIteration):
        return families
    # utime, stime, num_threads, starttime, vsize and rss of proc(5), counted from the field after the name.
    user, system, threads, started, virtual, resident = (int(stat[place]) for place in (11, 12, 17, 19, 20, 21))
    return [
        *families,
        single(
            "process_cpu_seconds_total",
            "counter",
            "Total user and system CPU time spent in seconds.",
            (user + system) / _TICKS_PER_S,
        ),
        single("process_resident_memory_bytes", "gauge", "Resident memory size in bytes.", resident * _PAGE_BYTES),
        single("process_virtual_memory_bytes", "gauge", "Virtual memory size in bytes.", virtual),
        single(
            "process_start_time_seconds",
            "gauge",
            "Start time of the process since unix epoch in seconds.",
            boot_s + started / _TICKS_PER_S,
        ),
        *_network_families(),
        single("go_threads", "gauge", "Number of OS threads created.", max(threads, threading.active_count())),
    ]


def _network_families() -> list[Family]:
    """IP traffic in bytes of all processes in this process's network namespace."""
    try:
        with open("/proc/self/net/netstat", encoding="ascii") as file:
            names, numbers = (line.split() for line in file if line.startswith("IpExt:"))
        counts = dict(zip(names, numbers, strict=True))
        received, sent = int(counts["InOctets"]), int(counts["OutOctets"])
    except (OSError, ValueError, KeyError):
        return []
    help_text = "Number of bytes {} by the process over the network."
    return [
        single("process_network_receive_bytes_total", "counter", help_text.format("received"), received),
        single("process_network_transmit_bytes_total", "counter", help_text.format("sent"), sent),
    ]


def open_fds() -> int:
    """File descriptors in use, excluding the one opened to count them."""
    try:
        return len(os.listdir("/proc/self/fd")) - 1
    except OSError:
        return 0


def resident_bytes() -> int:
    """The resident set size; 0 if it cannot be read."""
    try:
        with open("/proc/self/statm", encoding="ascii") as file:
            return int(file.read().split()[1]) * _PAGE_BYTES
    except OSError:
        return 0


def fd_limit() -> int:
    return int(_soft_limit(resource.RLIMIT_NOFILE))


def _soft_limit(kind: int) -> float:
    soft, _ = resource.getrlimit(kind)
    return _UNLIMITED if soft == resource.RLIM_INFINITY else soft


def runtime_families(go_version: str = "") -> list[Family]:
    """`go_version`: the value for `go_info`; empty omits that metric."""
    families = [
        single("go_goroutines", "gauge", "Number of goroutines that currently exist.", _tasks()),
        Family(
            "go_info",
            "gauge",
            "Information about the Go environment.",
            [((("version", go_version),), 1)] if go_version else [],
        ),
        single("go_memstats_heap_objects", "gauge", "Number of allocated objects.", sys.getallocatedblocks()),
    ]
    try:
        with open("/proc/self/statm", encoding="ascii") as file:
            _, resident, shared, _, _, data, _ = (int(pages) * _PAGE_BYTES for pages in file.read().split())
    except OSError:
        return families
    used = max(resident - shared, 0)
    idle = max(data - used, 0)
    return [
        *families,
        single("go_memstats_alloc_bytes", "gauge", "Number of bytes allocated and still in use.", used),
        single("go_memstats_heap_alloc_bytes", "gauge", "Number of heap bytes allocated and still in use.", used),
        single("go_memstats_heap_inuse_bytes", "gauge", "Number of heap bytes that are in use.", used),
        single("go_memstats_heap_idle_bytes", "gauge", "Number of heap bytes waiting to be used.", idle),
        single("go_memstats_heap_released_bytes", "gauge", "Number of heap bytes released to OS.", idle),
        single("go_memstats_heap_sys_bytes", "gauge", "Number of heap bytes obtained from system.", used + idle),
        single("go_memstats_sys_bytes", "gauge", "Number of bytes obtained from system.", used + idle + shared),
    ]


def _tasks() -> int:
    """Threads, and the tasks of the loop."""
    try:
        return threading.active_count() + len(asyncio.all_tasks())
    except RuntimeError:
        return threading.active_count()
