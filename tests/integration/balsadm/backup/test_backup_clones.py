"""A clone under the same name and target never takes the place of the cluster that serves on."""

from __future__ import annotations

import json
import os
import shutil
import time
from contextlib import ExitStack
from dataclasses import replace

import pytest

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.restores import RestoreOrigin, record_restore
from balsad.balsadm.backup.catalog.segment_store import Candidate
from balsad.balsadm.backup.catalog.store import load_catalog, open_for_writing
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.coordination import live_history
from balsad.balsadm.backup.coordination.clones import outlived_timelines
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, addresses_of
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.base.problem import CloneRefused
from balsad.balsadm.cluster.served_record import record_served
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.following import QUICK, Archiving, keys_of
from tests.kit.processes.servers import balsad, fetch, start

pytestmark = pytest.mark.long
TIMINGS = replace(QUICK, pulse_s=1.0, takeover_s=0.3)


class Scene(ExitStack):
    def __init__(self, directory):
        super().__init__()
        self.directory = directory
        (directory / "target").mkdir()
        self.target = DirectoryTarget(str(directory / "target"))

    def guard(self, url, name):
        return Archiving([url], self.target, self.directory / name, timings=TIMINGS)

    def running(self, url, name):
        guard = self.guard(url, name)
        guard.archiver.start()
        self.callback(guard.archiver.stop)
        return guard

    def rebuild(self, old_url, new, replaced_id="", *, is_member=True):
        """What a rebuild records on a host whose cluster file still has the original's endpoint."""
        cluster = ClusterIdentity("prod", new, addresses_of([old_url]))
        origin = RestoreOrigin(is_member=is_member)
        record_restore(Archive(self.target), cluster, origin, 1, int(time.time() * 1000), replaced_id)

    def labels(self):
        (history,) = load_catalog(Archive(self.target)).clusters()
        return [stored.label for stored in history.timelines]


@pytest.fixture
def scene(tmp_path):
    with Scene(tmp_path) as scene:
        yield scene


def id_of(member):
    listed = json.loads(fetch(f"{member.url}/v3/cluster/member/list", "POST", b"{}")[1])
    return f"{int(listed['header']['cluster_id']):x}"


def wait_for_refusal(guard):
    guard.wait(lambda: any(isinstance(e.problem, CloneRefused) for e in guard.events_of(events.Interrupted)), "refusal")


def test_a_rebuilt_clone_is_refused_even_while_the_original_is_not_archived(scene):
    prod, clone = scene.enter_context(Member()), scene.enter_context(Member())
    original = scene.running(prod.url, "original")
    original.wait_for(events.BackupFinished)

    shutil.copytree(scene.directory / "original", scene.directory / "copy")
    scene.rebuild(prod.url, id_of(clone))
    copy = scene.running(clone.url, "copy")
    original.wait_for(events.CloneFound)
    wait_for_refusal(copy)
    original.wait_until_stored(prod.put("later", "1"))
    copy.archiver.stop()
    original.archiver.stop()

    wait_for_refusal(scene.running(clone.url, "copy"))
    with pytest.raises(CloneRefused):
        copy.take_backup()
    scene.rebuild(prod.url, "abc", replaced_id=id_of(clone))
    assert (scene.labels(), original.events_of(events.TimelineStarted)[1:]) == (["1"], [])


def test_a_full_backup_takes_the_timeline_back_without_a_guard(scene):
    prod = scene.enter_context(Member())
    job = scene.guard(prod.url, "job")
    job.take_backup()
    scene.rebuild(prod.url, "abc")
    assert scene.labels() == ["1", "2"]

    assert job.take_backup().manifest.timeline.label == "1"
    assert scene.labels() == ["1"]


@pytest.mark.parametrize("has_id", [True, False])
def test_latest_is_the_originals_before_that_takes_its_timeline_back(scene, tmp_path, monkeypatch, has_id):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    prod, clone = scene.enter_context(Member()), scene.enter_context(Member())
    prod.put("of-original", "1")
    clone.put("of-clone", "1")
    scene.guard(prod.url, "job").take_backup()
    scene.rebuild(prod.url, id_of(clone))
    scene.guard(clone.url, "copy").take_backup()
    cluster = f'[clusters.prod]\nendpoints = ["{prod.url}"]\nbackup.target = "{scene.target.url}"\n'
    (tmp_path / "clusters.toml").write_text(cluster + f'id = "{id_of(prod)}"\n' * has_id)
    status = balsadm("-C", "prod", "status", "-w", "json").json
    assert [finding["id"] for finding in status["findings"] if finding["severity"] == "error"] == []

    def restored(name, *flags):
        assert balsadm("-C", "prod", "restore", "latest", "--to-file", tmp_path / name, *flags).code == 0
        return {key for key in (b"of-original", b"of-clone") if key in (tmp_path / name).read_bytes()}

    assert restored("latest.db") == {b"of-original"}
    assert restored("named.db", "--timeline", "2") == {b"of-clone"}


@pytest.mark.parametrize(
    ("is_written", "is_member"), [(False, True), (True, True), (True, False)], ids=["idle", "written", "restored"]
)
def test_a_cluster_that_was_down_and_accepts_writes_takes_its_timeline_back_only_from_a_copy_of_a_member(
    scene, tmp_path, is_written, is_member
):
    successor = scene.enter_context(Member())
    with start(balsad(), tmp_path / "data") as prod:
        scene.guard(prod.client_url, "old").take_backup()
    scene.rebuild(prod.client_url, id_of(successor), is_member=is_member)
    scene.running(successor.url, "new").wait_for(events.BackupFinished)

    returned = scene.enter_context(start(balsad(), tmp_path / "data", like=prod))
    if is_written:
        returned.etcdctl("put", "served", "1")
    old = scene.running(returned.client_url, "old")

    if is_written and is_member:
        old.wait_for(events.CloneFound)
    else:
        assert old.wait_for(events.Interrupted).problem.id == "history-in-use"
    assert scene.labels() == (["1"] if is_written and is_member else ["1", "2"])


@pytest.mark.parametrize("copied", ["active", "standby", None])
def test_a_copy_with_the_same_cluster_id_does_not_take_over(scene, tmp_path, copied):
    flags = ("--initial-advertise-peer-urls=http://127.0.0.1:1", "--initial-cluster=default=http://127.0.0.1:1")
    prod, clone = (scene.enter_context(start(balsad(), tmp_path / name, *flags)) for name in ("prod", "clone"))
    active = scene.running(prod.client_url, "active")
    active.wait_for(events.BackupFinished)
    scene.running(prod.client_url, "standby").wait_for(events.Standby)
    if copied:
        shutil.copytree(tmp_path / copied, tmp_path / "copy")
    clone.etcdctl("put", "of-clone", "1")

    wait_for_refusal(scene.running(clone.client_url, "copy"))

    assert (scene.labels(), active.events_of(events.Replaced), active.resolve().revision) == (["1"], [], 1)


def test_a_full_backup_of_a_copy_does_not_extend_the_timeline_of_an_idle_original(scene, tmp_path, monkeypatch):
    with start(balsad(), tmp_path / "data") as prod:
        prod.etcdctl("put", "of-original", "1")
    shutil.copytree(tmp_path / "data", tmp_path / "copied")
    prod = scene.enter_context(start(balsad(), tmp_path / "data", like=prod))
    active = scene.running(prod.client_url, "active")
    active.wait_for(events.BackupFinished)
    with start(balsad(), tmp_path / "copied") as clone:
        clone.etcdctl("put", "of-clone", "1")
    clone = scene.enter_context(start(balsad(), tmp_path / "copied", like=clone))
    monkeypatch.setattr(live_history, "machine_token", lambda: "another")

    with pytest.raises(CloneRefused):
        scene.guard(clone.client_url, "job").take_backup()

    assert keys_of(active.restore(tmp_path)) == {b"of-original": b"1"}


def test_a_full_backup_does_not_need_an_archiver_that_has_died_with_the_leader(scene, tmp_path):
    with start(balsad(), tmp_path / "data") as prod:
        job = scene.guard(prod.client_url, "job")
        job.take_backup()
    open_for_writing(scene.target, job.history().current).take_turn(
        1, "lost:1", "", Candidate(pulse_s=0.1, machine="x")
    )
    prod = scene.enter_context(start(balsad(), tmp_path / "data", like=prod))
    prod.etcdctl("put", "later", "1")

    assert job.take_backup().manifest.is_continuous


def test_a_machine_that_has_seen_the_cluster_serve_since_a_rebuild_does_not_follow_that(scene, tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    prod = scene.enter_context(Member())
    scene.guard(prod.url, "job").take_backup()
    scene.rebuild(prod.url, "abc")
    (history,) = load_catalog(Archive(scene.target)).clusters()
    record_served(id_of(prod))
    (record,) = (tmp_path / "state" / "served").iterdir()
    rebuilt_s = history.current.timeline.started_ms / 1000

    os.utime(record, (rebuilt_s - 1, rebuilt_s - 1))
    assert outlived_timelines(history, id_of(prod)) == []
    os.utime(record, (rebuilt_s + 60, rebuilt_s + 60))
    assert outlived_timelines(history, id_of(prod)) == [history.current]
