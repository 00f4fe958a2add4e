"""Commands on targets with several timelines, with damaged files, and from earlier releases.

Each sample in `samples/` is a target of the cluster "prod" after: put a=1, backup, put b=2, put c=3, delete a. That
cluster was created by `restore --to-dir`, so a member that is restored the same way has its cluster ID.
"""

from __future__ import annotations

import shlex
import shutil
import tarfile
import time
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime
from pathlib import Path

import pytest

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.formats.timeline import ClusterIdentity
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import Answer, balsadm
from tests.kit.balsadm.following import QUICK, archiving, keys_of
from tests.kit.samples import FORMAT_SAMPLES
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.slow

SAMPLES = FORMAT_SAMPLES / "timelines"
SAMPLE_KEYS = {b"b": b"2", b"c": b"3"}


class World:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.target = directory / "target"
        self.target.mkdir()
        self.configure()

    def configure(self, **endpoints: str) -> None:
        tables = (f'[clusters.{name}]\nendpoints = ["{endpoint}"]\n' for name, endpoint in endpoints.items())
        (self.directory / "clusters.toml").write_text("".join(tables))

    def run(self, *args: object) -> Answer:
        return balsadm(*args, "--target", self.target, "-w", "json")

    def back_up(self, *flags: str) -> Answer:
        result = self.run("backup", "run", "--no-restore-test", *flags)
        assert result.code == 0, result
        return result

    def restore(self, *args: object) -> Answer:
        shutil.rmtree(self.directory / "restored", ignore_errors=True)
        return self.run("restore", *args, "--to-dir", self.directory / "restored")

    @property
    def restored_keys(self) -> dict[bytes, bytes]:
        return keys_of(self.directory / "restored" / "member" / "snap" / "db")

    def keys(self, *args: object) -> dict[bytes, bytes]:
        result = self.restore(*args)
        assert result.code == 0, result
        return self.restored_keys

    def unpack(self, release: str) -> None:
        with tarfile.open(SAMPLES / f"{release}.tar.gz") as sample:
            for member in sample:
                if file := sample.extractfile(member):
                    path = self.directory / member.name
                    path.parent.mkdir(parents=True, exist_ok=True)
                    path.write_bytes(file.read())


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    return World(tmp_path)


@pytest.fixture
def etcd(world: World) -> Iterator[Member]:
    with Member(data_dir=str(world.directory / "data")) as member:
        world.configure(prod=member.endpoint)
        member.put("base", "1")
        yield member


def finding_ids(answer: Answer) -> list[str]:
    return [finding["id"] for finding in answer.json["findings"]]


def accept(refused: Answer) -> Answer:
    """Run the command that a refusal prints."""
    return balsadm(*shlex.split(refused.json["findings"][0]["facts"]["command"])[1:])


def archive_one_change(world: World, etcd: Member) -> int:
    with archiving([etcd.endpoint], DirectoryTarget(str(world.target)), world.directory) as running:
        running.wait_until_stored(etcd.put("base", "1"))
        revision = etcd.put("archived", "1")
        running.wait_until_stored(revision)
    return revision


def time_beyond_the_tolerance() -> str:
    second = int(time.time()) + 2
    wait_until(lambda: time.time() > second, "the next second but one")
    return f"@{second}"


def damage(path: Path, how: str) -> None:
    data = path.read_bytes()
    if how == "delete":
        path.unlink()
    else:
        middle = len(data) // 2
        path.write_bytes(
            data[:middle] if how == "truncate" else data[:middle] + bytes([data[middle] ^ 1]) + data[middle + 1 :]
        )


@pytest.mark.long
@pytest.mark.parametrize("release", ["7b73d01", "ce9d24df", "timelines", "98a4ed6d", "observations"])
def test_a_stored_target_is_listed_verified_restored_and_continued(world: World, release: str) -> None:
    world.unpack(release)
    files = {path: path.read_bytes() for path in world.target.rglob("*Z*") if path.is_file()}
    (listed,) = world.run("backup", "list").json["result"]["timelines"]

    assert listed["ranges"][-1]["last"] == 5
    assert world.run("backup", "verify").code == 0
    assert world.keys("--at", 3) == {b"a": b"1", b"b": b"2"}
    assert world.keys("latest") == SAMPLE_KEYS

    shutil.move(world.directory / "restored", world.directory / "data")
    with Member(data_dir=str(world.directory / "data")) as etcd:
        world.configure(prod=etcd.endpoint)
        with archiving([etcd.endpoint], DirectoryTarget(str(world.target)), world.directory) as running:
            running.wait_until_stored(etcd.put("d", "4"))
        world.back_up()

    assert not any(event.is_alert for event in running.events_of(events.TimelineStarted))
    # The backups of 7b73d01 record nothing that a watch could be compared with.
    assert len(running.history().timelines) == (2 if release == "7b73d01" else 1)
    assert world.keys("latest") == {**SAMPLE_KEYS, b"d": b"4"}
    assert world.keys("--at", 3) == {b"a": b"1", b"b": b"2"}
    assert files == {path: path.read_bytes() for path in files}


def test_a_stored_target_with_an_adopted_name_and_a_heartbeat(world: World) -> None:
    world.unpack("adopted")
    target = DirectoryTarget(str(world.target))
    (stored,) = load_catalog(Archive(target)).history_of(ClusterIdentity("prod")).timelines

    assert world.keys("latest") == SAMPLE_KEYS
    assert ChangeStore(target, stored.timeline.directory).complete_ms() >= stored.timeline.started_ms


def test_a_stored_target_with_a_source_fault_is_refused(world: World) -> None:
    """The sample has a backup, a segment, and a later backup of a corrupt member without its verdict."""
    world.unpack("source-fault")

    assert sorted(backup["state"] for backup in world.run("backup", "list").json["result"]["backups"])[0] == "failed"
    assert finding_ids(world.restore("latest")) == ["loss-backup-unusable"]


def test_a_refusal_after_a_fallback_says_why_the_newer_backup_was_skipped(world: World) -> None:
    world.unpack("source-fault")
    damage(max(world.target.glob("changes/*/0*Z")), "delete")
    newest = max(backup["name"] for backup in world.run("backup", "list").json["result"]["backups"])

    refused = world.restore("latest")

    assert (finding_ids(refused), refused.json["findings"][0]["facts"]["skipped_backups"]) == (
        ["loss-segment"],
        [newest],
    )
    assert f"{newest} cannot be used, because it failed verification" in refused.error


@pytest.mark.long
@pytest.mark.parametrize("how", ["delete", "truncate", "flip"])
def test_a_damaged_last_segment_is_refused_with_the_command_that_accepts_the_loss(world: World, how: str) -> None:
    world.unpack("timelines")
    damage(max(world.target.glob("changes/*/0*Z")), how)
    refused = world.restore("latest")

    assert (refused.code, finding_ids(refused)) == (3, ["loss-segment"])
    assert not (world.directory / "restored").exists()
    assert world.run("backup", "verify").code == 1
    assert world.run("get", "c", "--at", "backup:latest").code == 3
    facts = refused.json["findings"][0]["facts"]
    accepted = balsadm(*shlex.split(facts["command"])[1:])
    assert (accepted.code, accepted.json["result"]["revision"], facts["last"]) == (0, facts["first"] - 1, 5)


@pytest.mark.parametrize(
    ("file", "how"), [("manifest.json", "delete"), ("manifest.json", "flip"), ("part-0001", "flip")]
)
def test_a_damaged_newest_backup_is_refused(world: World, etcd: Member, file: str, how: str) -> None:
    older = world.back_up().json["result"]["name"]
    etcd.put("later", "1")
    damage(world.target / world.back_up().json["result"]["name"] / file, how)

    assert world.restore("latest").code == 3
    assert world.run("backup", "verify").code == 1
    assert world.keys(older) == {b"base": b"1"}


def test_the_loss_of_all_changes_is_refused_until_the_next_full_backup(world: World, etcd: Member) -> None:
    archive_one_change(world, etcd)
    shutil.rmtree(world.target / "changes")
    refused = world.restore("latest")

    assert (refused.code, finding_ids(refused)) == (3, ["loss-all-segments"])
    assert world.run("backup", "verify").code == 1
    assert accept(refused).code == 0
    assert world.restored_keys == {b"base": b"1"}

    world.back_up()
    assert world.keys("latest") == {b"base": b"1", b"archived": b"1"}


@pytest.mark.parametrize(("is_replaced", "finding"), [(False, "time-not-recorded"), (True, "time-after-timeline")])
def test_a_time_after_the_last_stored_change_is_refused_if_the_cluster_has_changed(
    world: World, etcd: Member, is_replaced: bool, finding: str
) -> None:
    revision = archive_one_change(world, etcd)
    if is_replaced:
        etcd.stop()
        shutil.rmtree(world.directory / "data")
        etcd.start()
    etcd.put("not archived", "1")
    at = time_beyond_the_tolerance()

    for refused in (world.run("get", "archived", "--at", at), world.restore("--at", at)):
        assert (refused.code, finding_ids(refused)) == (3, [finding])
        assert accept(refused).code == 0
    assert world.restore("--at", at, "--timeline", 1).code == 3
    assert world.restore("--timeline", 1).json["result"]["revision"] == revision


@pytest.mark.long
@pytest.mark.parametrize(("minutes", "findings"), [(0, []), (1, ["time-after-archiver"])])
def test_a_time_after_the_last_heartbeat_is_refused_without_the_cluster(
    world: World, etcd: Member, minutes: int, findings: list[str]
) -> None:
    stopped_ms = int(time.time() - 3600) * 1000
    target = DirectoryTarget(str(world.target))
    with archiving([etcd.endpoint], target, world.directory, clock_ms=lambda: stopped_ms) as running:
        running.wait_until_stored(etcd.put("base", "1"))
        running.wait_until_stored(etcd.put("archived", "1"))
        wait_until(lambda: list(world.target.glob("changes/*/followers/*-beat-*")), "a heartbeat")
    world.configure()

    restored = world.restore("--at", f"@{stopped_ms // 1000 + 60 * minutes}")

    assert (restored.code, finding_ids(restored)) == (3 if findings else 0, findings)
    assert not findings or accept(restored).code == 0
    assert world.restored_keys == {b"base": b"1", b"archived": b"1"}


def test_a_lost_timeline_record_is_recovered_from_the_manifests(world: World) -> None:
    world.unpack("timelines")
    damage(world.target / "timelines" / "00000001.json", "flip")

    assert world.keys("latest") == SAMPLE_KEYS


def test_a_full_backup_after_a_manual_restore_starts_a_timeline(world: World, etcd: Member) -> None:
    world.back_up()
    etcd.stop()
    shutil.copytree(world.directory / "data", world.directory / "copy")
    etcd.start()
    for number in range(5):
        etcd.put("discarded", str(number))
    world.back_up()
    etcd.stop()
    shutil.rmtree(world.directory / "data")
    shutil.move(world.directory / "copy", world.directory / "data")
    etcd.start()
    etcd.put("real", "1")

    assert "timeline-started" in finding_ids(world.back_up())
    assert world.keys("latest") == {b"base": b"1", b"real": b"1"}
    assert world.keys("--timeline", 1) == {b"base": b"1", b"discarded": b"4"}
    assert world.run("get", "discarded", "--at", "backup:latest", "--timeline", 1).json["result"]["value"] == "4"
    assert "data-lost" not in finding_ids(balsadm("status", "-w", "json"))


def test_scheduled_backups_of_a_compacting_cluster_share_a_timeline(world: World, etcd: Member) -> None:
    for value in "123":
        etcd.put("key", "-")
        revision = etcd.put("key", value)
        etcd.call(lambda client, revision=revision: client.kv.compact(revision, physical=True))
        assert "timeline-started" not in finding_ids(world.back_up())

    assert len(world.run("backup", "list").json["result"]["timelines"]) == 1
    assert world.keys("latest")[b"key"] == b"3"


def test_twins_in_one_target_get_their_own_backups(world: World, etcd: Member) -> None:
    etcd.stop()
    shutil.copytree(world.directory / "data", world.directory / "clone")
    etcd.start()
    with Member(data_dir=str(world.directory / "clone")) as clone:
        world.configure(prod=etcd.endpoint, test=clone.endpoint)
        clone.put("test", "1")
        for name in ("test", "prod"):
            assert "revision" in world.back_up("-C", name, "--once-per", "24h").json["result"]

    assert world.keys("-C", "prod", "latest") == {b"base": b"1"}
    assert world.keys("-C", "test", "latest") == {b"base": b"1", b"test": b"1"}


def test_a_name_adopts_the_backups_that_were_taken_by_endpoints(world: World, etcd: Member) -> None:
    world.configure()
    world.back_up("--endpoints", etcd.endpoint)
    world.configure(prod=etcd.endpoint)
    assert world.keys("latest") == {b"base": b"1"}

    world.back_up()
    etcd.put("base", "2")
    world.configure()
    world.back_up("--endpoints", etcd.endpoint)
    world.configure(prod=etcd.endpoint)
    assert world.keys("latest") == {b"base": b"2"}


def test_an_adopted_timeline_is_found_after_the_cluster_id_has_changed(world: World, etcd: Member) -> None:
    world.configure()
    world.back_up("--endpoints", etcd.endpoint)
    with archiving([etcd.endpoint], DirectoryTarget(str(world.target)), world.directory) as running:
        running.wait_for(events.Archiving)
        revision = etcd.put("archived", "1")
        wait_until(lambda: running.archiver.status().revision == revision, "the change is stored")
    assert len(list(world.target.glob("*/manifest.json"))) == 1

    (world.directory / "clusters.toml").write_text(f'[clusters.prod]\nendpoints = ["{etcd.endpoint}"]\nid = "1234"\n')

    assert world.keys("latest") == {b"base": b"1", b"archived": b"1"}


def test_an_unnamed_backup_with_another_cluster_id_is_named_in_the_refusal(world: World, etcd: Member) -> None:
    world.configure()
    name = world.back_up("--endpoints", etcd.endpoint).json["result"]["name"]
    (world.directory / "clusters.toml").write_text(f'[clusters.prod]\nendpoints = ["{etcd.endpoint}"]\nid = "1234"\n')

    refused = world.restore("latest")

    assert (refused.code, finding_ids(refused)) == (3, ["only-unnamed-backup"])
    assert name in refused.out
    assert world.keys(name) == {b"base": b"1"}


def test_a_time_after_a_full_backup_is_exact_only_while_the_cluster_is_unchanged(world: World, etcd: Member) -> None:
    revision = world.back_up().json["result"]["revision"]
    at = time_beyond_the_tolerance()
    result = world.restore("--at", at).json["result"]
    assert datetime.fromisoformat(result["requested"]["time"]).timestamp() == int(at[1:])
    assert (result["delivered"]["revision"], result["delivered"]["evidence"]) == (revision, "unchanged")

    etcd.put("/app/live", "1")
    refused = world.run("restore", "--at", at, "--prefix", "/app/", "--delete-new", "--yes")

    assert (refused.code, finding_ids(refused)) == (3, ["time-not-recorded"])
    assert world.run("get", "/app/live").code == 0


@pytest.mark.long
@pytest.mark.parametrize("missing", [("timelines",), ("changes/*/marks",), ("timelines", "changes")], ids=" ".join)
def test_a_partial_copy_is_refused_and_fails_verification(world: World, missing: tuple[str, ...]) -> None:
    world.unpack("98a4ed6d")
    for pattern in missing:
        shutil.rmtree(next(world.target.glob(pattern)))
    refused = world.restore("latest")

    assert (refused.code, finding_ids(refused)) == (3, ["target-incomplete"])
    assert world.run("backup", "verify").code == 1
    assert accept(refused).code == 0


def damage_part(world: World, backup: Answer) -> None:
    part = world.target / backup.json["result"]["name"] / "part-0001"
    part.write_bytes(part.read_bytes()[::-1])


def test_prune_does_not_replace_an_intact_backup_with_a_damaged_one(world: World, etcd: Member) -> None:
    oldest, intact = (world.back_up("--keep-within=1h").json["result"]["name"] for _ in range(2))
    damage_part(world, world.back_up())
    prune = ("backup", "prune", "--keep-within=1ms")

    first = world.run(*prune)

    assert (first.code, finding_ids(first), first.json["result"]["removed"]) == (1, ["expired-backups-kept"], [])
    assert world.run(*prune).json["result"]["removed"] == [oldest]
    assert world.keys(intact) == {b"base": b"1"}


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_backup_removes_those_before_a_data_loss_only_if_the_last_is_intact(world, etcd, is_damaged) -> None:
    older, last = world.back_up("--keep-within=1h").json["result"]["name"], world.back_up()
    if is_damaged:
        damage_part(world, last)
    with Member() as emptied:
        world.configure(prod=emptied.endpoint)
        taken = world.back_up("--keep-within=1ms")

    assert taken.json["result"]["removed"] == ([] if is_damaged else [older])
    assert ("expired-backups-kept" in finding_ids(taken)) == is_damaged


def test_prune_does_not_replace_segments_with_a_damaged_backup(world: World, etcd: Member) -> None:
    world.back_up("--keep-within=1h")
    with archiving([etcd.endpoint], DirectoryTarget(str(world.target)), world.directory) as running:
        running.wait_until_stored(etcd.put("archived", "1"))
    damage_part(world, world.back_up())
    time_beyond_the_tolerance()

    codes = [world.run("backup", "prune", "--keep-changes=1ms").code for _ in range(2)]

    assert set(world.keys("latest")) == {b"base", b"archived"}
    assert codes == [1, 0]


def test_an_archiver_does_not_replace_segments_with_a_damaged_backup(world: World, etcd: Member) -> None:
    world.back_up("--keep-within=1h")
    place = ([etcd.endpoint], DirectoryTarget(str(world.target)), world.directory)
    with archiving(*place) as running:
        running.wait_until_stored(etcd.put("archived", "1"))
    damage_part(world, world.back_up())
    time_beyond_the_tolerance()

    with archiving(*place, keep_s=0.001, timings=replace(QUICK, backup_check_s=0.1)) as running:
        running.wait_for(events.BackupNotDue, 3)

    assert set(world.keys("latest")) == {b"base", b"archived"}


def test_a_renamed_cluster_reads_its_timelines_but_does_not_prune_them(world: World, etcd: Member) -> None:
    world.back_up()
    world.back_up()
    world.configure(main=etcd.endpoint)

    assert world.keys("latest") == world.keys("--timeline", 1) == {b"base": b"1"}
    assert world.run("backup", "prune", "--keep-daily=1").json["result"]["removed"] == []


def test_an_archiver_survives_a_lifecycle_rule_that_leaves_only_its_marks(world: World, etcd: Member) -> None:
    timings = replace(QUICK, backup_check_s=0.1)
    with archiving([etcd.endpoint], DirectoryTarget(str(world.target)), world.directory, timings=timings) as running:
        running.wait_for(events.BackupFinished)
        running.wait_until_stored(etcd.put("old", "1"))
        running.target.delete([item.name for item in running.target.list() if "/marks/" not in item.name])
        running.wait_until_stored(etcd.put("new", "1"))

    assert set(world.keys("latest")) == {b"base", b"old", b"new"}


def test_a_compacted_revision_is_read_from_a_full_backup(world: World, etcd: Member) -> None:
    revision = etcd.put("key", "wanted")
    etcd.put("key", "later")
    world.back_up()
    last = etcd.put("key", "last")
    etcd.call(lambda client: client.kv.compact(last))

    assert world.run("rollback", "key", "--to", revision, "--yes").code == 0
    assert etcd.get("key") == b"wanted"


@pytest.mark.long
def test_a_stored_timeline_of_a_restore_resolves_to_the_restored_point(world: World) -> None:
    """This sample is of etcd 3.6 after: backup, restore, archived writes, restore, `restore --at 3`."""
    world.unpack("restored")

    assert world.keys("latest") == {b"/a": b"1", b"/l": b"1"}
    assert world.keys("--timeline", 2) == world.keys("--timeline", 3) == {b"/a": b"3", b"/k": b"1"}
    assert world.run("backup", "verify").code == 0
