"""World: the machines, members, clients, network and faults of a run, all made from one seed.

    begin --faults and clients at work--> over --faults cleared, all quiet--> closed --last requests--> checked

`trace` is a running hash of all events: the same seed always gives the same one.
"""

from __future__ import annotations

import hashlib
import logging
import random
import traceback
from collections.abc import Callable, Coroutine, Iterable
from typing import TYPE_CHECKING, Any, Final

from balsad.server.config.server_config import ServerConfig
from balsad.server.config.urls import parse_url
from balsad.server.core.bootstrap import ExistingCluster
from balsad.server.proto import rpc_pb2
from sim.auth_workloads import ROOT, GuestWorkload, PermissionWorkload
from sim.checkers import check_history
from sim.client import Client
from sim.faults import Faults
from sim.history import FinalState, History
from sim.loop import Timeline
from sim.machine import Machine
from sim.network import Network
from sim.operator_workloads import MaintenanceWorkload, MembershipWorkload
from sim.plan import Plan, plan_of
from sim.rebuild import rebuild
from sim.requests import Range, RangeResult, decode, encode
from sim.rpc import OK
from sim.watching import RANGES, Watcher
from sim.witness import Witness
from sim.workloads import KeyWorkload, LeaseWorkload, ReadWorkload, Workload

if TYPE_CHECKING:
    from balsad.server.core.member import Member

QUIET_S_MAX: Final = 40.0
"""Everything must work again this long after the last fault."""
LEASES_END_S: Final = 12.0
"""Every lease must have ended this long after the last renewal."""
CLOCK_RATE_MAX: Final = 1.03

Plant = Callable[["World", "Machine", "Member"], None]
"""Makes a member misbehave, to see whether the checkers detect it."""


class World:
    """One simulated run. `run` executes it; afterwards `violations` has the rules that were broken."""

    def __init__(self, seed: int, plan: Plan | None = None, *, plant: Plant | None = None) -> None:
        self.seed = seed
        self.plan = plan if plan is not None else plan_of(seed)
        self.plant = plant
        self.timeline = Timeline(self._random_for("timeline"))
        self.network = Network(self._random_for("network"), self.plan.delay_s, self.plan.stragglers)
        self.network.straggle_s = self.plan.straggle_s
        self.history = History(clock_rate_max=CLOCK_RATE_MAX)
        self.witness = Witness(self)
        self.violations: list[str] = []
        self.is_over = False  # no new client requests or faults
        self.is_closed = False  # watchers stop as well
        self._trace = hashlib.blake2b(digest_size=16)
        self.listeners: list[Callable[[str], None]] = []
        self.faults: dict[str, int] = {}  # counts by kind, for the report
        self.changes: dict[str, int] = {}  # the same for membership changes

        self._choices = self._choose_settings()
        self.machines: list[Machine] = []
        self._by_url: dict[str, Machine] = {}
        names = [f"m{number + 1}" for number in range(self.plan.members)]
        initial = ",".join(f"{name}=http://{name}:2380" for name in names)
        for name in names:
            self._install(name, {**self._choices, "initial_cluster": initial})
        self.clients: list[Client] = []
        self.watchers: list[Watcher] = []
        self._running_workloads = 0  # workloads that have not ended

    def _choose_settings(self) -> dict[str, Any]:
        """The fields of ServerConfig for all members: random, unless the plan sets them."""
        setting = self._random_for("setting")
        choices: dict[str, Any] = {
            "snapshot_count": setting.choice((20, 100, 100_000)),
            "snapshot_catchup_entries": setting.choice((2, 20, 5_000)),
            "compaction_batch_limit": setting.choice((3, 1_000)),
            "backend_batch_interval_s": setting.choice((0.01, 0.1, 1.0)),
            "backend_batch_limit": setting.choice((50, 10_000)),
            "watch_progress_notify_interval_s": setting.choice((0.5, 5.0)),
            "max_wals": setting.choice((2, 5)),
            "max_snapshots": setting.choice((2, 5)),
            "pre_vote": setting.random() < 0.8,
            "strict_reconfig_check": setting.random() < 0.3,
            "initial_corrupt_check": setting.random() < 0.3,
            "corrupt_check_time_s": setting.choice((0.0, 5.0)),
            "compact_hash_check": setting.random() < 0.5,
            "compact_hash_check_time_s": 5.0,
        }
        if self.plan.has_small_budgets:
            budgets = self._random_for("budgets")
            choices["raft_log_budget_bytes"] = budgets.choice((4_000, 20_000))
            choices["backend_budget_bytes"] = budgets.choice((500, 4_000))
            choices["client_budget_bytes"] = budgets.choice((1_000, 20_000, 200_000))
        if self.plan.guests:
            choices["bcrypt_cost"] = 4
        if self.plan.pre_vote is not None:
            choices["pre_vote"] = self.plan.pre_vote
        choices |= dict(self.plan.settings)
        return choices

    def _random_for(self, purpose: str) -> random.Random:
        """A random source for one purpose, so that more draws for one do not change the others."""
        return random.Random(f"{self.seed} {purpose}")

    def _install(self, name: str, choices: dict[str, Any]) -> Machine:
        url = f"http://{name}:2380"
        config = ServerConfig(
            name=name,
            data_dir=f"/{name}.etcd",
            initial_advertise_peer_urls=(parse_url(url),),
            listen_peer_urls=(parse_url(url),),
            advertise_client_urls=(parse_url(f"http://{name}:2379"),),
            **choices,
        )
        machine = Machine(self, name, config, f"{self.seed} machine")
        self.machines.append(machine)
        self._by_url[url] = machine
        return machine

    def install(self) -> Machine:
        """Add a machine, still empty, that is to join the cluster."""
        name = f"m{len(self.machines) + 1}"
        self.note("install", name)
        return self._install(name, {**self._choices, "initial_cluster": "", "initial_cluster_state": "existing"})

    def move(self, machine: Machine, url: str) -> None:
        """Add a peer URL to the machine."""
        self._by_url[url] = machine

    def forget(self, url: str) -> None:
        """Remove a peer URL."""
        del self._by_url[url]

    # Callbacks from the simulated components.

    def note(self, what: str, *facts: object) -> None:
        """Add an event to the trace, and pass it to the listeners."""
        line = f"{self.timeline.now:.9f} {what} {facts}"
        self._trace.update(line.encode())
        for listener in self.listeners:
            listener(line)

    @property
    def trace(self) -> str:
        return self._trace.hexdigest()

    def violation(self, text: str, error: BaseException | None = None) -> None:
        """Record that a rule was broken."""
        self.note("violation", text)
        if error is not None:
            text += "\n" + "".join(traceback.format_exception(error))
        self.violations.append(f"at {self.timeline.now:.6f}: {text}")

    def on_failure(self, machine: Machine) -> None:
        """Restart a machine whose member exited on its own."""
        delay = 0.1 + self.timeline.random.random() * 2.0

        def revive() -> None:
            machine.volume.heal()
            machine.start()

        self.timeline.at(self.timeline.now + delay, revive)

    def peer_at(self, url: str) -> Machine | None:
        return self._by_url.get(url)

    def peer_with(self, member_id: int) -> Machine | None:
        for machine in self.present():
            if machine.member is not None and machine.member.service.member_id == member_id:
                return machine
        return None

    def present(self) -> list[Machine]:
        """The machines whose members were not removed."""
        return [machine for machine in self.machines if not machine.is_removed]

    def cluster_of(self, machine: Machine) -> tuple[str, ExistingCluster] | None:
        """The cluster that a machine is about to join: as a flag's value, and as its members."""
        for other in self.machines:
            member = other.member
            # Its peer port responds before it serves clients.
            if other is machine or member is None:
                continue
            if not self.network.reaches(machine.name, other.name) or not self.network.reaches(other.name, machine.name):
                continue
            members = list(member.service.members())
            own = [self._is_at(machine, each.peer_urls) for each in members]
            if any(own):
                names = [machine.name if is_own else f"{each.id:x}" for is_own, each in zip(own, members, strict=True)]
                named = zip(names, members, strict=True)
                initial = ",".join(f"{name}={url}" for name, each in named for url in each.peer_urls)
                return initial, ExistingCluster(member.service.cluster_id, members, member.booted.cluster.version)
        return None

    def counted(self, leader: Machine) -> list[Machine]:
        """The machines whose members are in the cluster, as a leader knows it."""
        assert leader.member is not None
        members = leader.member.service.members()
        return [
            machine for machine in self.present() if any(self._is_at(machine, member.peer_urls) for member in members)
        ]

    def _is_at(self, machine: Machine, urls: Iterable[str]) -> bool:
        """Whether one of these URLs points to the machine, which has two while the outcome of a move is unknown."""
        return any(self._by_url.get(url) is machine for url in urls)

    def leader(self) -> Machine | None:
        """The machine that leads in the newest term, as far as it knows."""
        leading = [
            (machine.member.service.term, machine)
            for machine in self.machines
            if machine.member is not None and machine.member.driver.is_leader
        ]
        return max(leading, key=lambda pair: pair[0])[1] if leading else None

    # The run.

    def run(self) -> World:
        """Run to the end, and check the history."""
        with _silence():
            self._run()
        if self.history.finals:
            self.violations += check_history(self.history)
        return self

    def _run(self) -> None:
        """Run the workloads with faults, clear the faults, wait until the cluster converges, and read its state."""
        for machine in self.machines:
            machine.start()
        self._start_clients()
        Faults(self, self._random_for("faults")).begin()
        self.timeline.run(self.plan.seconds)
        if self.plan.is_rebuilt:
            rebuild(self, self._random_for("rebuild"))
        self._clear_faults()
        if any(machine.is_lost for machine in self.machines):
            return
        if not self._wait(lambda: self._running_workloads == 0 and self._has_converged(), QUIET_S_MAX):
            self.violation(f"no rest {QUIET_S_MAX} s after the last fault: {self._state()}")
            return
        self.timeline.run(self.timeline.now + LEASES_END_S)
        self._run_final_requests()
        self.is_closed = True

    def _start_clients(self) -> None:
        plan = self.plan
        # The first letter of the clients' names, their number, and their workload.
        workloads: tuple[tuple[str, int, type[Workload]], ...] = (
            ("c", plan.clients, KeyWorkload),
            ("r", plan.readers, ReadWorkload),
            ("t", plan.lease_clients, LeaseWorkload),
            ("j", 1, MaintenanceWorkload),
            ("s", int(plan.change_every_s > 0), MembershipWorkload),
            ("o", int(plan.guests > 0), PermissionWorkload),
            ("g", plan.guests, GuestWorkload),
        )
        for letter, count, workload in workloads:
            for number in range(count):
                client = self._client(f"{letter}{number + 1}")
                self._run_workload(workload(self, client, self._random_for(client.name)).live(), client)
        for number in range(plan.watchers):
            client = self._client(f"w{number + 1}")
            chances = self._random_for(client.name)
            keys = RANGES[0] if number == 0 else chances.choice(RANGES)
            watcher = Watcher(self, client, chances, keys, is_steady=number == 0)
            self.watchers.append(watcher)
            client.process.create_task(watcher.live())

    def _client(self, name: str) -> Client:
        client = Client(name, self.timeline, self.network)
        client.process.on_exception = lambda message, error: self.violation(f"{name}: {message}: {error!r}", error)
        if self.plan.guests:
            client.user = ROOT
        self.clients.append(client)
        return client

    def _run_workload(self, work: Coroutine[Any, Any, None], client: Client) -> None:
        self._running_workloads += 1

        async def live() -> None:
            try:
                await work
            except Exception as error:
                self.violation(f"{client.name}: {error!r}", error)
            self._running_workloads -= 1

        client.process.call_soon(lambda: client.process.create_task(live()))

    def _clear_faults(self) -> None:
        """End all faults."""
        self.is_over = True
        self.network.heal()
        for machine in self.machines:
            machine.volume.heal()
            machine.volume.short_writes = 0.0
            machine.is_held = False
            machine.start()

    def _has_converged(self) -> bool:
        """Whether all members serve and have applied the same entries."""
        leader = self.leader()
        if leader is None or leader.member is None:
            return False
        index = leader.member.applier.applied_index
        return all(
            machine.is_serving and machine.member is not None and machine.member.applier.applied_index == index
            for machine in self.counted(leader)
        )

    def _wait(self, done: Callable[[], bool], seconds: float) -> bool:
        """Run until `done` is true, restarting machines that are down; False if it is not within `seconds`."""
        end = self.timeline.now + seconds
        while self.timeline.now < end:
            self.timeline.run(self.timeline.now + 0.25)
            if done():
                return True
            for machine in self.machines:
                if not machine.is_up:
                    machine.start()
        return False

    def _state(self) -> str:
        """Describe each machine, for the text of a violation."""
        parts = [f"{self._running_workloads} clients busy"]
        for machine in self.machines:
            member = machine.member
            if member is None:
                parts.append(f"{machine.name} down")
            else:
                parts.append(
                    f"{machine.name} {'serving' if machine.is_serving else 'starting'} leader {member.driver.leader:x} "
                    f"term {member.service.term} applied {member.applier.applied_index}"
                )
        return ", ".join(parts)

    # The final requests.

    def _run_final_requests(self) -> None:
        client = self._client("z1")
        self._run_workload(self._check_and_record_final_states(client), client)
        if not self._wait(lambda: self._running_workloads == 0, 60.0):
            self.violation(f"the last questions were not answered: {self._state()}")
        self.history.ended = self.timeline.now

    async def _check_and_record_final_states(self, client: Client) -> None:
        """Check that the members agree on membership and authentication, and record the final state of each."""
        workload = Workload(self, client, self._random_for("last"))
        everything = Range(b"\0", b"\0")
        leader = self.leader()
        assert leader is not None and leader.member is not None
        for machine in self.present():
            # A member that crashed before it received anything has no peer to learn from. etcd also waits forever.
            knows_others = machine.member is not None and machine.member.applier.applied_index > 0
            if knows_others and machine not in self.counted(leader):
                self.violation(f"{machine.name} was removed and is still there")
        for machine in self.counted(leader):
            if machine.member is not None and not machine.member.service.is_learner:
                await workload.do(everything, machine)
        states = {
            (machine.member.auth.enabled, machine.member.auth.revision)
            for machine in self.counted(leader)
            if machine.member is not None
        }
        if len(states) > 1:
            self.violation(f"members differ in who may do what: {states}")
        revision = leader.member.store.current_revision
        for machine in self.counted(leader):
            self.history.finals.append(await self._read_final_state(client, machine, revision))

    async def _read_final_state(self, client: Client, machine: Machine, revision: int) -> FinalState:
        """Read a member's keys, leases and applied index, and its hash at `revision`."""

        async def ask(path: str, message: bytes) -> bytes:
            response = await client.ask(machine, "/etcdserverpb." + path, message, 5.0)
            if response.code != OK:
                self.violation(f"{machine.name} refused {path} at the end: {response.text}")
            return response.message

        everything = Range(b"\0", b"\0", serializable=True)
        current, kvs = decode(everything, await ask("KV/Range", encode(everything)))
        assert isinstance(kvs, RangeResult)
        status = rpc_pb2.StatusResponse.FromString(await ask("Maintenance/Status", b""))
        member = machine.member
        if member is not None and member.service.is_learner:
            # It serves no other requests.
            local_hash = member.store.hash_by_revision(revision)
            hash_, compact_revision = local_hash.hash, local_hash.compact_revision
            lease_ids = tuple(lease.id for lease in member.lessor.leases())
        else:
            hashed = rpc_pb2.HashKVResponse.FromString(
                await ask("Maintenance/HashKV", rpc_pb2.HashKVRequest(revision=revision).SerializeToString())
            )
            hash_, compact_revision = hashed.hash, hashed.compact_revision
            leases = rpc_pb2.LeaseLeasesResponse.FromString(await ask("Lease/LeaseLeases", b""))
            lease_ids = tuple(lease.ID for lease in leases.leases)
        if member is not None and any(alarm.alarm == rpc_pb2.CORRUPT for alarm in member.alarms.get()):
            self.violation(f"{machine.name} has a CORRUPT alarm")
        self.note("final", machine.name, current, hash_)
        return FinalState(
            machine.name,
            current,
            compact_revision,
            revision,
            hash_,
            status.raftAppliedIndex,
            kvs.kvs,
            lease_ids,
        )


class _silence:
    """Discard the members' log output during the run, unless a handler is already installed."""

    def __enter__(self) -> None:
        self._logger = logging.getLogger("balsad")
        self._saved_level, self._saved_propagate = self._logger.level, self._logger.propagate
        if not self._logger.handlers:
            self._logger.setLevel(logging.CRITICAL + 1)
            self._logger.propagate = False

    def __exit__(self, *_: object) -> None:
        self._logger.setLevel(self._saved_level)
        self._logger.propagate = self._saved_propagate
