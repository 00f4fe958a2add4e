"""Settings shared by the cells: contenders, rounds, durations, load generator and directory."""

from __future__ import annotations

import contextlib
import dataclasses
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar, cast

from bench.harness.contenders import FLAGS, Contender
from bench.harness.cpu import Meter
from bench.loads.load import Load, Request, Target
from bench.reports.figures import Sample, Samples
from bench.reports.report import Progress
from bench.reports.thresholds import Thresholds
from tests.kit.processes.servers import Member, Ports

T = TypeVar("T")

Generate = Callable[[Request, Sequence[Target], float, Meter], Load]


@dataclass(frozen=True, slots=True)
class ControlPlane:
    """The size and schedule of the kubernetes group. The default interval is that of Kubernetes."""

    pods: int = 30_000
    nodes: int = 1000
    kinds: int = 150
    rate: float = 150
    """Writes per second in the steady phase."""
    interval_s: float = 300
    """Between compactions, and between an API server's lists of a kind."""
    intervals: int = 3
    """The length of the steady phase."""
    saturating_writes: int = 20_000
    """The length of the last phase, which writes as fast as possible. Each member takes two Raft snapshots in it."""


@dataclass(slots=True)
class Settings:
    """The options and shared resources of a run.

    `contenders` lists the real etcd first, then the balsad builds. `shared` closes the resources that `shared_resource`
    created and cached in `resources`.
    """

    contenders: list[Contender]
    pairs: int
    seconds: float
    keys: int
    is_quick: bool
    generate: Generate
    directory: Path
    keep: Path | None
    progress: Progress
    shared: contextlib.ExitStack
    resources: dict[str, object] = field(default_factory=dict)
    is_concurrent: bool = False
    pods: int = 0
    compact_s: float = 0.0
    control_plane: ControlPlane = field(default_factory=ControlPlane)
    on_sample: Callable[[str, Sample], None] = lambda build, sample: None
    """Called after each measurement, so that a failure in a later round does not lose it."""
    _resources_lock: threading.RLock = field(default_factory=threading.RLock)

    def run_rounds(self, measure: Callable[[Contender], Sample], rounds_max: int = 1 << 30) -> Samples:
        """Run `measure` on each contender in each round, reversing the order each round so that drift affects all.

        With `is_concurrent` all are measured concurrently, so that even short disturbances affect all. This mode is for
        small differences, so it runs all rounds and ignores `rounds_max`.
        """
        rounds = self.pairs if self.is_concurrent else min(self.pairs, rounds_max)
        samples: dict[str, list[Sample]] = {contender.build: [] for contender in self.contenders}
        for number in range(rounds):
            if self.is_concurrent:
                self.progress.update(f"round {number + 1} of {rounds}")
                with ThreadPoolExecutor(len(self.contenders)) as pool:
                    for contender, sample in zip(self.contenders, pool.map(measure, self.contenders), strict=True):
                        samples[contender.build].append(sample)
                continue
            for contender in self.contenders if number % 2 == 0 else self.contenders[::-1]:
                self.progress.update(f"round {number + 1} of {rounds}: {contender.build}")
                sample = measure(contender)
                self.on_sample(contender.build, sample)
                samples[contender.build].append(sample)
        return samples

    def shared_resource(self, name: str, create: Callable[[], contextlib.AbstractContextManager[T]]) -> T:
        """A resource shared by several cells: created on first use and closed at the end of the run."""
        with self._resources_lock:
            if name not in self.resources:
                self.resources[name] = self.shared.enter_context(create())
        return cast(T, self.resources[name])

    @contextlib.contextmanager
    def temporary_directory(self) -> Iterator[Path]:
        with tempfile.TemporaryDirectory(dir=self.directory, ignore_cleanup_errors=True) as name:
            yield Path(name)

    @contextlib.contextmanager
    def members(self, *flags: str, ports: Mapping[str, Ports] | None = None) -> Iterator[dict[str, Member]]:
        """Start a member of each contender, keyed by build. On exit they are killed and their data is removed."""
        with self.temporary_directory() as directory:
            started: dict[str, Member] = {}
            try:
                for contender in self.contenders:
                    member_ports = ports[contender.build] if ports else Ports()
                    started[contender.build] = Member(
                        contender.program,
                        directory / contender.build,
                        (*FLAGS, *member_ports.flags, *flags),
                        member_ports,
                    )
                for member in started.values():
                    member.wait_healthy()
                yield started
            finally:
                for member in started.values():
                    member.kill()

    @contextlib.contextmanager
    def member(self, contender: Contender, *flags: str) -> Iterator[Member]:
        """Start a member of only one contender."""
        single = dataclasses.replace(self, contenders=[contender])
        with single.members(*flags) as members:
            yield members[contender.build]


@dataclass(frozen=True, slots=True)
class Cell:
    """One measurement; its name describes the operation."""

    group: str
    name: str
    thresholds: Thresholds
    run: Callable[[Settings], Samples]
