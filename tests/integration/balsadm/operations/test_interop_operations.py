"""What the runner guarantees for every operation. Faults are injected at the prompt or between its phases."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import threading
from contextlib import nullcontext, suppress
from unittest.mock import MagicMock, Mock
from urllib.request import ProxyHandler, build_opener

import pytest

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.commands import operation_kinds
from balsad.balsadm.hosts import data_transfer
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.staging import Upload
from balsad.balsadm.hosts.supervisors.shell import ShellSupervisor
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.engine import gate, observation, verification
from balsad.balsadm.operations.engine.host_lock import LockedError
from balsad.balsadm.operations.engine.leftovers import Leftover
from balsad.balsadm.operations.engine.runner import Runner
from balsad.balsadm.operations.engine.steps import Operation
from balsad.balsadm.operations.membership.create import CreateCluster, CreateGoal, CreatePlan
from balsad.balsadm.survey.member_files.auth_and_leases import LOCK_ID
from balsad.client.lease import Leases
from balsad.client.loops import SmallLoop
from balsad.client.sync import Client
from balsad.errors import MemberNotFoundError, NoLeaderError, RequestError
from balsad.server.offline.db_store import open_buckets
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.hosts.recover_hosts import Host, operated
from tests.kit.processes.balsadm_runs import kill_in_step
from tests.kit.processes.servers import newest
from tests.kit.samples import FORMAT_SAMPLES
from tests.kit.waiting import ATTEMPT_S, TIMEOUT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.usefixtures("no_data_is_small")]
STEP_STATES = ("begun", "done")
RESTART_JOURNAL = FORMAT_SAMPLES / "journals" / "restart.jsonl"


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(TIMING, "lock_ttl_s", 8)
    monkeypatch.setattr(TIMING, "settle_s", 5)
    monkeypatch.setenv("BALSAD_TIMING", "observe_s=0,lock_ttl_s=8")


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch) as hosts:
        yield hosts


@pytest.fixture
def single(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch, size=1) as hosts:
        yield hosts


@pytest.fixture
def before(monkeypatch):
    """Run an action once, before the first call of a function, or before its call with this `number`."""

    def install(owner, name, action, number=1):
        original, calls = getattr(owner, name), []

        def patched(*args, **options):
            calls.append(args)
            if len(calls) == number:
                action()
            return original(*args, **options)

        monkeypatch.setattr(owner, name, patched)

    return install


def run(command, code=0, error=""):
    answer = balsadm(*shlex.split(command.removeprefix("balsadm ")), "--yes", "-w", "json")
    errors = [finding["id"] for finding in answer.json["findings"] if finding["severity"] == "error"]
    assert (answer.code, errors[-1:]) == (code, [error] if error else []), f"{command}\n{answer.error}"
    assert code in (0, 2) or answer.json["next"]
    return answer.json


def run_elsewhere(cluster, *args):
    """From a machine that shares neither journals nor a backup target."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("BALSAD_STATE_DIR", str(cluster.directory / "elsewhere"))
        return run(*args)


def kill_at(step, command):
    kill_in_step(step, "before", *command.split(), "--yes")


def client_of(host):
    return Client([host.client_url], timeout=TIMEOUT_S)


def locks(cluster):
    with client_of(cluster[0]) as client:
        return [
            *client.lease.list().leases,
            *(host for host in cluster.hosts if (host.data_dir / "repair.lock").is_symlink()),
        ]


# ---- the lock


def test_every_kind_of_operation_is_refused_while_another_holds_the_lock(single, before):
    commands = {
        "space": "recover space",
        "leader": "recover leader m1",
        "member": "recover member m1",
        "rebuild": "recover reset",
        "restart": "restart",
        "secure": "secure",
        "upgrade": f"upgrade --to {newest('3.6').command[0]}",
        "certificates": "certs renew",
        "member-add": "member add m2 --host 127.0.0.2",
        "member-remove": "member remove m1 --gone",
        "member-move": "member move m1 --to 127.0.0.2",
    }
    assert {*commands, CreateCluster.KIND} == operation_kinds().keys()

    def compete():
        for command in commands.values():
            run(command, 3, "repair-runs")
            run_elsewhere(single, command, 3, "cluster-locked")
        with pytest.raises(LockedError, match="host-taken"):
            create_cluster_on(single[0])

    before(verification, "verify", compete)
    run("recover space")

    assert locks(single) == []


def create_cluster_on(host):
    """The command needs systemd and fixed ports, so this passes its plan to the runner. It knows no cluster yet."""
    cluster = Mock(reconnected=lambda: nullcontext(Mock(serving=lambda _: [])))
    runner = Runner(
        session=Mock(), output=MagicMock(result={}), command=[], confirm=pytest.fail, make_claim=Mock(), observe_s=0
    )
    hosts = (MemberHost(name="new", data_dir=str(host.data_dir)),)
    plan = CreatePlan(name="new", cluster_file="", hosts=hosts, timeout_s=1)
    goal = CreateGoal(name="new", members=("new",))
    runner.carry_out(cluster, Journal(str(host.directory / "20261218-151200-new")), CreateCluster, lambda: plan, goal)


def test_the_hosts_are_locked_while_there_is_no_quorum(single, before):
    balsadm("status")  # records the members
    single[0].kill()
    before(Operation, "running", lambda: run_elsewhere(single, "restart m1", 3, "host-taken"))

    run("recover reset")


def test_a_dead_holder_is_waited_out_and_cannot_resume_afterwards(single):
    kill_at(2, "recover space")

    run_elsewhere(single, "restart")

    (abandon,) = run("recover resume", 3, "operation-overtaken")["next"]
    run(run(abandon)["next"][0])
    assert locks(single) == []


def test_an_overtaken_restore_is_not_advised_again(single):
    assert balsadm("backup", "run").code == 0
    kill_at(2, "restore latest")

    run_elsewhere(single, "restart")

    assert run("recover abandon")["next"] == ["balsadm recover"]


@pytest.mark.parametrize("is_overtaken", [True, False])
def test_a_suspended_restore_continues_only_if_no_other_operation_has_run(single, is_overtaken):
    assert balsadm("backup", "run").code == 0
    single.put("later", "value")
    program = [sys.executable, "-m", "tests.kit.programs.suspended_repair", "stop-all"]
    with subprocess.Popen([*program, "restore", "latest", "--yes", "-w", "json"], stdout=subprocess.PIPE) as restore:
        os.waitpid(restore.pid, os.WUNTRACED)
        try:
            run_elsewhere(single, "restart m1" if is_overtaken else "restart m1 --dry-run")  # both await the expiry
        finally:
            restore.send_signal(signal.SIGCONT)
        report = json.load(restore.stdout)

    assert (report["code"], report.get("next")) == ((4, ["balsadm recover abandon"]) if is_overtaken else (0, None))
    with client_of(single[0]) as client:
        assert bool(client.kv.get("later").kvs) == is_overtaken


def test_a_suspended_repair_does_not_stop_the_member_that_another_has_repaired(cluster):
    """As when a guard freezes with its command. Meanwhile the quorum has come to depend on that member."""
    cluster[2].kill()
    cluster.wait(cluster[0], cluster[1])
    program = [sys.executable, "-m", "tests.kit.programs.suspended_repair", "stop-member=begun"]
    with subprocess.Popen(
        [*program, "recover", "member", "m3", "--yes", "-w", "json"], stdout=subprocess.PIPE
    ) as repair:
        os.waitpid(repair.pid, os.WUNTRACED)
        try:
            run_elsewhere(cluster, "recover member m3")
            cluster[0].kill()
        finally:
            repair.send_signal(signal.SIGCONT)
        report = json.load(repair.stdout)

    assert (report["code"], report["next"]) == (4, ["balsadm recover abandon"])
    cluster.wait(cluster[1], cluster[2])


def test_a_lock_that_lasts_an_hour_is_refused_instead_of_awaited(single):
    with client_of(single[0]) as client:
        client.lease.grant(3600, LOCK_ID)

    run("restart", 3, "lock-lease-too-long")


def test_the_refusals_of_a_removal_lead_to_a_command_that_works(cluster):
    assert run("member remove m3 --gone", 3, "gone-responds")["next"] == ["balsadm member remove m3"]
    (cluster[2].data_dir / "repair.lock").touch()  # no link can be created, as on a read-only disk

    refused = balsadm("member", "remove", "m3", "--yes")

    assert refused.code == 1
    assert "--gone" in refused.error
    cluster[2].kill()
    cluster.wait(cluster[0], cluster[1])
    run("member remove m3 --gone")


def test_a_lock_is_released_although_its_second_lease_was_not_granted(single, before):
    def lose_the_leader():
        raise NoLeaderError

    before(Leases, "keep_alive_once", lose_the_leader)
    run("restart")

    assert locks(single) == []


def test_restored_data_has_no_lock(single):
    """The snapshot of a restart is saved under the lock."""
    snapshot, data_dir = run("restart")["result"]["backup"], single.directory / "restored"
    run(f"restore {snapshot}")
    run(f"restore {snapshot} --to-dir {data_dir}")

    for path, count in ((snapshot, 2), (f"{data_dir}/member/snap/db", 0)):
        with open_buckets(path) as buckets:
            assert len(list(buckets.scan(b"lease", b"", None))) == count
    assert locks(single) == []


# ---- the second plan and the gate


@pytest.mark.parametrize(("command", "error"), [("recover quorum", "has-quorum"), ("restore latest", "gone-answers")])
def test_members_that_return_at_the_prompt_stop_a_rebuild(cluster, before, command, error):
    assert balsadm("backup", "run").code == 0
    for host in cluster.hosts[1:]:
        host.kill()
    before(Context, "confirm", lambda: ([host.start() for host in cluster.hosts], cluster.wait()))

    run(f"{command} --gone m2,m3", 3, error)

    assert len(cluster.hashes()) == 1
    assert locks(cluster) == []
    assert " ".join(run("recover reset --dry-run")["result"]["plan"]).count("localhost") == 1


def test_no_cluster_is_restored_on_other_hosts_while_the_old_one_serves(single, before):
    assert balsadm("backup", "run").code == 0
    old, new = single[0], Host(single.directory, "m2", single[0].program, ())
    new.write_script(f"m2={new.peer_url}")
    single.hosts.append(new)
    single.write_config({"m1": "", "m2": ""})
    command = f"restore latest --members m2={new.peer_url}"
    run(f"{command} --dry-run", 3, "old-cluster-serves")

    old.kill()
    before(Context, "confirm", lambda: (old.start(), single.wait(old)))
    run(command, 3, "old-cluster-serves")

    old.kill()
    run(command)


def test_a_member_that_returns_at_the_prompt_is_not_replaced(cluster, before):
    cluster[2].kill()
    cluster.wait(cluster[0], cluster[1])
    before(Context, "confirm", lambda: (cluster[2].start(), cluster.wait()))

    assert run("recover member m3", 3, "plan-changed")["next"] == ["balsadm recover member m3"]


def test_a_member_that_formed_its_own_cluster_is_replaced_without_a_recorded_id(cluster):
    cluster.put("key", "value")
    stray = cluster[0]
    stray.kill()
    shutil.rmtree(stray.data_dir)
    stray.write_script(f"m1={stray.peer_url}")
    stray.start()
    cluster.wait()

    run("restart", 3, "roll-unhealthy")
    run("recover member m1")

    assert len(cluster.hashes()) == 1
    with client_of(stray) as client:
        assert client.kv.get("key").kvs


def test_defragmentation_ends_when_another_member_fails(cluster, before):
    def inodes():
        return {(host.data_dir / "member/snap/db").stat().st_ino for host in cluster.hosts}

    at_failure = set()
    before(gate, "await_quorum", lambda: (at_failure.update(inodes()), cluster.leader().kill()), number=2)

    run("recover space --keep all", 1, "quorum-would-be-lost")

    assert inodes() == at_failure


# ---- observation and verification


def test_a_first_member_that_dies_later_stops_the_restart(cluster, before):
    first, *rest = sorted(cluster.hosts, key=lambda host: host is cluster.leader())
    pids = [host.pid_path.read_text() for host in rest]
    before(observation, "observe", first.kill)

    run("restart --observe 2m", 1, "member-crashed")

    assert [host.pid_path.read_text() for host in rest] == pids
    cluster.wait()


def test_a_sole_member_that_restarts_with_other_data_is_a_failure(single):
    host = single[0]
    single.put("key", "value")
    host.script.write_text(
        host.script.read_text().replace(f"--data-dir={host.data_dir}", f"--data-dir={host.data_dir}2")
    )

    run("restart", 1, "roll-other-data")


@pytest.mark.parametrize(
    ("flag", "error"),
    [
        ("--max-request-bytes=8", "member-refuses-writes"),
        ("--max-request-bytes=40", "member-refuses-writes"),
        ("--max-txn-ops=0", "member-refuses-writes"),
        ("--advertise-client-urls=http://127.0.0.1:1", "client-url-closed"),
    ],
)
def test_a_member_that_clients_cannot_use_stops_the_restart(tmp_path, monkeypatch, flag, error):
    with operated(tmp_path, "3.5", monkeypatch, size=1) as single:  # 3.6 does not start with that request limit
        config = single.config.read_text()
        single[0].flags = [flag]
        single[0].write_script(single.initial)

        run("restart --timeout 1m", 1, error)

        assert single.config.read_text() == config


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGTERM])
def test_a_signal_names_the_next_commands(single, before, number):
    before(verification, "verify", lambda: signal.raise_signal(number))
    previous = signal.signal(number, signal.SIG_DFL)  # the tests may run under nohup
    try:
        interrupted = run("recover space", 4, "interrupted")
    finally:
        signal.signal(number, previous)

    run(interrupted["next"][0])


def test_a_member_that_was_removed_by_hand_is_recovered_at_its_recorded_address(cluster):
    balsadm("status")  # records the members
    cluster[2].kill()
    with client_of(cluster[0]) as client:
        members = client.cluster.members(linearizable=False).members
        (member_id,) = (member.ID for member in members if member.name == "m3")

        def is_removed():
            with suppress(MemberNotFoundError):
                client.cluster.remove(member_id, timeout=ATTEMPT_S)
            return True

        wait_until(is_removed, "m3 is removed", ignoring=(RequestError,))

    run(run("recover member m3", 2, "no-such-member")["next"][0])


def test_adding_a_member_is_refused_while_force_new_cluster_is_still_set(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch, size=2) as cluster:
        survivor, lost = cluster.hosts
        for host in cluster.hosts:
            host.kill()
        shutil.rmtree(lost.data_dir)
        survivor.flags = ["--force-new-cluster"]
        survivor.write_script(cluster.initial)
        survivor.start()
        cluster.wait(survivor)

        refused = run(f"recover member m2 --peer-url {lost.peer_url}", 3, "risk-not-accepted")
        assert cluster.listed() == ["m1"]
        findings = run(refused["next"][-1])["findings"]

    assert [finding["about"] for finding in findings if finding["id"] == "force-new-cluster-set"] == ["m1"]


def test_the_cluster_file_keeps_the_only_endpoint_that_works(single):
    balsadm("status")  # records the members
    single[0].kill()
    single[0].flags = ["--advertise-client-urls=http://127.0.0.1:1"]
    single[0].write_script(single.initial)

    run("restart m1")

    assert single[0].client_url in single.config.read_text()


def test_an_alarm_after_the_last_step_is_a_failure(single, before):
    def raise_alarm():
        request = json.dumps({"action": "ACTIVATE", "memberID": 1, "alarm": "CORRUPT"}).encode()
        build_opener(ProxyHandler({})).open(f"{single[0].client_url}/v3/maintenance/alarm", request).close()

    before(verification, "verify", raise_alarm)

    run("restart", 1, "alarm-remains")


def test_yes_alone_does_not_rebuild_from_a_source_with_a_corrupt_alarm(single):
    request = json.dumps({"action": "ACTIVATE", "memberID": 1, "alarm": "CORRUPT"}).encode()
    build_opener(ProxyHandler({})).open(f"{single[0].client_url}/v3/maintenance/alarm", request).close()

    refused = run("recover reset --from m1", 3, "risk-not-accepted")

    assert "source-corrupt" in [finding["id"] for finding in refused["findings"]]
    assert not list(single[0].data_dir.glob("member.*"))


def test_a_database_that_stays_almost_full_is_a_failure(single):
    for number in range(30):
        single.put(f"/live/{number}", "x" * 100_000)
    size = run("recover space")["result"]["size_after"]
    single[0].flags = [f"--quota-backend-bytes={int(size * 1.03)}"]
    single[0].write_script(single.initial)
    assert "almost-full" in [finding["id"] for finding in run("restart")["findings"]]

    assert run("recover space", 1, "almost-full")["next"][0].startswith("balsadm restart --set quota-backend-bytes=")


def test_a_quota_that_is_not_reported_is_read_from_the_process(single, monkeypatch):
    monkeypatch.setattr(ClusterClient, "quota_bytes", lambda *_: None)
    assert "quota-read-from-process" in [finding["id"] for finding in run("recover space")["findings"]]

    unreachable = Mock(side_effect=HostUnreachable("m1", "m1", "refused"))
    monkeypatch.setattr("balsad.balsadm.hosts.inspection.survey_host", unreachable)
    findings = run("recover space", 1, "quota-unobserved")["findings"]
    assert "hosts-not-inspected" in [finding["id"] for finding in findings]


@pytest.mark.parametrize("command", ["restart", "recover reset"])
def test_no_idle_connection_delays_the_stop_of_a_member(single, monkeypatch, command):
    """etcd waits 6 s for a client that does not respond to its GOAWAY. The lock's own connections do respond."""
    loops, connected, own, call = [], [], SmallLoop.own, ShellSupervisor._call

    def record(loop, sock):
        own(loop, sock)
        if threading.current_thread() is threading.main_thread():
            loops.append(loop)

    def control(supervisor, function, *args, **options):
        if not connected:
            connected.append([sock for loop in loops for sock in loop._sockets if sock.fileno() >= 0])
        call(supervisor, function, *args, **options)

    monkeypatch.setattr(SmallLoop, "own", record)
    monkeypatch.setattr(ShellSupervisor, "_call", control)

    run(command)

    assert loops and connected == [[]]


def test_a_disk_that_fills_during_the_transfer_stops_no_member(cluster, before, monkeypatch):
    monkeypatch.setenv("BALSAD_TIMING", "observe_s=0,small_data_mib=8")  # only then is a db sent to the hosts
    pids = [host.pid_path.read_text() for host in cluster.hosts]
    before(Upload, "commit", lambda: monkeypatch.setattr(data_transfer, "free_bytes", lambda *_: 1 << 20))

    run("recover reset", 4, "disk-space")

    cluster.wait()
    assert [host.pid_path.read_text() for host in cluster.hosts] == pids


def test_cleaning_holds_the_lock_and_is_verified(single, before, monkeypatch):
    run("restart")
    monkeypatch.setattr(Leftover, "remove", lambda _: None)
    before(Leftover, "remove", lambda: run_elsewhere(single, "restart", 3, "cluster-locked"))

    run("recover clean --older-than 0s", 1, "leftover-remains")

    assert locks(single) == []


def test_next_commands_have_the_user_without_the_password(single):
    kill_at(2, "recover space")

    refusal = run("restart --user root:secret", 3, "repair-unfinished")

    assert refusal["next"][0] == "balsadm -C prod --user=root recover resume"


def test_the_lock_and_the_write_probe_leave_the_revision_unchanged(single):
    with client_of(single[0]) as client:
        revision = client.kv.get("x").header.revision
        run("recover space --keep all")
        assert client.kv.get("x").header.revision == revision


# ---- interruptions


def test_the_printed_commands_repair_an_abandoned_replacement(cluster):
    cluster[2].kill()
    shutil.rmtree(cluster[2].data_dir / "member")
    cluster.wait(cluster[0], cluster[1])
    assert str(cluster[2].script) not in balsadm("recover", "member", "m3", "--dry-run").out  # its start command
    kill_at(3, "recover member m3")

    assert run("restart", 3, "repair-unfinished")["next"] == ["balsadm recover resume", "balsadm recover abandon"]
    abandoned = run("recover abandon")

    assert list(abandoned["result"]["steps"].values()) == ["done"] * 2 + ["begun"] + ["pending"] * 2
    assert locks(cluster) == []
    run(abandoned["next"][0])
    assert len(cluster.hashes()) == 1


def test_a_lost_member_can_be_removed_during_an_interrupted_operation(cluster):
    kill_at(2, "restart")
    cluster[2].kill()
    cluster.wait(cluster[0], cluster[1])

    run("member remove m3 --gone")

    assert sorted(cluster.listed()) == ["m1", "m2"]
    run("restart --dry-run")


@pytest.mark.parametrize(
    ("command", "done"),
    [("recover resume", ()), ("recover resume", ("roll-backup", "roll-restart::m1")), ("recover abandon", ())],
)
def test_an_unfinished_journal_of_the_previous_release(single, command, done):
    """The recorded plan of that release, pointed at this member, with that release's lock."""
    host, plan = single[0], json.loads(RESTART_JOURNAL.read_text().splitlines()[0])
    change = plan["facts"]["changes"][0] | {"files": [], "version": ""}
    change["host"] |= {
        "name": "m1",
        "ssh": "",
        "manifest": "",
        "peer_urls": [host.peer_url],
        "data_dir": str(host.data_dir),
    }
    change["host"] |= {action: f"sh {host.script} {action}" for action in ("stop", "start")}
    plan["facts"]["changes"] = [change]
    journal = single.state / "repairs/20261218-151200-prod/journal.jsonl"
    journal.parent.mkdir(parents=True)
    records = [plan, *(plan | {"step": step, "state": state, "facts": {}} for step in done for state in STEP_STATES)]
    journal.write_text("".join(json.dumps(record) + "\n" for record in records))
    (host.data_dir / "repair.lock").symlink_to(f"alice@{socket.gethostname()} 2026-12-18 15:12:00 UTC")
    pid = host.pid_path.read_text()

    run(command)

    assert (host.pid_path.read_text() != pid) == (command == "recover resume" and not done)
    assert locks(single) == []
    run("restart --dry-run")


def test_members_that_restart_empty_are_no_quorum_until_they_have_data(cluster, before):
    run("recover reset")  # the members' flags now lead to another cluster ID
    cluster.note_id()
    cluster.put("kept", "1", cluster[0])

    def restart_empty():
        for host in cluster.hosts:
            host.kill()
        for host in cluster.hosts[1:]:
            shutil.rmtree(host.data_dir)
            host.start()
        with client_of(cluster[1]) as client:
            assert client.kv.get("kept").count == 0

    restart_empty()
    before(Context, "confirm", lambda: cluster.put("newer", "1", cluster[1]))
    assert run("recover quorum", 3, "other-cluster-serves")["next"] == ["balsadm recover reset --dry-run"]
    run("recover reset --dry-run")

    restart_empty()
    run("recover quorum")

    with client_of(cluster[1]) as client:
        assert client.kv.get("kept").count == 1
