"""What one command of the recovery benchmark costs, and how a result is printed."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from datetime import date
from pathlib import Path
from typing import Final

from balsad import __version__
from bench.harness.contenders import ROOT
from bench.loads.connection import LoadError

_POLL_S: Final = 0.1
_SERVICE_S: Final = 600.0


@dataclass(slots=True)
class Cost:
    """Memory, disk and CPU time are those of the operator's machine. Traffic is that between all machines."""

    service_s: float = 0.0
    first_write_s: float | None = None
    """None if the cluster accepts writes all the time."""
    end_s: float = 0.0
    sent_until_service_bytes: int = 0
    sent_bytes: int = 0
    memory_bytes: int = 0
    disk_bytes: int = 0
    cpu_s: float = 0.0


def measure_command(
    command: Sequence[str],
    work: Path,
    environment: Mapping[str, str],
    log: Path,
    serves: Callable[[], bool] | None,
    typed: str = "",
    code: int = 0,
    accepts_write: Callable[[], bool] | None = None,
) -> Cost:
    """Run a command in `work`, and append its output to `log`. Raises LoadError.

    `serves` tells whether the service is back. Without it, the clock stops when the command ends. `typed` is
    waiting in its terminal. `code` is the expected exit code.
    """
    os.sync()
    cost, sent_before, began = Cost(), _sent_bytes(), time.monotonic()
    with log.open("a") as output, _keyboard(typed) as keyboard, ThreadPoolExecutor(2) as pool:
        print("$", shlex.join(command), file=output, flush=True)
        start = output.tell()
        process = subprocess.Popen(command, cwd=work, env=environment, stdin=keyboard, stdout=output, stderr=output)

        def await_condition(holds: Callable[[], bool] | None) -> float:
            while holds is not None and not holds() and not process.returncode:
                if cost.end_s and time.monotonic() > began + cost.end_s + _SERVICE_S:
                    raise LoadError(f"the members do not serve after {shlex.join(command)}")
                time.sleep(_POLL_S)
            return time.monotonic() - began

        def await_service() -> None:
            cost.service_s = await_condition(serves)
            cost.sent_until_service_bytes = _sent_bytes() - sent_before

        service = pool.submit(await_service)
        first_write = None if accepts_write is None else pool.submit(await_condition, accepts_write)
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            cost.memory_bytes = max(cost.memory_bytes, _resident_bytes(process.pid))
            cost.disk_bytes = max(cost.disk_bytes, _allocated_bytes(work))
            time.sleep(_POLL_S)
        process.returncode = os.waitstatus_to_exitcode(ended[1])
        cost.end_s, cost.cpu_s = time.monotonic() - began, ended[2].ru_utime + ended[2].ru_stime
        service.result()
        cost.first_write_s = None if first_write is None else first_write.result()
    if process.returncode != code:
        printed = log.read_bytes()[start:].decode(errors="replace")
        raise LoadError(f"{shlex.join(command)} failed with exit code {process.returncode}:\n{printed}")
    cost.sent_bytes = _sent_bytes() - sent_before
    if serves is None:
        cost.service_s, cost.sent_until_service_bytes = cost.end_s, cost.sent_bytes
    return cost


@contextmanager
def _keyboard(typed: str) -> Iterator[int]:
    """The standard input of a command. A question beyond the typed text reads the end of the input."""
    if not typed:
        yield subprocess.DEVNULL
        return
    keys, terminal = os.openpty()
    try:
        os.write(keys, f"{typed}\x04".encode())
        yield terminal
    finally:
        os.close(keys)
        os.close(terminal)


def _sent_bytes() -> int:
    """What the operator's machine has sent to the bridge, and what the bridge has received from the hosts."""
    total = 0
    for line in Path("/proc/self/net/dev").read_text().splitlines()[2:]:
        device, *counters = line.replace(":", " ").split()
        if device == "bridge0":
            total += int(counters[8])
        elif device.startswith("far-"):
            total += int(counters[0])
    return total


def _resident_bytes(pid: int, parent_command: bytes = b"") -> int:
    """Of a process and all its descendants. Until a new process executes its program, it has its parent's memory."""
    with suppress(OSError):  # it has exited
        command = Path(f"/proc/{pid}/cmdline").read_bytes()
        pages = 0 if command == parent_command else int(Path(f"/proc/{pid}/statm").read_text().split()[1])
        lists = [path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/children")]
        children = sum(_resident_bytes(int(child), command) for child in " ".join(lists).split())
        return pages * os.sysconf("SC_PAGE_SIZE") + children
    return 0


def _allocated_bytes(directory: Path) -> int:
    total = 0
    for above, _, names in os.walk(directory):
        for name in names:
            with suppress(OSError):  # it has been removed
                total += 512 * os.lstat(os.path.join(above, name)).st_blocks
    return total


def is_within_bound(by_hand_s: float, balsadm_s: float) -> bool:
    return balsadm_s <= 1.5 * by_hand_s + 5


def _describe(cost: Cost) -> str:
    first_write = "" if cost.first_write_s is None else f"first write after {cost.first_write_s:.1f} s, "
    return (
        f"{first_write}serves after {cost.service_s:.1f} s, ends after {cost.end_s:.1f} s, {cost.cpu_s:.1f} s of CPU,"
        f" sent {cost.sent_until_service_bytes >> 20} MiB until service and {cost.sent_bytes >> 20} MiB in all,"
        f" memory {cost.memory_bytes >> 20} MiB, disk {cost.disk_bytes >> 20} MiB"
    )


def print_result(row: str, gib: float, build: str, etcd: str, by_hand: Cost, ours: Cost) -> None:
    """As a line of JSON on standard output, and as text on standard error."""
    commit = subprocess.run(["git", "-C", ROOT, "rev-parse", "--short=8", "HEAD"], capture_output=True, text=True)
    conditions = {"version": __version__, "commit": commit.stdout.strip(), "date": f"{date.today()}", "etcd": etcd}
    result = {"row": row, "gib": gib, "build": build, "by_hand": asdict(by_hand), "ours": asdict(ours)}
    print(json.dumps(result | {"conditions": conditions}), flush=True)
    bound = "within" if is_within_bound(by_hand.service_s, ours.service_s) else "OUTSIDE"
    lines = (
        f"{row}, {gib:g} GiB, {build}: {ours.service_s / by_hand.service_s:.2f}x, {bound} the bound",
        f"  by hand: {_describe(by_hand)}",
        f"  balsadm: {_describe(ours)}",
    )
    print("\n".join(lines), file=sys.stderr, flush=True)
