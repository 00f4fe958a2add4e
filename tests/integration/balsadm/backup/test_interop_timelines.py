"""The archiver against real etcd: restores by etcdutl, learners, large deletes, and the users of etcd 3.4."""

from __future__ import annotations

import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.members.member_http import MemberHttp
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.client import put_request, sync
from tests.kit.balsadm.backup_kit import back_up
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.following import archiving, keys_of
from tests.kit.clusters.clusters import cluster
from tests.kit.judges import judge
from tests.kit.processes.servers import Program
from tests.kit.real import etcd_34

pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.fixture
def target(tmp_path: Path) -> DirectoryTarget:
    (tmp_path / "target").mkdir()
    return DirectoryTarget(str(tmp_path / "target"))


def etcd(line: str) -> Program:
    return Program(f"etcd {line}", (judge(line),))


def put(url: str, *keys: str) -> int:
    with sync.Client([url]) as client:
        return [client.kv.put(key, "v", timeout=60) for key in keys][-1].header.revision


def test_each_history_is_restorable_after_two_restores_by_etcdutl(target: DirectoryTarget, tmp_path: Path) -> None:
    with cluster(tmp_path, {"m1": etcd("3.5")}) as members:
        seat, snapshot, moments = members.seat("m1"), str(tmp_path / "snapshot.db"), {}
        put(seat.client_url, "base")
        members.ctl("snapshot", "save", snapshot)
        with archiving([seat.client_url], target, tmp_path) as running:
            for number, count in ((1, 20), (2, 30), (3, 5)):
                running.wait_for(events.BackupFinished, number)
                keys = [f"{number}/{key}" for key in range(count)]
                running.wait_until_stored(put(seat.client_url, *keys))
                moments[running.confirmed_time_ms()] = {key.encode(): b"v" for key in ("base", *keys)}
                members.members["m1"].kill()
                if number < 3:
                    flags = "--name=m1", f"--initial-cluster={members.initial}", f"--data-dir={tmp_path / str(number)}"
                    command = [judge("3.5", "etcdutl"), "snapshot", "restore", snapshot, *flags]
                    subprocess.run([*command, f"--initial-advertise-peer-urls={seat.peer_url}"], check=True)
                    members.start("m1", etcd("3.5"), data=str(number))

    assert [event.is_alert for event in running.events_of(events.TimelineStarted)] == [False, True, True]
    assert keys_of(running.restore(tmp_path)) == moments[max(moments)]
    assert {at: keys_of(running.restore(tmp_path, time_ms=at)) for at in moments} == moments


def test_a_time_after_an_unrecorded_restore_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    with cluster(tmp_path, {"m1": etcd("3.6")}) as members:
        url = members.seat("m1").client_url
        flags = "--endpoints", url, "--target", tmp_path / "backups"
        put(url, "first", "second")
        backed_up = datetime.now(UTC) - timedelta(minutes=10)
        back_up([url], DirectoryTarget(str(tmp_path / "backups")), tmp_path / "spool", lambda: backed_up, prove=False)
        members.members["m1"].kill()
        members.start("m1", etcd("3.6"), data="empty")
        put(url, "a", "b", "c")
        done = balsadm("get", "first", "--at", f"@{int(backed_up.timestamp()) + 60}", *flags)

    assert (done.code, done.out) == (3, ""), done.error
    assert "restored or replaced" in done.error


def test_a_large_delete_is_stored_with_a_learner_among_the_endpoints(target: DirectoryTarget, tmp_path: Path) -> None:
    with cluster(tmp_path, {"m1": etcd("3.6")}, "--max-txn-ops=1000") as members:
        url = members.seat("m1").client_url
        members.add("m2", etcd("3.6"), learner=True)
        with sync.Client([url]) as client:
            for first in range(0, 100_000, 1000):
                puts = [put_request(f"/registry/events/{key:07}", "v") for key in range(first, first + 1000)]
                client.kv.txn([], puts, [], timeout=60)
            with archiving([members.seat("m2").client_url, url], target, tmp_path) as running:
                running.wait_for(events.BackupFinished)
                client.kv.delete("/registry/events/", prefix=True, timeout=60)
                running.wait_until_stored(put(url, "last"))

    assert keys_of(running.restore(tmp_path)) == {b"last": b"v"}


def test_a_change_of_users_on_etcd_3_4_triggers_a_full_backup(target: DirectoryTarget, tmp_path: Path) -> None:
    with cluster(tmp_path, {"m1": Program("etcd 3.4", (etcd_34(),))}) as members:
        url = members.seat("m1").client_url
        http = MemberHttp([url], None)
        with archiving([url], target, tmp_path, member_http=lambda: http) as running:
            running.wait_for(events.BackupFinished)
            members.ctl("role", "add", "app")
            running.wait(lambda: running.history().backups[0].manifest.auth_revision == http.auth_revision(), "users")
            members.ctl("user", "add", "root:secret")
            members.ctl("auth", "enable")
            running.wait(
                lambda: any(seen.auth and seen.auth.is_enabled for seen in running.history().current.observations),
                "auth",
            )

    assert running.events_of(events.BackupStarted)[-1].cause == events.BackupCause.USERS
