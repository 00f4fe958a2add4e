"""A model of a cluster, its guards and an operator: `World(seed).run()` injects faults in random order.

Each guard has its own clock and view of the cluster. It reads the journal in one step and starts an action in a later
one, so other guards can interleave. It may be paused for hours, or killed during an action. The invariants:

    only one guard acts at a time
    no action takes down a member that the quorum needs
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field, replace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.guard.action_log import ActionLog
from balsad.balsadm.guard.history import ClusterView, History, Member, Timings, observe
from balsad.balsadm.guard.journal import ActionRecord, Entry, Event, LogState, Result
from balsad.balsadm.guard.rules import MEMBER, RULES, Decision, Policy, decide, parse_hours
from tests.kit.fakes.shared_target import SharedTarget

STEP_S = 60.0
TIMINGS = Timings()
SETTINGS = Policy(actions={action: parse_hours("always") for action in RULES})


@dataclass
class Server:
    """A member as it is: well, dead, corrupt, or cut off from a guard."""

    id: int
    state: str = "well"
    free: int = 0
    cut_from: set[int] = field(default_factory=set)


@dataclass
class Guard:
    number: int
    ahead_s: float
    log: ActionLog
    history: History = field(default_factory=History)
    chosen: Decision | None = None
    """Decided in an earlier step, by this journal."""
    read: LogState | None = None
    act: ActionRecord | None = None
    left: int = 0
    result: str = Result.DONE
    sleeps: int = 0
    is_dead: bool = False
    acts_since: float = 0.0

    @property
    def runner(self) -> str:
        return f"host{self.number}:1"


class World:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.now = 1_766_500_000.0
        self.target = SharedTarget()
        self.servers = [Server(id) for id in range(1, self.random.choice((1, 3, 3, 5)) + 1)]
        self.ids = len(self.servers)
        self.is_full = False
        self.joining = 0
        self.revision = 10_000
        self.guards = [
            Guard(at, self.random.choice((0.0, 0.0, 90.0, -45.0)), ActionLog(self.target, "c"))
            for at in range(self.random.randint(1, 3))
        ]
        self.acted: list[str] = []
        self.is_quiet = False

    def run(self, steps: int = 200) -> None:
        """Faults, then a quiet period: an operator acknowledges, and the guards repair all that they may."""
        for _ in range(steps):
            self.trouble()
            self.step()
        self.target.is_away, self.joining, self.is_quiet = False, 0, True
        for server in self.servers:
            server.cut_from.clear()
        for guard in self.guards:
            guard.sleeps, guard.is_dead = 0, False
        for round_ in range(120):
            if round_ == 10:
                self.resume()
            self.step()
        lost = [server for server in self.servers if server.state != "well"]
        is_for_people = 2 * (len(self.servers) - len(lost)) <= len(self.servers)
        is_for_people = is_for_people or [server.state for server in lost].count("corrupt") > 1
        assert not lost or is_for_people, f"nobody mends {lost}"
        assert not self.is_full or lost, "nobody makes room"

    def step(self) -> None:
        self.now += STEP_S
        self.revision += self.random.choice((0, 100, 500))
        for guard in self.random.sample(self.guards, len(self.guards)):
            if guard.sleeps:
                guard.sleeps -= 1
            elif not guard.is_dead:
                self.work(guard)
        assert sum(other.act is not None for other in self.guards) <= 1, "two guards act"

    # ---- what goes wrong

    def trouble(self) -> None:
        server, guard = self.random.choice(self.servers), self.random.choice(self.guards)
        event = self.random.random()
        if event < 0.02:
            server.state = self.random.choice(("dead", "dead", "corrupt"))
        elif event < 0.05 and server.state == "dead":
            server.state = "well"  # it was only away
        elif event < 0.06:
            self.is_full = True
        elif event < 0.08:
            server.free = 500 << 20
        elif event < 0.09:
            server.cut_from ^= {guard.number}
        elif event < 0.11:
            self.target.is_away = not self.target.is_away
        elif event < 0.13:
            guard.sleeps = self.random.choice((1, 5, 60, 300))
        elif event < 0.14:
            guard.is_dead = True
            guard.chosen = None
        elif event < 0.16:
            guard.is_dead = False
        elif event < 0.17:
            self.joining = self.random.randint(0, 20)  # somebody repairs by hand
        elif event < 0.18 and not self.target.is_away:
            self.write(Entry(event=Event.PAUSE, at=self.now, by="operator", until=self.now + 3600))
        elif event < 0.185 and not self.target.is_away:
            self.resume()
        self.joining = max(0, self.joining - 1)

    def resume(self) -> None:
        """An operator acknowledges: an action is abandoned only if it is not running."""
        log = ActionLog(self.target, "c")
        open_act = log.read().open
        runs = any(guard.act == open_act for guard in self.guards)
        self.write(Entry(event=Event.RESUME, at=self.now, by="operator", act=None if runs else open_act))

    def write(self, entry: Entry) -> None:
        log = ActionLog(self.target, "c")
        assert log.append(log.read(), entry) is not None

    # ---- a guard

    def facts(self, guard: Guard) -> ClusterView | None:
        alive = [server for server in self.servers if server.state != "dead"]
        seen = [server for server in alive if guard.number not in server.cut_from]
        if not seen:
            return None
        members = [
            Member(
                name=f"m{server.id}",
                id=str(server.id),
                responds=server in seen,
                may_be_running=server in alive and len(seen) > (server in seen),
                is_corrupt=server.state == "corrupt",
                version="3.5.36" if server in seen else "",
                size=600 << 20,
                in_use=(600 << 20) - server.free,
            )
            for server in self.servers
        ]
        if self.joining:
            members.append(Member(name="new", id="999", is_learner=True))
        return ClusterView(
            members=tuple(members),
            has_leader=2 * len(alive) > len(self.servers),
            is_full=self.is_full,
            revision=self.revision,
        )

    def work(self, guard: Guard) -> None:
        now = self.now + guard.ahead_s
        if guard.act is not None:
            self.advance_action(guard, now)
            return
        facts = self.facts(guard)
        if facts is None:
            return
        log = guard.log
        guard.history = observe(guard.history, facts, now, TIMINGS)
        try:
            if guard.chosen is not None and guard.read is not None:
                self.begin(guard, log, facts, guard.read, now)
                return
            guard.read = self.without_own(guard, log, log.read(), now)
        except Problem:
            guard.chosen = None
            return
        due = [
            decision for decision in decide(facts, guard.history, SETTINGS, guard.read, now, TIMINGS) if decision.is_due
        ]
        guard.chosen = next(iter(due), None)

    def without_own(self, guard: Guard, log: ActionLog, journal: LogState, now: float) -> LogState:
        """After a kill: its own action does not run."""
        if journal.open is None or journal.open.runner != guard.runner:
            return journal
        result = Result.UNHEALTHY if guard.acts_since == journal.open.at else Result.CANCELLED
        entry = Entry(event=Event.END, at=now, by=guard.runner, act=journal.open, result=result)
        return log.append(journal, entry) or log.read()

    def begin(self, guard: Guard, log: ActionLog, facts: ClusterView, journal: LogState, now: float) -> None:
        """Begin the chosen action if it is still due, using the journal that was read one step ago."""
        chosen, guard.chosen = guard.chosen, None
        for decision in decide(facts, guard.history, SETTINGS, journal, now, TIMINGS):
            if (
                chosen is not None
                and decision.is_due
                and (decision.action, decision.about) == (chosen.action, chosen.about)
            ):
                assert decision.need is not None
                act = ActionRecord(
                    action=decision.action, about=decision.about, runner=guard.runner, at=now, why=decision.need
                )
                if log.append(journal, Entry(event=Event.BEGIN, at=now, by=guard.runner, act=act)) is not None:
                    self.check_majority(decision)
                    guard.act, guard.acts_since, guard.left = act, now, self.random.randint(1, 5)
                    results = (
                        (Result.DONE,)
                        if self.is_quiet
                        else (Result.DONE, Result.DONE, Result.DONE, Result.DONE, Result.FAILED, Result.UNHEALTHY)
                    )
                    guard.result = self.random.choice(results)
                return

    def check_majority(self, one: Decision) -> None:
        """Assert that a quorum remains without the member that the action takes down."""
        healthy = [server for server in self.servers if server.state == "well"]
        if one.action == MEMBER:
            left = len([server for server in healthy if f"m{server.id}" != one.about])
            assert 2 * left > len(self.servers), f"{one} takes the majority"
        elif one.action != "compaction" and len(healthy) < len(self.servers):
            assert 2 * (len(healthy) - 1) > len(self.servers), f"{one} takes the majority"
        assert not self.joining, f"{one} while somebody changes members"

    def advance_action(self, guard: Guard, now: float) -> None:
        act = guard.act
        assert act is not None
        guard.left -= 1
        if guard.left > 0:
            return
        if guard.result == Result.DONE and guard.left == 0:
            self.finish(act)
        try:
            entry = Entry(event=Event.END, at=now, by=guard.runner, act=act, result=guard.result)
            if guard.log.append(guard.log.read(), entry) is not None:
                guard.act = None
        except Problem:
            pass  # again with the next step

    def finish(self, act: ActionRecord) -> None:
        self.acted.append(act.action)
        if act.action == MEMBER:
            self.ids += 1
            self.servers = [Server(self.ids) if f"m{server.id}" == act.about else server for server in self.servers]
        elif act.action != "compaction":
            self.servers = [replace(server, free=0) for server in self.servers]
            self.is_full = self.is_full and act.action != "space"
