"""The archiver stores every change, proves continuity on each connection, and otherwise starts a new timeline."""

from __future__ import annotations

import errno
import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pyrage
import pytest

from balsad.balsadm.backup.catalog.queued import QUEUED
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.formats.packing import make_packer
from balsad.balsadm.backup.formats.timeline import Reason
from balsad.balsadm.backup.targets import open_target
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.base.problem import Problem
from balsad.client import Client, delete_request, put_request
from balsad.server.lease.lessor import decode_lease
from balsad.server.offline.db_file import open_view
from balsad.server.storage import schema
from balsad.testing import Member
from tests.kit.balsadm.backup_places import PLACES
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.following import Archiving, archiving, keys_of, rows_of

pytestmark = pytest.mark.slow


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[Member]:
    with Member(data_dir=str(tmp_path / "data")) as member:
        member.put("base", "1")
        yield member


@pytest.fixture
def target(tmp_path: Path) -> DirectoryTarget:
    (tmp_path / "target").mkdir()
    return DirectoryTarget(str(tmp_path / "target"))


async def write(client: Client) -> int:
    """Puts, range deletes, a transaction and a lease. Returns the revision."""
    lease = (await client.lease.grant(600)).ID
    for number in range(30):
        await client.kv.put(f"a/{number}", b"x" * number, lease=lease if number % 3 == 0 else 0)
    await client.kv.delete("a/1", prefix=True)
    await client.kv.txn([], [put_request("b/1", "1"), delete_request("a/2", prefix=True), put_request("b/2", "")], [])
    return (await client.kv.put("c", "last")).header.revision


def put_many(etcd: Member, key: str, value: str, count: int) -> int:
    return [etcd.put(key, f"{value}-{number}") for number in range(count)][-1]


def live_keys(etcd: Member) -> dict[bytes, bytes]:
    return {kv.key: kv.value for kv in etcd.call(lambda client: client.kv.get("", prefix=True)).kvs}


def copy_data(etcd: Member, source: Path, destination: Path) -> None:
    """Copy a data dir while the member is stopped, as a file system snapshot or its rollback would."""
    etcd.stop()
    shutil.rmtree(destination, ignore_errors=True)
    shutil.copytree(source, destination)
    etcd.start()


def test_restored_rows_equal_those_of_the_member(etcd: Member, target: DirectoryTarget, tmp_path: Path) -> None:
    with archiving([etcd.endpoint], target, tmp_path) as running:
        running.wait_for(events.BackupFinished)
        middle, last = etcd.call(write), etcd.call(write)
        running.wait_until_stored(last)
    newest, earlier = running.restore(tmp_path), running.restore(tmp_path, revision=middle)
    full = running.take_backup().manifest

    assert full is not None and full.is_continuous and len(running.history().timelines) == 1
    rows = rows_of(running.restore(tmp_path, backup=full.name))
    assert rows_of(newest) == rows
    assert rows_of(earlier) == {name: row for name, row in rows.items() if int.from_bytes(name[:8], "big") <= middle}


@pytest.mark.long
@pytest.mark.parametrize("catch_up_revisions", [20, 10_000], ids=["snapshot", "watch"])
def test_a_backlog_is_stored_with_the_ttls_of_its_leases(
    etcd: Member, target: DirectoryTarget, tmp_path: Path, catch_up_revisions: int
) -> None:
    async def grant(client: Client) -> int:
        for number in range(1200):
            put = await client.kv.put(f"session/{number}", "", lease=(await client.lease.grant(86400)).ID)
        return put.header.revision

    with archiving([etcd.endpoint], target, tmp_path) as running:
        running.wait_for(events.BackupFinished)
    last = etcd.call(grant)
    with archiving([etcd.endpoint], target, tmp_path, catch_up_revisions=catch_up_revisions) as running:
        running.wait_until_stored(last)
    path = running.restore(tmp_path)

    assert bool(running.events_of(events.CatchingUp)) == (catch_up_revisions == 20)
    assert len(running.history().backups) == 1 and keys_of(path) == live_keys(etcd)
    with open_view(str(path)) as view:
        assert [decode_lease(row)[1] for row in view.scan(schema.LEASE, b"", None, 0)[1]] == [86400] * 1200


def test_a_restart_before_the_first_segment_keeps_the_timeline(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    with archiving([etcd.endpoint], target, tmp_path) as running:
        running.wait_for(events.BackupFinished)
    assert not running.history().timelines[0].segments
    last = put_many(etcd, "key", "value", 3)
    with archiving([etcd.endpoint], target, tmp_path) as running:
        running.wait_until_stored(last)

    assert len(running.history().timelines) == 1
    assert keys_of(running.restore(tmp_path, revision=last - 2)) == {b"base": b"1", b"key": b"value-0"}


def test_no_snapshot_is_requested_without_disk_space(
    etcd: Member, target: DirectoryTarget, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with archiving([etcd.endpoint], target, tmp_path) as running:
        running.wait_for(events.BackupFinished)
    last, usage = etcd.call(write), SimpleNamespace(free=0)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    with archiving([etcd.endpoint], target, tmp_path, catch_up_revisions=20) as running:
        assert running.wait_for(events.Interrupted).problem.id == "disk-space"
        assert not running.events_of(events.CatchingUp)
        usage.free = 1 << 40
        running.wait_until_stored(last)


def test_a_full_local_disk_is_one_interruption_until_changes_are_queued_again(
    etcd: Member, target: DirectoryTarget, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rename, refused = os.rename, []

    def fail_in_outbox(source: str, destination: str) -> None:
        if str(source).endswith(f"{QUEUED}~"):
            refused.append(source)
            raise OSError(errno.ENOSPC, "No space left on device")
        rename(source, destination)

    with archiving([etcd.endpoint], target, tmp_path) as running:
        running.wait_for(events.BackupFinished)
        resumed = len(running.events_of(events.Resumed))
        monkeypatch.setattr(os, "rename", fail_in_outbox)
        last = etcd.put("key", "value")
        running.wait(lambda: len(refused) >= 3, "three attempts")

        assert len(running.events_of(events.Resumed)) == resumed
        assert running.archiver.dropped_revision == last
        monkeypatch.setattr(os, "rename", rename)
        running.wait_until_stored(last)
        running.wait_for(events.Resumed, resumed + 1)
        assert running.archiver.dropped_revision == 0


@pytest.mark.long
@pytest.mark.parametrize("is_encrypted", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.parametrize("catch_up_revisions", [5, 10_000], ids=["snapshot", "watch"])
def test_a_manual_restore_that_passed_the_stored_revision_starts_a_timeline(
    etcd: Member, target: DirectoryTarget, tmp_path: Path, catch_up_revisions: int, is_encrypted: bool
) -> None:
    identity = pyrage.x25519.Identity.generate()
    packer = make_packer([str(identity.to_public())] if is_encrypted else [])
    options = {"packer": lambda: packer, "catch_up_revisions": catch_up_revisions}
    copy_data(etcd, tmp_path / "data", tmp_path / "copy")
    with archiving([etcd.endpoint], target, tmp_path, **options) as running:
        running.wait_for(events.BackupFinished)
        running.wait_until_stored(put_many(etcd, "key", "discarded", 10))
    abandoned = live_keys(etcd)
    # The archiver's own requests add entries. A shorter log would show the restore before any event is compared.
    log_length = etcd.call(lambda client: client.maintenance.status()).raftIndex
    copy_data(etcd, tmp_path / "copy", tmp_path / "data")
    last = put_many(etcd, "key", "different", 20 + log_length)  # Only the values differ.
    with archiving([etcd.endpoint], target, tmp_path, **options) as running:
        started = running.wait_for(events.TimelineStarted)
        running.wait_until_stored(last)

    assert (started.reason, started.is_alert, started.previous) == (Reason.EVENTS, True, "1")
    reader = Archiving([etcd.endpoint], target, tmp_path, identities=[identity])
    assert keys_of(reader.restore(tmp_path)) == live_keys(etcd)
    assert keys_of(reader.restore(tmp_path, timeline="1")) == abandoned


def test_a_running_archiver_continues_after_the_revision_went_back(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    copy_data(etcd, tmp_path / "data", tmp_path / "copy")
    with archiving([etcd.endpoint], target, tmp_path) as running:
        running.wait_for(events.BackupFinished)
        running.wait_until_stored(put_many(etcd, "old", "value", 20))
        abandoned, before_ms = live_keys(etcd), running.confirmed_time_ms()
        copy_data(etcd, tmp_path / "copy", tmp_path / "data")
        assert running.wait_for(events.TimelineStarted, 2).reason == Reason.REVISION
        running.wait_until_stored(etcd.put("new", "1"))

    assert keys_of(running.restore(tmp_path)) == live_keys(etcd)
    assert keys_of(running.restore(tmp_path, time_ms=before_ms)) == abandoned


def test_a_new_cluster_id_starts_one_timeline(etcd: Member, target: DirectoryTarget, tmp_path: Path) -> None:
    with archiving([etcd.endpoint], target, tmp_path) as running:
        running.wait_for(events.BackupFinished)
    with Member(name="other") as other:
        put_many(other, "other", "value", 5)
        with archiving([other.endpoint], target, tmp_path) as running:
            assert running.wait_for(events.TimelineStarted).reason == Reason.RESET  # It has nothing in common.
            running.wait_until_stored(other.put("last", "1"))
        assert keys_of(running.restore(tmp_path)) == live_keys(other)
    assert [len(stored.backups) for stored in running.history().timelines] == [1, 1]


def test_a_compaction_at_the_next_revision_is_never_chained_across(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    """Older etcd versions omit the deletes of the compaction revision from a watch."""
    with archiving([etcd.endpoint], target, tmp_path) as running:
        running.wait_for(events.BackupFinished)
        running.wait_until_stored(before := etcd.put("todo", "1"))
    moved = etcd.call(lambda client: client.kv.txn([], [delete_request("todo"), put_request("done", "1")], []))
    etcd.call(lambda client: client.kv.compact(moved.header.revision, physical=True))
    with archiving([etcd.endpoint], target, tmp_path) as running:
        started = running.wait_for(events.TimelineStarted)
        running.wait_until_stored(etcd.put("last", "1"))

    assert (started.reason, started.is_alert) == (Reason.COMPACTED, False)
    assert keys_of(running.restore(tmp_path)) == live_keys(etcd)
    assert keys_of(running.restore(tmp_path, revision=before)) == {b"base": b"1", b"todo": b"1"}


def test_a_compaction_at_the_last_stored_revision_keeps_the_timeline(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    with archiving([etcd.endpoint], target, tmp_path) as running:
        running.wait_for(events.BackupFinished)
        running.wait_until_stored(last := etcd.call(write))
    etcd.call(lambda client: client.kv.compact(last, physical=True))
    with archiving([etcd.endpoint], target, tmp_path) as running:
        running.wait_until_stored(etcd.put("last", "1"))

    assert len(running.history().timelines) == 1


def test_a_change_of_users_triggers_a_full_backup(etcd: Member, target: DirectoryTarget, tmp_path: Path) -> None:
    with archiving([etcd.endpoint], target, tmp_path) as running:
        running.wait_for(events.BackupFinished)
        etcd.call(lambda client: client.auth.role_add("app"))
        running.wait_for(events.BackupFinished, 2)

    assert running.events_of(events.BackupStarted)[-1].cause == events.BackupCause.USERS


def test_the_lag_grows_while_the_cluster_is_unreachable(etcd: Member, target: DirectoryTarget, tmp_path: Path) -> None:
    clock = SimpleNamespace(ms=1_766_000_000_000)
    with archiving([etcd.endpoint], target, tmp_path, clock_ms=lambda: clock.ms) as running:
        running.wait_for(events.BackupFinished)
        clock.ms += 100_000
        running.wait(lambda: running.archiver.status().behind_s == 0, "an idle cluster has no lag")
        etcd.pause()
        clock.ms += 100_000
        status = running.archiver.status()
        etcd.resume()

    assert status.behind_s == 100


def test_times_are_stored_by_the_clock_of_the_members(etcd: Member, target: DirectoryTarget, tmp_path: Path) -> None:
    http = SimpleNamespace(clock_offset_ms=lambda _: 600_000)
    options = {"clock_ms": lambda: 1_766_000_000_000, "member_http": lambda: http}
    with archiving([etcd.endpoint], target, tmp_path, **options) as running:
        running.wait_for(events.BackupFinished)
        running.wait_until_stored(etcd.put("key", "1"))

    assert running.events_of(events.ClockSkew) == [events.ClockSkew(-600)]
    assert running.resolve().time_ms == 1_766_000_600_000


def test_a_standby_takes_over(etcd: Member, target: DirectoryTarget, tmp_path: Path) -> None:
    with archiving([etcd.endpoint], target, tmp_path / "a") as first:
        first.wait_for(events.BackupFinished)
        with archiving([etcd.endpoint], target, tmp_path / "b") as second:
            second.wait_for(events.Standby)
            first.archiver.stop()
            second.wait_until_stored(etcd.call(write))

    assert len(second.history().timelines) == 1
    assert keys_of(second.restore(tmp_path)) == live_keys(etcd)


class FailsOnce(DirectoryTarget):
    has_failed = False

    def put_new(self, name: str, data: bytes) -> bool:
        if "-from-" in name and not self.has_failed:
            self.has_failed = True
            raise OSError(errno.EIO, "a fault")
        return super().put_new(name, data)


def test_an_error_is_retried_and_not_taken_for_a_takeover(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    with archiving([etcd.endpoint], FailsOnce(target.path), tmp_path) as running:
        running.wait_for(events.Interrupted)
        running.wait_for(events.Resumed)
        running.wait_until_stored(etcd.call(write))

    assert not running.events_of(events.Replaced)


@pytest.mark.parametrize(
    "kind", ["directory", pytest.param("s3", marks=pytest.mark.long), pytest.param("sftp", marks=pytest.mark.long)]
)
def test_changed_recipients_apply_to_the_next_segment(etcd: Member, tmp_path: Path, kind: str) -> None:
    identity, recipients = pyrage.x25519.Identity.generate(), []
    (tmp_path / "place").mkdir()
    with PLACES[kind](tmp_path / "place") as place:
        target = open_target(*place, {})
        with archiving([etcd.endpoint], target, tmp_path, packer=lambda: make_packer(recipients)) as running:
            running.wait_for(events.BackupFinished)
            running.wait_until_stored(etcd.put("public", "1"))
            recipients.append(str(identity.to_public()))
            running.wait_until_stored(last := etcd.put("secret", "2"))
        store = ChangeStore(target, running.history().timelines[0].timeline.directory)
        with pytest.raises(Problem, match="changes-encrypted"):
            store.read(store.segments()[-1])
        mark = store.read_mark(last)
        reader = Archiving([etcd.endpoint], target, tmp_path, identities=[identity])

        assert mark is not None and mark.digest and not mark.digests
        assert keys_of(reader.restore(tmp_path)) == live_keys(etcd)


@pytest.mark.long
def test_only_the_time_after_the_last_segment_is_unknown_after_a_kill(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    with archiving([etcd.endpoint], target, tmp_path) as running:
        running.wait_for(events.BackupFinished)
        running.wait_until_stored(stored := etcd.put("key", "before"))
    before = running.history().timelines[0]
    # A killed archiver leaves no last observation.
    late = [seen for seen in before.observations if seen.revision == stored]
    target.delete([f"timelines/{before.timeline.id}/{seen.name}" for seen in late])
    missed = etcd.put("key", "while it is down")
    time.sleep(1.5)  # Times are accurate to a second.
    with archiving([etcd.endpoint], target, tmp_path) as running:
        running.wait_until_stored(missed)

    assert running.history().timelines[0].delays[-1].since_ms >= before.segments[-1].time_ms
    flags = ("--at", missed, "--target", target.url, "--to-file", tmp_path / "late.db", "-w", "json")
    delivered = balsadm("restore", *flags).json["result"]["delivered"]
    assert [name for name in delivered if name.startswith("time")] == ["timeline", "time_after", "time_before"]
