"""Memory that is never swapped out."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys

import pytest

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")

LOCK = """
import resource, sys
from balsad.server.env.locked_memory import lock_memory
for limit in map(int, sys.argv[1:]):
    resource.setrlimit(resource.RLIMIT_MEMLOCK, (limit, limit))
try:
    lock_memory()
except OSError as error:
    print("refused:", error.strerror)
print(open("/proc/self/status").read())
"""


def printed(*arguments: str, under: tuple[str, ...] = ()) -> str:
    """What a process of its own prints: pytest's keeps its memory as it is."""
    command = [*under, sys.executable, "-c", LOCK, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def test_a_privileged_process_locks_its_memory() -> None:
    text = printed()
    locked = re.search(r"VmLck:\s+(\d+) kB", text)
    assert locked is not None
    assert (int(locked[1]) > 0) != text.startswith("refused:"), text[:200]


def test_a_process_with_a_limit_is_refused() -> None:
    """Locked, it would get no more memory at the limit, whenever it comes there."""
    under: tuple[str, ...] = ()
    if os.geteuid() == 0:  # who may lock as much as he likes
        if shutil.which("setpriv") is None:
            pytest.skip("setpriv is not installed")
        under = ("setpriv", "--bounding-set=-ipc_lock", "--inh-caps=-ipc_lock")
    assert printed(str(64 << 10), under=under).startswith("refused: Cannot allocate memory")
