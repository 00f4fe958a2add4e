"""A Kubernetes control plane: three members with mutual TLS, and a model of one kube-apiserver on each.

`kubeload/apiserver` sends the requests. A cell creates the objects, times an API server's first list, runs at a rate
that both servers sustain, and then searches for the highest write rate. docs/PERFORMANCE.md describes the requests.
"""

from __future__ import annotations

import contextlib
import json
import math
import os
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from bench import go_generators, thresholds
from bench.connection import LoadError
from bench.contenders import FLAGS, Contender
from bench.cpu import Meter, peak_memory
from bench.figures import OTHERS, Sample
from bench.settings import Cell, ControlPlane, Settings
from tests.kit.certs.authority import Authority
from tests.kit.clusters.clusters import Cluster, Seat
from tests.kit.processes.servers import HeldPort

GROUP: Final = "kubernetes"
PROFILES: Final = ("1.34", "1.38")
SIZES: Final = {
    "full": ControlPlane(),
    "medium": ControlPlane(pods=12_000, nodes=400, rate=100, interval_s=20, intervals=2, bisections=2),
    "short": ControlPlane(pods=2000, nodes=400, kinds=30, interval_s=5, intervals=2, bisections=None),
    "quick": ControlPlane(pods=100, nodes=50, kinds=5, rate=50, interval_s=1, intervals=2, bisections=0),
}
P99_MAX_MS: Final = 100.0
MEMBER_FLAGS: Final = (*FLAGS, f"--quota-backend-bytes={32 << 30}", "--snapshot-count=10000")
"""The snapshot count is kubeadm's."""


@dataclass
class _TlsSeat(Seat):
    """Peers and API servers use TLS. The plain client port serves only the health check."""

    tls_client: HeldPort = field(default_factory=HeldPort)

    @property
    def peer_url(self) -> str:
        return f"https://127.0.0.1:{self.peer.number}"

    @property
    def tls_client_url(self) -> str:
        return f"https://127.0.0.1:{self.tls_client.number}"

    def flags(self, authority: Authority) -> Iterator[str]:
        certificate, key = authority.issue(self.name)
        yield f"--listen-client-urls={self.client_url},{self.tls_client_url}"
        yield f"--listen-peer-urls={self.peer_url}"
        yield f"--initial-advertise-peer-urls={self.peer_url}"
        for prefix in ("--", "--peer-"):
            yield f"{prefix}cert-file={certificate}"
            yield f"{prefix}key-file={key}"
            yield f"{prefix}trusted-ca-file={authority.file}"
            yield f"{prefix}client-cert-auth"


@contextlib.contextmanager
def _start_members(directory: Path, contender: Contender) -> Iterator[tuple[list[int], list[str]]]:
    """Start three members. Yields their process IDs and the generator's flags for connecting to them."""
    authority = Authority(directory)
    seats = [_TlsSeat(f"m{number}") for number in range(3)]
    cluster = Cluster(directory, list(seats), (*MEMBER_FLAGS, "--watch-progress-notify-interval=5s"))
    try:
        pids = [cluster.start(seat.name, contender.program, *seat.flags(authority)).process.pid for seat in seats]
        cluster.wait_healthy()
        certificate, key = authority.issue("kube-apiserver")
        endpoints = ",".join(seat.tls_client_url for seat in seats)
        yield pids, [f"-endpoints={endpoints}", f"-cacert={authority.file}", f"-cert={certificate}", f"-key={key}"]
    finally:
        cluster.stop()


class _Generator:
    """The running generator; `kubeload/apiserver/main.go` lists its commands. Its errors go to standard error."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        """Wait until the objects are created. Raises LoadError."""
        self.process = process
        self._read_response()

    def execute(self, command: str, **arguments: float) -> Sample:
        """Raises LoadError."""
        print(json.dumps({"do": command, **arguments}), file=self.process.stdin, flush=True)
        return self._read_response()

    def _read_response(self) -> Sample:
        assert self.process.stdout is not None
        line = self.process.stdout.readline()
        if not line:
            raise LoadError(f"the load generator exited with status {self.process.wait()}")
        response: Sample = json.loads(line)
        return response


@contextlib.contextmanager
def _start_generator(settings: Settings, *flags: str) -> Iterator[_Generator]:
    size = settings.control_plane
    command = [
        go_generators.program(settings, "apiserver"),
        f"-pods={size.pods}",
        f"-nodes={size.nodes}",
        f"-kinds={size.kinds}",
        f"-interval={size.interval_s:g}s",
        *flags,
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield _Generator(process)
        finally:
            process.kill()


def highest_rate(is_sustained: Callable[[float], bool], sustained: float, bisections: int) -> float:
    """Double a sustained rate until it fails, then bisect on a logarithmic scale. Returns a rate that was sustained."""
    while is_sustained(2 * sustained):
        sustained *= 2
    failed = 2 * sustained
    for _ in range(bisections):
        rate = math.sqrt(sustained * failed)
        if is_sustained(rate):
            sustained = rate
        else:
            failed = rate
    return sustained


def _meets_limit(result: Sample) -> bool:
    return not result["failed"] and result["write_p99_ms"] < P99_MAX_MS


def _search(settings: Settings, generator: _Generator, steady: Sample) -> Sample:
    """The highest write rate, which is 0 if even the steady rate missed the limit."""

    def is_sustained(rate: float) -> bool:
        settings.progress.update(f"{rate:.0f} writes per second")
        return _meets_limit(generator.execute("run", rate=rate, intervals=1, p99_max_ms=P99_MAX_MS))

    size = settings.control_plane
    if size.bisections is None:
        return {}
    if not _meets_limit(steady):
        return {"writes_per_s": 0.0}
    return {"writes_per_s": highest_rate(is_sustained, size.rate, size.bisections)}


def measure(settings: Settings, contender: Contender, profile: str) -> Sample:
    size = settings.control_plane
    with (
        settings.temporary_directory() as directory,
        _start_members(directory, contender) as (pids, connection_flags),
        _start_generator(settings, f"-profile={profile}", *connection_flags) as generator,
    ):
        os.sync()
        with peak_memory(pids) as peak:
            paged = generator.execute("list", stream=False)
            streamed = generator.execute("list", stream=True)
            generator.execute("watch")
            with Meter(pids) as members, Meter([generator.process.pid]) as clients:
                steady = generator.execute("run", rate=size.rate, intervals=size.intervals)
        return {
            **steady,
            **_search(settings, generator, steady),
            "cpu_s": members.servers_s,
            "generator_cpu_s": clients.servers_s,
            "paged_list_s": paged["seconds"],
            "streamed_list_s": streamed["seconds"],
            "peak_anon_mib": peak[0],
            OTHERS: max(0.0, members.others - clients.servers_s / clients.seconds),
        }


def cells(is_quick: bool) -> list[Cell]:
    def cell(profile: str) -> Cell:
        return Cell(
            GROUP,
            f"kube-apiserver {profile}, three members",
            thresholds.KUBERNETES,
            lambda settings: settings.run_rounds(lambda contender: measure(settings, contender, profile), 1),
        )

    return [cell(profile) for profile in PROFILES]
