"""A slow or stalled disk for any program: strace delays its fdatasync calls."""

import shutil
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest


def delaying_command(seconds):
    """To be followed by a program, or by `-p PID`."""
    if shutil.which("strace") is None:
        pytest.skip("strace is not installed")
    injection = f"inject=fdatasync:delay_enter={round(seconds * 1e6)}"
    return ["strace", "-f", "-qq", "-o", "/dev/null", "-e", "trace=fdatasync", "-e", injection]


@contextmanager
def delayed_syncs(pid, seconds):
    """Of a running process and its children. A waiting call continues when the block ends."""
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    with subprocess.Popen([*delaying_command(seconds), *(f"-p{each}" for each in (pid, *children))]) as tracer:
        try:
            yield
        finally:
            tracer.terminate()
