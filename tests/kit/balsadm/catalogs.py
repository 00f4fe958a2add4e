"""Backup catalogs as plain values. Times are in seconds after `EPOCH_S`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from balsad.balsadm.backup.catalog.archive import Backup
from balsad.balsadm.backup.catalog.model import (
    ClusterHistory,
    StoredTimeline,
)
from balsad.balsadm.backup.formats.manifest import FileFacts, Manifest, name_of_time
from balsad.balsadm.backup.formats.segment import Segment
from balsad.balsadm.backup.formats.timeline import Reason, Timeline

EPOCH_S = 1_766_000_000


def ms(second: float) -> int:
    return int((EPOCH_S + second) * 1000)


def backup(revision: int, second: int, state: str = "proof", **fields: Any) -> Backup:
    manifest = Manifest(
        name=name_of_time(ms(second)),
        taken=datetime.fromtimestamp(EPOCH_S + second, UTC),
        revision=revision,
        file=FileFacts(1, ""),
        piece=1,
        packed=(),
        **{"cluster_name": "prod", "cluster_id": "c1", "auth_revision": 1, "is_continuous": True, **fields},
    )
    return Backup(manifest, (f"{state}-1.json",))


def segment(first: int, last: int, second: int) -> Segment:
    return Segment(first, last, ms(second))


def timeline(
    number: int, backups: Sequence[Backup], segments: Sequence[Segment] = (), reason: str = Reason.FIRST, **fields: Any
) -> StoredTimeline:
    """`backups` oldest first. The timeline starts with the first of them."""
    first = backups[0].manifest
    record = Timeline(
        id=f"t{number}",
        sequence=number,
        cluster=first.cluster_name,
        cluster_id="c1",
        directory=f"d{number}",
        addresses=(f"{first.cluster_name}:2379",),
        reason=reason,
        parent="" if reason == Reason.FIRST else f"t{number - 1}",
        start_revision=first.revision,
        started_ms=first.time_ms,
    )
    own = [
        replace(backup, manifest=replace(backup.manifest, timeline=record, sequence=n))
        for n, backup in enumerate(backups, 1)
    ]
    return StoredTimeline(timeline=record, backups=tuple(own[::-1]), segments=tuple(segments), **fields)


def history(*timelines: StoredTimeline, **fields: Any) -> ClusterHistory:
    return ClusterHistory(name="prod", timelines=timelines, **fields)
