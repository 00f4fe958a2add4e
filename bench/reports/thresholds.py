"""Performance thresholds, relative to etcd in the same run."""

from __future__ import annotations

from collections.abc import Mapping

from bench.harness.contenders import COMPILED, UNCOMPILED
from bench.reports.figures import Threshold

Thresholds = Mapping[str, tuple[Threshold, ...]]

STALL_MS = 50.0
ELECTION_TIMEOUT_S = 1.0
P99_NO_WORSE = Threshold("p99_ms", at_most=1.0)
NOT_SLOWER = Threshold("per_s", at_least=1.0)


NO_WORSE = (NOT_SLOWER, P99_NO_WORSE)


def both_builds(*thresholds: Threshold) -> Thresholds:
    return {UNCOMPILED: thresholds, COMPILED: thresholds}


def single(kind: str, clients: int) -> Thresholds:
    """The thresholds of a load on one member; `kind` is the workload's: "put", "range", or anything else."""
    common = (P99_NO_WORSE,)
    if clients == 1:
        return both_builds(NOT_SLOWER, Threshold("p50_ms", at_most=1.0), *common)
    uncompiled, compiled = {"put": (1.3, 2.0), "range": (1.5, 2.5)}.get(kind, (1.0, 1.0))
    cpu = {"put": (Threshold("cpu_us", at_most=0.4),), "range": (Threshold("cpu_us", at_most=0.3),)}.get(kind, ())
    return {
        UNCOMPILED: (Threshold("per_s", at_least=uncompiled), *common),
        COMPILED: (Threshold("per_s", at_least=compiled), *cpu, *common),
    }


def cluster(kind: str, route: str, clients: int) -> Thresholds:
    """The thresholds of a load on three members; `route` selects the members that receive the requests."""
    if kind == "txn":
        return {UNCOMPILED: (NOT_SLOWER,), COMPILED: (Threshold("per_s", at_least=1.6 if clients == 1 else 3.0),)}
    if clients == 1:
        return both_builds(Threshold("p50_ms", at_most=1.2))
    return both_builds(Threshold("per_s", at_least=1.0 if route == "follower" else 1.5))


FAILOVER = both_builds(
    Threshold("pause_s", at_most=2 * ELECTION_TIMEOUT_S, of="ours"), Threshold("pause_s", at_most=1.0)
)
"""A leader is replaced within two election timeouts, and no later than etcd's."""

# One member with a large store.
_MEMORY = (Threshold("rss_mib", at_most=1.0), Threshold("anon_mib", at_most=1.0))
FILL = both_builds(NOT_SLOWER, *_MEMORY)
START_UP = both_builds(Threshold("seconds", at_most=0.5), *_MEMORY)
DURATION_NO_WORSE = both_builds(Threshold("seconds", at_most=1.0))
STALLS = both_builds(Threshold("longest_ms", at_most=STALL_MS, of="ours"))
MAX_LATENCY_NO_WORSE = both_builds(Threshold("longest_ms", at_most=1.0))

# etcd limits the expiry rate to 1,000 leases per second and checks for expired leases twice a second.
EXPIRY = both_builds(
    Threshold("late_s", at_most=1.1),
    Threshold("cpu_us", at_most=1.0),
    Threshold("longest_ms", at_most=STALL_MS, of="ours"),
)

KUBERNETES = both_builds(
    Threshold("cpu_s", at_most=0.5),
    Threshold("leader_cpu_us", at_most=0.33),
    Threshold("write_p99_ms", at_most=0.33),
    Threshold("progress_p99_ms", at_most=0.5),
    Threshold("paged_list_s", at_most=0.5),
    Threshold("streamed_list_s", at_most=0.5),
    Threshold("peak_anon_mib", at_most=0.5),
    Threshold("failed", at_most=0, of="ours"),
)
SMALL_WRITES = both_builds(Threshold("peak_anon_mib", at_most=20, of="excess"))
RESTART = both_builds(Threshold("restart_s", at_most=0.5), Threshold("cold_restart_s", at_most=0.6))

STRESS = both_builds(
    Threshold("p99_before_ms", at_most=0.1),
    Threshold("restart_s", at_most=0.5),
    Threshold("failed", at_most=0, of="ours"),
    # 600 MiB, and 300 bytes for each of the default 150,000 pods.
    Threshold("peak_anon_mib", at_most=643, of="ours"),
)
