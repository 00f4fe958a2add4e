"""Observers that record durations in a member's metrics, and log slow syncs and finished compactions."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.base.go.durations import format_seconds
from balsad.base.go.sizes import humanize_bytes
from balsad.server.observe.grpc_metrics import grpc_type
from balsad.server.observe.logs import get_logger
from balsad.server.storage.snap import DB_FSYNC, DB_SAVE, FSYNC, MARSHALLING

log = get_logger(__name__)

SLOW_SYNC_S: Final = 1.0

if TYPE_CHECKING:
    from balsad.server.env.protocols import Clock
    from balsad.server.mvcc.compaction import CompactionJob
    from balsad.server.observe.cells import Histogram
    from balsad.server.observe.metrics import Metrics
    from balsad.server.storage.backend import Backend
    from balsad.server.transport.methods import Method


def observe_commit(metrics: Metrics) -> Callable[[float, float, float], None]:
    """An observer of the backend's commits: seconds in total, for building pages, for writing them."""

    def observe(all_s: float, built_s: float, written_s: float) -> None:
        metrics.backend_commit_s.observe(all_s)
        # Pages are balanced while they are built, which takes no separate time.
        metrics.commit_rebalance_s.observe(0.0)
        metrics.commit_spill_s.observe(built_s)
        metrics.commit_write_s.observe(written_s)

    return observe


def observe_sync(metrics: Metrics) -> Callable[[float], None]:
    """An observer of the log's syncs: seconds."""
    observe_s = metrics.wal_fsync_s.observe

    def observe(seconds: float) -> None:
        observe_s(seconds)
        if seconds > SLOW_SYNC_S:
            took = {"took": format_seconds(seconds), "expected-duration": format_seconds(SLOW_SYNC_S)}
            log.warning("slow fdatasync", extra=took)

    return observe


def observe_write(metrics: Metrics) -> Callable[[int, float], None]:
    """An observer of writes to the log: bytes and seconds."""
    observe_s = metrics.wal_write_s.observe
    count_bytes = metrics.wal_write_bytes.inc

    def observe(size: int, seconds: float) -> None:
        observe_s(seconds)
        count_bytes(size)

    return observe


def observe_snapshots(metrics: Metrics) -> Callable[[str, float], None]:
    """An observer of written and received snapshot files: the kind and the seconds."""
    times = {
        FSYNC: metrics.snap_fsync_s,
        DB_FSYNC: metrics.snap_db_fsync_s,
        DB_SAVE: metrics.snap_db_save_s,
        MARSHALLING: metrics.snap_save_marshalling_s,
    }
    return lambda stage, seconds: times[stage].observe(seconds)


def observe_calls(metrics: Metrics, method: Method) -> Callable[[float, bool], None]:
    """An observer of a method's finished calls, for `--metrics extensive`.

    A method appears in the metrics after its first finished call.
    """
    handling_s = metrics.grpc_handling_s
    assert handling_s is not None
    labels = grpc_type(method.service, method.name), method.service, method.name
    operation = _operation_name(method.service.rpartition(".")[2], method.name)

    def observe(seconds: float, failed: bool) -> None:
        handling_s.of(*labels).observe(seconds)
        if operation:
            success = "false" if failed else "true"
            metrics.request_s.of(operation, success).observe(seconds)
            if operation == "Range":
                metrics.range_s.of(success).observe(seconds)

    return observe


def _operation_name(service: str, name: str) -> str:
    """etcd's name for an operation on the store or the log; empty for other requests."""
    if service == "KV":
        return {"Compact": "Compaction", "RangeStream": ""}.get(name, name)
    if service == "Auth":
        return name if name.startswith("Auth") else f"Auth{name}"
    return name if name in ("LeaseGrant", "LeaseRevoke", "Alarm") else ""


def observe_applied(metrics: Metrics, slow_s: float = 0.1) -> Callable[[str, str, bool, float, int], None]:
    """An observer of applied requests. It looks up each cell once, as it is called for every put."""
    known: dict[tuple[str, str, bool], Histogram] = {}

    def observe(version: str, operation: str, succeeded: bool, seconds: float, times: int) -> None:
        cell = known.get((version, operation, succeeded))
        if cell is None:
            cell = metrics.apply_duration_s.of(version, operation, "true" if succeeded else "false")
            known[version, operation, succeeded] = cell
        cell.observe(seconds, times)
        if seconds > slow_s:
            metrics.slow_apply.inc(times)

    return observe


def observe_compaction_step(metrics: Metrics) -> Callable[[CompactionJob, float], None]:
    """An observer of a compaction's batches. Until the first deleted row they count as work on the index."""

    def observe(job: CompactionJob, seconds: float) -> None:
        pause_ms = metrics.compaction_pause_ms if job.deleted else metrics.index_compaction_pause_ms
        pause_ms.observe(seconds * 1000)

    return observe


def observe_compaction(metrics: Metrics, clock: Clock, backend: Backend) -> Callable[[CompactionJob, float], None]:
    def observe(job: CompactionJob, seconds: float) -> None:
        metrics.compaction_last_s.value = int(clock.time())
        metrics.compaction_ms.observe(seconds * 1000)
        metrics.compaction_keys.inc(job.deleted)
        fields: dict[str, object] = {"compact-revision": job.revision, "took": format_seconds(seconds)}
        if job.hash is not None:
            fields["hash"] = job.hash.hash
        for name, size in (("current-db-size", backend.size), ("current-db-size-in-use", backend.size_in_use)):
            fields |= {f"{name}-bytes": size, name: humanize_bytes(size)}
        log.info("finished scheduled compaction", extra=fields)

    return observe
