"""Commands and archivers with a target that lags, hangs, loses its mount or has a damaged file."""

from __future__ import annotations

import os
import shlex
import shutil
import threading
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from balsad.balsadm.backup.catalog.queued import QUEUED
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.configuration.target_setup import changes_directory
from balsad.balsadm.backup.formats.damage import DamageRecords
from balsad.balsadm.backup.protection.health import best_health
from balsad.balsadm.backup.protection.sheet import recovery_sheet
from balsad.balsadm.backup.targets import directory, open_target
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.guard.claims import Claim, ClaimStore
from balsad.testing import Member
from tests.kit.balsadm.backup_places import PLACES
from tests.kit.balsadm.balsadm_kit import Answer, balsadm
from tests.kit.balsadm.following import QUICK, archiving, keys_of
from tests.kit.balsadm.guard_process import guard_context

pytestmark = pytest.mark.slow


class Site:
    """One member, with two directories as its targets."""

    def __init__(self, path: Path, etcd: Member) -> None:
        self.path, self.etcd = path, etcd
        self.first, self.second = path / "first", path / "second"
        (path / "clusters.toml").write_text(
            f'[clusters.prod]\nendpoints = ["{etcd.endpoint}"]\n'
            f'[clusters.prod.backup]\ntarget = "{self.first}"\ncopy.target = "{self.second}"\n'
        )

    def back_up(self, target: Path) -> Path:
        result = run("backup", "run", "--no-restore-test", "--target", target)
        assert result.code == 0, result
        return target / result.json["result"]["name"]

    def archiving(self, target: Path):
        timings = replace(QUICK, damage_poll_s=QUICK.election_poll_s)
        state = self.path / f"archiver-{target.name}"
        return archiving([self.etcd.endpoint], DirectoryTarget(str(target)), state, timings=timings)

    def archive(self, value: str, *targets: Path) -> int:
        revision = self.etcd.put("key", value)
        for target in targets:
            with self.archiving(target) as running:
                running.wait_until_stored(revision)
        return revision

    def restore(self, *args: object) -> Answer:
        (self.path / "restored.db").unlink(missing_ok=True)
        return run("restore", *args, "--to-file", self.path / "restored.db")

    def restored(self, *args: object) -> tuple[bytes, Path]:
        """The key's value, and the target that supplied it."""
        result = self.restore(*args)
        assert result.code == 0, result
        return keys_of(self.path / "restored.db")[b"key"], Path(result.json["result"]["delivered"]["target"])


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    with Member() as etcd:
        site = Site(tmp_path, etcd)
        etcd.put("key", "base")
        site.back_up(site.first)
        site.back_up(site.second)
        yield site


def run(*args: object) -> Answer:
    return balsadm("-w", "json", *args)


def finding_ids(result: Answer) -> list[str]:
    return [finding["id"] for finding in result.json["findings"]]


def flip(target: Path, pattern: str) -> Path:
    """Flip a bit of the oldest matching file. A second call repairs it."""
    path = min(target.glob(pattern))
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)
    return path


SEGMENT, PART, MANIFEST, RECORD = "changes/*/0*", "2*/part-0001", "2*/manifest.json", "timelines/*.json"

# ---- the choice of a target


def test_two_intact_targets_cost_one_download(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    site.archive("both", site.first, site.second)
    read, get = set(), DirectoryTarget.get
    monkeypatch.setattr(
        DirectoryTarget, "get", lambda self, name, *limit: read.add(Path(self.path, name)) or get(self, name, *limit)
    )

    assert site.restored("latest") == (b"both", site.first)
    assert read >= {*site.first.glob(PART), *site.first.glob(SEGMENT)}
    assert read.isdisjoint({*site.second.glob(PART), *site.second.glob(SEGMENT)})


@pytest.mark.long
def test_every_reader_finds_what_only_the_second_target_has(site: Site) -> None:
    revision = site.archive("newer", site.second)
    last = site.etcd.put("key", "live")
    site.etcd.call(lambda client: client.kv.compact(last))

    assert site.restored("latest") == site.restored("latest", "--timeline=1") == (b"newer", site.second)
    assert site.restored("latest", "--target", site.first) == (b"base", site.first)
    assert "newer" in balsadm("get", "key", "--at", revision).out
    assert "newer" in balsadm("get", "key", "--at", "backup:latest").out
    assert "newer" in balsadm("history", "key").out
    name = site.back_up(site.second).name
    assert site.restored(name) == (b"live", site.second)
    assert run("backup", "verify", name).code == run("backup", "show", name).code == 0


@pytest.mark.long
def test_history_combines_the_targets_and_names_the_revisions_that_it_lacks(site: Site) -> None:
    site.etcd.put("dir/a", "")
    site.archive("early", site.first, site.second)
    early_segments = list(site.second.glob(SEGMENT))
    site.etcd.call(lambda client: client.delete("dir/a"))
    late = site.archive("late", site.second)
    last = site.etcd.put("key", "live")
    site.etcd.call(lambda client: client.kv.compact(last))
    for path in early_segments:
        path.unlink()

    assert [item["version"] for item in run("history", "key").json["result"]["versions"]] == [4, 3, 2, 1]
    assert [item["first_revision"] for item in run("history", "dir/").json["result"]["deletions"]] == [late - 1]
    shutil.rmtree(site.second)
    for name, missing_until in {"key": late, "dir/": last}.items():
        notes = balsadm("history", name).error
        assert str(site.second) in notes and f"{late - 1} to {missing_until}" in notes


def test_the_health_report_and_the_recovery_sheet_lead_to_the_newer_target(site: Site) -> None:
    revision, context = site.archive("newer", site.second), guard_context()
    with closing(context.session):
        assert best_health(context.backups, 0).latest_revision == revision
        sheet = recovery_sheet(context.text, context.session.connection.cluster, [Membership()])
    sheet.apply()
    commands = [line for line in Path(sheet.path).read_text().splitlines() if line.startswith("    balsadm backup")]
    listings = [run(*shlex.split(command)[1:]).json["result"] for command in commands]

    assert [listing["timelines"][0]["reached"] for listing in listings] == [revision - 1, revision]


@pytest.mark.parametrize("pattern", [SEGMENT, PART, MANIFEST])
def test_the_second_target_replaces_a_damaged_first(site: Site, pattern: str) -> None:
    site.archive("both", site.first, site.second)
    flip(site.first, pattern)

    assert site.restored("latest") == (b"both", site.second)


def test_an_older_target_is_only_offered_for_a_damaged_newer_one(site: Site) -> None:
    site.archive("both", site.first, site.second)
    site.archive("newer", site.first)
    flip(site.first, SEGMENT)
    refused = site.restore("latest")
    facts = refused.json["findings"][0]["facts"]

    assert (refused.code, facts["count"]) == (REFUSED, 1)
    assert balsadm(*shlex.split(facts["command"])[1:]).code == 0
    assert keys_of(site.path / "restored.db")[b"key"] == b"both"


def test_a_hung_mount_does_not_prevent_the_restore(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    is_back, statvfs, response_s = threading.Event(), os.statvfs, directory.RESPONSE_S
    monkeypatch.setattr(os, "statvfs", lambda path: is_back.wait() if path == str(site.first) else statvfs(path))
    try:
        monkeypatch.setattr(directory, "RESPONSE_S", 0)
        with pytest.raises(Problem):
            DirectoryTarget(str(site.first), patient=False).list()
        monkeypatch.setattr(directory, "RESPONSE_S", response_s)
        result = site.restore("latest")
    finally:
        is_back.set()

    assert (result.code, finding_ids(result)) == (REFUSED, ["target-unread"])


def test_only_the_operator_declares_a_target_lost(site: Site) -> None:
    site.archive("newer", site.first)
    site.first.rename(site.path / "unmounted")

    refused = site.restore("latest")

    assert (refused.code, finding_ids(refused)) == (REFUSED, ["target-unread"])
    assert balsadm(*shlex.split(refused.json["findings"][0]["facts"]["command"])[1:]).code == 0
    assert keys_of(site.path / "restored.db")[b"key"] == b"base"
    assert balsadm("get", "key", "--at", "backup:latest").out == "base\n"


def test_a_restore_reads_the_changes_that_are_queued_on_this_machine(site: Site) -> None:
    site.archive("stored", site.first)
    before = set(site.first.glob("changes/**/*"))
    site.archive("queued", site.first)
    (timeline,) = (path.name for path in site.first.glob("timelines/*") if path.is_dir())
    context = guard_context()
    outbox = Path(changes_directory(context.backups, context.backups.archive()), timeline)
    context.session.close()
    outbox.mkdir(parents=True, exist_ok=True)
    for path in set(site.first.glob(SEGMENT)) - before:
        path.rename(outbox / f"{path.name}{QUEUED}")
    for path in set(site.first.glob("changes/*/marks/*")) - before:
        path.unlink()

    assert site.restored("latest") == (b"queued", site.first)


# ---- known damage


@pytest.mark.long
@pytest.mark.parametrize("pattern", [SEGMENT, PART])
def test_damage_that_a_restore_met_is_reported_until_it_is_repaired(site: Site, pattern: str) -> None:
    revision = site.archive("newer", site.first)
    flip(site.first, pattern)

    assert site.restore("latest").code == REFUSED
    listing = run("backup", "list")
    assert "backup-damaged" in finding_ids(listing)
    assert all(span["last"] < revision for span in listing.json["result"]["timelines"][0]["ranges"])
    assert run("status").code == 1
    flip(site.first, pattern)
    assert site.restored("latest") == (b"newer", site.first)
    assert run("status").code == 0


@pytest.mark.long
@pytest.mark.parametrize("patterns", [[SEGMENT], [PART], [MANIFEST], [MANIFEST, RECORD]], ids=" ".join)
def test_a_running_archiver_replaces_what_verify_found_damaged(site: Site, patterns: list[str]) -> None:
    with site.archiving(site.first) as running:
        running.wait_until_stored(site.etcd.put("key", "newer"))
        running.wait_for(events.BackupNotDue)
        for pattern in patterns:
            flip(site.first, pattern)
        run("backup", "verify")
        running.wait_for(events.BackupStarted)
        running.wait_until_stored(site.etcd.put("key", "newest"))

    assert site.restored("latest") == (b"newest", site.first)


def test_verify_fails_if_the_newest_manifest_is_damaged(site: Site) -> None:
    site.archive("newer", site.first)
    flip(site.back_up(site.first), "manifest.json")
    result = run("backup", "verify")

    assert (result.code, finding_ids(result)) == (1, ["manifest-altered"])


@pytest.mark.long
def test_verify_all_reads_each_kind_of_file_in_both_targets(site: Site) -> None:
    site.archive("both", site.first, site.second)
    revision = site.archive("newer", site.second)
    site.back_up(site.second)

    for pattern in (SEGMENT, PART, MANIFEST, RECORD, "changes/*/marks/*", "policy/*/*"):
        file = flip(site.second, pattern).relative_to(site.second)
        result = run("backup", "verify", "--all")
        assert result.code == 1 and str(file) in result.out, result
        assert result.json["result"]["copy"]["timelines"][0]["ranges"][-1]["last"] == revision
        flip(site.second, pattern)
    assert run("backup", "verify", "--all").code == 0
    assert not list(site.second.glob("damage/*"))


@pytest.mark.long
@pytest.mark.parametrize("pattern", [SEGMENT, PART])
def test_retention_keeps_the_backup_that_follows_unknown_damage(site: Site, pattern: str) -> None:
    site.archive("early", site.first)
    site.archive("later", site.first)
    site.back_up(site.first)
    wanted = site.archive("wanted", site.first)
    last = site.archive("last", site.first)
    site.etcd.call(lambda client: client.kv.compact(last, physical=True))
    site.back_up(site.first)
    flip(site.first, pattern)

    assert [run("backup", "prune", "--keep-daily=1").code for _ in range(2)] == [1, 0]
    assert site.restored("--at", wanted) == (b"wanted", site.first)


@pytest.mark.long
def test_deleting_damaged_files_ends_their_findings_but_another_loss_is_reported(site: Site) -> None:
    for value in ("first", "second", "third"):
        site.archive(value, site.first)
    second = site.back_up(site.first)
    *_, intact, last = sorted(site.first.glob(SEGMENT))
    damaged = [flip(site.first, PART), flip(second, "manifest.json"), flip(last.parent, last.name)]
    failed = run("backup", "verify", "--all")
    assert (failed.code, finding_ids(failed)[-1]) == (1, "backup-damaged")
    for path in damaged:
        path.unlink()
    site.back_up(site.first)
    assert run("backup", "prune").code == 0

    for command in (("backup", "verify", "--all"), ("backup", "verify"), ("doctor", "backup-damaged")):
        assert finding_ids(run(*command)) == []
    intact.unlink()
    assert finding_ids(run("backup", "verify", "--all")) == ["changes-gap"]


@pytest.mark.long
def test_a_notice_does_not_fail_doctor(site: Site) -> None:
    config = site.path / "clusters.toml"
    with Member() as replacement:
        config.write_text(config.read_text().replace(site.etcd.endpoint, replacement.endpoint))
        site.back_up(site.first)
        result = run("doctor", "timeline-started")

    assert (result.code, finding_ids(result)) == (0, ["timeline-started"])


@pytest.mark.long
@pytest.mark.parametrize("kind", PLACES)
def test_each_kind_of_target_stores_a_record_of_damage(kind: str, tmp_path: Path) -> None:
    with PLACES[kind](tmp_path) as (url, settings):
        target = open_target(url, settings, {})
        DamageRecords(target).add("a/b")
        assert [item.name for item in target.list("damage/")] == ["damage/a=b"]


# ---- a lost mount


def test_nothing_is_written_to_a_bare_mount_point(site: Site) -> None:
    assert run("backup", "check").code == 0
    context = guard_context()
    claims = ClaimStore(context.backups.target(), "1", "guard", 60)
    shutil.rmtree(site.first)
    (site.first / "guard").mkdir(parents=True)  # as an earlier release leaves it

    with pytest.raises(Problem, match="target-empty"):
        claims.publish([Claim("log", "id", "", "error")], 0)
    context.session.close()
    assert finding_ids(run("backup", "run", "--target", site.first)) == ["target-empty"]
    assert run("status").code == 1
    assert finding_ids(site.restore("latest")) == ["target-unread"]
    assert list(site.first.rglob("*")) == [site.first / "guard"]
