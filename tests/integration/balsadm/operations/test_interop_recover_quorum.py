"""`balsadm recover quorum`, `recover reset` and `restore` rebuild one cluster with all surviving data."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.integration.server.core.test_interop_corruption import tamper
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.following import follow_command
from tests.kit.clients.recover_load import Load, keys_by_force, keys_of
from tests.kit.hosts.recover_hosts import KINDS, Hosts, operated
from tests.kit.processes.running_server import wait_for
from tests.kit.processes.variants import long, soak
from tests.kit.tiers import FULL_SOAK, sized
from tests.kit.waiting import wait_until
from tests.robustness.faults.test_interop_follow_faults import reach

ROUNDS = sized(1, full=20)


def wait_until_members_are_stored(cluster: Hosts) -> None:
    """A member's name and client URL reach the db files only with the next backend commit, 100 ms after its start."""

    def are_stored() -> bool:
        databases = [(host.data_dir / "member/snap/db").read_bytes() for host in cluster.hosts]
        return all(host.client_url.encode() in data for data in databases for host in cluster.hosts)

    wait_until(are_stored, "each db file lists all members")


@pytest.mark.parametrize("kind", ["balsad", *long("mixed"), *soak("3.4", "3.5", "3.6", "3.7", release=False)])
def test_recovering_a_lost_quorum_loses_no_acknowledged_write(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Killed together under load, the leader's data dir lost: the other two have all that was acknowledged.

    `etcd --force-new-cluster` drops some of it now and then, as followers hear late of what is committed.
    """
    with operated(tmp_path, kind, monkeypatch) as cluster:
        wait_until_members_are_stored(cluster)  # balsadm has no other record of them
        acknowledged: set[bytes] = set()
        dropped = 0
        watching = Load(cluster, "watched", writers=0)
        for number in range(ROUNDS):
            lost = cluster.leader()
            load = Load(cluster, str(number))
            load.wait()
            for host in cluster.hosts:
                host.kill()
            load.end()
            acknowledged |= load.acknowledged
            shutil.rmtree(lost.data_dir / "member")

            done = balsadm("recover", "quorum", "--yes", "-w", "json")

            assert done.code == 0, done.error + cluster.logs()
            assert done.json["result"]["revision"] > 1_000_000_000
            assert acknowledged <= keys_of(cluster)
            assert len(cluster.hashes()) == 1
            if FULL_SOAK:
                dropped += len(acknowledged - keys_by_force(Path(done.json["result"]["path"]) / "copy"))
        print(f"{kind}: of {len(acknowledged)} writes --force-new-cluster would have dropped {dropped}")
        watching.wait_for(ROUNDS * 1_000_000_000)
        watching.end()
        assert not watching.went_back


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.long
@pytest.mark.usefixtures("no_data_is_small")
def test_members_of_different_clusters_are_merged_into_one(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Under load: every write acknowledged by the two members of the original cluster survives."""
    with operated(tmp_path, kind, monkeypatch) as cluster:
        stray = cluster[2]
        stray.kill()
        shutil.rmtree(stray.data_dir)
        stray.write_script(f"{stray.name}={stray.peer_url}")
        stray.start()
        cluster.wait(stray)
        load = Load(cluster, on=2)
        load.wait()

        done = balsadm("recover", "reset", "--yes", "-w", "json")

        assert done.code == 0, done.error + cluster.logs()
        assert len({survivor["cluster_id"] for survivor in done.json["result"]["survivors"]}) == 2
        load.wait_for(1_000_000_000)
        load.end()
        assert load.acknowledged <= keys_of(cluster)
        assert not load.went_back
        assert len(cluster.hashes()) == 1


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.long
def test_a_whole_cluster_is_restored_from_a_backup(kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """While clients write: what came after the backup is lost, as the plan says, and nothing else."""
    with operated(tmp_path, kind, monkeypatch) as cluster:
        before = Load(cluster, "before")
        before.wait()
        before.end()
        load = Load(cluster, "meanwhile")
        saved = balsadm("backup", "run", "--no-restore-test")
        cluster.put("load/later", "lost")
        for host in cluster.hosts:
            host.kill()
            shutil.rmtree(host.data_dir / "member")

        done = balsadm("restore", "latest", "--yes", "-w", "json")

        assert (saved.code, done.code) == (0, 0), saved.error + done.error + cluster.logs()
        load.wait_for(1_000_000_000)
        load.end()
        kept = keys_of(cluster)
        assert before.acknowledged <= kept
        assert b"load/later" not in kept
        assert not load.went_back
        assert len(cluster.hashes()) == 1


@pytest.mark.soak
@pytest.mark.parametrize("kind", KINDS)
def test_a_whole_cluster_is_restored_to_a_point_in_time(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    target = tmp_path / "target"
    target.mkdir()
    with operated(tmp_path, kind, monkeypatch) as cluster:
        with follow_command(target, tmp_path / "follower.log"):
            wait_until(lambda: list(target.glob("*/proof-*")), "no full backup", interval_s=0.1)
            cluster.put("load/key", "early")
            moment = cluster.loop.run(cluster.client(cluster[0]).kv.get("load/key")).header.revision
            cluster.put("load/key", "late")
            cluster.put("load/other", "late")
            wait_until(lambda: reach(target) >= moment + 2, "the changes are archived")

        done = balsadm("restore", "--at", moment, "--target", target, "--yes", "-w", "json")

        assert done.code == 0, done.error + cluster.logs()
        assert done.json["result"]["revision"] >= moment
        cluster.wait()
        assert keys_of(cluster) == {b"load/key"}
        assert cluster.loop.run(cluster.client(cluster[1]).kv.get("load/key")).kvs[0].value == b"early"
        assert len(cluster.hashes()) == 1


@pytest.mark.long
def test_a_restore_ends_the_discarded_timeline_and_never_reuses_revisions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        cluster.put("key", "good")
        good = balsadm("backup", "run", "--no-restore-test", "-w", "json").json["result"]
        cluster.put("key", "bad")
        assert balsadm("backup", "run", "--no-restore-test").code == 0
        plan = balsadm("restore", "--at", good["revision"], "--dry-run").out
        assert f"revision {good['revision']} of timeline 1" in plan

        first = balsadm("restore", good["name"], "--yes", "-w", "json").json["result"]
        assert balsadm("get", "key", "--at", "backup:latest").out == "good\n"
        findings = {finding["id"] for finding in balsadm("status", "-w", "json").json["findings"]}
        assert not findings & {"timeline-started", "latest-not-restorable", "data-lost"}

        cluster[0].kill()
        second = balsadm("restore", "latest", "--yes", "-w", "json").json["result"]
        assert second["revision"] == first["revision"] + 1_000_000_000
        assert balsadm("get", "key").out == "good\n"


@pytest.mark.long
@pytest.mark.usefixtures("no_data_is_small")
def test_a_cluster_that_restarted_empty_is_recognized_by_its_members(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its new id is no reason to refuse, but keys would be: then it may be another cluster at the same addresses."""
    with operated(tmp_path, "mixed", monkeypatch) as cluster:
        cluster.put("load/key", "kept")
        status = balsadm("backup", "run", "--no-restore-test")
        assert status.code == 0, status.error
        cluster.note_id()
        cluster.recreate("--initial-cluster-token=again")
        cluster.put("load/another", "new")

        assert balsadm("restore", "latest", "--yes").code == 3
        cluster.delete("")
        done = balsadm("restore", "latest", "--yes", "-w", "json")

        assert done.code == 0, done.error + cluster.logs()
        assert keys_of(cluster) == {b"load/key"}
        assert done.json["result"]["cluster_id"] in cluster.config.read_text()


@pytest.mark.soak
def test_a_source_with_a_corrupt_db_is_rebuilt_from_its_wal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "balsad", monkeypatch, size=1) as cluster:
        cluster.put("load/key", "kept")
        cluster[0].kill()
        with open(cluster[0].data_dir / "member" / "snap" / "db", "r+b") as db:
            db.write(bytes(1 << 14))
        members = f"--members=m1={cluster[0].peer_url}"

        done = balsadm("recover", "reset", "--from", "m1", members, "--yes")

        assert done.code == 0, done.error
        assert keys_of(cluster) == {b"load/key"}


@pytest.mark.soak
def test_the_operator_must_choose_among_members_with_different_keys(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The corrupt one has as good a log as the others. Its alarm is in the data of all, and refuses every write."""
    with operated(tmp_path, "mixed", monkeypatch, "--experimental-corrupt-check-time=1s") as cluster:
        odd, right = (host for host in cluster.hosts if host is not cluster.leader())
        cluster.put("load/key", "honest", odd)  # only the member that responds is sure to have applied it
        odd.stop()
        tamper(odd.data_dir)
        odd.start()
        wait_for(lambda: "CORRUPT" in balsadm("-w", "json", "status").json["result"].get("alarms", ()))

        refused = balsadm("recover", "reset", "--yes")
        unaccepted = balsadm("recover", "reset", "--from", right.name, "--yes")
        done = balsadm("recover", "reset", "--from", right.name, "--yes", "--accept-risk")

        assert (refused.code, unaccepted.code, done.code) == (3, 3, 0), refused.error + done.error + cluster.logs()
        assert "the alarm is cleared" in done.out
        assert balsadm("get", "load/key").out.strip() == "honest"
        assert len(cluster.hashes()) == 1


@pytest.mark.long
def test_a_read_only_cluster_file_does_not_hide_a_completed_restore(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The new cluster ID cannot be saved. Exit code 3 would say that nothing was changed."""
    with operated(tmp_path, "balsad", monkeypatch, size=1) as cluster:
        cluster.note_id()
        assert balsadm("backup", "run", "--no-restore-test").code == 0
        before = cluster.config.read_text()
        cluster.config.chmod(0o444)

        done = balsadm("restore", "latest", "--yes", "-w", "json")

        assert (done.code, cluster.config.read_text()) == (1, before), done.out + done.error
        assert "cluster-file-outdated" in done.out
        assert f"-> {done.json['result']['cluster_id']}" in done.out
