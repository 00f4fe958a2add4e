"""Counters of the traffic with each other member, which a scrape reads."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from balsad.server.membership.ids import format_id

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from balsad.server.observe.cells import LabelledCounter, LabelledGauge, LabelledHistogram
    from balsad.server.observe.metrics import Metrics


@dataclass(slots=True, eq=False)
class PeerCounts:
    """The counters of one other member; they are kept when its connections end."""

    bytes_sent: int = 0
    bytes_received: int = 0
    send_failures: int = 0
    appends_sent: int = 0
    appends_received: int = 0
    snapshot_sends: int = 0
    snapshot_send_failures: int = 0
    snapshot_sends_in_flight: int = 0
    snapshot_receives: int = 0
    snapshot_receive_failures: int = 0
    snapshot_receives_in_flight: int = 0


def copy_traffic_counts(metrics: Metrics, by_id: Mapping[int, PeerCounts]) -> None:
    """Copy the counters into the network metrics; call it at each scrape."""
    for member_id, counts in by_id.items():
        name = format_id(member_id)
        metrics.peer_sent_bytes.of(name).value = counts.bytes_sent
        metrics.peer_received_bytes.of(name).value = counts.bytes_received
        _set(metrics.peer_sent_failures, name, counts.send_failures)
        _set(metrics.snapshot_send_success, name, counts.snapshot_sends)
        _set(metrics.snapshot_send_failures, name, counts.snapshot_send_failures)
        _set(metrics.snapshot_send_inflights, name, counts.snapshot_sends_in_flight)
        _set(metrics.snapshot_receive_success, name, counts.snapshot_receives)
        _set(metrics.snapshot_receive_failures, name, counts.snapshot_receive_failures)
        _set(metrics.snapshot_receive_inflights, name, counts.snapshot_receives_in_flight)


def by_member(histograms: LabelledHistogram) -> Callable[[int, float], None]:
    """An observer that gets a member id and seconds."""
    return lambda member_id, seconds: histograms.of(format_id(member_id)).observe(seconds)


def _set(cells: LabelledCounter | LabelledGauge, name: str, value: int) -> None:
    """Set a value. As in etcd, a combination of labels appears with its first count."""
    if value or (name,) in {labels for labels, _ in cells.items()}:
        cells.of(name).value = value
