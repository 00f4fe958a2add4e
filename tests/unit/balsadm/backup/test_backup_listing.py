"""Reading a bucket that refuses deletes costs what is needed, not what is stored."""

import bisect
import time
import zlib
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from balsad.balsadm.backup.catalog.archive import EVERYTHING, Archive, Scope
from balsad.balsadm.backup.catalog.listing import lacks_summary, save_summary
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.catalog.store import load_catalog, record_backup, write_record
from balsad.balsadm.backup.formats.anchor import make_anchor
from balsad.balsadm.backup.formats.manifest import FileFacts, Manifest, name_of_time
from balsad.balsadm.backup.formats.segment import Segment
from balsad.balsadm.backup.formats.timeline import Timeline
from balsad.balsadm.backup.protection.health import assess
from balsad.balsadm.backup.targets import PAGE_ITEMS, Item
from tests.kit.balsadm.model.store import MemoryTarget

DAY_S = 86400
TIMELINE = Timeline(id="t", sequence=1, cluster="prod", cluster_id="c", directory="c")
WINDOW = Scope(2 * DAY_S, accepts_summary=True)


class Bucket(MemoryTarget):
    """Lists in pages, and counts requests."""

    requests = 0

    def get(self, name, *limit):
        self.requests += 1
        return super().get(name, *limit)

    def pages(self, prefix, after):
        names = sorted(self.files)
        at = max(bisect.bisect_left(names, prefix), bisect.bisect_right(names, after))
        while True:
            self.requests += 1
            page = [name for name in names[at : at + PAGE_ITEMS] if name.startswith(prefix)]
            yield [Item(name, len(self.files[name]), str(zlib.crc32(self.files[name]))) for name in page]
            at += PAGE_ITEMS
            if len(page) < PAGE_ITEMS:
                return


def aged_bucket(days, per_day):
    """A segment, a mark and a pulse for each revision until now, and a full backup a day."""
    bucket, last = Bucket({}), days * per_day + 1
    archive, start_ms = Archive(bucket), int((time.time() - days * DAY_S) * 1000)
    write_record(bucket, TIMELINE, make_anchor(1, {}))
    for revision in range(1, last + 1):
        time_ms = start_ms + (revision - 1) * DAY_S * 1000 // per_day
        if revision % per_day == 1 and revision < last:
            taken, part = datetime.fromtimestamp(time_ms / 1000, UTC), FileFacts(1, "")
            manifest = Manifest(
                name=name_of_time(time_ms), taken=taken, revision=revision, file=part, piece=1, packed=()
            )
            manifest = replace(manifest, parts=(part,), timeline=TIMELINE, sequence=revision, is_continuous=True)
            bucket.put_new(f"{manifest.name}/part-0001", b"0")
            archive.write_manifest(manifest)
            record_backup(bucket, manifest)
        names = Segment(revision, revision, time_ms).name, f"marks/{revision:019}", f"pulses/{revision}"
        bucket.files |= {f"changes/c/{name}": b"" for name in names}
        if revision % 5 == 0:
            bucket.files[f"timelines/t/seen-{time_ms}-{revision}"] = b""
    return bucket, last


def read(bucket, scope):
    bucket.requests, archive = 0, Archive(bucket, scope)
    (history,) = load_catalog(archive).clusters()
    archive.metadata.save()
    return archive, history, assess(history, 0, time.time())


@pytest.fixture(scope="module")
def month():
    return aged_bucket(30, 1200)


@pytest.fixture
def bucket(month):
    return Bucket(dict(month[0].files))


@pytest.mark.long
def test_expired_files_are_skipped_and_a_summary_stands_in_for_the_others(bucket, month):
    archive, history, exact = read(bucket, WINDOW)
    assert lacks_summary(archive, "c", history.current.segments)
    save_summary(bucket, "c", history.current.segments)

    archive, history, health = read(bucket, WINDOW)

    assert bucket.requests <= 10 and len(bucket.files) > 100 * PAGE_ITEMS
    assert not lacks_summary(archive, "c", history.current.segments)
    assert (health.latest_revision, history.current.mark) == (month[1], month[1])
    assert health.continuous_range == exact.continuous_range
    assert health.continuous_range.first_ms <= (time.time() - 2 * DAY_S) * 1000


@pytest.mark.long
def test_a_restore_reads_real_segments_and_not_the_summary(bucket):
    save_summary(bucket, "c", read(bucket, WINDOW)[1].current.segments)

    segments = read(bucket, replace(WINDOW, accepts_summary=False))[1].current.segments

    assert segments and all(f"changes/c/{segment.name}" in bucket.files for segment in segments)


@pytest.mark.long
def test_a_summary_keeps_a_gap(bucket, month):
    missing = month[1] - 900
    del bucket.files[next(name for name in bucket.files if name.startswith(f"changes/c/{missing:019}-"))]
    save_summary(bucket, "c", read(bucket, WINDOW)[1].current.segments)

    assert read(bucket, WINDOW)[2].latest_refusal is not None


@pytest.mark.long
def test_a_summary_does_not_hide_a_damaged_segment(bucket, month):
    save_summary(bucket, "c", read(bucket, WINDOW)[1].current.segments)
    name = next(name for name in bucket.files if name.startswith(f"changes/c/{month[1] - 900:019}-"))
    Archive(bucket).damage.add(name)

    _, history, health = read(bucket, WINDOW)

    assert (history.damaged_files, health.latest_refusal.id) == ([name], "loss-segment")


@pytest.mark.long
def test_a_long_segment_that_begins_before_the_skipped_part_ends_is_found(bucket, month):
    first, last = month[1] - 20_000, month[1] - 1
    for name in [name for name in bucket.files if f"changes/c/{first:019}" < name < f"changes/c/{last + 1:019}"]:
        del bucket.files[name]
    bucket.put_new(f"changes/c/{Segment(first, last, int(time.time() * 1000) - 60_000).name}", b"")

    assert read(bucket, WINDOW)[2].latest_revision == month[1]


def test_pruning_sees_every_segment():
    bucket, last = aged_bucket(5, 600)

    assert len(read(bucket, EVERYTHING)[1].current.segments) == last


def test_the_election_does_not_list_the_old_marks(bucket, month):
    assert (ChangeStore(bucket, "c", mark=month[1] - 5).turn().stored, bucket.requests) == (month[1], 1)
