"""A member with a large store: time and CPU to fill, start, back up, restore, compact and defragment it.

It also measures stalls during these operations: a prober reads one key every 5 ms while 100 clients put.
"""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from balsad.server.proto import rpc_pb2 as rpc
from bench.harness.contenders import FLAGS, Contender
from bench.harness.cpu import Meter, memory_mib
from bench.harness.settings import Cell, Settings
from bench.loads import store
from bench.loads.background import background
from bench.loads.connection import LoadError, call
from bench.loads.workloads import RANGE, large_key, revision
from bench.reports import thresholds
from bench.reports.figures import OTHERS, Sample
from bench.reports.thresholds import Thresholds
from tests.kit.processes.servers import Member, clean_environment
from tests.kit.real import real_etcdctl, real_etcdutl

GROUP: Final = "large"
ROUNDS_MAX: Final = 3
COMPACT: Final = "/etcdserverpb.KV/Compact"
DEFRAGMENT: Final = "/etcdserverpb.Maintenance/Defragment"
TIMEOUT_S: Final = 300.0
OVERWRITTEN: Final = 4
"""Before a compaction, one key in this many is overwritten."""


def _run_tool(*command: str) -> str:
    """Run a tool; returns its output. Raises LoadError."""
    result = subprocess.run(
        command, capture_output=True, text=True, env=clean_environment(), timeout=TIMEOUT_S, check=False
    )
    if result.returncode != 0:
        raise LoadError(
            f"{Path(command[0]).name} {' '.join(command[1:])}: {(result.stdout + result.stderr).strip()[-300:]}"
        )
    return result.stdout


def _timed_sample(meter: Meter, **figures: float) -> Sample:
    return {"seconds": meter.seconds, "cpu_s": meter.servers_s, **figures, OTHERS: meter.others}


def _memory(member: Member) -> dict[str, float]:
    rss, anonymous = memory_mib([member.process.pid])
    return {"rss_mib": rss, "anon_mib": anonymous}


def start_up(settings: Settings, contender: Contender) -> Sample:
    """From the start of the process to a healthy member."""
    with store.copy_data_dir(settings, contender) as data_dir:
        start_time = time.perf_counter()
        member = Member(contender.program, data_dir, (*FLAGS, *store.STORE_FLAGS), None)
        try:
            with Meter([member.process.pid]) as meter:
                store.wait_healthy(member)
                seconds = time.perf_counter() - start_time
            store.check_count(member.address, settings.keys)
            return {**_timed_sample(meter, **_memory(member)), "seconds": seconds}
        finally:
            member.kill()


def save_snapshot(member: Member, target: Path) -> None:
    """Save a snapshot with the real etcdctl and check it with the real etcdutl. Raises LoadError."""
    _run_tool(
        real_etcdctl(), f"--endpoints={member.client_url}", "--command-timeout=300s", "snapshot", "save", str(target)
    )


def keys_in_snapshot(path: Path) -> int:
    return int(json.loads(_run_tool(real_etcdutl(), "snapshot", "status", str(path), "--write-out=json"))["totalKey"])


def snapshot(settings: Settings, contender: Contender) -> Sample:
    with store.start_member(settings, contender) as member, settings.temporary_directory() as directory:
        with Meter([member.process.pid]) as meter:
            save_snapshot(member, directory / "snapshot.db")
        if keys_in_snapshot(directory / "snapshot.db") < settings.keys:
            raise LoadError("the snapshot has too few keys")
        return _timed_sample(meter, file_mib=(directory / "snapshot.db").stat().st_size / 2**20)


@contextmanager
def _etcd_snapshot(settings: Settings) -> Iterator[Path]:
    """A snapshot of the real etcd, which every contender restores."""
    with settings.temporary_directory() as directory:
        with store.start_member(settings, settings.contenders[0]) as member:
            save_snapshot(member, directory / "snapshot.db")
        yield directory / "snapshot.db"


def restore(settings: Settings, contender: Contender) -> Sample:
    backup = settings.shared_resource("snapshot", lambda: _etcd_snapshot(settings))
    with settings.temporary_directory() as directory:
        with Meter([]) as meter:
            _run_tool(*contender.etcdutl, "snapshot", "restore", str(backup), f"--data-dir={directory / 'data'}")
        if keys_in_snapshot(directory / "data" / "member" / "snap" / "db") < settings.keys:
            raise LoadError("too few keys were restored")
        return {"seconds": meter.seconds, OTHERS: meter.others}


def compact(member: Member) -> None:
    """Compact to the newest revision, and wait until it is done. Raises LoadError."""
    newest = revision(member.address)
    request = rpc.CompactionRequest(revision=newest, physical=True).SerializeToString()
    call(member.address, COMPACT, request, TIMEOUT_S)
    old = rpc.RangeRequest(key=large_key(0), revision=newest - 1).SerializeToString()
    try:
        call(member.address, RANGE, old)
    except LoadError as error:
        if "compacted" in str(error):
            return
        raise
    raise LoadError("an old revision is still readable after the compaction")


def compaction(settings: Settings, contender: Contender) -> Sample:
    with store.start_member(settings, contender) as member:
        store.put_keys(settings, member.address, settings.keys // OVERWRITTEN)
        with Meter([member.process.pid]) as meter:
            compact(member)
        store.check_count(member.address, settings.keys)
        return _timed_sample(meter, **_memory(member))


def defragment(member: Member) -> None:
    call(member.address, DEFRAGMENT, rpc.DefragmentRequest().SerializeToString(), TIMEOUT_S)


def defragmentation(settings: Settings, contender: Contender) -> Sample:
    with store.start_member(settings, contender) as member:
        with Meter([member.process.pid]) as meter:
            defragment(member)
        store.check_count(member.address, settings.keys)
        return _timed_sample(meter, **_memory(member))


Operation = Callable[[Settings, Member], None]


def _wait_only(settings: Settings, member: Member) -> None:
    time.sleep(2.0 if settings.is_quick else 10.0)


def _compact_overwritten(settings: Settings, member: Member) -> None:
    compact(member)


def _save_snapshot(settings: Settings, member: Member) -> None:
    with settings.temporary_directory() as directory:
        save_snapshot(member, directory / "snapshot.db")


def _defragment(settings: Settings, member: Member) -> None:
    defragment(member)


def stalls(operation: Operation) -> Callable[[Settings, Contender], Sample]:
    """Latencies of a probing client while puts and another operation run."""

    def measure(settings: Settings, contender: Contender) -> Sample:
        with store.start_member(settings, contender) as member:
            if operation is _compact_overwritten:
                store.put_keys(settings, member.address, settings.keys // OVERWRITTEN)
            before = revision(member.address)
            with (
                Meter([member.process.pid]) as meter,
                background("puts", member.address, "10", "10", str(settings.keys)) as puts,
                background("prober", member.address, large_key(0).decode()) as prober,
            ):
                start_time = time.perf_counter()
                operation(settings, member)
                duration_s = time.perf_counter() - start_time
            if revision(member.address) - before < puts.result["done"]:
                raise LoadError(f"the store gained fewer revisions than the {puts.result['done']} acknowledged puts")
            return {
                "puts_per_s": puts.result["per_s"],
                "probe_p50_ms": prober.result["p50_ms"],
                "probe_p99_ms": prober.result["p99_ms"],
                "longest_ms": prober.result["longest_ms"],
                "over_50": prober.result["over_50"],
                "took_s": duration_s,
                OTHERS: meter.others,
            }

    return measure


def cells(is_quick: bool) -> list[Cell]:
    def cell(name: str, limits: Thresholds, measure: Callable[[Settings, Contender], Sample]) -> Cell:
        return Cell(
            GROUP,
            name,
            limits,
            lambda settings: settings.run_rounds(lambda contender: measure(settings, contender), ROUNDS_MAX),
        )

    return [
        cell("fill by transactions of 128 puts", thresholds.FILL, store.fill),
        cell("start-up until healthy", thresholds.START_UP, start_up),
        cell("snapshot save by etcdctl", thresholds.DURATION_NO_WORSE, snapshot),
        cell("snapshot restore by etcdutl", thresholds.DURATION_NO_WORSE, restore),
        cell("compaction, a quarter of the keys put twice", thresholds.DURATION_NO_WORSE, compaction),
        cell("defragmentation", thresholds.DURATION_NO_WORSE, defragmentation),
        cell("one-key range every 5 ms under puts", thresholds.STALLS, stalls(_wait_only)),
        cell("one-key range every 5 ms under puts and a compaction", thresholds.STALLS, stalls(_compact_overwritten)),
        cell("one-key range every 5 ms under puts and a snapshot save", thresholds.STALLS, stalls(_save_snapshot)),
        cell(
            "one-key range every 5 ms under puts and a defragmentation",
            thresholds.MAX_LATENCY_NO_WORSE,
            stalls(_defragment),
        ),
    ]
