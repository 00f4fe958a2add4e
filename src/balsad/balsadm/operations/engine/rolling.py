"""The rolling engine: restarts members one at a time, optionally with changed files, without losing the quorum.

    before the roll    every member is a healthy voter and no alarm is active; a backup is saved and restore-tested
    before a member    the quorum gate; if the member is the leader, leadership is transferred; a new peer URL is listed
    after a member     it serves a linearizable read, has the expected version, has applied what the leader had
                       committed, has the leader's hash, accepts a write, and is reachable at a new client URL;
                       with new peer settings, it has a link to and from every other member
    after the first    it keeps running for the observation period
    on failure         the member's old files and peer URLs are restored, it is restarted, and the roll ends

A timeout is a failure. A roll that a gate has stopped is closed in the journal, so that it does not block the repair
that may now be needed. A roll that was killed or lost contact with a host stays open and can be resumed.

To use the engine, subclass `RollingOperation` and put `backup_step()` and `roll_steps()` into `steps()`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import ClassVar, Final, TypeVar

from balsad.balsadm.backup.formats.live_hash import LiveHash
from balsad.balsadm.backup.members.member_snapshot import save_snapshot
from balsad.balsadm.backup.verification.restore_test import RestoreTest
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.next_command import Advice, balsadm
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.cluster_client import LONG_S, ClusterClient
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.files import require_content
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.installed_program import check_installed_program
from balsad.balsadm.hosts.rejoining import require_intact_files
from balsad.balsadm.hosts.transport.interface import HostFailed, HostUnreachable
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.operations.engine import observation
from balsad.balsadm.operations.engine.gate import Disruption, check_ready
from balsad.balsadm.operations.engine.intent import MemberChange
from balsad.balsadm.operations.engine.links import require_peer_links
from balsad.balsadm.operations.engine.member_exchange import find_at, update_peer_urls
from balsad.balsadm.operations.engine.observation import await_healthy
from balsad.balsadm.operations.engine.steps import Operation, Step
from balsad.balsadm.output.report import Indented
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.texts import Note
from balsad.errors import CompactedError, RequestError

P = TypeVar("P")
BACKUP: Final = "before.db"
_RESTARTING: Final = "restarting"
"""The journal fact that names the member whose restart has begun."""
_TOKEN: Final = re.compile(r"""(?i)(initial[-_]cluster[-_]token["']?[=: ]+["']?)[^\s"']+""")
"""The value of this setting is never shown."""
_VERIFIED: Final = "verified_backup"
_CLAIM_MARGIN_S: Final = 300
"""Added to the time for a member's restart and its undo, during which the restart is claimed as planned."""


@dataclass(frozen=True, slots=True, kw_only=True)
class VerifiedBackup:
    """A roll's snapshot, and what its restore test found. `revision` is 0 if no hash could be compared."""

    path: str
    revision: int
    hash: int
    compacted: int
    keys: int


def _step_id(change: MemberChange, phase: str) -> str:
    """KIND:PHASE:MEMBER, which `restarting_member` parses."""
    return f"{'roll-change' if change.files else 'roll-restart'}:{phase}:{change.host.name}"


def restarting_member(journal: Journal) -> str:
    """The member whose restart had begun when the roll was interrupted; empty between members."""
    step_id = str(journal.facts.get(_RESTARTING, ""))
    return "" if step_id in journal.done else step_id.split(":", 2)[-1]


def _survives_restart(members: Sequence[MemberStatus]) -> bool:
    """Whether the other members keep a quorum while one restarts."""
    return len(members) > 2


def announce(output: Reporter, members: Sequence[MemberStatus], changes: Sequence[MemberChange]) -> None:
    """Report what the operator must know before confirming: the changes to files, and whether clients will wait."""
    report_diffs(output, changes)
    if changes and members and not _survives_restart(members):
        output.find("roll-pause", count=len(members))


def report_diffs(output: Reporter, changes: Sequence[MemberChange]) -> None:
    """Add the diff of each changed file to the plan and to the JSON result."""
    diffs = [
        {"member": change.host.name, "diff": _TOKEN.sub(r"\1...", file.reverse_diff if change.reverses else file.diff)}
        for change in changes
        for file in change.files
    ]
    for item in diffs:
        lines = item["diff"].expandtabs().splitlines()
        output.add_plan(Note("roll.diff", {"member": item["member"]}), *map(Indented, lines))
    if diffs:
        output.result["diffs"] = diffs


def transfer_leadership(cluster: ClusterClient, name: str, *, preferred: Sequence[str] = ()) -> None:
    """Return when the member is not the leader, or is the only healthy voter. Raises Problem."""

    def attempt() -> bool | None:
        members = cluster.probe()
        leader = next((member for member in members if member.role == "leader"), None)
        others = [member for member in members if member.role == "follower" and member.is_healthy]
        if leader is None:
            return None
        if leader.name != name or not others:
            return True
        target = min(others, key=lambda member: member.name not in preferred)
        cluster.at(
            leader.endpoint, lambda client: client.maintenance.move_leader(target.member.ID, timeout=10, retry=True)
        )
        return None

    cluster.until("leader", attempt)


class RollingOperation(Operation[P]):
    """An operation that restarts members. While it runs, guards neither act nor alert on the planned restarts."""

    CHANGES_PROGRAM: ClassVar[bool] = False
    """Whether it installs another release, so that the program on a host need not match the running version."""

    def __init__(self, cluster: ClusterClient, journal: Journal) -> None:
        super().__init__(cluster, journal)
        self._rolled: dict[str, MemberChange] = {}
        """The change of each step that `roll_steps` has built, by its ID, whether it has run or not."""

    @property
    def cures(self) -> str:
        """An alarm whose cause the restarts remove."""
        return ""

    @property
    def is_urgent(self) -> bool:
        """Whether it repairs the cluster, and so skips the observation period."""
        return bool(self.cures)

    @property
    def undoes_revival(self) -> bool:
        """Whether balsadm has chosen the new settings. An operator's own stay, because more may be needed."""
        return False

    def way_forward(self) -> list[Advice]:
        """Advise first to restart the member whose restart was interrupted, because it may be stopped."""
        name = restarting_member(self.journal)
        return [balsadm("restart", name), balsadm("doctor")] if name else super().way_forward()

    def fail(self, problem: Problem) -> Problem:
        """End the roll. A member that has died since its change first gets its old files back, which needs no API."""
        done = self.journal.done
        latest = {
            change.host.name: change for step_id, change in self._rolled.items() if step_id in done and change.files
        }
        for change in latest.values():
            if not self.is_urgent:
                with suppress(HostUnreachable):
                    if not supervisor_of(change.host).pid():
                        self._recover_from(change)
        if self._rolled.keys() - self.journal.done:
            self.runtime.output.add_note("roll.stopped")
        return super().fail(problem)

    def backup_step(self) -> Step:
        """The step that saves a snapshot in the journal's directory, and tests that it restores."""
        return Step("roll-backup", self._back_up, {"path": self.journal.path(BACKUP)}, saves=self.journal.path(BACKUP))

    def roll_steps(self, changes: Sequence[MemberChange], *, phase: str = "", observes: bool = True) -> list[Step]:
        """One step for each member, in this order. `phase` distinguishes several rolls of one repair."""
        steps = []
        for number, change in enumerate(changes):
            name, finished = change.host.name, [earlier.host.name for earlier in changes[:number]]
            step_id = _step_id(change, phase)
            places = {"member": name, "host": change.host.place}
            is_observed = observes and number == 0 and (len(changes) > 1 or bool(change.files))
            roll = partial(self._roll, change, step_id, finished, is_observed=is_observed)
            disruption = Disruption(name=name, is_planned=True, may_pause=True, cures=self.cures, host=change.host)
            steps.append(Step(step_id, roll, places, disruption))
            self._rolled[step_id] = change
        return steps

    def revive_step(self, changes: Sequence[MemberChange]) -> Step:
        """Restart members that are out of service, all at once: they may need each other for a quorum."""
        names = ", ".join(change.host.name for change in changes)
        return Step("roll-revive", partial(self._revive, changes), {"members": names})

    @property
    def verified_backup(self) -> VerifiedBackup:
        """Available after `backup_step`."""
        return of_plain(VerifiedBackup, self.journal.facts[_VERIFIED])

    def check_restarted(self, change: MemberChange) -> None:
        """The operation's own checks of a member that has passed the others. Raises Problem."""

    def can_undo(self, change: MemberChange) -> bool:
        """Whether a member that failed its checks can still run with its previous files. Raises RequestError."""
        return True

    def undo(self, change: MemberChange) -> None:
        """Restore a member's old files, restart it, and wait until it is healthy. Raises Problem."""
        self._reconfigure(change, undo=True)
        if change.peer_urls:  # after the restart, because the update may need this member's vote
            self._list_at(change, change.host.peer_urls)
        for file in change.files:
            require_content(machine_of(change.host), file, is_applied=bool(change.reverses))
        await_healthy(self.cluster, MemberChange(host=change.host, timeout_s=change.timeout_s))

    def _back_up(self) -> None:
        """Save a follower's snapshot, restore it in a scratch directory, and compare its hash with the leader's."""
        members, path = self.await_ready(), self.journal.path(BACKUP)
        source, leader = members[0], members[-1]
        revision = min(source.revision, leader.revision)  # both have it

        def leader_hash() -> LiveHash | None:
            with suppress(CompactedError):
                live = self.cluster.at(
                    leader.endpoint, lambda client: client.maintenance.hash_kv(revision, timeout=LONG_S)
                )
                return LiveHash(leader.name, live.hash, live.compact_revision)
            return None

        with closing(RestoreTest()) as restore_test:  # its process starts during the download
            save_snapshot(self.cluster, source, path)
            live = leader_hash()
            verdict = restore_test.run(path, revision if live else 0, lambda: live, {})
        # At the compacted revision itself, etcd reports the hash from before the compaction.
        if live is not None and live.compacted < revision and verdict.equals(live) is False:
            raise self.fail(Problem("other-keys", member=source.name, leader=leader.name, revision=revision))
        found = {"hash": verdict.hash, "compacted": verdict.compacted, "keys": verdict.keys}
        backup = VerifiedBackup(path=path, revision=revision if live else 0, **found)
        self.journal.write("roll-backup", "begun", **{_VERIFIED: to_plain(backup)})

    def await_ready(self) -> list[MemberStatus]:
        """`check_ready`, with time for an election to finish. A refusal ends the operation. Raises Problem."""
        try:
            return self.cluster.settled(lambda: check_ready(self.cluster, cures=self.cures))
        except Problem as problem:
            raise self.fail(problem) from None

    def _roll(self, change: MemberChange, step_id: str, finished: Sequence[str], *, is_observed: bool) -> None:
        """Change, restart and check one member, and undo its change if it fails. `finished` are already restarted."""
        name, members, runtime = change.host.name, self.cluster.probe_if_up(), self.runtime
        # A resumed step may already have stopped or changed the member, so it is not checked again.
        if self.journal.facts.get(_RESTARTING) != step_id:
            self._require_restartable(change, members)
        duration_s = 2 * change.timeout_s + _CLAIM_MARGIN_S
        runtime.claim.restarting(name, duration_s=duration_s, outage=not _survives_restart(members))
        if any(member.name == name and member.role == "leader" for member in members):
            transfer_leadership(self.cluster, name, preferred=finished)
            runtime.refuse_overtaken()
        self.journal.write(step_id, "begun", **{_RESTARTING: step_id})
        try:
            if change.peer_urls:
                self._list_at(change, change.peer_urls)
            self._reconfigure(change)
            old_revision = max((member.revision for member in members if member.name == name), default=0)
            await_healthy(self.cluster, change, old_revision)
            old_urls = [url for member in members if member.name == name for url in member.member.clientURLs]
            observation.require_usable(self.cluster, change.host, old_urls)
            self.check_restarted(change)
            if any("peer" in name for name in change.settings):
                self._require_links(name)
            if is_observed and runtime.observe_s and not self.is_urgent:
                runtime.output.status("roll.observing", member=name, seconds=f"{runtime.observe_s:g}")
                observation.observe(self.cluster, change, runtime.observe_s)
        except Problem as problem:
            if isinstance(problem, HostUnreachable):
                raise
            self.explain_failure(problem, [change.host])  # before the undo restarts it
            self._recover_from(change)
            raise self.fail(problem) from None
        observation.await_dependents(self.cluster, change.host)  # before the next host's are stopped too

    def _list_at(self, change: MemberChange, peer_urls: Sequence[str]) -> None:
        """Give the member these URLs in the member list, unless it has them."""
        cluster, urls = self.cluster, (*change.host.peer_urls, *change.peer_urls)
        listed = cluster.until("members", lambda: find_at(cluster, urls))
        if set(listed.peerURLs) != set(peer_urls):
            update_peer_urls(cluster, listed.ID, peer_urls)

    def _require_links(self, name: str) -> None:
        """Require that a member and each other one accept each other's connections, at the URLs that are listed now."""
        urls = {member.name: tuple(member.member.peerURLs) for member in self.cluster.probe()}
        hosts = [replace(host, peer_urls=urls[host.name]) for host in self.runtime.baseline.hosts if host.name in urls]
        require_peer_links(self.runtime.output.text, hosts, name)

    def _require_restartable(self, change: MemberChange, members: Sequence[MemberStatus]) -> None:
        """Check the member's files and program again, because the plan may be days old. A refusal ends the roll."""
        status = next((member.status for member in members if member.name == change.host.name), None)
        try:
            require_intact_files(reinspect(change.host))
            if status is not None and not self.CHANGES_PROGRAM:
                with self.runtime.output.muted():
                    check_installed_program(self.runtime.output, change.host, status.version)
        except Problem as problem:
            if problem.code != REFUSED:
                raise
            raise self.fail(problem) from None

    def _revive(self, changes: Sequence[MemberChange]) -> None:
        """Restart the members together. Unless all serve, those with changed files get their old ones back."""
        for change in changes:
            self._reconfigure(change)
        try:
            for change in changes:
                await_healthy(self.cluster, change)
        except Problem as problem:
            if isinstance(problem, HostUnreachable):
                raise
            self._undo_revival(problem, changes)
            raise self.fail(problem) from None

    def _undo_revival(self, problem: Problem, changes: Sequence[MemberChange]) -> None:
        """Undo the changes of the revived members that do not serve. They are left stopped, as they were of no use."""
        healthy = {member.name for member in self.cluster.probe_if_up() if member.is_healthy}
        failed = [change for change in changes if change.files and change.host.name not in healthy]
        if not failed or not self.undoes_revival:
            return
        self.explain_failure(problem, [change.host for change in failed])
        for change in failed:
            supervisor_of(change.host).stop()
            supervisor_of(change.host).change_files(change.files, self.journal.stamp, undo=True)
        self.runtime.output.add_note("roll.files-restored", members=", ".join(change.host.name for change in failed))

    def _recover_from(self, change: MemberChange) -> None:
        """Undo a failed member's change. Raises Problem if its host is unreachable, which leaves the roll open."""
        self.runtime.refuse_overtaken()
        output = self.runtime.output
        if change.files:
            try:
                if self.can_undo(change):
                    self.undo(change)
                    output.add_note("roll.undone", member=change.host.name)
                else:
                    output.find("roll-not-undone", severity="error", about=change.host.name, remedy=balsadm("doctor"))
            except (Problem, RequestError) as error:
                problem = self.runtime.session.problem_of(error)
                if isinstance(problem, HostUnreachable):
                    raise
                output.find("roll-undo-failed", severity="error", about=change.host.name, remedy=balsadm("doctor"))
                output.add_note(f"problem.{problem.id}", **problem.facts)
        with suppress(HostFailed):  # the failure is reported already
            supervisor_of(change.host).start()  # never leave a unit stopped or a manifest moved aside

    def _reconfigure(self, change: MemberChange, *, undo: bool = False) -> None:
        """Write the member's new files and restart it, or with `undo` return to the files from before this roll.

        A rollback of an earlier roll has that roll's stamp in `reverses`. It runs the earlier change backward, so its
        own undo runs that change forward again.
        """
        is_rollback = bool(change.reverses)
        stamp = change.reverses or self.journal.stamp + change.stamp_suffix
        restores = not undo if is_rollback else undo
        self.cluster.disconnect()
        supervisor_of(change.host).reconfigure(change.files, stamp, undo=restores, timeout_s=change.timeout_s)
