"""The one operation that takes members from their stored settings to the wanted ones. It also only restarts them.

    edit the files of members that do not start -> move failed starts aside
    -> revive the members that are out of service -> save a snapshot -> roll the serving members -> clear an alarm

planner.py decides which of these a plan has. `RollingOperation` in engine/rolling.py provides the restarts.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.directories import create_directories
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.intent import Intent, MemberChange
from balsad.balsadm.operations.engine.rolling import BACKUP, RollingOperation
from balsad.balsadm.operations.engine.steps import Outcome, Step
from balsad.balsadm.operations.restart.plan import RestartGoal, RestartPlan
from balsad.balsadm.texts import Note


class RollingRestart(RollingOperation[RestartPlan]):
    KIND = "restart"
    PLAN = RestartPlan
    GOAL = RestartGoal

    def implied_goal(self) -> RestartGoal:
        changes = self.intent().restarted
        return RestartGoal(names=tuple(change.host.name for change in changes), settings=changes[0].settings)

    @property
    def cures(self) -> str:
        return self.plan.cures

    @property
    def is_urgent(self) -> bool:
        """Whether it repairs the cluster, and so skips the observation period after each restart."""
        return bool(self.cures or self.plan.revived)

    @property
    def undoes_revival(self) -> bool:
        return self.plan.is_correction

    def intent(self) -> Intent:
        plan = self.plan
        restarted = (*plan.revived, *plan.changes)
        moved = [change for change in plan.changes if change.peer_urls]
        return Intent(
            hosts=tuple(change.host for change in (*plan.edited, *restarted)),
            restarted=restarted,
            relisted={change.host.name: change.peer_urls for change in moved},
            clears_alarm=plan.cures,
            is_verified_on_hosts=not restarted,
        )

    def steps(self) -> list[Step]:
        plan, steps = self.plan, []
        if plan.edited:
            steps.append(Step("roll-edit", self._edit, {"members": _names(plan.edited)}))
        if plan.failed_starts:
            steps.append(Step("roll-reset", self._reset, {"members": ", ".join(plan.failed_starts)}))
        if plan.revived:
            steps.append(self.revive_step(plan.revived))
        if plan.changes:
            steps += [self.backup_step(), *self.roll_steps(plan.changes)]
        if plan.cures:
            steps.append(Step("clear-alarm", partial(self.cluster.clear_alarm, plan.cures)))
        return steps

    def _edit(self) -> None:
        for change in self.plan.edited:
            if change.host.name in self.plan.stopped:
                supervisor_of(change.host).stop()
            supervisor_of(change.host).change_files(change.files, self.journal.stamp)

    def _reset(self) -> None:
        """Stop all before any starts again: one with the old list would disturb those with the new one."""
        hosts = [change.host for change in self.plan.revived if change.host.name in self.plan.failed_starts]
        for host in hosts:
            self.runtime.data_gate.set_aside_failed_start(host)
        on_all(hosts, create_directories)

    def outcome(self) -> Outcome:
        plan, changes = self.plan, self.intent().restarted
        backup, sentences = self.journal.path(BACKUP) if plan.changes else "", []
        if plan.edited:
            sentences.append(Note("restart.edited", {"members": _names(plan.edited)}))
        if changes:
            text_id = "restart.done" if backup else "restart.revived"
            sentences.append(Note(text_id, {"members": _names(changes), "path": backup}))
        if changes and (settings := changes[0].settings) and not plan.is_correction:
            sentences.append(Note("restart.settings-checked", {"names": ", ".join(settings)}))
        if any(change.files for change in (*plan.edited, *changes)):
            sentences.append(Note("roll.files-kept", {"stamp": self.journal.stamp}))
        result = {"restarted": [change.host.name for change in changes], "backup": backup}
        return Outcome(result=result, sentences=tuple(sentences))


def _names(changes: Sequence[MemberChange]) -> str:
    return ", ".join(change.host.name for change in changes)
