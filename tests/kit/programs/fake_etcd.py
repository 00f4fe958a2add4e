"""A process that has the command line of an etcd, and does nothing."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def running(directory: Path, name: str, url: str, data: Path | None = None, *more: str) -> Iterator[Path]:
    """Yield the process's data dir."""
    program, data = directory / "etcd", data or directory / name
    program.write_text("import time\nprint(flush=True)\ntime.sleep(600)\n")
    (data / "member").mkdir(parents=True, exist_ok=True)
    flags = [f"--name={name}", f"--data-dir={data}", f"--initial-advertise-peer-urls={url}", *more]
    with subprocess.Popen([sys.executable, program, *flags], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        try:
            yield data
        finally:
            process.kill()
