"""The steps of an upgrade, its finalization and its rollback, on the rolling engine.

A *switch* changes one member's program and settings. The last member may be *held* on its old release until --finalize,
and `plan.prepared` includes its switch. `RollingOperation` in engine/rolling.py restarts the members one at a time, and
describes the methods that `Rollout` overrides.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

from balsad.balsadm.base.journal import END
from balsad.balsadm.base.next_command import Advice, balsadm
from balsad.balsadm.base.problem import FAILED, Problem
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.model.release import series_name, series_of
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.intent import Intent, MemberChange
from balsad.balsadm.operations.engine.rolling import BACKUP, RollingOperation
from balsad.balsadm.operations.engine.steps import Outcome, Step
from balsad.balsadm.operations.membership import program
from balsad.balsadm.operations.upgrade import cluster_version
from balsad.balsadm.operations.upgrade.goal import UpgradeGoal
from balsad.balsadm.operations.upgrade.plan import KIND, LAST_STEP, Action, Switch, UpgradePlan
from balsad.balsadm.operations.upgrade.rehearsal import PortableSettings, RehearsalError, rehearse
from balsad.balsadm.operations.upgrade.release import unpacked_program
from balsad.balsadm.texts import Note

_REHEARSAL_LOG: Final = "rehearsal.log"


class Rollout(RollingOperation[UpgradePlan]):
    """Runs an `UpgradePlan`. Its `action` says whether that upgrades, finalizes or rolls back.

    A *series* is a minor version such as 3.6. `plan.downgrade_to` is the series to which the cluster version must be
    lowered before the switches; it is empty if none is needed.
    """

    KIND = KIND
    PLAN = UpgradePlan
    GOAL = UpgradeGoal
    CHANGES_PROGRAM = True

    def implied_goal(self) -> UpgradeGoal:
        """Derive the goal from the plan, for a journal that has not stored one."""
        plan = self.plan
        names = () if plan.action == Action.FINALIZE else tuple(switch.name for switch in plan.prepared)
        previous = {switch.name: switch.new.release for switch in plan.switches}
        return UpgradeGoal(action=plan.action, names=names, release=plan.release, previous=previous)

    @property
    def is_urgent(self) -> bool:
        return self.plan.action == Action.ROLLBACK

    def intent(self) -> Intent:
        plan = self.plan
        changes = tuple(switch.change for switch in plan.switches)
        return Intent(hosts=tuple(switch.change.host for switch in plan.prepared), restarted=changes)

    def way_forward(self) -> list[Advice]:
        """Return the commands to suggest once the operation is abandoned, beginning with the rollback."""
        return list(dict.fromkeys([balsadm("upgrade", "--rollback"), *super().way_forward()]))

    @contextmanager
    def running(self) -> Iterator[None]:
        """Suggest a rollback if a step fails after a switch, and remove the packed program when the operation ends."""
        try:
            yield
        except Problem as problem:
            if self.plan.action != Action.ROLLBACK and self._has_switched():
                self.runtime.output.add_note("upgrade.may-roll-back")
                problem.suggest(*problem.next_commands, balsadm("upgrade", "--rollback"), balsadm("doctor"))
            raise
        finally:
            if END in self.journal.done:
                self.journal.discard(program.ARCHIVE)

    def steps(self) -> list[Step]:
        """List the steps. Members that are down are switched first, and the running ones last, one at a time."""
        plan = self.plan
        down = [switch.change for switch in plan.switches if switch.is_down]
        running = [switch.change for switch in plan.switches if not switch.is_down]
        steps = [self.revive_step(down)] if down else []
        if running or plan.held is not None:
            steps.append(self.backup_step())
        # A program file is tested on the backup and copied to the hosts. A container image needs neither step.
        if plan.action == Action.UPGRADE and not plan.release.image:
            steps.append(Step("upgrade-rehearse", self._rehearse, {"release": str(plan.release)}))
            hosts = ", ".join(switch.change.host.place for switch in plan.prepared)
            path = ", ".join(dict.fromkeys(switch.new.program for switch in plan.prepared))
            steps.append(Step("upgrade-install", self._install, {"path": path, "hosts": hosts}))
        if plan.downgrade_to:
            steps.append(Step("upgrade-downgrade", self._begin_downgrade, {"version": plan.downgrade_to}))
        steps += self.roll_steps(running)
        return [*steps, Step(LAST_STEP, self._verify)]

    def can_undo(self, change: MemberChange) -> bool:
        """Whether the old program can still start. After a finalization has raised the cluster version, it cannot."""
        old = next(switch.old.release for switch in self.plan.switches if switch.name == change.host.name)
        if self.plan.action != Action.FINALIZE:
            return True
        return not cluster_version.has_risen_above(self.cluster.probe(), old.series)

    def outcome(self) -> Outcome:
        plan = self.plan
        sentences = [_switched(switch) for switch in plan.switches]
        has_backup = "roll-backup" in self.journal.done
        if has_backup:
            sentences.append(Note("upgrade.backup", {"path": self.journal.path(BACKUP)}))
        facts = {"release": str(plan.release), "version": series_name(plan.release.series)}
        if plan.action == Action.ROLLBACK:
            sentences.append(Note("upgrade.rolled-back" if plan.switches else "upgrade.not-switched", facts))
        elif plan.action == Action.FINALIZE:
            sentences.append(Note("upgrade.finalized", facts))
        elif plan.held is not None:
            sentences.append(Note("upgrade.held", {"member": plan.held.name, "release": str(plan.held.old.release)}))
        else:
            sentences.append(Note("upgrade.done", facts))
        result = {
            "switched": [
                {"member": switch.name, "from": str(switch.old.release), "to": str(switch.new.release)}
                for switch in plan.switches
            ],
            "held": "" if plan.held is None else plan.held.name,
            "downgraded_to": plan.downgrade_to,
            "backup": self.journal.path(BACKUP) if has_backup else "",
        }
        return Outcome(result=result, sentences=tuple(sentences))

    def _has_switched(self) -> bool:
        """Whether a member may have the new release: a switch is done, or the operation has not reached its end."""
        return END not in self.journal.done or any(step.startswith("roll-change") for step in self.journal.done)

    def _rehearse(self) -> None:
        """Run the new program on a copy of the backup, once for each distinct set of settings."""
        plan, log = self.plan, self.journal.path(_REHEARSAL_LOG)
        rehearsed: list[PortableSettings] = []
        with self._closing_on_failure(), unpacked_program(self.journal) as path:
            for switch, settings in zip(plan.prepared, on_all(plan.prepared, _settings_after), strict=True):
                if settings in rehearsed:
                    continue
                try:
                    rehearse(path, plan.release, settings, self.verified_backup, log, plan.timeout_s)
                except RehearsalError as error:
                    facts = {"release": str(plan.release), "member": switch.name, "reason": str(error), "path": log}
                    raise Problem("upgrade-rehearsal", code=FAILED, **facts) from error
                rehearsed.append(settings)

    def _install(self) -> None:
        """Copy the new program to the hosts, including that of the held member. No member uses it yet."""
        with self._closing_on_failure():
            on_all(self.plan.prepared, lambda switch: program.install_program(switch.change.host, self.journal))

    def _begin_downgrade(self) -> None:
        self._wait(partial(cluster_version.begin_downgrade, self.cluster, series_of(self.plan.downgrade_to)))

    def _verify(self) -> None:
        """Cancel a downgrade if planned, and wait until the members are ready and the version change is over."""
        plan = self.plan
        if plan.cancels_downgrade:
            self._wait(partial(cluster_version.cancel_downgrade, self.cluster))
        if not plan.switches:
            return
        # The series that the members run now. A downgrade can end only once all of them run its target.
        series = {series_of(member.status.version) for member in self.await_ready() if member.status is not None}
        if plan.action == Action.FINALIZE:
            self._wait(partial(cluster_version.await_storage_version, self.cluster, plan.release.series))
        elif plan.downgrade_to and series == {series_of(plan.downgrade_to)}:
            self._wait(partial(cluster_version.await_end_of_downgrade, self.cluster, series_of(plan.downgrade_to)))

    def _wait(self, action: Callable[[float], None]) -> None:
        """Call a function of cluster_version.py with the plan's timeout."""
        with self._closing_on_failure():
            action(self.plan.timeout_s)

    @contextmanager
    def _closing_on_failure(self) -> Iterator[None]:
        """A failure ends the upgrade, unless a host is merely unreachable: then it can be resumed."""
        try:
            yield
        except Problem as problem:
            if isinstance(problem, HostUnreachable):
                raise
            raise self.fail(problem) from None


def _settings_after(switch: Switch) -> PortableSettings:
    return PortableSettings.of(reinspect(switch.change.host).require_stored().edited(switch.new.settings))


def _switched(switch: Switch) -> Note:
    facts = {"member": switch.name, "old": str(switch.old.release), "new": str(switch.new.release)}
    return Note("upgrade.switched", facts)
