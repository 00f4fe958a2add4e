"""Calls by gRPC method, from two readings of a member's metrics."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.cluster.metrics import Metrics
from balsad.base.load import LOAD_METHOD

METHODS_MAX: Final = 12
_APPLY: Final = "etcd_server_apply_duration_seconds"
_DURATIONS: Final = (
    ("grpc_server_handling_seconds", "grpc_method"),  # only with --metrics=extensive
    ("etcd_server_request_duration_seconds", "type"),  # from etcd 3.7 on
    (_APPLY, "op"),  # only the time to apply a write
)
"""The histograms that time calls, best first, each with the label that names the method."""
_STREAMS: Final = frozenset({"Watch", "LeaseKeepAlive", "Snapshot", "Observe"})
"""Their duration is as long as the client likes. Each of their requests counts as a call."""


@dataclass(frozen=True, slots=True)
class MethodCalls:
    count: int = 0
    failed: int = 0
    seconds: float | None = None
    """Their total duration; None if the member does not time this method."""


def count_calls(before: Metrics, after: Metrics, own: Mapping[str, int]) -> dict[str, MethodCalls]:
    """Count the calls between two readings by method, with their failures and their estimated total duration.

    `own` has the number of calls that balsadm's sampler has made itself, by method. They are subtracted.
    """

    def increase(name: str, label: str = "grpc_method", **wanted: str) -> dict[str, float]:
        """Return the growth of the counter `name` for each value of `label`, in the series with the labels `wanted`."""
        old = before.sums_by_label(name, label, **wanted)
        return {key: value - old.get(key, 0.0) for key, value in after.sums_by_label(name, label, **wanted).items()}

    started, received = increase("grpc_server_started_total"), increase("grpc_server_msg_received_total")
    handled, succeeded = increase("grpc_server_handled_total"), increase("grpc_server_handled_total", grpc_code="OK")

    # The mean duration of each method. The histograms are read from the worst to the best, so that a better one
    # overwrites a worse one. The worst is etcd's own timer of ranges, which covers only the method Range.
    means_s: dict[str, float] = {}
    if ranges := increase("etcd_server_range_duration_seconds_count", "success").get("true"):
        means_s["Range"] = increase("etcd_server_range_duration_seconds_sum", "success")["true"] / ranges
    for name, label in reversed(_DURATIONS):
        sums = increase(f"{name}_sum", label)
        means_s |= {key: sums[key] / count for key, count in increase(f"{name}_count", label).items() if count > 0}
        if name == _APPLY:
            means_s.pop("Authenticate", None)  # nearly all of its time is the password check, which precedes the write

    calls = {}
    sampler_method = LOAD_METHOD.rpartition("/")[2]  # balsad's own method, with which the sampler reads the load
    for method in started.keys() - {sampler_method}:
        is_stream = method in _STREAMS
        # A stream counts once for each request on it, or else once for its start. It has no failures and no duration.
        stream_requests = received.get(method, 0) if is_stream else 0
        count = int(max(started[method], stream_requests)) - own.get(method, 0)
        if count > 0:
            failed = 0 if is_stream else min(count, int(handled.get(method, 0) - succeeded.get(method, 0)))
            seconds = count * means_s[method] if method in means_s and not is_stream else None
            calls[method] = MethodCalls(count, failed, seconds)
    return calls


def without_own_watches(calls: Mapping[str, MethodCalls], own: int) -> dict[str, MethodCalls]:
    """Subtract the sampler's `own` watch requests from the row Watch, and sort and limit the table again."""
    remaining = {**calls, "Watch": MethodCalls(calls.get("Watch", MethodCalls()).count - own)}
    return total_calls([{method: row for method, row in remaining.items() if row.count > 0}])


def total_calls(tables: Iterable[Mapping[str, MethodCalls]]) -> dict[str, MethodCalls]:
    """The sum of several tables, limited to the METHODS_MAX most frequent methods, which come first."""
    by_method = defaultdict(list)
    for table in tables:
        for method, calls in table.items():
            by_method[method].append(calls)
    totals = {method: _add(parts) for method, parts in by_method.items()}
    return dict(sorted(totals.items(), key=lambda item: (-item[1].count, item[0]))[:METHODS_MAX])


def _add(parts: list[MethodCalls]) -> MethodCalls:
    """Add the rows of one method. Calls that were not timed are taken to last as long as those that were."""
    count, timed = sum(part.count for part in parts), sum(part.count for part in parts if part.seconds is not None)
    seconds = round(sum(part.seconds or 0.0 for part in parts) * count / timed, 6) if timed else None
    return MethodCalls(count, sum(part.failed for part in parts), seconds)
