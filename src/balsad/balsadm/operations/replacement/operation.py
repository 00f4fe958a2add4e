"""Replaces one member's data. It comes back under its name and address, with the flags that it always had.

    stop -> member remove -> member add -> an empty log with the new member's ID -> old data aside, new data there
         -> start -> the leader sends the data -> the same keys as the leader's

The data travels once, over the peer port, as for any member that joins. The other members have every write, so a
backup comes first only if the plan cannot rule out a loss.

With --print, the steps end after the empty log: the operator runs a script that does the rest on the host.

A member that the cluster does not list joins as a learner, and is promoted once it has the data: a voter that does
not respond yet would take the quorum from a cluster of one. So does one that an interrupted rebuild has left as a
learner, and a voter whose data must be synced first. A learner that already runs is only promoted.

The runner in engine/ executes `steps()`, and repeats an interrupted one. A step that returns a plan replaces
`self.plan`. `plan.script_dir` is the directory of --print, and empty without that flag. The runner has two checks: the
*quorum gate* before a `Disruption` of a member, and the *data gate*, which refuses to lose writes unannounced.

These fields of the plan select the steps:

    was_listed    the member list has the old member, which must be removed; otherwise a member is only added
    is_learner    the member is added as a learner
    is_promoted   this operation then promotes it to a voter
    keeps_data    it is a running learner that needs nothing but that promotion

A *control plane* is the Kubernetes components on a member's host. They are restarted afterwards. `journal.begun` and
`journal.done` hold the IDs of the steps that have begun and finished.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from enum import StrEnum
from typing import Final

from balsad.balsadm.backup.members.member_snapshot import save_snapshot
from balsad.balsadm.base.next_command import Advice, balsadm
from balsad.balsadm.base.plain import of_plain
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts import staging
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.host_script import archive_name, script_name
from balsad.balsadm.operations.engine.control_planes import advise_restart_of_clients
from balsad.balsadm.operations.engine.data_gate import LOST_WRITES, Displacement, rules_out_loss
from balsad.balsadm.operations.engine.gate import Disruption, is_in_quorum
from balsad.balsadm.operations.engine.intent import Intent
from balsad.balsadm.operations.engine.joining import await_data, free_replayed_history, restart_for_logins
from balsad.balsadm.operations.engine.member_exchange import add_member, promote_learner
from balsad.balsadm.operations.engine.publish_retry import skip_publish_retry
from balsad.balsadm.operations.engine.removal import remove_member
from balsad.balsadm.operations.engine.steps import Operation, Outcome, Removal, Step
from balsad.balsadm.operations.engine.work_files import is_whole_archive
from balsad.balsadm.operations.member_data.archives import write_empty_archive
from balsad.balsadm.operations.replacement.plan import MemberGoal, MemberPlan
from balsad.balsadm.survey.table.actions import RecoverMember
from balsad.balsadm.survey.write_loss.lost_writes import LostWrites
from balsad.balsadm.texts import Note

BACKUP: Final = "before.db"
_ALARM_WITHOUT_MEMBER: Final = 0
"""The member ID in a CORRUPT alarm of etcd 3.5."""
_LEGACY_SEED: Final = "seed.db"


class MemberStep(StrEnum):
    """The steps, with the IDs that journals store."""

    BACK_UP = "save-backup"
    STOP = "stop-member"
    EXCHANGE = "exchange"
    ADD = "add-member"
    MAKE = "make-data"
    PRINT = "print-data"
    PLACE = "place-data"
    PROMOTE = "promote"
    COMPARE = "compare"


class ReplaceMember(Operation[MemberPlan]):
    """Removes the member, adds it again, and starts it without data."""

    KIND = "member"
    PLAN = MemberPlan
    GOAL = MemberGoal
    _is_just_started = False
    """Whether this run has started the member, and has not yet waited for it."""

    @property
    def _host(self) -> HostWork:
        return HostWork(self.plan.host, self.plan.stamp)

    def intent(self) -> Intent:
        """Declare the hosts that change and the members that leave and join, which the runner verifies afterwards."""
        plan = self.plan
        is_learner = plan.is_learner and not plan.is_promoted
        return Intent(
            hosts=() if plan.script_dir else (plan.host,),
            removed=(plan.old_id,),
            joined=(KnownMember(name=plan.member, peer_urls=plan.peer_urls, is_learner=is_learner),),
            data_version=plan.data_version,
            is_manual=bool(plan.script_dir),
        )

    def implied_goal(self) -> MemberGoal:
        plan = self.plan
        return MemberGoal(member=plan.member, script_dir=plan.script_dir)

    def displacement(self) -> Displacement | None:
        """Name the data that is still to be moved aside, so that the data gate can check it for lost writes."""
        plan = self.plan
        if plan.script_dir or plan.keeps_data or MemberStep.PLACE in self.journal.done:
            return None
        return Displacement.of_member(self.cluster, plan.host, plan.old_id)

    def running(self) -> AbstractContextManager[None]:
        """Lift the supervisor's start timeout, because a large transfer can exceed it."""
        return nullcontext() if self.plan.script_dir else supervisor_of(self.plan.host).unlimited_start()

    def outdated_steps(self) -> Sequence[str]:
        """Return the finished steps that a resumed run must repeat: MAKE, if its archive is needed and lost."""
        done = self.journal.done
        is_needed = MemberStep.MAKE in done and done.isdisjoint((MemberStep.PLACE, MemberStep.PRINT))
        return (MemberStep.MAKE,) if is_needed and not is_whole_archive(self._archive) else ()

    def assumptions(self) -> object:
        """Return what must not change between the confirmation and the lock: whether the member is healthy."""
        return self.plan.was_healthy

    def listed_as(self, name: str) -> str:
        """Return what selects the member now: its new ID once it is added, or its name; empty while it is unlisted."""
        if self.plan.new_id:
            return f"{self.plan.new_id:x}"
        return name if self.plan.was_listed else ""

    def way_forward(self) -> list[Advice]:
        """Return the same repair with the peer URL, because the member may be unlisted or nameless by now."""
        plan = self.plan
        again = RecoverMember(plan.member, plan.peer_urls[0]).line
        return [again, balsadm("doctor")]

    @property
    def _archive(self) -> str:
        return self.journal.path(archive_name(self.plan.member))

    def steps(self) -> list[Step]:
        """Return the steps in order. The diagram at the top shows the usual ones."""
        host, plan = self._host, self.plan
        text_fields = {"member": plan.member}
        backup = self.journal.path(BACKUP)
        disruption = Disruption(name=plan.member, member_id=plan.old_id)
        back_up = Step(MemberStep.BACK_UP, self._back_up, {"path": backup}, saves=backup)
        # Both variants run `_exchange`. Only that for a listed member announces and permits a removal.
        exchange = Step(MemberStep.ADD, self._exchange, text_fields)
        if plan.was_listed:
            removal = Removal(plan.old_id, plan.old_peer_urls or plan.peer_urls)
            exchange = Step(MemberStep.EXCHANGE, self._exchange, text_fields, removes=removal)
        make = Step(MemberStep.MAKE, self._make_data, text_fields)
        # With --print, the operator stops and starts the member, so the quorum gate precedes the exchange instead.
        if plan.script_dir:
            write = Step(
                MemberStep.PRINT,
                lambda: host.write_files(self._archive, plan.script_dir),
                text_fields | {"path": plan.script_dir},
            )
            return [back_up, replace(exchange, disrupts=disruption), make, write]

        stop = Step(MemberStep.STOP, self._stop, text_fields | {"host": host.place}, disruption)
        place = Step(MemberStep.PLACE, self._place, text_fields | {"path": plan.host.data_dir}, starts=(plan.host,))
        steps = []
        if not plan.keeps_data:
            steps = [back_up] if self._needs_backup() else []
            steps += [stop, exchange, make, place]
        if plan.is_promoted:
            steps.append(Step(MemberStep.PROMOTE, self._promote, text_fields))
        steps.append(Step(MemberStep.COMPARE, self._await_and_clean_up, text_fields))
        # Restart the control plane on the member's host. If clients may have cached keys that are now lost, restart
        # those on the other hosts too, one at a time.
        steps += plan.control_planes.restart_steps([plan.host])
        if self._has_served_other_history():
            steps += plan.control_planes.rolling_steps(plan.host)
        return steps

    def outcome(self) -> Outcome:
        """Wait for the restarted control planes, and return the JSON result and the closing message."""
        plan, host = self.plan, self._host
        restarted, next_steps = [plan.host], []
        if self._has_served_other_history():
            restarted = list(plan.control_planes.hosts)
            next_steps.append(advise_restart_of_clients(plan.member, restarted))
        return Outcome(
            result={
                "member": plan.member,
                "id": f"{plan.new_id:x}",
                "aside": "" if plan.keeps_data else host.old_data_dir,
            },
            sentences=(self._describe_result(),),
            next_steps=tuple(next_steps),
            findings=tuple(plan.control_planes.await_ready(self.runtime.output, restarted)),
        )

    def _describe_result(self) -> Note:
        plan, host = self.plan, self._host
        if plan.script_dir:
            script = shlex.quote(script_name(plan.member))
            return Note("member.printed", {"name": plan.member, "path": plan.script_dir, "script": script})
        if plan.keeps_data:
            return Note("member.promoted", {"name": plan.member})
        if host.may_have_old_data():
            return Note("member.done", {"name": plan.member, "aside": host.old_data_dir, "host": host.place})
        return Note("member.done-empty", {"name": plan.member})

    def _has_served_other_history(self) -> bool:
        """Whether its clients may have read keys or revisions that the cluster does not have."""
        # This is what the data gate has recorded. `keys` are the keys that differ from the cluster's, `members` the
        # writes that the cluster lacks, and `serving` the members that were still accepting such writes.
        lost = of_plain(LostWrites, self.journal.facts.get(LOST_WRITES, {}))
        has_other_keys = any(loss.own.count or loss.conflicts.count or loss.deleted.count for loss in lost.keys)
        return self.plan.was_in_other_cluster or has_other_keys or bool(lost.members or lost.serving)

    def _needs_backup(self) -> bool:
        """Whether a write may be lost. A resumed operation keeps its first decision, and so its list of steps."""
        if MemberStep.BACK_UP in self.journal.begun or MemberStep.STOP in self.journal.begun:
            return MemberStep.BACK_UP in self.journal.begun
        return not rules_out_loss(self.journal)

    # ---- the steps

    def _back_up(self) -> None:
        """Save a snapshot of another voter, preferably a healthy one and the leader."""
        plan = self.plan
        members = self.runtime.pass_gate(Disruption(name=plan.member, member_id=plan.old_id))
        others = [member for member in members if plan.old_id != member.member.ID and not member.member.isLearner]
        source = max(filter(is_in_quorum, others), key=lambda member: (member.is_healthy, member.role == "leader"))
        save_snapshot(self.cluster, source, self.journal.path(BACKUP))

    def _stop(self) -> None:
        """Stop the member. A pod's disk space can be checked only now, which is still before its removal."""
        # Tell the guards that this outage is planned.
        self.runtime.claim.restarting(self.plan.member)
        self._host.stop()
        is_checked_by_planner = supervisor_of(self.plan.host).is_data_reachable_while_running
        if not is_checked_by_planner and (leader := self.cluster.leader().status) is not None:
            self._host.require_space(leader.dbSize)

    def _exchange(self) -> MemberPlan:
        """Remove the old member if it is listed, add the new one, and return the plan with the new ID."""
        plan = self.plan
        remove_member(self, plan.old_id)
        new_id = add_member(self.cluster, plan.peer_urls, is_learner=plan.is_learner, old_id=plan.old_id)
        return replace(plan, new_id=new_id)

    def _make_data(self) -> MemberPlan:
        """Write the archive of an empty data dir with the new member's ID."""
        plan = self._discard_legacy_seed()
        # The recorded ID is preferred: if another member has failed since, there is no leader until this one starts.
        recorded_id = self.runtime.baseline.cluster_id
        cluster_id = int(recorded_id, 16) if recorded_id else self.cluster.leader().cluster_id
        write_empty_archive(self._archive, plan.new_id, cluster_id, plan.data_version, plan.record.encode())
        return plan

    def _place(self) -> None:
        """Move the old data aside, install the archive, and start the member."""
        displacement = self.displacement()
        assert displacement is not None
        self._send_legacy_seed()
        self.runtime.data_gate.set_aside(displacement, {self.plan.host.name: self._archive})
        supervisor_of(self.plan.host).start()
        self._is_just_started = True

    def _await_data(self) -> None:
        """Wait until the new member has the data, and accepts logins."""
        plan = self.plan
        if self._is_just_started:  # after an interruption, it may serve already
            self._is_just_started = False
            # This restarts the member if that is faster than waiting for its next attempt to announce itself.
            skip_publish_retry(self.cluster, plan.host, plan.new_id)
        await_data(self.cluster, plan.host, plan.new_id)
        # Some etcd releases reject all tokens until they are restarted after receiving the data.
        if restart_for_logins(self.cluster, self.runtime.pass_gate, plan.host, plan.new_id):
            await_data(self.cluster, plan.host, plan.new_id)

    def _promote(self) -> None:
        """Make the learner a voter once it has the data."""
        self._await_data()
        promote_learner(self.cluster, self.plan.new_id, self.plan.member)

    def _await_and_clean_up(self) -> None:
        """Wait until the new member has caught up, and clean up after the repair. The goal compares its keys."""
        if not self.plan.is_promoted:  # otherwise PROMOTE has waited
            self._await_data()
        # Defragment the member if replaying the log has filled its quota.
        free_replayed_history(self.cluster, self.runtime.pass_gate, self.plan.new_id, self.plan.member)
        # The corrupt member is gone; etcd keeps its alarm, and refuses every write until it is cleared. etcd 3.5
        # records no member ID in it. Where another member is corrupt as well, the next check raises it again.
        self.cluster.clear_alarm("CORRUPT", _ALARM_WITHOUT_MEMBER, self.plan.old_id)
        self.journal.discard(_LEGACY_SEED, archive_name(self.plan.member))

    # ---- only for the journals of earlier releases
    # There, the member started from a snapshot, its *seed*. `plan.db_id` identifies that file; new plans have none.

    def _send_legacy_seed(self) -> None:
        """Send the snapshot to which an archive that was made before the interruption refers."""
        plan = self.plan
        if plan.db_id and self._host.is_ready_for_staging():
            snapshot = self.journal.path(_LEGACY_SEED if plan.has_own_seed else BACKUP)
            staging.ensure_staged([plan.host], plan.stamp, snapshot, plan.db_id)

    def _discard_legacy_seed(self) -> MemberPlan:
        """Remove that snapshot from the host, and return the plan without it."""
        if self.plan.db_id:
            staging.discard(self.plan.host, self.plan.stamp)
        return replace(self.plan, db_id="")
