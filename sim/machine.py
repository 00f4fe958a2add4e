"""A simulated machine: its disk, its clock, and the member process, which can be restarted.

    down --start--> starting --ready--> serving --kill, power_cut, internal failure--> down
                       |
                       +-- joins others, none of which knows it yet: retry later

It runs the production member, replacing only its Env, event loop, peer links and WAL sync waiter.

The `World` owns all machines, the network and the simulated time. `world.note` adds an event to the run's trace,
`world.violation` records a broken rule, and `world.on_failure` restarts a machine after a random delay. The world's
`witness` checks each election and applied entry against those of the other members.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from balsad.server.api.v3 import register_services
from balsad.server.config.budgets import budgets_of
from balsad.server.config.server_config import StartError
from balsad.server.core.bootstrap import needs_existing
from balsad.server.core.member import Member
from balsad.server.env.protocols import Env
from balsad.server.peer.member_adapter import MemberPeers
from balsad.server.storage.errors import StorageError
from balsad.server.storage.wal.options import WalOptions
from sim.disk import SimDisk, Volume
from sim.loop import Dead, Process
from sim.network import SimLinks
from sim.peer_client import SimPeerClient
from sim.rpc import Endpoint
from sim.sync_waiter import SimWaiter

if TYPE_CHECKING:
    from balsad.server.config.server_config import ServerConfig
    from sim.client import Connection
    from sim.world import World

UNIX_S_THEN: Final = 1_700_000_000.0
"""The Unix time at which each simulation begins."""
SEGMENT_BYTES: Final = 48 * 1024
APPLY_PAUSE_S: Final = 0.005
"""The simulated time between two slices of an entry that is applied in steps."""
SNAPSHOT_SLICE: Final = 8
"""The number of rows, keys, leases or nodes of a snapshot that are handled in one event-loop iteration."""
JOIN_AGAIN_S: Final = 1.0


class SimClock:
    """A process's clock; wall time runs with it."""

    def __init__(self, process: Process, skew_s: float) -> None:
        self._process = process
        self._skew_s = skew_s

    def monotonic(self) -> float:
        return self._process.time()

    def time(self) -> float:
        return UNIX_S_THEN + self._process.now + self._skew_s


class SimRandom:
    def __init__(self, seed: str) -> None:
        self._random = random.Random(seed)

    def randrange(self, stop: int) -> int:
        return self._random.randrange(stop)

    def token_bytes(self, count: int) -> bytes:
        return self._random.randbytes(count)


class SimMember(Member):
    """The member, with small WAL segments and simulated time. It reports elections and entries to the `Witness`."""

    def __init__(self, machine: Machine, config: ServerConfig, env: Env, endpoint: Endpoint, **others: Any) -> None:
        self._machine = machine
        super().__init__(config, env, flush=endpoint.flush, removed=machine.leave, **others)
        self.seen_index = self.applier.applied_index  # the last entry that was reported to the witness
        self._lease_ids: set[int] = set()

    def on_leader(self) -> None:
        self._machine.world.witness.check_leader(self._machine, self)
        super().on_leader()

    def on_applied(self) -> None:
        index = self.applier.applied_index
        if index > self.seen_index:
            self._machine.world.witness.check_applied(self._machine, self, self.seen_index + 1, index)
            self.seen_index = index
        self._record_lease_ends()
        super().on_applied()

    def _record_lease_ends(self) -> None:
        """Record in the history when a lease first disappears from any member."""
        before, self._lease_ids = self._lease_ids, {lease.id for lease in self.lessor.all_leases()}
        process = self._machine.process
        if process is not None:
            for lease_id in before - self._lease_ids:
                self._machine.world.history.lease_ends.setdefault(lease_id, process.now)

    def wal_options(self) -> WalOptions:
        """Use small segments, and replace the clock and the helper process that waits for syncs."""
        options = super().wal_options()
        disk, process = self.env.disk, self._machine.process
        assert isinstance(disk, SimDisk) and isinstance(process, Process)
        options.clock = self.env.clock.monotonic
        options.segment_bytes = SEGMENT_BYTES
        options.make_waiter = lambda: SimWaiter(disk, process, process.timeline.random)
        options.cpu_wait_s = lambda pid: 0.0
        return options


class SimPeers(MemberPeers):
    """The other members, over the simulated network."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(SimPeerClient(machine.world, machine))
        self._machine = machine

    def connect(self, member: Member) -> SimLinks:
        """Attach the member, and return the links over which it sends its raft messages."""
        self.attach(member)
        return SimLinks(self._machine.world, self._machine, member)


class Machine:
    """A host that runs one member at a time. Its `volume` outlives the member's processes.

    `process` is None while the machine is down. `member` is set once it has booted, and `endpoint` once it serves
    clients.
    """

    def __init__(self, world: World, name: str, config: ServerConfig, seed: str) -> None:
        self.world = world
        self.name = name
        self.config = config
        self.volume = Volume()
        self.process: Process | None = None
        self.member: Member | None = None
        self.endpoint: Endpoint | None = None  # the endpoint that accepts calls
        self._responding: Endpoint | None = None  # like `endpoint`, but kept during `stop` for the open calls
        self.start_count = 0
        self.clock_rate = 1.0  # the speed of the next process's monotonic clock, relative to the world's
        self.is_removed = False
        self.is_lost = False  # it failed for a reason that the simulation did not inject
        self._waits = False  # another attempt to join is scheduled
        self.is_off = False  # without power, so that its ports do not even refuse
        self.is_held = False  # a scenario keeps it down, so `start` does nothing
        self.url = str(config.initial_advertise_peer_urls[0])
        self.joint: MemberPeers | None = None  # the member's `SimPeers`, which responds to its peers' requests
        self._random = random.Random(f"{seed} {name}")
        self._skew_s = self._random.uniform(-0.5, 0.5)
        self._seed = seed

    @property
    def is_up(self) -> bool:
        return self.process is not None

    @property
    def is_serving(self) -> bool:
        return self.endpoint is not None

    def start(self) -> None:
        """Start a new process, unless one runs or the machine must stay down."""
        if self.process is not None or self.is_removed or self.is_lost or self.is_held:
            return
        self.start_count += 1
        # `volume.failed` says that a disk error was injected since the last start, which excuses an exit.
        self.is_off = self.volume.failed = False
        process = Process(self.world.timeline, f"{self.name}.{self.start_count}")
        process.drift(self.clock_rate)
        process.on_exception = self._report_exception
        self.process = process
        self.world.note("start", self.name, self.start_count)
        process.call_soon(self._boot, process)

    def _boot(self, process: Process) -> None:
        """Create the member in its new process, and start it."""
        disk = SimDisk(self.volume, process, self._random, self._cut)
        env = Env(
            clock=SimClock(process, self._skew_s),
            random=SimRandom(f"{self._seed} {process.name}"),
            disk=disk,
        )
        failed = self._failing(process)
        config, existing = self.config, None
        # A member that joins needs the member list from a running member that already knows it.
        if needs_existing(config, env):
            cluster = self.world.cluster_of(self)
            if cluster is None:
                self.kill()
                if not self._waits:
                    self._waits = True
                    self.world.timeline.at(self.world.timeline.now + JOIN_AGAIN_S, self._join_again)
                return
            initial_cluster, existing = cluster
            config = replace(config, initial_cluster=initial_cluster)
        peers = SimPeers(self)
        endpoint = Endpoint(process, budgets_of(config).clients)
        try:
            member = SimMember(self, config, env, endpoint, failed=failed, existing=existing, peers=peers)
        except (StartError, StorageError) as error:
            failed(error)
            return
        # Simulated data is small. Tiny slices make it take the paths that large data takes in production. First,
        # snapshots are exchanged and v2 trees are saved over many event-loop iterations.
        member.exchange.at_once = member.tree_saves.at_once = SNAPSHOT_SLICE
        # Deleting the keys of a range or lease takes simulated time, so that other events can interleave with it.
        member.applier.long_writes.keys_min = member.applier.long_writes.at_once = 1
        # The watch events of one revision, and the expiry of v2 keys, are also split into slices.
        member.store.watchers.events_at_once = 3
        member.applier.cluster.expired_at_once = 1
        member.driver.steps.pause_s = APPLY_PAUSE_S
        self.member, self.joint = member, peers
        register_services(endpoint.server, member.service)
        # `plant` inserts a deliberate bug (planted_bugs.py), to show that the checkers find it.
        if self.world.plant is not None:
            self.world.plant(self.world, self, member)
        if config.initial_corrupt_check and not member.booted.is_new:
            process.create_task(self._check_and_start(process, endpoint, member, peers))
        else:
            member.start(lambda: self._serve(process, endpoint))

    async def _check_and_start(self, process: Process, endpoint: Endpoint, member: Member, joint: MemberPeers) -> None:
        """Run the initial corruption check against the other members, and then start the member."""
        try:
            await joint.corruption.check_start()
        except StartError as error:
            self._failing(process)(error)
            return
        member.start(lambda: self._serve(process, endpoint))

    def _join_again(self) -> None:
        self._waits = False
        self.start()

    def _serve(self, process: Process, endpoint: Endpoint) -> None:
        """Begin to accept the calls of clients, because the member is ready."""
        if not process.is_dead:
            self.endpoint = self._responding = endpoint
            self.world.note("serving", self.name)

    # The ways in which a process ends.

    def _failing(self, process: Process) -> Callable[[BaseException], None]:
        """Return the callback for a fatal error of this process. Only an injected disk error is not a violation."""

        def failed(error: BaseException) -> None:
            """End the process of a member that cannot continue."""
            if process.is_dead:
                return
            excused = self.volume.failed and isinstance(error, StorageError | OSError)
            self.world.note("failed", self.name, error)
            if not excused:
                self.is_lost = True
                self.world.violation(f"{self.name} gave up: {type(error).__name__}: {error}")
            self.kill()
            # After a failed sync the state of the page cache is unknown, so discard it too.
            self.volume.cut(self._random)
            self.world.on_failure(self)

        return failed

    def _report_exception(self, message: str, error: BaseException | None) -> None:
        self.world.violation(f"{self.name}: an exception nobody caught {message}: {error!r}", error)

    def leave(self) -> None:
        """Stop permanently: the member was removed from the cluster."""
        if self.is_removed:
            return
        self.world.note("removed", self.name)
        self.is_removed = True
        self.kill()

    def _cut(self) -> None:
        """Kill the process or cut the power. The disk calls this during the operation that was chosen for a crash."""
        if self._random.random() < 0.3:
            self.kill()
        else:
            self.power_cut()
        self.world.on_failure(self)

    def kill(self) -> None:
        """End the process now, and break off its clients' open calls. Its writes are kept, even if not synced."""
        process, self.process = self.process, None
        if process is None:
            return
        self.world.note("kill", self.name)
        process.kill()
        endpoint, self._responding = self._responding, None
        self.endpoint = self.member = self.joint = None
        self.volume.unlock()
        if endpoint is not None:
            for call in endpoint.calls:
                line: Connection = call.line  # type: ignore[assignment]
                line.break_off()

    def power_cut(self) -> None:
        """Switch the machine off; writes that were not synced may be lost."""
        self.kill()
        self.is_off = True
        self.volume.cut(self._random)

    def stop(self) -> None:
        """Ask the process to shut down, like SIGTERM."""
        process, member, peers = self.process, self.member, self.joint
        if process is None or member is None or peers is None:
            return
        self.world.note("stop", self.name)
        self.endpoint = None

        async def end() -> None:
            try:
                await member.stop()
                peers.stop()
            except Dead:  # the process was killed meanwhile
                return
            except Exception as error:
                self._failing(process)(error)
            if self.process is process:
                self.kill()

        process.call_soon(lambda: process.create_task(end()))
