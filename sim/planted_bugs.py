"""Bugs that can be injected into simulated members to test the checkers. Each has occurred in a real store.

They prove that the checkers find such bugs. Planting one replaces parts of a member until its next restart; the
shipping code has no switch for it.

Each public function plants one bug in a member that has just started, and its docstring describes the wrong behavior.
`PLANTED_BUGS`, at the end, pairs each with a simulation in which it shows.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final

from balsad.server.raft.kinds import MSG_READ_INDEX
from balsad.server.raft.log import RaftLog
from balsad.server.raft.messages import ConfChange, ConfChangeType
from balsad.server.raft.quorum import joint_committed
from balsad.server.raft.read_only import PendingRead, ReadOnly
from sim.plan import Plan

if TYPE_CHECKING:
    from balsad.errors import RequestError
    from balsad.server.core.log.propose import Pending
    from balsad.server.core.member import Member
    from balsad.server.mvcc.watcher_group import Watcher
    from balsad.server.raft.messages import ConfChangeV2, ConfState, Entry, Message
    from balsad.server.raft.tracker import Configuration
    from sim.machine import Machine
    from sim.world import Plant, World


@dataclass(frozen=True, slots=True)
class PlantedBug:
    """A bug, the plan of a run in which it shows, and keywords of the violations that reveal it."""

    plant: Plant
    plan: Plan
    shows_as: tuple[str, ...]


def _replace(owner: object, name: str, value: object) -> None:
    """Overwrite an attribute or a method, which the type checker would reject in an assignment."""
    setattr(owner, name, value)


# Disks.


def acknowledge_before_fsync(world: World, machine: Machine, member: Member) -> None:
    """Writes are acknowledged before the log is synced."""
    _replace(member.booted.wal, "_no_sync", True)


def apply_twice_after_restart(world: World, machine: Machine, member: Member) -> None:
    """Save the consistent index too late, so that entries are applied twice after a restart."""
    applier = member.applier
    applier.consistent_index = max(0, applier.consistent_index - 3)


def snapshot_before_db(world: World, machine: Machine, member: Member) -> None:
    """A raft snapshot is made without waiting for the db to reach its index."""
    commits = member.commits

    def commit_then(done: Callable[[], None]) -> None:
        member.booted.wal.sync()
        done()

    _replace(member.snapshots, "_commits", _Proxy(commits, commit_then=commit_then))


# Raft.


def forget_vote(world: World, machine: Machine, member: Member) -> None:
    """The vote is not read back after a restart."""
    member.driver.node.raft.vote = 0


class _UnsafeCommitLog(RaftLog):
    """Commits every entry that a quorum has."""

    __slots__ = ()

    def maybe_commit(self, index: int, term: int) -> bool:
        if index <= self.committed:
            return False
        self.committed = index
        return True


def commit_old_term_by_counting(world: World, machine: Machine, member: Member) -> None:
    """A leader commits an entry of an earlier term as soon as a quorum has it. See the Raft paper, 5.4.2, figure 8."""
    raft = member.driver.node.raft
    raft.log.__class__ = _UnsafeCommitLog
    # Send one entry per message, so that a quorum has the old entries before it has any of the new term.
    raft.max_message_size = 0


# Reads.


def read_without_quorum(world: World, machine: Machine, member: Member) -> None:
    """A linearizable read is served from this member's local state."""

    def linearize(done: Callable[[RequestError | None], None]) -> None:
        done(None)

    _replace(member.proposals, "linearize", linearize)


def read_by_believed_leadership(world: World, machine: Machine, member: Member) -> None:
    """A member that believes that it is the leader serves reads without asking a quorum."""
    ask = member.proposals.linearize

    def linearize(done: Callable[[RequestError | None], None]) -> None:
        if member.driver.is_leader:
            done(None)
        else:
            ask(done)

    _replace(member.proposals, "linearize", linearize)


def stale_lease_read(world: World, machine: Machine, member: Member) -> None:
    """Reads rely on the leader's lease, which is not safe with the clocks of these runs."""
    member.driver.node.raft.read_only.lease_based = True


class _ReadsByContext(ReadOnly):
    """etcd's read queue, in which a response to one context also confirms all earlier reads."""

    __slots__ = ("_queue",)

    def reset(self) -> None:
        self._queue: list[tuple[bytes, PendingRead, set[int]]] = []
        """The waiting reads, oldest first: the context, the read, and the nodes that have acknowledged that context."""

    def add(self, index: int, request: Message) -> None:
        context = request.entries[0].data
        if all(context != queued[0] for queued in self._queue):
            self._queue.append((context, PendingRead(index, request), set()))

    def heartbeat_context(self) -> bytes:
        return self._queue[-1][0] if self._queue else b""

    def ack(self, node_id: int, context: bytes) -> None:
        for waiting, _, acks in self._queue:
            if waiting == context:
                acks.add(node_id)

    def advance(self, config: Configuration) -> list[PendingRead]:
        """Remove and return the reads up to the newest one that a quorum has acknowledged."""
        for at in range(len(self._queue), 0, -1):
            acks = self._queue[at - 1][2]
            # With index 1 for each node that has acknowledged, and 0 for the others, a quorum makes the result 1.
            if joint_committed(config.incoming, config.outgoing, lambda node_id, acks=acks: int(node_id in acks)):  # type: ignore[misc]
                confirmed = [read for _, read, _ in self._queue[:at]]
                del self._queue[:at]
                return confirmed
        return []


def ask_again_under_one_context(world: World, machine: Machine, member: Member) -> None:
    """Retry ReadIndex with the same context, so that the leader cannot distinguish the responses.

    As in etcd, a follower does not send its term with the request, so the leader has to ask others.
    """
    raft = member.driver.node.raft
    raft.read_only = _ReadsByContext(False)
    raft.read_only.reset()
    read_index = member.read_index
    send = read_index._send

    def send_again(current: Any, now: float) -> None:
        """Replace `_send`. `current` is the pending quorum request, and has `contexts` if this is a retry."""
        if current.contexts:
            current.asked_at = now
            member.driver.node.read_index(next(iter(current.contexts)))
            member.driver.wake()
        else:
            send(current, now)
        for message in raft.messages:
            if message.type == MSG_READ_INDEX:
                message.log_term = 0  # this field carries the follower's term

    _replace(read_index, "_send", send_again)


def read_before_applied(world: World, machine: Machine, member: Member) -> None:
    """The read index is requested, but the read does not wait for it to be applied."""
    read_index = member.read_index
    on_applied = read_index.on_applied
    # Claim that every index is applied.
    _replace(read_index, "on_applied", lambda index: on_applied(1 << 60))


# Watches.


def lose_events_at_compaction(world: World, machine: Machine, member: Member) -> None:
    """A watcher behind a compaction continues after it without an error."""
    hub = member.store.watchers

    def resume(watcher: Watcher, compact_revision: int) -> None:
        watcher.min_revision = compact_revision + 1

    _replace(hub, "_end_compacted", resume)


def send_events_twice(world: World, machine: Machine, member: Member) -> None:
    """A watcher that caught up is synced one revision too early."""
    hub = member.store.watchers
    make_synced = hub._make_synced

    def early(watcher: Watcher) -> None:
        was_behind = watcher in watcher.stream.unsynced
        make_synced(watcher)
        # Step back only over a revision that the watcher has received. Revision 2 is the first with events.
        if was_behind and watcher.min_revision > max(2, watcher.start_revision):
            watcher.min_revision -= 1
            hub.synced.remove(watcher)
            hub._make_unsynced(watcher)

    _replace(hub, "_make_synced", early)


def split_revisions(world: World, machine: Machine, member: Member) -> None:
    """The events of one revision are sent one by one."""
    hub = member.store.watchers
    hub.events_at_once = 1 << 30  # no revision counts as large, which would send it in slices
    notify = hub.notify

    def one_by_one(events: list[Any], revision: int) -> None:
        for event in events:
            notify([event], revision)

    _replace(hub, "notify", one_by_one)


# Leases.


def renew_by_believed_leadership(world: World, machine: Machine, member: Member) -> None:
    """A member renews leases as long as it has not processed the loss of its leadership, and its timers run."""
    driver, monotonic = member.driver, member.env.clock.monotonic
    is_certain = driver.leadership.is_certain
    # `ticks` has the times of a 0.1 s timer. The member's timers count as running if the last 20 ticks, normally 2 s,
    # took less than 2.5 s. After a longer stall, the correct check applies.
    ticks = [monotonic()] * 20
    member.timers.every("planted bug", 0.1, lambda: ticks.append(monotonic()))
    _replace(
        driver.leadership, "is_certain", lambda: driver.is_leader if monotonic() < ticks[-20] + 2.5 else is_certain()
    )


def expire_leases_early(world: World, machine: Machine, member: Member) -> None:
    """A new leader does not extend the leases."""
    lessor = member.lessor
    promote = lessor.promote

    def hasty(extend_s: float, now: float) -> None:
        promote(extend_s - 3.0, now)

    _replace(lessor, "promote", hasty)


def revoke_key_by_key(world: World, machine: Machine, member: Member) -> None:
    """The keys of a lease are deleted one at a time."""
    applier, store = member.applier, member.store
    applier.long_writes.keys_min = 1 << 60  # no revocation is applied in slices, which would bypass `_revoke`

    def revoke(request: Any, who: Any) -> bytes:
        for key in member.lessor.revoke(request.ID):
            write = store.write()
            write.delete_range(key)
            write.end()
        return applier.header.at(store.current_revision)

    _replace(applier, "_revoke", revoke)


def forget_to_expire(world: World, machine: Machine, member: Member) -> None:
    """Leases from before the member's start never expire."""
    lessor = member.lessor
    expired = lessor.expired
    lease_ids = {lease.id for lease in lessor.leases()}
    _replace(
        lessor,
        "expired",
        lambda now, limit: [lease_id for lease_id in expired(now, limit) if lease_id not in lease_ids],
    )


# Users.


def remember_permissions(world: World, machine: Machine, member: Member) -> None:
    """The permissions of a user are cached, and a revocation does not reach the cache."""
    auth = member.auth
    look_up = auth._grants_of
    cache: dict[str, Any] = {}

    def remembered(name: str) -> Any:
        grants = cache.get(name)
        if grants is None:
            grants = cache[name] = look_up(name)
        return grants

    _replace(auth, "_grants_of", remembered)


# Members.


def apply_differently(world: World, machine: Machine, member: Member) -> None:
    """One member of several skips some entries."""
    applier = member.applier
    apply = applier.apply

    def forgetful(entries: list[Entry], waiting: dict[int, Pending]) -> None:
        # Empty every 40th normal entry (type 0). An entry without a `context` was not proposed by this process.
        if machine.name == "m2" and any(entry.index % 40 == 0 and entry.context is None for entry in entries):
            for entry in entries:
                if entry.index % 40 == 0 and entry.type == 0:
                    entry.data = b""
        apply(entries, waiting)

    _replace(applier, "apply", forgetful)


def change_members_twice(world: World, machine: Machine, member: Member) -> None:
    """After a restart, the first change of members repeats all earlier additions of members."""
    # The list is stored on the machine, so that it survives the restart.
    added: list[ConfChange | ConfChangeV2] = machine.__dict__.setdefault("planted_changes", [])
    again = list(added)
    apply = member.applier.apply_conf_change

    def twice(change: ConfChange | ConfChangeV2) -> ConfState:
        state = apply(change)
        if isinstance(change, ConfChange) and change.type == ConfChangeType.ADD_NODE:
            added.append(ConfChange(change.type, change.node_id, change.context))
        while again:
            state = apply(again.pop())
        return state

    _replace(member.applier, "apply_conf_change", twice)


class _Proxy:
    """A proxy that overrides some methods and delegates the rest."""

    def __init__(self, behind: object, **methods: object) -> None:
        self.__dict__.update(methods)
        self._behind = behind

    def __getattr__(self, name: str) -> Any:
        return getattr(self._behind, name)


# The plans that several bugs share. The strings in `faults` name the faults that the simulator injects.
_RESTARTS: Final = ("power", "kill", "midst", "stop")
_ALONE: Final = Plan(members=1, seconds=20.0, faults=_RESTARTS, fault_every_s=1.5)
_THREE: Final = Plan(members=3, seconds=30.0, fault_every_s=1.5, keys=1, clients=8)
_GUESTS: Final = Plan(members=3, seconds=20.0, guests=2, think_s=0.05, fault_every_s=4.0)
_WATCHED: Final = replace(_ALONE, watchers=8, think_s=0.05, compact_chance=0.05)

PLANTED_BUGS: Final[dict[str, PlantedBug]] = {
    "acknowledge-before-fsync": PlantedBug(acknowledge_before_fsync, _ALONE, ("the log ends", "applied", "durable")),
    "apply-twice-after-restart": PlantedBug(apply_twice_after_restart, _ALONE, ("revision", "linearizable")),
    "snapshot-before-db": PlantedBug(
        snapshot_before_db,
        replace(
            _ALONE,
            faults=("power", "midst"),
            settings=(("snapshot_count", 20), ("backend_batch_interval_s", 1.0), ("backend_batch_limit", 10_000)),
        ),
        ("does not match with snapshot",),
    ),
    "forget-vote": PlantedBug(
        forget_vote,
        Plan(
            members=5,
            seconds=60.0,
            fault_every_s=1.0,
            delay_s=0.15,
            pre_vote=False,
            faults=("leader power", "voter", "heirs", "turmoil"),
        ),
        ("two leaders", "applied another"),
    ),
    "commit-old-term-by-counting": PlantedBug(
        commit_old_term_by_counting,
        Plan(
            members=5,
            clients=12,
            timeout_s=2.0,
            seconds=60.0,
            fault_every_s=10.0,
            think_s=0.1,
            delay_s=0.02,
            faults=("figure 8",),
        ),
        ("applied another", "conflict"),
    ),
    "follower-answers-before-fsync": PlantedBug(
        acknowledge_before_fsync,
        Plan(members=3, seconds=30.0, fault_every_s=1.5, faults=("power", "all power", "leader power")),
        ("the log ends", "applied", "durable"),
    ),
    "read-without-quorum": PlantedBug(read_without_quorum, _THREE, ("linearizable",)),
    "read-by-believed-leadership": PlantedBug(
        read_by_believed_leadership,
        replace(_THREE, readers=6, think_s=0.05, fault_every_s=3.0, faults=("leader isolated",)),
        ("linearizable",),
    ),
    "stale-lease-read": PlantedBug(
        stale_lease_read,
        replace(_THREE, readers=6, think_s=0.05, fault_every_s=3.0, faults=("leader isolated",)),
        ("linearizable",),
    ),
    "read-before-applied": PlantedBug(
        read_before_applied,
        replace(_THREE, readers=8, think_s=0.03, delay_s=0.002, stragglers=0.3, straggle_s=0.1),
        ("linearizable",),
    ),
    "ask-again-under-one-context": PlantedBug(
        ask_again_under_one_context,
        Plan(
            members=3,
            clients=10,
            readers=12,
            keys=1,
            seconds=50.0,
            think_s=0.7,
            timeout_s=1.5,
            delay_s=0.01,
            fault_every_s=3.0,
            faults=("leader paused",),
        ),
        ("linearizable",),
    ),
    "lose-events-at-compaction": PlantedBug(lose_events_at_compaction, _WATCHED, ("watch",)),
    "send-events-twice": PlantedBug(send_events_twice, _ALONE, ("watch",)),
    "split-revisions": PlantedBug(split_revisions, _ALONE, ("watch",)),
    "renew-by-believed-leadership": PlantedBug(
        renew_by_believed_leadership,
        Plan(
            members=3,
            clients=2,
            watchers=1,
            lease_clients=8,
            seconds=25.0,
            fault_every_s=5.0,
            faults=("leader stalled",),
        ),
        ("outlives lease",),
    ),
    "expire-leases-early": PlantedBug(expire_leases_early, _ALONE, ("lease",)),
    "revoke-key-by-key": PlantedBug(revoke_key_by_key, _ALONE, ("lease", "linearizable")),
    "forget-to-expire": PlantedBug(forget_to_expire, _ALONE, ("lease",)),
    "remember-permissions": PlantedBug(remember_permissions, _GUESTS, ("permission",)),
    "change-members-twice": PlantedBug(
        change_members_twice,
        Plan(members=3, seconds=40.0, change_every_s=1.0, timeout_s=2.0, fault_every_s=1.5, faults=("kill", "power")),
        ("has other members",),
    ),
    "apply-differently": PlantedBug(apply_differently, _THREE, ("converged", "revision", "linearizable", "applied")),
}
