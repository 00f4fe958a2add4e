"""A sequence of faults on three hosts, each with a member and a guard.

Guards may replace members; for any other repair they must send an alert that contains the command.

Usage: `python -m tests.e2e.balsadm.scenario_guard_network KIND DIRECTORY`.
FAULTS='split by_hand' selects two faults.

10.99.0.1 m1 --+
10.99.0.2 m2 --+-- 10.99.0.254    the object store for backups, continuously writing clients, an operator
10.99.0.3 m3 --+                  m2 has a small disk
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

from balsad.errors import RequestError
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.guarded import Guards, guarded
from tests.kit.clients.recover_load import Load, keys_of
from tests.kit.fakes.object_store import Habits, object_store
from tests.kit.hosts.network import SUBNET, Network, command
from tests.kit.hosts.recover_hosts import Host, Hosts, programs_of
from tests.kit.processes.servers import Program
from tests.kit.programs.quick_guard import PACE
from tests.kit.waiting import wait_until
from tests.robustness.nemesis.scenario_faults import fill

NAMES = ("m1", "m2", "m3")
LONG_S = 3 * PACE.member_s
"""A member that is away for so long would be replaced, if it were lost."""
# A host that is cut off answers nothing; one that is there refuses the connection.
_SSH = """#!/bin/sh
[ "$1" != -G ] || exit 0
while [ "$1" != -- ]; do shift; done
timeout 3 bash -c "exec 3<> /dev/tcp/$2/9" 2> /dev/null
if [ $? = 124 ]; then echo "ssh: connect to host $2 port 22: Connection timed out" >&2; exit 255; fi
exec sh -c "$3"
"""


class NetworkHosts(Hosts):
    """Members that each have a network of their own."""

    def __init__(self, directory: Path, kind: str, network: Network, disks: dict[str, Path]) -> None:
        programs = programs_of(kind)
        super().__init__(directory, programs, ("--snapshot-count=10000",))
        for host, program in zip(self.hosts, programs, strict=True):
            address = network.addresses[host.name]
            host.program = Program(program.name, ("ip", "netns", "exec", host.name, *program.command))
            host.client_url, host.peer_url = f"http://{address}:2379", f"http://{address}:2380"
            host.data_dir = disks.get(host.name, directory) / host.name
        self.initial = ",".join(f"{host.name}={host.peer_url}" for host in self.hosts)
        for host in self.hosts:
            host.write_script(self.initial)
        self.write_config(network.addresses)


@dataclass(frozen=True)
class World:
    network: Network
    cluster: Hosts
    guards: Guards
    store: Habits
    ballast: Path

    def lose(self, host: Host) -> None:
        """Its disk is new."""
        host.kill()
        shutil.rmtree(host.data_dir)

    def nothing_is_done(self, seconds: float = LONG_S) -> None:
        actions_before = self.guards.did()
        time.sleep(seconds)
        assert self.guards.did() == actions_before, self.guards.told()

    def wait_told(self, *texts: str) -> None:
        for text in texts:
            self.guards.wait(lambda text=text: text in self.guards.told(), text)


def split(world: World) -> None:
    """m3 and its guard are cut off: on neither side anything may be done, and its host is away."""
    world.network.isolate("m3")
    world.nothing_is_done()
    world.wait_told("The guard does not replace m3: ")
    world.network.heal()
    world.cluster.wait()


def full_disk(world: World) -> None:
    """m2 ends as its disk is full. There is no room for new data either, until somebody makes some."""
    host = world.cluster[1]
    host.spoil()
    fill(world.ballast)

    def write_unless_stopped() -> bool:
        if not is_running(host):
            return True
        with suppress(RequestError):  # it may be the leader
            world.cluster.put("big", "x" * 100_000, world.cluster[0])
        return False

    wait_until(write_unless_stopped, lambda: f"{host.name} stops\n{host.log()}", interval_s=0)
    world.nothing_is_done()
    world.wait_told("The guard does not replace m2: ", str(host.data_dir))
    world.ballast.unlink()
    world.lose(host)  # with its data intact, it would need only a start
    world.guards.wait_for("member m2 done")
    world.cluster.wait()


def is_running(host: Host) -> bool:
    path = Path(f"/proc/{host.pid_path.read_text().strip()}/stat")
    return path.exists() and path.read_text().rpartition(")")[2].split()[0] != "Z"


def full_target(world: World) -> None:
    """Without the journal in the target nobody may act, and backups stop."""
    world.store.is_full = True
    world.lose(world.cluster[0])
    world.nothing_is_done()
    world.wait_told("balsadm -C prod backup ")
    world.store.is_full = False
    world.guards.wait_for("member m1 done")
    world.cluster.wait()


def two_that_act(world: World) -> None:
    """A guard freezes during a repair and is presumed dead. It later resumes and still considers itself active."""
    host, actions_before = world.cluster[2], world.guards.did()
    world.lose(host)
    world.guards.wait(world.guards.in_exchange, "the middle of a repair")
    (at,) = world.guards.in_exchange()
    world.guards.signal(at, signal.SIGSTOP)
    world.nothing_is_done()
    # The intermediate states of a replacement raise no alert.
    assert not [alert for alert in world.guards.alerts() if alert.told and alert.facts.get("state") == "unstarted"]
    assert balsadm("guard", "resume", "--yes").code == 0
    world.nothing_is_done()
    world.guards.signal(at, signal.SIGCONT)
    world.cluster.wait()

    def has_each_ended() -> bool:
        events = [entry["event"] for entry in world.guards.journal() if entry.get("about") == host.name]
        return events.count("end") == events.count("begin")

    world.guards.wait(has_each_ended, "the end of each action")
    ends = sorted(world.guards.did()[len(actions_before) :])
    if "member m3 surprise" in ends:
        # Its lock expired, and another guard did the repair. It must stop, and an operator must acknowledge that.
        assert ends == ["member m3 done", "member m3 surprise"], world.guards.told()
        with mock.patch.dict(os.environ, BALSAD_STATE_DIR=str(world.cluster.directory / f"guard{at}")):
            for words in (("recover", "abandon"), ("guard", "resume")):
                result = balsadm(*words, "--yes")
                assert result.code == 0, result.out + result.error


def by_hand(world: World) -> None:
    """An operator and a guard start the same repair at the same time: one of them completes it."""
    host, actions_before, text = world.cluster[0], world.guards.did(), "The guard begins to replace m1"
    count = world.guards.told().count(text)
    world.lose(host)
    world.guards.wait(lambda: world.guards.told().count(text) > count, text)
    result = balsadm("recover", "member", host.name, "--yes")
    print(result.code, result.out, result.error, flush=True)
    world.guards.wait(lambda: len(world.guards.did()) > len(actions_before), "its end")
    world.cluster.wait()


def slow_disk(world: World) -> None:
    """Each sync of the leader's log takes a tenth of a second: somebody is told, and nothing is done."""
    if shutil.which("strace") is None:
        print("no slow disk: strace is not installed")
        return
    pid = world.cluster.leader().pid_path.read_text().strip()
    slow = ["-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=100000"]
    with subprocess.Popen(["strace", "-f", "-qq", "-o", "/dev/null", *slow, "-p", pid]) as strace:
        world.nothing_is_done()
        world.wait_told("iostat -x 5 3")
        strace.terminate()
    world.cluster.wait()


def lost_majority(world: World) -> None:
    """An operator must run the suggested command. The guards then continue with the cluster's new ID."""
    first = "Taking a full backup: this timeline has no usable one."
    leader, count = world.cluster.leader(), world.guards.told().count(first)
    others = [host for host in world.cluster.hosts if host is not leader]
    alert = re.compile(r"There is no leader.*\n +balsadm -C prod recover\n")
    alerts_before = len(alert.findall(world.guards.told()))
    for host in others:
        world.lose(host)
    world.nothing_is_done()
    world.guards.wait(lambda: len(alert.findall(world.guards.told())) > alerts_before, "the command")
    plan = balsadm("-C", "prod", "recover", "--dry-run")
    assert "balsadm -C prod recover quorum" in plan.out, plan.out + plan.error
    leader.spoil()
    result = balsadm("-C", "prod", "recover", "quorum", "--yes")
    assert result.code == 0, result.out + result.error
    world.cluster.wait()
    world.guards.wait(lambda: world.guards.told().count(first) > count, "a backup of the new cluster")
    world.lose(others[0])
    world.guards.wait_for(f"member {others[0].name} done")
    world.cluster.wait()


FAULTS: list[Callable[[World], None]] = [
    *(split, slow_disk, full_disk, full_target, two_that_act, by_hand, lost_majority),
]


def play(kind: str, directory: Path) -> None:
    network = Network(NAMES)
    disk = directory / "disk"
    disk.mkdir()
    command("mount", "-t", "tmpfs", "-o", "size=900m", "tmpfs", str(disk))
    (directory / "bin").mkdir()
    (directory / "bin" / "ssh").write_text(_SSH)
    (directory / "bin" / "ssh").chmod(0o755)
    cluster, store = NetworkHosts(directory, kind, network, {"m2": disk}), Habits()
    os.environ |= {
        "PATH": f"{directory}/bin:{os.environ['PATH']}",
        "BALSAD_CONFIG": str(cluster.config),
        "BALSAD_STATE_DIR": str(cluster.state),
        "BALSAD_LANG": "en",
    }
    for host in cluster.hosts:
        host.start()
    cluster.wait()
    if kind != "balsad":  # guards find out themselves that a cluster without a noted id was made anew
        cluster.note_id()
    with object_store(store, f"{SUBNET}.254") as (url, settings):
        load = Load(cluster, writers=2, pause_s=0.02)
        with guarded(cluster, 3, NAMES, {**settings, "target": url}, member="always") as guards:
            world = World(network, cluster, guards, store, disk / "ballast")
            wanted = os.environ.get("FAULTS", "").split()
            for fault in FAULTS:
                if not wanted or fault.__name__ in wanted:
                    print(time.strftime("%H:%M:%S"), fault.__name__, flush=True)
                    fault(world)
            print(guards.told(), guards.did())
        load.end()
    assert load.acknowledged <= keys_of(cluster)
    assert not load.went_back
    assert len(cluster.hashes()) == 1


def main() -> int:
    try:
        play(sys.argv[1], Path(sys.argv[2]))
    except (BaseException, RequestError):
        traceback.print_exc()
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
