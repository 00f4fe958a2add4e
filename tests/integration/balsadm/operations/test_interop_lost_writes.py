"""No operation loses a write unannounced, and exit code 0 shows that the request holds.

Each test changes the cluster behind balsadm's back: before a command, at its prompt, or during an interruption.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from datetime import UTC, datetime
from pathlib import Path

import pytest

from balsad.balsadm.base import journal
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.supervisors.interface import Supervisor
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.engine import displaced_keys
from balsad.balsadm.operations.rebuild.result import goal as rebuild_goal
from balsad.balsadm.operations.rebuild.steps.operation import NewCluster
from balsad.client.maintenance import Maintenance
from balsad.client.sync import Client
from balsad.errors import PermissionDeniedError
from balsad.server.env.real import UnsyncedDisk
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from tests.integration.server.core.test_interop_corruption import tamper
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.hosts.recover_hosts import Host, Hosts, operated
from tests.kit.processes.balsadm_runs import kill_in_step
from tests.kit.processes.servers import newest
from tests.kit.processes.variants import soak
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.usefixtures("no_data_is_small")]


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(TIMING, "observe_s", 0)
    monkeypatch.setenv("BALSAD_TIMING", "observe_s=0")


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch) as hosts:
        yield hosts


@pytest.fixture
def single(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch, size=1) as hosts:
        yield hosts


def run(command, code=0, error=""):
    response = balsadm(*command.removeprefix("balsadm ").split(), "-w", "json")
    errors = [finding["id"] for finding in response.json["findings"] if finding["severity"] == "error"]
    assert (response.code, errors[-1:]) == (code, [error] if error else []), f"{command}\n{response.error}"
    return response.json


def kill_before_step(number, command):
    kill_in_step(number, "before", *command.split(), "--yes")


def value_at(host: Host, key: str) -> str | None:
    with Client([host.client_url], timeout=60) as client:
        return next((kv.value.decode() for kv in client.kv.get(key).kvs), None)


def save_snapshot(cluster: Hosts, name: str) -> Path:
    path = cluster.directory / name
    etcdctl = Path(newest("3.6").command[0]).with_name("etcdctl")
    command = [etcdctl, f"--endpoints={cluster[0].client_url}", "snapshot", "save", path]
    subprocess.run(command, check=True, capture_output=True)
    return path


def stop_all(cluster: Hosts) -> None:
    for host in cluster.hosts:
        host.kill()


def write_without_m1(cluster: Hosts, count: int = 1) -> None:
    """Afterwards all are stopped, and only m3 has the writes."""
    cluster[0].stop()
    cluster.wait(cluster[1], cluster[2])
    for number in range(count):
        cluster.put(f"late/{number}", "kept", cluster[1], cluster[2])
    stop_all(cluster)
    shutil.rmtree(cluster[1].data_dir / "member")


@contextmanager
def out_of_reach(host: Host) -> Iterator[None]:
    """All hosts are this machine, so a lost one is only a data directory that cannot be found."""
    with tempfile.TemporaryDirectory() as directory:
        hidden = shutil.move(host.data_dir, directory)
        yield
        shutil.move(hidden, host.data_dir)


def edit_record(cluster: Hosts, names: list[str], **fields) -> None:
    path = cluster.config.with_suffix(".members.json")
    wait_until(lambda: balsadm("status") and path.exists(), "status records the members")
    whole = json.loads(path.read_text())
    (record,) = whole["clusters"]["prod"]
    record |= {"members": [member for member in record["members"] if member["name"] in names], **fields}
    path.write_text(json.dumps(whole))


# ---- hosts that were declared lost


def test_writes_on_hosts_that_were_declared_lost_stop_a_rebuild_at_each_stage(cluster, monkeypatch):
    snapshot = save_snapshot(cluster, "early.db")
    write_without_m1(cluster)
    for command in ("recover", "recover quorum", "recover reset --from m1", f"restore {snapshot}"):
        refusal = run(f"{command} --gone m2,m3 --yes", 3, "gone-has-writes")
        assert refusal["next"] == ["balsadm recover"]

    with monkeypatch.context() as patch, ExitStack() as absence:
        absence.enter_context(out_of_reach(cluster[2]))
        patch.setattr(Context, "confirm", lambda *_: absence.close())
        run("recover quorum --gone m2,m3", 3, "gone-has-writes")

    with out_of_reach(cluster[2]):
        kill_before_step(2, "recover quorum --gone m2,m3")
    assert run("recover resume --yes", 3, "gone-outdated")["next"] == ["balsadm recover abandon"]

    run("recover abandon --yes")
    run("recover --yes")
    assert value_at(cluster[0], "late/0") == "kept"


# ---- the roster


def test_a_member_that_only_the_files_name_is_found_while_the_cluster_is_down(cluster):
    edit_record(cluster, ["m1", "m2"], index=1)
    cluster.config.write_text(cluster.config.read_text().replace(f', "{cluster[2].client_url}"', ""))
    stop_all(cluster)

    assert "m3" in run("restart m1 m2 m3 --dry-run")["result"]["plan"][0]


def test_neither_an_old_record_nor_a_name_that_was_never_stored_hides_a_members_writes(cluster):
    edit_record(cluster, ["m1"], cluster_id="abc123")
    write_without_m1(cluster, 20)
    lost = run("recover quorum --from m1 --dry-run")["result"]["lost_writes"]
    run("recover quorum --gone m3 --dry-run", 3, "gone-has-writes")
    with out_of_reach(cluster[2]):
        unknown = run("recover quorum --gone m3 --dry-run")["result"]["lost_writes"]
    assert (lost["state"], [loss["member"] for loss in lost["members"]]) == ("some", ["m3"])
    assert lost["count"] >= 20
    assert (unknown["state"], sorted(unknown["unexamined"])) == ("unknown", ["m2", "m3"])
    for host in (cluster[0], cluster[2]):
        with closing(Backend.open(UnsyncedDisk(), str(host.data_dir / "member/snap/db"))) as backend:
            for key, value in backend.scan(schema.MEMBERS, b"", None):
                if (member := json.loads(value))["name"] == "m3":
                    stored = {"id": member["id"], "peerURLs": member["peerURLs"]}
                    backend.put(schema.MEMBERS, key, json.dumps(stored).encode())
            backend.commit()

    result = run("recover quorum --yes")["result"]

    assert (result["members"], result["source"]) == (["m1", "m2", "m3"], "m3")
    assert result["lost_writes"]["state"] == "none"
    assert value_at(cluster[0], "late/0") == "kept"


# ---- the statement about lost writes, and the gate


def test_a_restore_announces_the_users_and_leases_that_it_loses(single):
    with Client([single[0].client_url], timeout=60) as client:
        client.auth.user_add("former", "secret")
        client.lease.grant(3600)
        older = save_snapshot(single, "older.db")
        client.auth.user_delete("former")
        client.lease.grant(3600)
        newer = save_snapshot(single, "newer.db")
    single[0].stop()

    kept = run(f"restore {newer} --dry-run")["result"]["lost_writes"]
    lost = run(f"restore {older} --dry-run")["result"]["lost_writes"]

    assert (kept["state"], lost["state"]) == ("none", "some")
    assert [(loss["auth"], loss["leases"], loss["count"]) for loss in lost["members"]] == [(True, True, 0)]


def test_an_older_db_file_does_not_shorten_the_range_of_lost_revisions(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch, "--snapshot-count=10", size=1) as single:
        snapshot = save_snapshot(single, "a.db")
        with Client([single[0].client_url], timeout=60) as client:
            last = [client.kv.put("key", "new").header.revision for _ in range(45)][-1]
        single[0].stop()
        (exact,) = run(f"restore {snapshot} --dry-run")["result"]["lost_writes"]["members"]
        (single[0].data_dir / "member/snap/db").write_bytes(snapshot.read_bytes()[:-32])

        (bounded,) = run(f"restore {snapshot} --dry-run")["result"]["lost_writes"]["members"]

    assert (exact["bound"], exact["last_revision"]) == ("exact", last)
    assert (bounded["bound"], bounded["first_revision"]) == ("at-most", exact["first_revision"])
    assert bounded["last_revision"] >= last


def test_a_resumed_recovery_loses_no_member_and_no_write_since_its_interruption(single):
    single[0].kill()
    kill_before_step(6, "recover quorum")
    single[0].start()
    single.wait()
    with Client([single[0].client_url], timeout=60) as client:
        added = client.cluster.add([Host(single.directory, "m2", single[0].program, ()).peer_url], is_learner=True)
        assert run("recover resume --yes", 3, "members-added")["next"] == ["balsadm recover abandon"]
        client.cluster.remove(added.member.ID)
    single.put("key", "later")
    single[0].stop()

    run("recover resume")

    assert value_at(single[0], "key") == "later"


def test_a_resumed_restore_asks_before_it_loses_more_writes(single, monkeypatch):
    single.put("key", "snapshot")
    kill_before_step(3, f"restore {save_snapshot(single, 'a.db')}")
    single[0].start()
    single.wait()
    single.put("key", "live")

    assert run("recover resume", 3, "not-agreed")["result"]["lost_writes"]["is_open"]
    assert value_at(single[0], "key") == "live"

    # A silent member counts as serving only if it keeps running.
    os.kill(int(single[0].pid_path.read_text()), signal.SIGSTOP)
    monkeypatch.setattr(TIMING, "crash_s", 0.5)
    assert run("recover resume --dry-run")["result"]["lost_writes"]["is_open"]
    read_pid = Supervisor.pid

    def crash_once_seen(supervisor):
        pid = read_pid(supervisor)
        single[0].kill()
        return pid

    with monkeypatch.context() as patch:
        patch.setattr(Supervisor, "pid", crash_once_seen)
        lost = run("recover resume", 3, "not-agreed")["result"]["lost_writes"]
    assert (lost["state"], lost["is_open"]) == ("some", False)

    run("recover resume --yes")
    assert value_at(single[0], "key") == "snapshot"


def test_writes_during_the_transfer_of_the_new_data_are_not_moved_aside(single, monkeypatch):
    single[0].kill()
    place = placement.place

    def write_first(*arguments):
        monkeypatch.setattr(placement, "place", place)
        single[0].start()
        single.wait()
        single.put("key", "later")
        single[0].kill()
        place(*arguments)

    monkeypatch.setattr(placement, "place", write_first)

    run("recover quorum --yes", 4, "writes-unannounced")
    assert not list(single[0].data_dir.glob("member.2*"))

    run("recover resume")
    assert value_at(single[0], "key") == "later"


def test_a_compaction_does_not_hide_the_writes_of_a_reinstalled_cluster(single):
    def lost_after_compaction(key):
        with Client([single[0].client_url], timeout=60) as client:
            revisions = [client.kv.put(key or f"new/{number}", "value").header.revision for number in range(30)]
            client.kv.compact(revisions[-1], physical=True)
        single[0].stop()
        lost = run(f"restore {snapshot} --dry-run")["result"]["lost_writes"]
        single[0].start()
        single.wait()
        return lost["members"][0]["first_revision"], lost["unexamined"]

    with Client([single[0].client_url], timeout=60) as client:
        revision = [client.kv.put("key", str(number)).header.revision for number in range(5)][-1]
    snapshot = save_snapshot(single, "a.db")
    assert lost_after_compaction("other") == (revision + 1, [])
    single.recreate()

    assert lost_after_compaction("") == (2, [])
    single.recreate()
    assert lost_after_compaction("other") == (2, [])


def write_keys(host: Host, prefix: str, count: int) -> int:
    with Client([host.client_url], timeout=60) as client:
        return [client.kv.put(f"{prefix}/{number}", "value").header.revision for number in range(count)][-1]


def reinstall_without_m3(cluster: Hosts, *flags: str) -> int:
    """m3 is stopped and keeps the first installation. The second has the same IDs, and a more recent log."""
    write_keys(cluster[2], "old", 5)
    cluster[0].kill()  # otherwise m3 may transfer its leadership, and the terms would differ
    cluster[1].kill()
    cluster[2].stop()
    cluster.recreate(*flags, hosts=cluster.hosts[:2])
    return write_keys(cluster[0], "new", 40)


def test_a_reinstalled_cluster_does_not_contain_the_writes_of_an_old_member(cluster):
    assert run("member remove m3 --dry-run")["result"]["lost_writes"]["state"] == "none"
    revision = reinstall_without_m3(cluster, "--snapshot-count=10")  # so that the logs do not overlap

    for command in ("recover member m3", "member remove m3"):
        lost = run(f"{command} --dry-run")["result"]["lost_writes"]
        assert [(loss["member"], loss["first_revision"]) for loss in lost["members"]] == [("m3", 2)]

    with Client([cluster[0].client_url], timeout=60) as client:
        client.kv.compact(revision, physical=True)
    assert run("member remove m3 --dry-run")["result"]["lost_writes"]["state"] != "none"

    cluster[1].kill()
    cluster[0].stop()
    lost = run("recover quorum --from m1 --dry-run")["result"]["lost_writes"]
    assert ("m3", 2) in [(loss["member"], loss["first_revision"]) for loss in lost["members"]]


def keep_writes_in_the_log(single: Hosts) -> None:
    single[0].stop()
    single[0].flags = ["--backend-batch-interval=1h"]
    single[0].write_script(single.initial)
    single[0].start()
    single.wait()


def test_a_snapshot_is_not_taken_to_contain_writes_that_are_only_in_the_log(single):
    write_keys(single[0], "old", 5)
    snapshot = save_snapshot(single, "a.db")
    single.recreate()
    keep_writes_in_the_log(single)
    write_keys(single[0], "new", 5)
    single[0].kill()

    lost = run(f"restore {snapshot} --dry-run")["result"]["lost_writes"]

    assert (lost["state"], lost["keys"][0]["own"]["summary"]) == ("some", "new/ (5)")


def test_logged_writes_that_change_nothing_are_not_announced_as_lost(single):
    keep_writes_in_the_log(single)
    write_keys(single[0], "old", 5)
    snapshot = save_snapshot(single, "a.db")
    with Client([single[0].client_url], timeout=60) as client:
        client.kv.delete("absent")
    single[0].kill()

    lost = run(f"restore {snapshot} --dry-run")["result"]["lost_writes"]

    assert (lost["state"], lost["keys"][0]["own"]["count"]) == ("none", 0)


def test_an_operation_is_not_resumed_on_a_reinstalled_cluster(single):
    kill_before_step(2, "recover space")
    single[0].kill()
    shutil.rmtree(single[0].data_dir / "member")
    single[0].flags = ["--initial-cluster-token=again"]
    single[0].write_script(single.initial)
    single[0].start()
    single.wait()

    run("recover resume", 3, "cluster-replaced")


# ---- the goal


@pytest.mark.parametrize(("command", "last_step"), [("recover member m2", 5), *soak(("restore {snapshot}", 4))])
def test_resuming_starts_a_member_that_has_stopped_since_it_got_its_data(cluster, command, last_step):
    cluster.put("key", "kept")
    member = next(host for host in cluster.hosts if host.name == "m2")
    kill_before_step(last_step, command.format(snapshot=save_snapshot(cluster, "b.db")))
    cluster.wait()
    member.kill()

    run("recover resume")

    assert value_at(member, "key") == "kept"


def test_a_restore_that_installs_other_keys_fails(single, monkeypatch):
    single.put("key", "original")
    place = placement.place

    def place_other_keys(host, *arguments):
        (staged,) = single[0].data_dir.glob("repair.*/db.*")
        staged.write_bytes(staged.read_bytes().replace(b"original", b"replaced"))
        place(host, *arguments)

    monkeypatch.setattr(placement, "place", place_other_keys)

    run(f"restore {save_snapshot(single, 'b.db')} --yes", 1, "goal-other-data")


class StoppedClock(datetime):
    @classmethod
    def now(cls, tz=None):
        return datetime(2026, 12, 18, 15, 12, tzinfo=UTC)


def after_the_last_step(monkeypatch, action):
    outcome = NewCluster.outcome
    monkeypatch.setattr(NewCluster, "outcome", lambda operation: (action(operation), outcome(operation))[1])


@pytest.mark.parametrize(("kind", "reads_after_a_write"), [("3.4", 1), ("3.5", 0), *soak(("3.7", 0), ("balsad", 0))])
def test_a_restore_reads_the_keys_only_if_a_member_has_no_hash_of_them(
    tmp_path, monkeypatch, kind, reads_after_a_write
):
    reads, read_digest = [], rebuild_goal.read_digest
    monkeypatch.setattr(rebuild_goal, "read_digest", lambda *args: (reads.append(1), read_digest(*args))[1])
    monkeypatch.setattr(journal, "datetime", StoppedClock)  # two restores that begin together both install their data
    with operated(tmp_path, kind, monkeypatch, size=1) as hosts:
        for value in ("old", "restored"):
            hosts.put("key", value)
        run(f"restore {save_snapshot(hosts, 'first.db')} --yes")
        assert not reads

        after_the_last_step(monkeypatch, lambda _: hosts.put("key", "later"))
        second = save_snapshot(hosts, "second.db")
        hosts.put("discarded", "1")
        run(f"restore {second} --yes")

        assert value_at(hosts[0], "discarded") is None
        assert len(reads) == reads_after_a_write
        assert not list(hosts.state.glob("repairs/*/new.db"))


def test_a_restore_fails_if_it_has_lost_the_source_to_compare_with(single, monkeypatch):
    single.put("key", "restored")
    after_the_last_step(monkeypatch, lambda operation: operation.journal.discard("new.db"))

    run(f"restore {save_snapshot(single, 'b.db')} --yes", 1, "source-copy-unreadable")


def test_a_recovery_reports_that_a_start_command_runs_a_newer_series(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch, size=1) as hosts:
        hosts[0].stop()
        hosts[0].program = newest("3.6")
        hosts[0].write_script(hosts.initial)

        findings = {finding["id"]: finding["facts"] for finding in run("recover quorum --yes")["findings"]}

    assert findings["runs-newer-series"]["version"] == "3.5"


def test_a_restart_that_leaves_the_process_running_fails(single, monkeypatch):
    monkeypatch.setattr("balsad.balsadm.hosts.supervisors.shell.ShellSupervisor.restart", lambda *_: None)

    run("restart --yes", 1, "goal-not-restarted")


def test_a_plan_without_steps_is_no_success(single, monkeypatch):
    monkeypatch.setattr("balsad.balsadm.cli.repair.recover.plan_leader_move", lambda *_: None)

    run("recover leader m1 --yes", 1, "goal-still-leader")


@pytest.mark.parametrize("moment", ["before", "prompt"])
def test_a_member_whose_db_file_was_deleted_is_not_stopped(single, monkeypatch, moment):
    db, pid = single[0].data_dir / "member/snap/db", single[0].pid_path.read_text()
    if moment == "before":
        db.unlink()
        (finding,) = balsadm("doctor", "repair-blocked", "-w", "json").json["findings"]
        assert finding["facts"]["problem"] == "files-deleted"
    with monkeypatch.context() as patch:
        patch.setattr(Context, "confirm", lambda *_: db.unlink())
        (command,) = run("restart --yes", 3, "files-deleted")["next"]

    assert single[0].pid_path.read_text() == pid
    assert command.startswith("balsadm recover space")
    if moment == "before":
        run(f"{command} --yes")
        run("restart --dry-run")


# ---- recover clean


def test_cleaning_during_an_interrupted_restore_removes_only_the_data_of_earlier_repairs(single):
    snapshot, data_dir = save_snapshot(single, "a.db"), single[0].data_dir
    run(f"restore {snapshot} --yes")
    (earlier,) = data_dir.glob("member.*")
    (data_dir / "member.20201101-120000").mkdir()
    kill_before_step(4, f"restore {snapshot}")
    before = set(data_dir.glob("member.*"))
    single[0].kill()

    run("recover clean --older-than 0s --yes", 3, "risk-not-accepted")
    assert set(data_dir.glob("member.*")) == before
    run("recover clean --older-than 0s --yes --accept-risk")

    assert set(data_dir.glob("member.*")) == before - {earlier}
    assert len(before) == 3
    run("recover resume")  # it starts the member, which has stopped since it got its data
    assert value_at(single[0], "ready") == "m1"


def test_a_divergent_member_whose_keys_cannot_be_read_may_lose_writes(cluster, monkeypatch):
    def fail(*_, **__):
        raise OSError("No space left on device")

    async def refuse(*_, **__):
        raise PermissionDeniedError

    odd = next(host for host in cluster.hosts if host is not cluster.leader())
    with Client([odd.client_url], timeout=60) as client:
        for number in range(81):  # samples see only the first and the last writes
            client.put(f"load/{number}", "honest" if number == 40 else "same")
    odd.stop()
    tamper(odd.data_dir)
    odd.start()
    cluster.wait()
    monkeypatch.setattr(displaced_keys, "read_live_keys", fail)

    plan = run(f"recover member {odd.name} --dry-run")["result"]

    assert plan["lost_writes"]["unexamined"] == [odd.name], plan

    monkeypatch.setattr(Maintenance, "hash_kv", refuse)  # hashes that cannot be read are not equal
    plan = run(f"recover member {odd.name} --dry-run")["result"]

    assert plan["lost_writes"]["unexamined"] == [odd.name], plan


def test_an_unreadable_db_file_beside_a_purged_log_does_not_rule_out_a_loss(cluster):
    cluster.recreate("--snapshot-count=10")
    write_keys(cluster[2], "orders", 30)
    reinstall_without_m3(cluster, "--snapshot-count=10")
    write_keys(cluster[0], "later", 40)
    with (cluster[2].data_dir / "member/snap/db").open("r+b") as file:
        file.write(bytes(8192))

    assert run("member remove m3 --dry-run")["result"]["lost_writes"]["state"] != "none"
    assert run("recover member m3 --dry-run")["result"]["lost_writes"]["state"] != "none"


def test_the_configuration_of_a_restored_snapshot_does_not_hide_the_other_voters(cluster):
    """etcdutl keeps it in the db file, and gives the single member of that snapshot the same ID again."""
    cluster.put("key", "saved")
    stop_all(cluster)
    for flags in (["--force-new-cluster"], []):
        cluster[0].flags = flags
        cluster[0].write_script(cluster.initial)
        cluster[0].start()
        cluster.wait(cluster[0])
        snapshot = save_snapshot(cluster, "alone.db")
        cluster[0].stop()
    for host in cluster.hosts:
        shutil.rmtree(host.data_dir)
        flags = [f"--name={host.name}", f"--data-dir={host.data_dir}", f"--initial-cluster={cluster.initial}"]
        command = [Path(host.program.command[0]).with_name("etcdutl"), "snapshot", "restore", snapshot, *flags]
        subprocess.run([*command, f"--initial-advertise-peer-urls={host.peer_url}"], check=True, capture_output=True)
        host.start()
    cluster.wait()
    write_without_m1(cluster)

    with out_of_reach(cluster[2]):
        plan = run("recover quorum --gone m2,m3 --dry-run")["result"]

    assert plan["lost_writes"]["state"] == "unknown"


def damage_all_files(host):
    for path in (host.data_dir / "member/snap/db", *host.data_dir.glob("member/wal/*.wal")):
        with path.open("r+b") as file:
            file.write(b"\xff" * 8192)


def test_unreadable_files_may_hide_writes_if_their_member_has_never_joined(cluster):
    def assert_unknown(command):
        lost = run(command)["result"]["lost_writes"]
        assert (lost["state"], lost["unexamined"]) == ("unknown", ["m3"])

    db = cluster[2].data_dir / "member/snap/db"
    reinstall_without_m3(cluster)
    damage_all_files(cluster[2])
    assert_unknown("member remove m3 --dry-run")

    db.unlink()
    assert_unknown("member remove m3 --dry-run")

    cluster[2].start()  # creates an empty db file, and fails at the log
    wait_until(lambda: db.exists() and db.stat().st_size)
    cluster[2].kill()
    assert_unknown("recover member m3 --yes")


def test_replacing_a_destroyed_member_of_this_cluster_needs_no_further_consent(cluster):
    write_keys(cluster[2], "orders", 5)
    cluster[2].kill()
    damage_all_files(cluster[2])

    assert run("recover --yes")["result"]["steps"][-1]["result"]["lost_writes"]["state"] == "none"
