"""`balsadm recover member` replaces a failed member while clients keep writing."""

from __future__ import annotations

import json
import os
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import run_concurrently
from balsad.balsadm.hosts import detection
from balsad.balsadm.hosts.rejoining import is_published_in_snapshot
from balsad.balsadm.hosts.supervisors.interface import Supervisor
from balsad.balsadm.invocation import recovery
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.survey.table.actions import RecoverMember
from balsad.server.offline.restore import RestoreOptions, snapshot_restore
from tests.integration.server.core.test_interop_corruption import tamper
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.recover_load import Load, keys_of
from tests.kit.hosts.counting import count_inspections
from tests.kit.hosts.recover_hosts import ANSWER_S, KINDS, Host, Hosts, operated
from tests.kit.processes.balsadm_runs import kill_in_step
from tests.kit.waiting import wait_until


@pytest.mark.soak
@pytest.mark.parametrize("kind", KINDS)
def test_a_dead_leader_is_recovered_under_load(kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, kind, monkeypatch) as cluster:
        load = Load(cluster, writers=2)
        load.wait()
        dead = cluster.leader()
        dead.kill()
        shutil.rmtree(dead.data_dir / "member" / "wal")
        other = next(host for host in cluster.hosts if host is not dead)

        dry_run = balsadm("recover", "member", dead.name, "--dry-run")
        refused = balsadm("recover", "member", other.name, "--yes")
        done = balsadm("recover", "member", dead.name, "--yes", "-w", "json")
        load.end()

        assert (dry_run.code, refused.code, done.code) == (0, 3, 0), dry_run.error + done.error + cluster.logs()
        assert f"{dead.name} does not respond" in dry_run.out
        assert "the other members have no quorum" in refused.error
        assert (Path(done.json["result"]["aside"]) / "snap").is_dir()
        cluster.wait()
        assert load.acknowledged <= keys_of(cluster)
        assert not load.went_back
        assert len(cluster.hashes()) == 1


@pytest.mark.long
def test_recover_inspects_a_host_once_before_its_plan_and_again_under_the_lock(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All members are on this host.

    `recover` repeats a survey that finds a member slow, so the inspections are counted per survey.
    """
    surveys = Mock(wraps=recovery.examine)
    counts, confirm = [], Context.confirm

    def count_and_confirm(context: Context, steps: list[str]) -> None:
        counts.append(len(inspections) - surveys.call_count)
        confirm(context, steps)

    with operated(tmp_path, "3.6", monkeypatch) as cluster:
        leader = cluster.leader()
        lost = next(host for host in cluster.hosts if host is not leader)
        lost.kill()
        shutil.rmtree(lost.data_dir / "member")
        inspections = count_inspections(monkeypatch)
        monkeypatch.setattr(recovery, "examine", surveys)
        monkeypatch.setattr(Context, "confirm", count_and_confirm)

        done = balsadm("recover", "--yes", "-w", "json")

    assert done.code == 0, done.out
    (step,) = done.json["result"]["steps"]
    assert RecoverMember.of_result(step["action"]) == RecoverMember(lost.name)
    assert (counts, len(inspections) - surveys.call_count) == ([0], 1)  # the one under the lock


@pytest.mark.long
def test_a_member_that_gets_wrong_keys_from_the_log_is_stopped_and_a_rebuild_repairs_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a restore without --wal-dir, etcd starts a new log beside the restored database."""
    with operated(tmp_path, "3.5", monkeypatch) as cluster:
        cluster.put("load/restored", "kept", cluster[0])
        for host in cluster.hosts:
            host.stop()
        saved = shutil.copy(cluster[0].data_dir / "member/snap/db", tmp_path / "saved.db")
        for host in cluster.hosts:
            shutil.rmtree(host.data_dir)
            own = {"name": host.name, "data_dir": str(host.data_dir), "initial_advertise_peer_urls": host.peer_url}
            snapshot_restore(
                RestoreOptions(snapshot_path=str(saved), initial_cluster=cluster.initial, skip_hash_check=True, **own)
            )
            shutil.rmtree(host.data_dir / "member/wal")
            host.start()
        cluster.wait()
        leader = cluster.leader()
        lost = next(host for host in cluster.hosts if host is not leader)
        lost.kill()
        shutil.rmtree(lost.data_dir / "member")

        with lost.ended():
            failed = balsadm("recover", "member", lost.name, "--yes", "-w", "json")
        advised = balsadm("recover", "--yes", "-w", "json")
        done = balsadm("recover", "reset", "--yes", "-w", "json")

        assert (failed.code, failed.json["findings"][-1]["id"]) == (1, "other-keys"), failed.out
        assert (advised.code, advised.json["next"]) == (3, ["balsadm recover reset"]), advised.out
        assert ("member-down", lost.name) in [(item["id"], item["about"]) for item in advised.json["findings"]]
        assert done.code == 0, done.out
        assert (keys_of(cluster), len(cluster.hashes())) == ({b"load/restored"}, 1)


@pytest.mark.long
def test_a_member_that_formed_its_own_cluster_is_not_used_as_a_source(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its address is the first endpoint in the cluster file, and the endpoints are used in rotation."""
    with operated(tmp_path, "mixed", monkeypatch) as cluster:
        assert balsadm("backup", "run").code == 0
        (manifest,) = cluster.state.glob("backups/prod/*/manifest.json")
        id = json.loads(manifest.read_text())["cluster"]["id"]
        text = cluster.config.read_text()
        cluster.config.write_text(text.replace("[clusters.prod]\n", f'[clusters.prod]\nid = "{id}"\n'))
        stray = cluster[0]
        stray.kill()
        shutil.rmtree(stray.data_dir)
        stray.write_script(f"{stray.name}={stray.peer_url}")
        stray.start()
        cluster.wait(stray)
        cluster.leader(cluster[1], cluster[2])  # m1 may have been their leader

        reports = [balsadm("-w", "json", "status").json for _ in range(3)]
        saved = balsadm("-w", "json", "backup", "run", "--member", stray.name)
        done = balsadm("recover", "member", stray.name, "--yes")

        assert {len(report["result"]["members"]) for report in reports} == {3}
        assert {report["result"]["may_fail"] for report in reports} == {0}
        assert reports[0]["findings"][0]["remedy"] == "balsadm recover"  # status has not compared the keys
        assert (saved.code, done.code) == (3, 0), saved.out + done.error + cluster.logs()
        assert len(cluster.hashes()) == 1


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
def test_recovery_succeeds_without_a_write_after_a_compaction(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The others remember the hash from before it, which the new member cannot have."""
    with operated(tmp_path, kind, monkeypatch) as cluster:
        for number in range(5):
            cluster.put("key", str(number))
        client = cluster.client()
        revision = cluster.loop.run(client.kv.get("key")).header.revision
        cluster.loop.run(client.kv.compact(revision, physical=True))
        cluster.loop.run(client.close())
        cluster[1].kill()

        done = balsadm("recover", "member", "m2", "--yes")

        assert done.code == 0, done.error + cluster.logs()


@pytest.mark.long
def test_the_alarm_of_a_corrupt_member_is_cleared(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Until then the cluster refuses every write."""
    with operated(tmp_path, "mixed", monkeypatch, "--experimental-corrupt-check-time=1s") as cluster:
        odd = next(host for host in cluster.hosts if host is not cluster.leader())
        cluster.put("key", "honest", odd)  # only the member that responds is sure to have applied it
        odd.stop()
        tamper(odd.data_dir)
        odd.start()
        wait_until(
            lambda: "CORRUPT" in balsadm("-w", "json", "status").json["result"].get("alarms", ()),
            cluster.logs,
            interval_s=0.5,
        )

        done = balsadm("recover", "member", odd.name, "--yes")

        assert done.code == 0, done.error + cluster.logs()
        cluster.wait()
        assert len(cluster.hashes()) == 1


@pytest.mark.soak
def test_a_member_is_not_stopped_once_another_one_has_failed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A repair may be resumed hours after its plan was made."""
    with operated(tmp_path, "mixed", monkeypatch) as cluster:
        kill_in_step(1, "before", "recover", "member", "m3", "--yes")
        cluster[1].kill()

        ended = balsadm("recover", "resume")

        assert (ended.code, "no quorum" in ended.error) == (1, True), ended.error
        cluster.wait(cluster[0], cluster[2])
        cluster[1].start()
        cluster.wait()
        assert balsadm("recover", "member", "m3", "--yes").code == 0


def outgrow_the_log(cluster: Hosts, *through: Host, value_bytes: int = 1) -> None:
    """The members keep 5,000 entries before their snapshot, so a new member then needs the leader's database."""
    client = cluster.client(*through)

    async def write(first: int) -> None:
        for number in range(first, 5200, 50):
            await client.kv.put(f"load/{number}", bytes(value_bytes), timeout=ANSWER_S)

    cluster.loop.run(run_concurrently(client, map(write, range(50))))
    cluster.loop.run(client.close())


async def enable_authentication(cluster: Hosts) -> None:
    client = cluster.client()
    await client.auth.user_add("root", "secret")
    await client.auth.user_grant_role("root", "root")
    await client.auth.enable()
    await client.close()


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("source", ["snapshot", pytest.param("log", marks=pytest.mark.soak)])
def test_the_leader_sends_the_data_and_no_backup_is_taken(
    kind: str, source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With authentication, as a voter, and then as a learner after a removal."""
    with operated(tmp_path, kind, monkeypatch, "--snapshot-count=100", "--bcrypt-cost=4") as cluster:
        if source == "snapshot":
            outgrow_the_log(cluster)
        cluster.loop.run(enable_authentication(cluster))
        root, lost = ("--user=root:secret", "--yes", "-w", "json"), cluster[1]
        lost.kill()
        shutil.rmtree(lost.data_dir / "member")

        voter = balsadm("recover", "member", "m2", *root)
        with lost.ended():
            removed = balsadm("member", "remove", "m2", *root)
        cluster.write_config(dict.fromkeys(("m1", "m2", "m3"), ""))  # the removal has deleted its host
        learner = balsadm("recover", "member", "m2", f"--peer-url={lost.peer_url}", *root)

        errors = voter.error + voter.out + removed.error + learner.error + learner.out + cluster.logs()
        assert (voter.code, removed.code, learner.code) == (0, 0, 0), errors
        assert voter.json["result"]["done"] == ["stop-member", "exchange", "make-data", "place-data", "compare"]
        assert not list(Path(voter.json["result"]["path"]).glob("*.db"))
        assert "promote" in learner.json["result"]["done"]


@pytest.mark.long
def test_a_member_of_an_idle_cluster_is_seen_to_catch_up_after_a_snapshot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with operated(tmp_path, "3.6", monkeypatch, "--snapshot-count=100") as cluster:
        leader = cluster.leader()
        behind = next(host for host in cluster.hosts if host is not leader)
        pid, client = int(behind.pid_path.read_text()), cluster.client(leader)
        os.kill(pid, signal.SIGSTOP)
        for number in range(600):  # the leader sends at most 512 messages that are not acknowledged
            cluster.loop.run(client.kv.put(f"sent/{number}", "", timeout=ANSWER_S))
        outgrow_the_log(cluster, leader)
        os.kill(pid, signal.SIGCONT)
        own = cluster.client(behind)

        def status():
            return cluster.loop.run(own.maintenance.status(timeout=ANSWER_S))

        wait_until(lambda: status().header.revision > 5800, cluster.logs)
        before = status()

        waiting = ClusterClient(client, cluster.loop, SimpleNamespace(timeout_s=ANSWER_S))
        after = waiting.caught_up(before.header.member_id).status

        assert after.raftAppliedIndex >= before.raftIndex
        assert after.header.revision == before.header.revision
        cluster.loop.run(own.close())
        cluster.loop.run(client.close())


@pytest.mark.soak
@pytest.mark.parametrize(("kind", "restarts_quickly"), [("3.6", True), ("3.7", False)])
def test_a_member_of_an_idle_cluster_serves_although_its_snapshot_contains_its_published_urls(
    kind: str, restarts_quickly: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A race inside etcd decides what the snapshot contains, so the repair is repeated until it has happened.

    The repair then restarts the member. Under a kubelet it does not, and the member has to repeat its request.
    """
    monkeypatch.setattr(Supervisor, "restarts_quickly", restarts_quickly)
    with operated(tmp_path, kind, monkeypatch, "--snapshot-count=100") as cluster:
        outgrow_the_log(cluster)
        lost = next(host for host in cluster.hosts if host is not cluster.leader())
        host = detection.configured_host(lost.name, [lost.peer_url], {"data-dir": str(lost.data_dir)})
        for _ in range(25):
            lost.kill()
            shutil.rmtree(lost.data_dir / "member")

            result = balsadm("recover", "member", lost.name, "--yes", "-w", "json")

            assert result.code == 0, result.out + result.error
            has_raced = is_published_in_snapshot(host, int(result.json["result"]["id"], 16))
            if has_raced:
                break
        assert (len(keys_of(cluster)), len(cluster.hashes())) == (5200, 1)
        if not has_raced:
            pytest.skip("no snapshot of etcd contained the request")


@pytest.mark.soak
@pytest.mark.parametrize("kind", ["3.6", "3.7"])
def test_a_started_member_of_an_idle_cluster_serves_although_its_snapshot_contains_its_published_urls(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A race inside etcd decides what the snapshot contains, so the member is stopped and started many times."""
    with operated(tmp_path, kind, monkeypatch, "--snapshot-count=100") as cluster:
        leader = cluster.leader()
        stopped = next(host for host in cluster.hosts if host is not leader)
        assert balsadm("status").code == 0
        for _ in range(12):
            stopped.kill()
            outgrow_the_log(cluster, leader)

            result = balsadm("recover", "--yes")

            assert result.code == 0, result.out + result.error
            assert "a start is enough" in result.out and "recover member" not in result.out, result.out
        assert (len(keys_of(cluster)), len(cluster.hashes())) == (5200, 1)


@pytest.mark.soak
@pytest.mark.parametrize("kind", KINDS)
def test_another_member_supplies_the_data_if_the_leader_dies_during_the_transfer(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with operated(tmp_path, kind, monkeypatch, "--snapshot-count=100") as cluster, ThreadPoolExecutor() as pool:
        outgrow_the_log(cluster, value_bytes=20_000)
        leader = cluster.leader()
        lost, other = (host for host in cluster.hosts if host is not leader)
        lost.kill()
        shutil.rmtree(lost.data_dir / "member")
        leader = cluster.leader(leader, other)

        repair = pool.submit(balsadm, "recover", "member", lost.name, "--yes", "-w", "json")
        wait_until(lambda: list(lost.data_dir.glob("member/snap/tmp*")), cluster.logs, interval_s=0.002)
        leader.kill()
        result = repair.result()

        failure = result.json["findings"][-1]
        assert (result.code, failure["id"]) == (1, "member-unhealthy-after"), result.out + cluster.logs()
        assert (failure["facts"]["member"], result.json["result"]["done"][-1]) == (leader.name, "compare")
        leader.start()
        cluster.wait()
        assert (len(keys_of(cluster)), len(cluster.hashes())) == (5200, 1)
