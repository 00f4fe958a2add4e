"""A Kubernetes control plane: three members with mutual TLS, and a model of one kube-apiserver on each.

`kubeload/apiserver` sends the requests. A cell creates the objects, times an API server's first list, runs at a rate
that both servers sustain, and then writes as fast as possible.

    Node leases          one guarded update for each node every 10 s
    Pod replacements     the other writes: 1 create, 7 updates, 1 delete, 2 reads, and 5 Events with a shared lease
    Clients' lists       a revision read, then a progress request every 100 ms; after 3 s, a list from the store
    Clients' gets        1.34: a range of one key. 1.38: the same wait as for a list
    Watches              1.34: with previous values. 1.38: without. A missed event fails the run
    Consistency checks   in each interval, each API server lists every kind in pages of 10,000
    Counts               each API server reads the keys of all Events once a minute
    Compaction           in the middle of each interval, to the revision at its start

The model omits health checks and occasional conflicts.
"""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from bench.harness.contenders import FLAGS, Contender
from bench.harness.cpu import Meter, peak_memory
from bench.harness.settings import Cell, ControlPlane, Settings
from bench.loads import go_generators
from bench.loads.connection import LoadError
from bench.reports import thresholds
from bench.reports.figures import OTHERS, Sample
from tests.kit.certs.authority import Authority
from tests.kit.clusters.clusters import Cluster, Seat
from tests.kit.processes.servers import HeldPort

GROUP: Final = "kubernetes"
PROFILES: Final = ("1.34", "1.38")
SIZES: Final = {
    "full": ControlPlane(),
    "medium": ControlPlane(pods=12_000, nodes=400, rate=100, interval_s=20, intervals=2),
    "short": ControlPlane(pods=2000, nodes=400, kinds=30, interval_s=5, intervals=2),
    "quick": ControlPlane(pods=100, nodes=50, kinds=5, rate=50, interval_s=1, intervals=2, saturating_writes=200),
}
WRITES_IN_FLIGHT: Final = 200
ROUNDS_MAX: Final = 3
_ATTEMPTS: Final = 3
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
def _start_members(directory: Path, contender: Contender) -> Iterator[tuple[Cluster, list[str]]]:
    """Start three members. Yields them and the generator's flags for connecting to them."""
    authority = Authority(directory)
    seats = [_TlsSeat(f"m{number}") for number in range(3)]
    cluster = Cluster(directory, list(seats), (*MEMBER_FLAGS, "--watch-progress-notify-interval=5s"))
    try:
        for seat in seats:
            cluster.start(seat.name, contender.program, *seat.flags(authority))
        cluster.wait_healthy()
        certificate, key = authority.issue("kube-apiserver")
        endpoints = ",".join(seat.tls_client_url for seat in seats)
        yield cluster, [f"-endpoints={endpoints}", f"-cacert={authority.file}", f"-cert={certificate}", f"-key={key}"]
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


def _saturate(cluster: Cluster, generator: _Generator, writes: int) -> Sample:
    """The leader's CPU time per write with WRITES_IN_FLIGHT, and the number of failed requests. Raises LoadError."""
    failed = 0.0
    for _ in range(_ATTEMPTS):
        leader = cluster.leader()
        with Meter([cluster.members[leader].process.pid]) as meter:
            failed += generator.execute("saturate", writes=writes, inflight=WRITES_IN_FLIGHT)["failed"]
        if cluster.leader() == leader:
            return {"leader_cpu_us": meter.servers_s / writes * 1e6, "failed": failed}
    raise LoadError(f"the leader changed in each of {_ATTEMPTS} attempts to measure its CPU time")


def measure(settings: Settings, contender: Contender, profile: str) -> Sample:
    size = settings.control_plane
    with (
        settings.temporary_directory() as directory,
        _start_members(directory, contender) as (cluster, connection_flags),
        _start_generator(settings, f"-profile={profile}", *connection_flags) as generator,
    ):
        pids = [member.process.pid for member in cluster.members.values()]
        os.sync()
        with peak_memory(pids) as peak:
            paged = generator.execute("list", stream=False)
            streamed = generator.execute("list", stream=True)
            generator.execute("watch")
            with Meter(pids) as members, Meter([generator.process.pid]) as clients:
                steady = generator.execute("run", rate=size.rate, intervals=size.intervals)
        saturated = _saturate(cluster, generator, size.saturating_writes)
        return {
            **steady,
            **saturated,
            "failed": steady["failed"] + saturated["failed"],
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
            lambda settings: settings.run_rounds(lambda contender: measure(settings, contender, profile), ROUNDS_MAX),
        )

    return [cell(profile) for profile in PROFILES]
