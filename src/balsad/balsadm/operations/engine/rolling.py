"""The rolling engine: restarts members one at a time, optionally with changed files, without losing the quorum.

    before the roll    every member is a healthy voter and no alarm is active; a backup is saved and restore-tested
    before a member    the same check again; if the member is the leader, leadership is transferred
    after a member     it serves a linearizable read, has the expected version, has applied what the leader had
                       committed, and has the leader's hash
    on failure         the member's old files are restored, it is restarted, and the roll ends

A timeout is a failure. A roll that a gate has stopped is closed in the journal, so that it does not block the repair
that may now be needed. A roll that was killed or lost contact with a host stays open and can be resumed.

To use the engine, subclass `RollingRepair` and put `backup_step()` and `roll_steps()` into `steps()`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, TypeVar

from balsad.balsadm.backup.drill import Drill
from balsad.balsadm.backup.source import LiveHash
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.base.problem import FAILED, REFUSED, Problem, ignored
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.guard.maintenance import maintenance
from balsad.balsadm.hosts import service
from balsad.balsadm.hosts.files import FileChange, apply_change, undo_change
from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.engine.cluster_client import LONG_S, ClusterClient
from balsad.balsadm.operations.engine.journal import END, Journal
from balsad.balsadm.operations.engine.same_keys import check_same_keys
from balsad.balsadm.operations.engine.steps import Repair, Step
from balsad.errors import CompactedError, RequestError

P = TypeVar("P")
BACKUP: Final = "before.db"
TIMEOUT_S: Final = 300.0
_SETTLE_S: Final = 15.0
"""How long the check before a member waits for an election or a reconnect to finish."""
_RESTARTING: Final = "restarting"
"""The journal fact that names the member whose restart has begun."""
_VERIFIED: Final = "verified_backup"


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberChange:
    """What a roll does to one member. Without files, the member is only restarted."""

    host: MemberHost
    files: tuple[FileChange, ...] = ()
    version: str = ""
    """The version that it must report afterwards, or only its series ("3.6"); empty for any."""
    timeout_s: float = TIMEOUT_S
    """How long it may take to become healthy."""
    reverses: str = ""
    """The stamp of an earlier roll that changed these files. If it is set, their previous versions are restored."""


@dataclass(frozen=True, slots=True, kw_only=True)
class VerifiedBackup:
    """A roll's snapshot, and what its restore test found. `revision` is 0 if no hash could be compared."""

    path: str
    revision: int
    hash: int
    compacted: int
    keys: int


def restarting_member(journal: Journal) -> str:
    """The member whose restart had begun when the roll was interrupted; empty between members."""
    step_id = str(journal.facts.get(_RESTARTING, ""))
    return "" if step_id in journal.done else step_id.split(":", 2)[-1]


def check_ready(cluster: ClusterClient, *, restarting: str = "") -> list[MemberStatus]:
    """The members, leader last, if one of them may be stopped now. Raises Problem.

    `restarting`: a member that may be down, because its restart was interrupted.
    """
    members = cluster.look()
    for member in members:
        if not member.member.name:
            raise Problem("roll-unstarted", code=REFUSED, member=member.name)
        if member.member.isLearner:
            raise Problem("roll-learner", code=REFUSED, member=member.name)
    if restarting and not _survives_restart(members):
        return members  # without that member there is no quorum, so the others cannot be healthy
    for member in members:
        if not member.is_healthy and member.name != restarting:
            raise Problem("roll-unhealthy", code=REFUSED, member=member.name, state=member.health.value)
    # Not `cluster.alarms()`: it reports no alarms if the request fails.
    if alarms := cluster.run(cluster.client.maintenance.alarms(timeout=cluster.timeout_s)).alarms:
        names = [member.name for member in members if any(alarm.memberID == member.member.ID for alarm in alarms)]
        raise Problem("roll-alarm", code=REFUSED, members=", ".join(names) or "-")
    return sorted(members, key=lambda member: member.role == "leader")


def _survives_restart(members: Sequence[MemberStatus]) -> bool:
    return len(members) > 2


def announce(context: Context, members: Sequence[MemberStatus], changes: Sequence[MemberChange]) -> None:
    """Print what the operator must know before confirming: the changes to files, and whether clients will wait."""
    print_diffs(context, changes)
    if changes and not _survives_restart(members):
        context.output.find("roll-pause", count=len(members))


def print_diffs(context: Context, changes: Sequence[MemberChange]) -> None:
    diffs = [
        {"member": change.host.name, "diff": file.reverse_diff if change.reverses else file.diff}
        for change in changes
        for file in change.files
    ]
    for item in diffs:
        context.output.say("roll.diff", member=item["member"])
        for line in item["diff"].splitlines():
            context.output.line(f"  {line}")
    if diffs:
        context.output.result["diffs"] = diffs


def transfer_leadership(cluster: ClusterClient, name: str, *, preferred: Sequence[str] = ()) -> None:
    """Return when the member is not the leader, or is the only healthy voter. Raises Problem."""

    def attempt() -> bool | None:
        members = cluster.look()
        leader = next((member for member in members if member.role == "leader"), None)
        others = [member for member in members if member.role == "follower" and member.is_healthy]
        if leader is None:
            return None
        if leader.name != name or not others:
            return True
        target = min(others, key=lambda member: member.name not in preferred)
        cluster.at(leader.endpoint, lambda client: client.maintenance.move_leader(target.member.ID, timeout=10))
        return None

    cluster.until("leader", attempt)


def await_healthy(cluster: ClusterClient, change: MemberChange) -> None:
    """The gates after a restart. Raises Problem."""
    committed = 0

    def check() -> MemberStatus | None:
        nonlocal committed
        members = cluster.look()
        member = next((member for member in members if member.name == change.host.name), None)
        leader = next((member.status for member in members if member.role == "leader"), None)
        if member is None or member.status is None or leader is None or not member.is_healthy:
            return None
        committed = committed or leader.raftIndex
        return member if member.status.raftAppliedIndex >= committed else None

    try:
        member = cluster.until("catch-up", check, change.timeout_s)
    except Problem as problem:
        raise Problem("roll-timeout", member=change.host.name, seconds=int(change.timeout_s)) from problem
    assert member.status is not None
    if change.version and not f"{member.status.version}.".startswith(f"{change.version}."):
        raise Problem("roll-version", member=member.name, found=member.status.version, expected=change.version)
    check_same_keys(cluster, member)


class RollingRepair(Repair[P]):
    """A repair that restarts members. While it runs, guards neither act nor alert on the planned restarts."""

    CLUSTER_MAY_BE_DOWN = True

    @contextmanager
    def running(self, context: Context) -> Iterator[None]:
        self.context = context
        with maintenance(context, self.KIND) as self.window:
            yield

    def backup_step(self) -> Step:
        return Step("roll-backup", self._back_up, {"path": self.journal.path(BACKUP)})

    def roll_steps(self, changes: Sequence[MemberChange], *, phase: str = "") -> list[Step]:
        """One step for each member, in this order. `phase` distinguishes several rolls of one repair."""
        steps = []
        for number, change in enumerate(changes):
            name, finished = change.host.name, [earlier.host.name for earlier in changes[:number]]
            step_id = f"{'roll-change' if change.files else 'roll-restart'}:{phase}:{name}"
            places = {"member": name, "host": change.host.place}
            steps.append(Step(step_id, partial(self._roll, change, step_id, finished), places))
        return steps

    def revive_step(self, changes: Sequence[MemberChange]) -> Step:
        """Restart members that are out of service, all at once: they may need each other for a quorum."""
        names = ", ".join(change.host.name for change in changes)
        return Step("roll-revive", partial(self._revive, changes), {"members": names})

    @property
    def verified_backup(self) -> VerifiedBackup:
        """Available after `backup_step`."""
        return of_plain(VerifiedBackup, self.journal.facts[_VERIFIED])

    def can_undo(self, change: MemberChange) -> bool:
        """Whether a member that failed its checks can still run with its previous files. Raises RequestError."""
        return True

    def undo(self, change: MemberChange) -> None:
        """Restore a member's old files, restart it, and wait until it is healthy. Raises Problem."""
        service.restart(change.host, partial(self._change_files, change, undo=True))
        await_healthy(self.cluster, MemberChange(host=change.host, timeout_s=change.timeout_s))

    def stop_roll(self, problem: Problem) -> Problem:
        """Close the journal after a failed gate, and return the problem to raise."""
        self.journal.write(END, "done")
        problem.code = FAILED
        return problem

    def _back_up(self) -> None:
        """Save a follower's snapshot, restore it in a scratch directory, and compare its hash with the leader's."""
        members, path = self.await_ready(), self.journal.path(BACKUP)
        source, leader = members[0], members[-1]
        self.cluster.save(source, path)

        def leader_hash() -> LiveHash | None:
            with suppress(CompactedError):
                live = self.cluster.at(
                    leader.endpoint, lambda client: client.maintenance.hash_kv(revision, timeout=LONG_S)
                )
                return LiveHash(leader.name, live.hash, live.compact_revision)
            return None

        revision = min(source.revision, leader.revision)
        live = leader_hash()
        with closing(Drill()) as drill:
            verdict = drill.run(path, revision if live else 0, lambda: live, {})
        # At the compacted revision itself, etcd reports the hash from before the compaction.
        if live is not None and live.compacted < revision and verdict.equals(live) is False:
            raise self.stop_roll(Problem("other-keys", member=source.name, leader=leader.name, revision=revision))
        found = {"hash": verdict.hash, "compacted": verdict.compacted, "keys": verdict.keys}
        backup = VerifiedBackup(path=path, revision=revision if live else 0, **found)
        self.journal.write("roll-backup", "begun", **{_VERIFIED: to_plain(backup)})

    def await_ready(self, restarting: str = "") -> list[MemberStatus]:
        """`check_ready`, with time for an election to finish. A refusal stops the roll. Raises Problem."""
        refusals: list[Problem] = []

        def attempt() -> list[MemberStatus] | None:
            try:
                return check_ready(self.cluster, restarting=restarting)
            except Problem as problem:
                refusals.append(problem)
                return None

        try:
            return self.cluster.until("leader", attempt, _SETTLE_S)
        except Problem as timeout:
            problem = refusals[-1] if refusals else timeout
            if restarting:
                raise problem from None  # that member may be stopped, and only resuming starts it
            self.context.output.note("roll.stopped")
            raise self.stop_roll(problem) from None

    def _roll(self, change: MemberChange, step_id: str, finished: Sequence[str]) -> None:
        name = change.host.name
        is_resumed = self.journal.facts.get(_RESTARTING) == step_id
        is_down = is_resumed and not service.running_pid(change.host)
        self.window.restarting(name, duration_s=2 * change.timeout_s + 300, outage=is_down)
        if not is_down:  # starting a stopped member cannot cost the quorum
            members = self.await_ready(name if is_resumed else "")
            self.window.restarting(name, duration_s=2 * change.timeout_s + 300, outage=not _survives_restart(members))
            if any(member.name == name and member.role == "leader" for member in members):
                transfer_leadership(self.cluster, name, preferred=finished)
        self.journal.write(step_id, "begun", **{_RESTARTING: step_id})
        try:
            service.restart(change.host, partial(self._change_files, change) if change.files else None)
            await_healthy(self.cluster, change)
        except Problem as problem:
            if problem.id == "host-unreachable":
                raise
            self._recover_from(change)
            raise self.stop_roll(problem) from None

    def _revive(self, changes: Sequence[MemberChange]) -> None:
        for change in changes:
            service.restart(change.host, partial(self._change_files, change))
        try:
            for change in changes:
                await_healthy(self.cluster, change)
        except Problem as problem:
            raise self.stop_roll(problem) from None

    def _recover_from(self, change: MemberChange) -> None:
        """Undo a failed member's change. Raises Problem if its host is unreachable, which leaves the roll open."""
        output = self.context.output
        if change.files:
            try:
                if self.can_undo(change):
                    self.undo(change)
                    output.note("roll.undone", member=change.host.name)
                else:
                    output.find("roll-not-undone", severity="error", about=change.host.name, remedy="balsadm doctor")
            except (Problem, RequestError) as error:
                problem = self.context.session.problem_of(error)
                if problem.id == "host-unreachable":
                    raise
                output.find("roll-undo-failed", severity="error", about=change.host.name, remedy="balsadm doctor")
                output.note(f"problem.{problem.id}", **problem.facts)
        with ignored("host-failed"):  # the failure is reported already
            service.start(change.host)  # never leave a unit stopped or a manifest moved aside
        output.note("roll.stopped")

    def _change_files(self, change: MemberChange, manifest_at: str, *, undo: bool = False) -> None:
        host, stamp = change.host, change.reverses or self.journal.stamp
        restores = undo != bool(change.reverses)
        for file in reversed(change.files) if restores else change.files:
            at = manifest_at if file.path == host.manifest else ""
            (undo_change if restores else apply_change)(host.machine, file, stamp, at=at)
