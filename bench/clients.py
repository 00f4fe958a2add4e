"""Compare Python clients for etcd: `python -m bench.clients`.

Each client puts and gets keys on the same real etcd, in its own process. The clients run one after another, forwards
and then in reverse, so that other load on the machine affects all of them. The result is the client's CPU time per
call, for sequential calls and for 50 concurrent ones; ratios are relative to aetcd in the same round. Third-party
libraries are installed into virtualenvs in the user's cache.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from bench.harness.contenders import etcd
from tests.kit.judges import cache
from tests.kit.processes.servers import start

CALLS_SCRIPT: Final = Path(__file__).parent / "loads" / "client_calls.py"
BASELINE: Final = "aetcd"
MODES: Final = {"one": "sequential", "many": "concurrent"}
LIBRARIES: Final = {
    "aetcd": ("aetcd==1.0.0", "uvloop"),
    "etcd3gw": ("etcd3gw==2.8.0",),
    # Newer protobuf versions reject its generated messages.
    "etcd3": ("etcd3==0.12.0", "protobuf<3.21"),
}
CLIENTS: Final = ("socket", "socket+uvloop", "balsad", "balsad+uvloop", "aetcd", "aetcd+uvloop") + (
    "balsad.sync",
    "etcd3",
    "etcd3gw",
)


@dataclass(frozen=True, slots=True)
class ServerUrls:
    """Addresses of the servers: etcd, and an echo server."""

    etcd: str
    echo: str


def interpreter(client: str) -> str:
    """The Python with the client's library, installed on first use."""
    library = client.partition("+")[0]
    if library not in LIBRARIES:
        return sys.executable
    directory = cache().parent / "clients" / "-".join(LIBRARIES[library]).replace("<", "-below-")
    python = directory / "bin" / "python"
    if not (directory / "ready").exists():
        subprocess.run([sys.executable, "-m", "venv", "--clear", directory], check=True)
        subprocess.run([python, "-m", "pip", "install", "-q", *LIBRARIES[library]], check=True)
        (directory / "ready").touch()
    return str(python)


@contextlib.contextmanager
def servers() -> Iterator[ServerUrls]:
    with tempfile.TemporaryDirectory() as directory, start(etcd().program, Path(directory) / "data") as member:
        echo = subprocess.Popen([sys.executable, CALLS_SCRIPT, "echo"], stdout=subprocess.PIPE, text=True)
        assert echo.stdout is not None
        try:
            yield ServerUrls(member.client_url, f"http://127.0.0.1:{echo.stdout.readline().strip()}")
        finally:
            echo.kill()
            echo.wait()


def measure(client: str, mode: str, urls: ServerUrls, calls: int) -> float:
    """Measure the CPU time of a call in microseconds."""
    url = urls.echo if client.startswith("socket") else urls.etcd
    command = [interpreter(client), str(CALLS_SCRIPT), client, url, mode, str(calls)]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        sys.exit(f"{client}: {result.stderr.strip()[-1500:]}")
    return float(json.loads(result.stdout)["cpu_us"])


def main(arguments: list[str] | None = None) -> int:
    assert __doc__ is not None
    parser = argparse.ArgumentParser(
        prog="python -m bench.clients", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds (default: 5)")
    parser.add_argument("--calls", type=int, default=4000, help="calls per client and round (default: 4000)")
    parser.add_argument(
        "--only", action="append", choices=CLIENTS, help="measure only this client and aetcd; may be repeated"
    )
    parser.add_argument("--json", action="store_true", help="print one JSON object per line")
    options = parser.parse_args(arguments)
    clients = [name for name in CLIENTS if not options.only or name in (*options.only, BASELINE)]
    cpu_us: dict[tuple[str, str], list[float]] = {(client, mode): [] for client in clients for mode in MODES}
    with servers() as urls:
        for number in range(options.rounds):
            for client in clients if number % 2 == 0 else clients[::-1]:
                for mode in MODES:
                    cpu_us[client, mode].append(measure(client, mode, urls, options.calls))
    if not options.json:
        print(f"{'Client CPU per call, us':30}" + "".join(f"{title:>12}{'vs aetcd':>10}" for title in MODES.values()))
    for client in clients:
        figures = {}
        for mode in MODES:
            pairs = zip(cpu_us[client, mode], cpu_us[BASELINE, mode], strict=True)
            ratio = statistics.median(ours / theirs for ours, theirs in pairs)
            figures[mode] = {"cpu_us": round(statistics.median(cpu_us[client, mode]), 1), "to_aetcd": round(ratio, 3)}
        if options.json:
            print(json.dumps({"client": client, **figures}))
        else:
            cells = "".join(f"{figure['cpu_us']:12.1f}{figure['to_aetcd']:10.2f}" for figure in figures.values())
            print(f"{client:30}{cells}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
