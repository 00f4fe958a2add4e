"""`balsadm guard` runs the repairs that it is allowed to, and does not interfere with another repair in progress."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import threading
import time
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from balsad.balsadm.commands import make_root
from balsad.balsadm.guard import actions, state
from balsad.balsadm.guard.assessment import assess, preflight
from balsad.balsadm.guard.history import History
from balsad.balsadm.guard.rules import RULES, Decision, Policy, parse_hours
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.subcommand import run_balsadm
from balsad.balsadm.texts import Texts
from balsad.client import Client
from balsad.client.loops import SmallLoop
from balsad.ctl.console import Console
from balsad.errors import NoSpaceError, RequestError
from tests.integration.server.core.test_interop_corruption import tamper
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.guarded import WAIT_S, Guards, guarded
from tests.kit.clients.recover_load import Load, keys_of
from tests.kit.hosts.recover_hosts import Host, Hosts, operated, programs_of
from tests.kit.processes.sandbox import run
from tests.kit.processes.servers import newest
from tests.kit.processes.variants import soak
from tests.kit.programs.quick_guard import PACE
from tests.kit.waiting import wait_until


def lose(host: Host) -> None:
    """Its disk is new."""
    host.kill()
    shutil.rmtree(host.data_dir)


@contextmanager
def actions_in_this_process(action, announce):
    """The part of a guard that may do `action` at any time."""
    command, _ = make_root().find(["guard"])
    command.merged_flags.parse([])
    context = Context(command, Console(1, 2), Texts("en"), "guard")
    policy, timings = Policy(actions={action: parse_hours("always")}), replace(PACE, member_s=0.0)
    with closing(context.session):
        yield actions.Actions(context, policy, "host:1", announce, timings)


@pytest.mark.slow
@pytest.mark.long
def test_a_lost_member_is_replaced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "mixed", monkeypatch) as cluster, guarded(cluster, member="always") as guards:
        cluster.put("key", "kept")
        lose(cluster[1])
        guards.wait_for("member m2 done")
        cluster.wait()
        assert len(cluster.hashes()) == 1
        (done,) = (entry for entry in guards.journal() if entry["event"] == "end")
        assert "m2 has not responded" in done["reason"]
        (call,) = balsadm("-w", "json", "audit", "--call", "recover").json["result"]["entries"]
        assert (call["user"], call["request"]["member"], call["result"]) == ("guard", "m2", "OK")
        guards.assert_quiet()
        assert balsadm("restore", "latest", "--yes").code == 0
        entries = [json.loads(path.read_bytes())["entry"] for path in cluster.directory.glob("target/guard/*/0000*")]
        assert any((entry.get("maintenance") or {}).get("outage_until") for entry in entries), "the outage is announced"
        guards.assert_quiet()


@pytest.mark.slow
@pytest.mark.long
def test_a_lost_member_is_observed_while_the_preflight_checks_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They can take longer than the gap after which the member no longer counts as lost."""
    began, may_end = threading.Event(), threading.Event()

    def slow_preflight(*_):
        began.set()
        may_end.wait()
        return "an obstacle"

    def observed_at():
        return state.read(state.ActionState, state.path_of(state.ActionState, "prod")).history.looked

    monkeypatch.setattr(actions, "preflight", slow_preflight)
    with operated(tmp_path, "3.5", monkeypatch) as cluster, actions_in_this_process("member", print) as guard:
        lose(cluster[1])
        try:
            wait_until(lambda: guard.check() or began.is_set(), "the preflight checks begin", interval_s=0.5)
            before = observed_at()

            guard.check()

            assert observed_at() > before
        finally:
            may_end.set()
            wait_until(lambda: not guard.is_busy, "the preflight checks end")


@pytest.mark.long
def test_a_compaction_without_a_response_has_an_unknown_result(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def lose_the_response(*_):
        raise ConnectionResetError

    monkeypatch.setattr(actions, "preflight", lambda *_: "")
    monkeypatch.setattr(actions, "run_action", lose_the_response)
    monkeypatch.setattr(History, "revision_before", lambda *_: 10_000)
    announced = []
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        (tmp_path / "target").mkdir()
        cluster.config.write_text(
            f'{cluster.config.read_text()}\n[clusters.prod.backup]\ntarget = "{tmp_path}/target"\n'
        )
        with actions_in_this_process("compaction", announced.append) as guard:
            wait_until(lambda: guard.check() or announced, "a result is announced", interval_s=0.5)
            guard.stop()

    assert "The result is unknown" in announced[0].text
    assert "killed" not in announced[0].text


@pytest.mark.slow
@pytest.mark.long
def test_a_member_that_needs_only_a_start_is_left_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "3.5", monkeypatch) as cluster, guarded(cluster, member="always") as guards:
        host = cluster[1]
        host.stop()
        guards.wait(lambda: "The guard does not replace m2" in guards.told(), "the alert")
        assert guards.journal() == []
        assert "balsadm -C prod recover\n" in guards.told()
        assert balsadm("recover", "--yes").code == 0
        guards.assert_quiet()


@pytest.mark.slow
@pytest.mark.long
def test_the_only_member_with_the_last_writes_is_not_replaced(tmp_path, monkeypatch):
    """The others have come back from older copies. Both the preflight checks and the action itself refuse."""
    with operated(tmp_path, "3.5", monkeypatch) as cluster:
        *rolled_back, survivor = cluster.hosts
        for host in rolled_back:
            host.stop()
            subprocess.run(["cp", "-a", host.data_dir, f"{host.data_dir}.old"], check=True)
            host.start()
        cluster.wait()
        for number in range(30):
            cluster.put(f"key{number}", "value", survivor)
        survivor.stop()
        for host in rolled_back:
            lose(host)
            os.rename(f"{host.data_dir}.old", host.data_dir)
        for host in rolled_back:
            host.start()
        cluster.wait(*rolled_back)
        command, _ = make_root().find(["guard"])
        command.merged_flags.parse([])
        context = Context(command, Console(1, 2), Texts("en"), "guard")

        with closing(context.session):
            obstacle = preflight(context, assess(context), Decision(action="member", about="m3"))
            output = run_balsadm(context, "guard-act", (), *RULES["member"].command.words, "--yes", "m3")

        assert "m3" in obstacle
        assert (output["code"], output["findings"][-1]["id"]) == (3, "loss-not-chosen")
        assert [path.name for path in survivor.data_dir.iterdir()] == ["member"]


@pytest.mark.soak
@pytest.mark.parametrize(
    ("number", "alone"), [(signal.SIGTERM, False), (signal.SIGKILL, False), (signal.SIGKILL, True)]
)
def test_a_repair_resumes_after_a_restart(
    number: signal.Signals, alone: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`alone`: the kernel kills only the guard, for lack of memory."""
    with operated(tmp_path, "mixed", monkeypatch) as cluster, guarded(cluster, member="always") as guards:
        with cluster[1].delaying_start():
            lose(cluster[1])
            guards.wait(guards.in_exchange, "the middle of the repair")
            guards.restart(0, number, alone=alone)
        guards.wait_for("member m2 done")
        cluster.wait()
        assert guards.did() == ["member m2 done"]
        assert "resumes an interrupted action" in guards.told()


@dataclass
class Sizes:
    """The sizes of all members' files and who leads, asked for until `end`."""

    cluster: Hosts
    shrunk: list[tuple[str, bool]] = field(default_factory=list)
    """Whose file became smaller, and whether it led then."""
    has_ended: threading.Event = field(default_factory=threading.Event)

    def __post_init__(self) -> None:
        self.thread = threading.Thread(target=self._sample_sizes, daemon=True)
        self.thread.start()

    def _sample_sizes(self) -> None:
        loop, last = SmallLoop(), dict.fromkeys((host.name for host in self.cluster.hosts), 0)
        while not self.has_ended.wait(0.1):
            for host in self.cluster.hosts:
                client = Client([host.client_url], loop=loop)
                with suppress(RequestError):
                    status = loop.run(client.maintenance.status(timeout=2))
                    if status.dbSize < 0.5 * last[host.name]:
                        self.shrunk.append((host.name, status.leader == status.header.member_id))
                    last[host.name] = status.dbSize
                loop.run(client.close())

    def end(self) -> None:
        self.has_ended.set()
        self.thread.join(60)


@pytest.mark.soak
@pytest.mark.parametrize("kind", ["3.7", *soak("balsad", "3.5", release=False)])
def test_the_guard_compacts_and_defragments(kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Compaction, then defragmentation: a member at a time, and the leader last, after another one leads."""
    # By default all 300 MB are one batch, which blocks etcd on a slow machine for longer than a request may take.
    small_batches = f"--{'' if kind == '3.7' else 'experimental-'}compaction-batch-limit=10"
    with operated(tmp_path, kind, monkeypatch, small_batches) as cluster:
        for number in range(300):
            cluster.put("/jobs/large", f"{number}" + "x" * 1_000_000)
        load = Load(cluster, writers=2, pause_s=0.02)
        leader = cluster.leader()
        with guarded(cluster, 2, compaction="always", defragmentation="always") as guards:
            sizes = Sizes(cluster)
            guards.wait_for("defragmentation done")
            sizes.end()
            assert guards.did()[0] == "compaction done"
        load.end()
        assert [name for name, _ in sizes.shrunk][-1] == leader.name
        assert len(sizes.shrunk) == 3
        assert not sizes.shrunk[-1][1], "another one leads by then"
        assert load.acknowledged <= keys_of(cluster)
        assert len(cluster.hashes()) == 1


@pytest.mark.soak
def test_an_unexpected_failure_stops_the_action_and_suspends_later_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A follower dies while another is defragmented: the leader is left alone until an operator resumes."""
    with operated(tmp_path, "3.5", monkeypatch) as cluster:
        for number in range(300):
            cluster.put("/jobs/large", f"{number}" + "x" * 1_000_000)
        load = Load(cluster, writers=2, pause_s=0.02)
        leader = cluster.leader()
        with guarded(cluster, 2, compaction="always", defragmentation="always") as guards:
            last = [name for name in cluster.listed() if name != leader.name][-1]
            wait_until(
                lambda: '"defragment", "state": "begun"' in guards.repairs(0) + guards.repairs(1),
                interval_s=0.02,
                timeout_s=WAIT_S,
            )
            next(host for host in cluster.hosts if host.name == last).kill()
            guards.wait_for("defragmentation surprise")
            guards.wait(lambda: "balsadm -C prod recover resume" in guards.told(), "the command")
            assert (leader.data_dir / "member/snap/db").stat().st_size > 200_000_000
            assert "balsadm guard resume" in balsadm("guard", "--dry-run").out
        load.end()
        assert load.acknowledged <= keys_of(cluster)


@pytest.mark.soak
@pytest.mark.skipif(not Path("/lib/systemd/systemd").exists(), reason="systemd is not installed")
@pytest.mark.parametrize("cluster", ["pg", "kube"])
def test_hosts_with_units_and_with_static_pods(cluster: str, tmp_path: Path) -> None:
    newest("3.6")  # skips where it is missing
    run(cluster, tmp_path, 1500.0, body="tests.e2e.balsadm.scenario_guard_hosts")


@pytest.mark.soak
@pytest.mark.parametrize("kind", ["3.7", *soak("balsad", "3.5", release=False)])
def test_guards_on_three_hosts_among_faults(kind: str, tmp_path: Path) -> None:
    """A split network, slow and full disks, a full target, a guard that is given up, a repair by hand."""
    programs_of(kind)  # skips where it is missing
    run(kind, tmp_path, 1500.0, body="tests.e2e.balsadm.scenario_guard_network")


def fill(cluster: Hosts) -> None:
    with pytest.raises(NoSpaceError):
        for number in range(1000):
            cluster.put(f"/jobs/old/{number % 5}", "x" * 100_000)


def takes_writes(cluster: Hosts) -> bool:
    try:
        cluster.put("/jobs/new", "y")
    except RequestError:
        return False
    return True


@pytest.mark.soak
@pytest.mark.parametrize("kind", ["3.7", *soak("balsad", "3.5", release=False)])
def test_two_guards_through_two_bad_weeks(kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    flags = ("--quota-backend-bytes=8000000",)
    with operated(tmp_path, kind, monkeypatch, *flags) as cluster:
        load = Load(cluster, writers=2, pause_s=0.02)  # its keys have to fit for as long as it takes
        with guarded(cluster, 2, member="always", space="always") as guards:
            for round_ in range(3):
                fill(cluster)
                guards.wait(lambda: takes_writes(cluster), "room")
                guards.wait_for("space done", round_ + 1)
            lose(cluster[1])
            guards.wait_for("member m2 done")
            cluster.wait()
            _corrupt(cluster, cluster[2])
            guards.wait_for("member m3 done")
            cluster.wait()
            _check_rebooting_member(guards, cluster[0])
            _check_paused_guard(guards, cluster[0])
            _check_manual_repair(guards, cluster[1])
            _check_lost_quorum(guards)
            # An attempt is cancelled if the db file of m3, which keeps running, changes while it is compared.
            assert {end.rpartition(" ")[2] for end in guards.did() if end != "member m3 dropped"} == {"done"}, (
                guards.told()
            )
        load.end()
        assert load.acknowledged <= keys_of(cluster)
        assert not load.went_back
        assert len(cluster.hashes()) == 1


def _corrupt(cluster: Hosts, host: Host) -> None:
    cluster.put("honest", "honest")
    wait_until(lambda: b"honest" in (host.data_dir / "member/snap/db").read_bytes(), "the key is in the db")
    host.stop()
    tamper(host.data_dir)
    host.spoil()
    host.start()


def _check_rebooting_member(guards: Guards, host: Host) -> None:
    """A machine that reboots every few minutes is no lost member: guards see it in between."""
    actions_before = guards.did()
    for _ in range(5):
        host.kill()
        time.sleep(0.3 * PACE.member_s)
        host.start()
        guards.cluster.wait(host)
        guards.wait(lambda: not guards.lost(), "a look")
    assert guards.did() == actions_before


def _check_paused_guard(guards: Guards, host: Host) -> None:
    actions_before = guards.did()
    assert balsadm("guard", "pause", "1h").code == 0
    lose(host)
    time.sleep(3 * PACE.member_s)
    assert guards.did() == actions_before
    assert balsadm("guard", "resume").code == 0
    guards.wait_for(f"member {host.name} done")
    guards.cluster.wait()


def _check_manual_repair(guards: Guards, host: Host) -> None:
    """An operator repairs the member first, so the guards do nothing."""
    actions_before = guards.did()
    lose(host)
    done = balsadm("recover", "member", host.name, "--yes")
    assert done.code == 0, done.error
    time.sleep(2 * PACE.member_s)
    assert guards.did() == actions_before
    guards.cluster.wait()


def _check_lost_quorum(guards: Guards) -> None:
    """The guards do not repair a lost quorum: they send the command to the operator."""
    actions_before, hosts = guards.did(), guards.cluster.hosts[1:]
    alert = re.compile(r"There is no leader.*\n +balsadm -C prod recover\n")
    alerts_before = len(alert.findall(guards.told()))
    for host in hosts:
        host.kill()
    guards.wait(lambda: len(alert.findall(guards.told())) > alerts_before, "the command")
    time.sleep(2 * PACE.member_s)
    assert guards.did() == actions_before
    for host in hosts:
        host.start()
    guards.cluster.wait()
