"""Backups are created, verified, detected as corrupt, resumed, and isolated from each other."""

from __future__ import annotations

import json
import subprocess
import threading
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path

import pyrage
import pytest

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.coordination.claims import claim
from balsad.balsadm.backup.formats.packing import make_packer
from balsad.balsadm.backup.formats.timeline import ClusterIdentity
from balsad.balsadm.backup.full.run import Progress
from balsad.balsadm.backup.restore_points.outcomes import Request
from balsad.balsadm.backup.restore_points.resolver import resolve
from balsad.balsadm.backup.restore_points.retention import Keep
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.backup.verification.verify import fetch, run_restore_test
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.client import Client
from balsad.server.env.real import real_env
from balsad.server.offline.restore import RestoreOptions, snapshot_restore
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.datadir import DataDir
from balsad.testing import Cluster, Member
from tests.kit.balsadm.backup_kit import Clock, back_up, fill

URL = "http://127.0.0.1:2380"


@pytest.fixture(scope="module")
def etcd() -> Iterator[Member]:
    with Member() as member:
        fill(member)
        yield member


@pytest.fixture
def target(tmp_path: Path) -> DirectoryTarget:
    (tmp_path / "target").mkdir()
    return DirectoryTarget(str(tmp_path / "target"))


def test_a_backup_is_verified_and_restores(etcd: Member, target: DirectoryTarget, tmp_path: Path) -> None:
    outcome = back_up([etcd.endpoint], target, tmp_path / "spool", read_all=True)
    (backup,) = Archive(target).backups()

    assert (backup.state, outcome.failures) == ("proven", [])
    assert outcome.verdict is not None and outcome.live is not None
    assert (outcome.verdict.keys, outcome.verdict.contents) == (40, {"/registry/pods/": 40})
    assert outcome.verdict.equals(outcome.live)
    assert len(backup.manifest.parts) == outcome.sent > 5

    fetch(Archive(target), backup, [], str(tmp_path / "snapshot.db"))
    snapshot_restore(
        RestoreOptions(
            snapshot_path=str(tmp_path / "snapshot.db"),
            data_dir=str(tmp_path / "data"),
            initial_cluster=f"default={URL}",
            initial_advertise_peer_urls=URL,
        )
    )


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_a_snapshot_that_changes_in_the_spool_is_no_backup(
    etcd: Member, target: DirectoryTarget, tmp_path: Path, is_encrypted: bool
) -> None:
    snapshot = tmp_path / "spool" / "snapshot.db"

    class Damaging(Progress):
        def snapshot_taken(self, draft: object) -> None:
            snapshot.write_bytes(snapshot.read_bytes().replace(b"/registry/pods/", b"/registry/podz/"))

    recipients = [str(pyrage.x25519.Identity.generate().to_public())] if is_encrypted else []
    with pytest.raises(Problem, match="does-not-restore") as caught:
        back_up([etcd.endpoint], target, snapshot.parent, recipients=recipients, progress=Damaging())

    assert "sha256 checksum" in caught.value.facts["reason"]
    assert not snapshot.exists() and not Archive(target).backups()


def test_the_whole_file_is_hashed_although_the_backup_is_verified(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    back_up([etcd.endpoint], target, tmp_path / "spool", prove=False)
    archive = Archive(target)
    (backup,) = archive.backups()
    wrong = replace(backup.manifest, file=replace(backup.manifest.file, sha256="0"))

    with pytest.raises(Problem, match="backup-altered"):
        fetch(archive, replace(backup, manifest=wrong, verdicts=("proof-1.json",)), [], str(tmp_path / "db"))


def test_any_flipped_byte_or_missing_part_is_reported(etcd: Member, target: DirectoryTarget, tmp_path: Path) -> None:
    back_up([etcd.endpoint], target, tmp_path / "spool", prove=False)
    archive = Archive(target)
    (backup,) = archive.backups()
    for number in range(1, len(backup.manifest.parts) + 1):
        name = f"{backup.name}/part-{number:04}"
        path = Path(target.path, name)
        data = path.read_bytes()
        for offset in (0, len(data) // 2, len(data) - 1):
            path.write_bytes(data[:offset] + bytes((data[offset] ^ 1,)) + data[offset + 1 :])
            with pytest.raises(Problem) as altered:
                archive.read(backup, [], None)
            assert (altered.value.id, altered.value.facts["part"]) == ("part-altered", name)
        path.unlink()
        with pytest.raises(Problem) as missing:
            archive.read(backup, [], None)
        assert (missing.value.id, missing.value.facts["part"]) == ("part-missing", name)
        path.write_bytes(data)
    archive.read(backup, [], None)


@pytest.mark.slow
@pytest.mark.long
def test_a_flipped_bit_in_the_manifest_or_the_contents_is_found_too(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    back_up([etcd.endpoint], target, tmp_path / "spool")
    (backup,) = Archive(target).backups()
    manifest, contents = (Path(target.path, backup.name, name) for name in ("manifest.json", "contents"))
    data = manifest.read_bytes()
    # Every character once, each by a bit that may leave it valid JSON.
    for offset in range(len(data) - 1):
        manifest.write_bytes(data[:offset] + bytes((data[offset] ^ 1,)) + data[offset + 1 :])
        archive = Archive(target)
        assert archive.backups() == []
        assert archive.damaged == [backup.name] or archive.notes, data[offset - 10 : offset + 1]
    manifest.write_bytes(data)
    Archive(target).check_contents(backup)
    contents.write_bytes(contents.read_bytes()[:-1] + b"\0")
    with pytest.raises(Problem, match="part-altered"):
        Archive(target).check_contents(backup)


def test_an_encrypted_backup_needs_its_key(etcd: Member, target: DirectoryTarget, tmp_path: Path) -> None:
    identity, other = pyrage.x25519.Identity.generate(), pyrage.x25519.Identity.generate()
    recipient = str(identity.to_public())
    outcome = back_up([etcd.endpoint], target, tmp_path / "spool", recipients=[recipient])
    archive = Archive(target)
    (backup,) = archive.backups()

    assert (backup.state, backup.manifest.proof) == ("proven", "before packing")
    assert b"registry" not in b"".join(Path(target.path, item.name).read_bytes() for item in target.list())
    archive.read(backup, [], None)  # without the key it can still be told that nothing changed
    with pytest.raises(Problem, match="no-identity"):
        fetch(archive, backup, [], str(tmp_path / "db"))
    with pytest.raises(Problem, match="part-unreadable") as caught:
        fetch(archive, backup, [other], str(tmp_path / "db"))
    assert (caught.value.code, caught.value.facts["recipients"]) == (USAGE, recipient)
    assert not (tmp_path / "db").exists()
    verdict, failures = run_restore_test(
        archive, backup, [identity], str(tmp_path), expect={}, read_all=False, now=Clock()() + timedelta(hours=1)
    )
    assert (verdict, failures) == (outcome.verdict, [])


class BreaksOff(DirectoryTarget):
    """A target whose connection breaks once, when a file whose name has `at` is written, or was just written."""

    def __init__(self, path: str, at: str, *, is_written: bool) -> None:
        super().__init__(path)
        self.at, self.is_written = at, is_written

    def put_new(self, name: str, data: bytes) -> bool:
        if self.at and self.at in name:
            self.at = ""
            if self.is_written:
                super().put_new(name, data)
            raise Problem("target", url=self.url, reason="connection reset by peer")
        return super().put_new(name, data)


@pytest.mark.long
@pytest.mark.parametrize("at", ["/contents", "/proof-", "/manifest"])
@pytest.mark.parametrize("is_written", [False, True])
def test_the_run_after_an_interrupted_one_produces_a_verified_backup(
    at: str, is_written: bool, etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    recipients = [str(pyrage.x25519.Identity.generate().to_public())]  # the same bytes are never encrypted alike
    breaks, options = BreaksOff(target.path, at, is_written=is_written), {"packer": make_packer(recipients)}
    with pytest.raises(Problem, match="connection reset"):
        back_up([etcd.endpoint], breaks, tmp_path / "spool", recipients=recipients, **options)

    back_up([etcd.endpoint], breaks, tmp_path / "spool", recipients=recipients, once_per_s=3600, **options)

    (backup,) = Archive(target).backups()
    assert backup.state == "proven"
    Archive(target).check_contents(backup)
    Archive(target).read(backup, [], None)
    assert not (tmp_path / "spool" / "snapshot.db").exists()


def test_a_compaction_during_a_backup_does_not_fail_its_later_restore_test(
    target: DirectoryTarget, tmp_path: Path
) -> None:
    """Kubernetes compacts every five minutes: hashes are those of a copy that is compacted as far."""
    with Member() as etcd:
        fill(etcd, 1)
        last = [etcd.put("key", str(number)) for number in range(20)][-1]

        class Compacting(Progress):
            def snapshot_taken(self, draft: object) -> None:
                etcd.call(lambda client: client.kv.compact(last - 5, physical=True))

        outcome = back_up([etcd.endpoint], target, tmp_path / "spool", progress=Compacting())
    (backup,) = Archive(target).backups()
    assert outcome.verdict is not None and outcome.verdict.compacted == last - 5

    later = Clock()() + timedelta(hours=1)
    _, failures = run_restore_test(Archive(target), backup, [], str(tmp_path), expect={}, read_all=False, now=later)

    assert failures == []


def test_a_backup_of_a_cluster_with_users_is_verified(target: DirectoryTarget, tmp_path: Path) -> None:
    async def turn_on(client: Client) -> None:
        await client.auth.user_add("root", "pw")
        await client.auth.role_add("root")
        await client.auth.user_grant_role("root", "root")
        await client.auth.enable()

    with Member("--bcrypt-cost=4") as etcd:
        fill(etcd, 1)
        etcd.call(turn_on)
        outcome = back_up([etcd.endpoint], target, tmp_path / "spool", user="root", password="pw")

    assert (outcome.failures, Archive(target).backups()[0].state) == ([], "proven")


def test_verification_fails_with_fewer_keys_than_expected(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    outcome = back_up([etcd.endpoint], target, tmp_path / "spool", expect={"/registry/pods/": 41, "/registry/": 40})

    assert outcome.failures == [("keys-missing", {"prefix": "/registry/pods/", "count": 40, "wanted": 41})]
    assert Archive(target).backups()[0].state == "failed"


def test_two_runners_at_once_make_one_backup(etcd: Member, target: DirectoryTarget, tmp_path: Path) -> None:
    both = threading.Barrier(2)
    results = []

    def work(name: str) -> None:
        both.wait()
        results.append(back_up([etcd.endpoint], target, tmp_path / name, prove=False, once_per_s=3600))

    runners = [threading.Thread(target=work, args=(name,)) for name in ("one", "two")]
    for runner in runners:
        runner.start()
    for runner in runners:
        runner.join()

    assert len(Archive(target).backups()) == 1
    assert sorted(result.manifest is None for result in results) == [False, True]


def test_scheduled_runs_make_one_backup_per_period_and_manual_runs_are_unlimited(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    clock = Clock()

    def run(**changes: int) -> str | None:
        outcome = back_up([etcd.endpoint], target, tmp_path / "spool", clock, prove=False, **changes)
        return None if outcome.manifest is None else outcome.manifest.name

    assert run(once_per_s=3600) == "20261218T150004Z"
    assert run(once_per_s=3600) is None
    assert run() == "20261218T150004Z-2"
    clock.forward(hours=1)
    assert run(once_per_s=3600) == "20261218T160004Z"


def test_newest_backup_is_chosen_by_revision_not_by_clock(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    clock = Clock()
    clock.forward(hours=3)
    ahead = back_up([etcd.endpoint], target, tmp_path / "ahead", clock, keep=Keep(hourly=1))
    clock.forward(hours=-3)
    etcd.put("later", "1")
    outcome = back_up([etcd.endpoint], target, tmp_path / "spool", clock, keep=Keep(hourly=1))

    assert ahead.manifest is not None and outcome.manifest is not None
    history = load_catalog(Archive(target)).select(ClusterIdentity("prod"))
    assert resolve(history, Request()).chain.base.name == outcome.manifest.name < ahead.manifest.name


def test_a_dead_runner_with_a_fast_clock_does_not_block_other_runners(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    clock = Clock()
    clock.forward(hours=3)
    claim(target, "1ffab5c9fbd3e060", "dead", clock, 3600)
    clock.forward(hours=-3)
    outcome = back_up([etcd.endpoint], target, tmp_path / "spool", clock, prove=False, once_per_s=3600)

    assert outcome.manifest is not None


def test_a_fast_clock_does_not_suppress_later_scheduled_backups(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    clock = Clock()

    def run(name: str) -> bool:
        etcd.put("later", name)
        outcome = back_up([etcd.endpoint], target, tmp_path / name, clock, prove=False, once_per_s=3600)
        return outcome.manifest is not None

    clock.forward(hours=1)
    assert run("ahead")
    clock.forward(hours=-1)
    assert run("right")
    clock.forward(hours=1)
    assert run("right")
    assert not run("third")


def test_a_daily_timer_makes_a_backup_in_the_night_when_the_clocks_change(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    """In London: midnight is 0:00 UTC in winter, 23:00 UTC the day before in summer."""
    clock = Clock()
    for at in ("2026-03-28T00:00", "2026-03-29T00:00", "2026-03-29T23:00", "2026-03-30T23:00"):
        clock.now = datetime.fromisoformat(f"{at}Z")
        outcome = back_up([etcd.endpoint], target, tmp_path / "spool", clock, prove=False, once_per_s=86400)
        assert outcome.manifest is not None, at
        clock.forward(seconds=9)
        other = back_up([etcd.endpoint], target, tmp_path / "other", clock, prove=False, once_per_s=86400)
        assert other.made_by is not None and other.made_by.is_done, at


def test_expired_backups_are_pruned_and_leftovers_a_day_later(
    etcd: Member, target: DirectoryTarget, tmp_path: Path
) -> None:
    clock = Clock()
    target.put_new("20261217T100000Z/part-0001", b"of a run that was killed")
    target.put_new("20261218T140000Z/part-0001", b"of a run that may go on")
    others = ["notes.txt", "20261101T000000Z/snapshot.db"]
    for _ in range(3):
        outcome = back_up([etcd.endpoint], target, tmp_path / "spool", clock, prove=False, keep=Keep(hourly=2))
        assert outcome.manifest is not None
        target.put_new(f"{outcome.manifest.name}/changes-20261218T190000Z.json", b"of the follower's proof")
        others.append(f"{outcome.manifest.name}/a note")
        for name in others:
            target.put_new(name, b"of somebody else")
        clock.forward(hours=1)

    assert outcome.removed == ["20261218T150004Z"]
    files = {item.name for item in target.list() if not item.name.startswith("claims/")}
    assert files >= set(others)
    directories = {name.partition("/")[0] for name in files - set(others)}
    assert directories - {"timelines"} == {"20261218T140000Z", "20261218T160004Z", "20261218T170004Z"}


def test_a_backup_is_read_with_age_and_zstd_alone(etcd: Member, target: DirectoryTarget, tmp_path: Path) -> None:
    back_up([etcd.endpoint], target, tmp_path / "spool", prove=False)
    (backup,) = Archive(target).backups()
    fetch(Archive(target), backup, [], str(tmp_path / "ours"))
    done = subprocess.run(
        f"cat {target.path}/{backup.name}/part-* | zstd -d > {tmp_path}/theirs", shell=True, capture_output=True
    )
    if done.returncode == 127 or b"not found" in done.stderr:
        pytest.skip("zstd is not installed")

    assert (tmp_path / "theirs").read_bytes() == (tmp_path / "ours").read_bytes()


@pytest.mark.long
def test_a_partitioned_member_is_reported_as_behind(target: DirectoryTarget, tmp_path: Path) -> None:
    with Cluster(3) as cluster:
        alone = cluster[0]
        cluster.cut_off(alone)
        others = [member for member in cluster if member is not alone]
        cluster.leader(among=others).put("late", "1")
        outcome = back_up(cluster.endpoints, target, tmp_path / "spool", member=alone.name)
        chosen = back_up(cluster.endpoints, target, tmp_path / "spool")

    assert ("member-behind", {"member": alone.name, "behind": 1}) in outcome.failures
    assert chosen.failures == []
    assert chosen.manifest is not None and chosen.manifest.member.name != alone.name


def test_a_member_that_lacks_a_key_is_reported(target: DirectoryTarget, tmp_path: Path) -> None:
    with Cluster(3) as cluster:
        fill(cluster[0], 3, 10)
        odd = next(member for member in cluster if member is not cluster.leader())
        assert odd.get("/registry/pods/0002")  # A linearizable read waits until the follower has applied the writes.
        odd.stop()
        backend = Backend.open(real_env().disk, DataDir(odd.data_dir).db)
        row = backend.scan(schema.KEY, b"", None)[0][0]
        backend.delete(schema.KEY, row)
        backend.close()
        odd.start()
        outcome = back_up(cluster.endpoints, target, tmp_path / "spool", member=odd.name)

    (failure,) = outcome.failures
    assert failure[0] == "hash-differs"
    assert failure[1]["member"] == odd.name != failure[1]["other"]
    assert Archive(target).backups()[0].state == "failed"


def test_a_foreign_manifest_is_skipped_with_a_note(target: DirectoryTarget) -> None:
    target.put_new("20261218T150000Z/manifest.json", json.dumps({"format": 99}).encode())
    target.put_new("20261218T160000Z/manifest.json", b"\xff")
    archive = Archive(target)

    assert archive.backups() == []
    assert (len(archive.notes), archive.damaged) == (1, ["20261218T160000Z"])


def test_a_manifest_beyond_the_limits_counts_as_damaged(target: DirectoryTarget) -> None:
    target.put_new("20261218T150000Z/manifest.json", b"[" * 5000)
    target.put_new("20261218T160000Z/manifest.json", json.dumps({"format": 99}).encode() + b" " * (16 << 20))
    archive = Archive(target)

    assert archive.backups() == []
    assert sorted(archive.damaged) == ["20261218T150000Z", "20261218T160000Z"]


def test_clusters_that_share_a_target_are_isolated(etcd: Member, target: DirectoryTarget, tmp_path: Path) -> None:
    names = {}
    for cluster, number in (("prod", "1"), ("stage", "2"), ("", "3")):
        outcome = back_up(
            [etcd.endpoint], target, tmp_path / number, prove=False, once_per_s=3600, keep=Keep(hourly=1),
            cluster=cluster, cluster_id=number,
        )  # fmt: skip
        assert outcome.manifest is not None and outcome.removed == []
        names[cluster or number] = outcome.manifest.name
    catalog = load_catalog(Archive(target))

    assert sorted(names.values()) == ["20261218T150004Z", "20261218T150004Z-2", "20261218T150004Z-3"]
    assert {history.name: history.backups[0].name for history in catalog.clusters()} == names
    with pytest.raises(Problem) as caught:
        catalog.select(ClusterIdentity())
    assert (caught.value.id, caught.value.facts["known"]) == ("several-clusters", "3, prod, stage")


def test_the_contents_count_each_key_once_if_their_depths_differ(target: DirectoryTarget, tmp_path: Path) -> None:
    with Member() as member:
        for key in ("/a/b/c", "/a/x", "top"):
            member.put(key, "v")
        outcome = back_up([member.endpoint], target, tmp_path / "spool")

    assert outcome.verdict.contents == {"/a/b/": 1, "/a/": 1, "": 1}
