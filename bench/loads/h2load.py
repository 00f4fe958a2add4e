"""Load generation with nghttp2's h2load, which is written in C and uses little CPU.

h2load ignores grpc-status, but a failed call has no message, which `Load.response_bytes` reveals. One h2load process
repeats one request, so a target's connections are divided among several processes, each with a different body.
"""

from __future__ import annotations

import dataclasses
import re
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from bench.harness.cpu import Meter
from bench.loads.connection import LoadError, grpc_message
from bench.loads.load import Load, Request, Target, percentile

PROCESSES = 4
"""Maximum number of h2load processes, and therefore of distinct keys, per target."""


def is_installed() -> bool:
    return shutil.which("h2load") is not None


def _shares(targets: Sequence[Target], processes: int) -> list[Target]:
    """Split each target into parts of nearly equal size, with at least one connection in each part."""
    shares = []
    for target in targets:
        parts = min(processes, target.connections)
        for part in range(parts):
            count = target.connections * (part + 1) // parts - target.connections * part // parts
            shares.append(dataclasses.replace(target, connections=count))
    return shares


def generate(
    request: Request, targets: Sequence[Target], seconds: float, meter: Meter, processes: int = PROCESSES
) -> Load:
    """Like `bench.loads.load.generate`, but sends only a few of the bodies. Raises LoadError."""
    shares = _shares(targets, processes)
    with meter, tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        running = [
            _start(request, share, seconds, directory / str(number), number) for number, share in enumerate(shares)
        ]
        outputs = []
        try:
            for process in running:
                outputs.append(process.communicate(timeout=seconds * 4 + 60)[0])
        except subprocess.TimeoutExpired as error:
            raise LoadError(f"h2load did not exit: {error}") from error
        finally:
            for process in running:
                if process.poll() is None:
                    process.kill()
                    process.wait()
        loads = [_parse_output(output) for output in outputs]
        latencies = sorted(
            int(line.rpartition("\t")[2]) / 1e6
            for number in range(len(shares))
            for line in (directory / str(number) / "log").read_text().splitlines()
        )
    done = sum(load.done for load in loads)
    return Load(
        done=done,
        failed=sum(load.failed for load in loads),
        seconds=max(load.seconds for load in loads),
        p50_s=percentile(latencies, 0.5),
        p99_s=percentile(latencies, 0.99),
        response_bytes=sum(load.response_bytes for load in loads) / max(1, done),
    )


def _start(request: Request, target: Target, seconds: float, directory: Path, number: int) -> subprocess.Popen[str]:
    directory.mkdir()
    body = directory / "body"
    body.write_bytes(grpc_message(request.bodies[number * 97 % len(request.bodies)]))
    return subprocess.Popen(
        [
            "h2load",
            f"--clients={target.connections}",
            f"--max-concurrent-streams={target.streams}",
            "--threads=1",
            f"--duration={round(seconds * 1000)}ms",
            f"--data={body}",
            "--header=content-type: application/grpc",
            "--header=te: trailers",
            *([f"--header=token: {target.token}"] if target.token else ()),
            f"--log-file={directory / 'log'}",
            f"http{'s' if target.is_tls else ''}://{target.address}{request.path}",
        ],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


def _parse_output(output: str) -> Load:
    """Read h2load's output, without the latencies; `response_bytes` is the sum here."""
    counts = re.search(r"(\d+) done, (\d+) succeeded, (\d+) failed, (\d+) errored, (\d+) timeout", output)
    finished = re.search(r"finished in ([\d.]+)(us|ms|s)", output)
    data = re.search(r"\((\d+)\) data", output)
    if counts is None or finished is None or data is None:
        raise LoadError(f"h2load: {output[-500:]}")
    return Load(
        done=int(counts[2]),
        failed=int(counts[3]) + int(counts[4]) + int(counts[5]),
        seconds=float(finished[1]) * {"us": 1e-6, "ms": 1e-3, "s": 1.0}[finished[2]],
        p50_s=0.0,
        p99_s=0.0,
        response_bytes=float(data[1]),
    )
