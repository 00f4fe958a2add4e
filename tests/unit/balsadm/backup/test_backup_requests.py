"""The number of requests to an object store does not grow with the number of backups."""

from __future__ import annotations

import gzip
import zlib
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.metadata_cache import MetadataCache
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.catalog.store import load_catalog, record_backup, write_record
from balsad.balsadm.backup.formats.anchor import make_anchor
from balsad.balsadm.backup.formats.manifest import FileFacts, Manifest, name_of_time
from balsad.balsadm.backup.formats.segment import Segment
from balsad.balsadm.backup.formats.timeline import Timeline
from balsad.balsadm.backup.protection.health import assess
from balsad.balsadm.backup.targets import Item
from tests.kit.balsadm.model.store import Files, MemoryTarget

BACKUPS = 720
PAGE_ITEMS = 1000


class Bucket(MemoryTarget):
    """Counts reads as S3 would get them."""

    reads = 0

    def get(self, name: str, *limit: int) -> bytes | None:
        self.reads += 1
        return super().get(name, *limit)

    def list(self, prefix: str = "") -> list[Item]:
        items = [replace(item, etag=str(zlib.crc32(self.files[item.name]))) for item in super().list(prefix)]
        self.reads += len(items) // PAGE_ITEMS + 1
        return items


@pytest.fixture(scope="module")
def month() -> Files:
    """Hourly backups and segments, with their cache."""
    target, timeline = Bucket({}), Timeline(id="t", sequence=1, cluster="prod", cluster_id="c", directory="c")
    archive, store, part = Archive(target), ChangeStore(target, "c"), FileFacts(1, "")
    write_record(target, timeline, make_anchor(1, {}))
    for hour in range(1, BACKUPS + 1):
        taken = datetime(2026, 1, 1, tzinfo=UTC) + timedelta(hours=hour)
        time_ms = int(taken.timestamp() * 1000)
        manifest = Manifest(name=name_of_time(time_ms), taken=taken, revision=10 * hour, file=part, piece=1, packed=())
        manifest = replace(manifest, parts=(part,), timeline=timeline, sequence=hour, is_continuous=True)
        for name in ("part-0001", "contents", "proof-1.json", "changes-1.json"):
            target.put_new(f"{manifest.name}/{name}", b"0")
        archive.write_manifest(manifest)
        record_backup(target, manifest)
        store.put(Segment(10 * hour + 1, 10 * hour + 10, time_ms + 1000), b"")
    store.put_mark(make_anchor(10 * BACKUPS + 10, {}))
    load_catalog(archive)
    archive.metadata.save()
    return target.files


@pytest.mark.long
def test_the_health_of_a_month_of_backups_takes_a_listing_and_one_read(month: Files) -> None:
    target = Bucket(month)
    (history,) = load_catalog(Archive(target)).clusters()
    health = assess(history, 0, 0)

    assert (len(health.backups), health.latest_revision) == (BACKUPS, 10 * BACKUPS + 10)
    assert target.reads == 7


def test_a_standby_does_not_list_the_segments(month: Files) -> None:
    target = Bucket(month | {f"changes/c/{Segment(n, n, 0).name}": b"" for n in range(3 * PAGE_ITEMS)})

    assert (ChangeStore(target, "c").turn().stored, target.reads) == (10 * BACKUPS + 10, 2)


def test_the_cache_does_not_hide_a_damaged_manifest(month: Files) -> None:
    name = max(name for name in month if name.endswith("manifest.json"))
    archive = Archive(Bucket(month | {name: month[name].replace(b"7200", b"7201")}))
    load_catalog(archive)

    assert archive.damaged == [name.partition("/")[0]]


def test_a_damaged_cache_is_rebuilt(month: Files) -> None:
    target = Bucket(month | {"cache/00000001.json.gz": month["cache/00000001.json.gz"][:-20]})
    archive = Archive(target)

    assert len(archive.backups()) == BACKUPS
    archive.metadata.save()
    assert [item.name for item in target.list("cache/")] == ["cache/00000002.json.gz"]


def test_a_cache_of_format_1_is_read() -> None:
    sample = gzip.compress(b'{"format": 1, "files": {"a.json": ["tag", "{}"]}}')
    cache = MetadataCache(Bucket({"cache/00000001.json.gz": sample}))
    cache.refresh([Item("a.json", 2, "tag"), Item("cache/00000001.json.gz", len(sample))])

    assert cache.get("a.json") == b"{}"
