"""Replace one member: it comes back under its name and address, with the flags it always had.

    stop -> member remove -> member add -> an empty log with the new member's ID -> old data aside, new data there
         -> start -> the leader sends the data -> the same keys as the leader's

The data travels once, over the peer port, as for any member that joins. The other members have every write, so a
backup comes first only if the plan cannot rule out a loss.

One that no member list knows is added with its peer URL, as a learner that is promoted once it has all keys: a voter
that does not respond yet would take the quorum from a cluster of one.
"""

from __future__ import annotations

import os
import shlex
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.backup.member_snapshot import save_snapshot
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts import staging
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.host_script import archive_name, script_name
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.operations.engine.data_gate import Displacement, rules_out_loss
from balsad.balsadm.operations.engine.gate import Disruption, is_in_quorum
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.engine.intent import Intent
from balsad.balsadm.operations.engine.joining import await_data, free_replayed_history
from balsad.balsadm.operations.engine.same_keys import check_same_keys
from balsad.balsadm.operations.engine.steps import Operation, Outcome, Step
from balsad.balsadm.operations.recover.new_data import write_empty_archive
from balsad.balsadm.texts import Note
from balsad.client.messages import Member
from balsad.errors import MemberNotFoundError, MemberNotLearnerError

BACKUP: Final = "before.db"
NOT_LISTED: Final = 0
"""`MemberPlan.old_id` of a member that the cluster does not list, so that none is removed."""
_SEED: Final = "seed.db"
"""See `MemberPlan.has_own_seed`."""


def reinstall_commands(plan: MemberPlan) -> list[str]:
    """Replace the member together with its program: `member add` installs that of the other members."""
    host = plan.host
    if supervisor_of(host).installer() is None:
        return []
    address = hostname_of(plan.peer_urls[0])
    add = command_line("balsadm", "member", "add", plan.member, f"--host={host.ssh or address}", f"--address={address}")
    return [command_line("balsadm", "member", "remove", plan.member), add] if plan.old_id else [add]


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberPlan:
    """The member as it was, and its host: neither can be looked up once the old member is gone."""

    member: str
    old_id: int
    """0 for one that no member list knew."""
    is_learner: bool
    host: MemberHost
    stamp: str
    print: str = ""
    """A directory: the host's archive and script go there, for the operator to copy there."""
    data_version: str = ""
    """The cluster version once the old member has left."""
    was_healthy: bool = False
    upgraded_to: str = ""
    """The version to which an upgrade has switched it, ahead of the others."""
    new_id: int = 0
    """The id of the new member, once it is added."""
    db_id: str = ""
    """Set in journals whose `make-data` builds on a snapshot: the ID of that file on the host."""
    has_own_seed: bool = False
    """Whether that is a second snapshot, and not the backup."""

    @property
    def peer_urls(self) -> tuple[str, ...]:
        return self.host.peer_urls


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberGoal(Goal[MemberPlan]):
    """The member has a new ID, the leader's keys and the cluster's release."""

    member: str
    """Its name or its old ID."""
    peer_url: str = ""
    script_dir: str = ""

    def require(self, survey: FinalState, plan: MemberPlan | None) -> None:
        assert plan is not None
        old = next((old for old in survey.baseline.members if self.member in (old.name, old.id)), None)
        name = self.member if old is None else old.name
        listed = {f"{member.member.ID:x}" for member in survey.members if plan.new_id != member.member.ID}
        if old is not None and old.id in listed:
            raise Problem("goal-member-remains", member=old.id)
        if self.script_dir:
            for file in (script_name(name), archive_name(name)):
                if not os.path.exists(path := os.path.join(self.script_dir, file)):
                    raise Problem("goal-file-missing", path=path)
            return
        member = survey.healthy(name)
        if self.peer_url and self.peer_url not in member.member.peerURLs:
            raise Problem("goal-other-address", member=name, address=self.peer_url)
        if not supervisor_of(plan.host).runs_image:  # their image is the operator's choice
            survey.require_established_release(member, plan.upgraded_to)
        if member.role != "learner":  # etcd does not let a learner be asked for its hash
            check_same_keys(survey.cluster, survey.cluster.caught_up(member.member.ID, name))


class ReplaceMember(Operation[MemberPlan]):
    """The steps of this repair."""

    KIND = "member"
    PLAN = MemberPlan
    GOAL = MemberGoal

    @property
    def _host(self) -> HostWork:
        return HostWork(self.plan.host, self.plan.stamp)

    def intent(self) -> Intent:
        plan = self.plan
        is_learner = plan.is_learner and bool(plan.old_id or plan.print)
        return Intent(
            hosts=() if plan.print else (plan.host,),
            removed=(plan.old_id,),
            joined=(KnownMember(name=plan.member, peer_urls=plan.peer_urls, is_learner=is_learner),),
            data_version=plan.data_version,
            is_manual=bool(plan.print),
        )

    def implied_goal(self) -> MemberGoal:
        plan = self.plan
        return MemberGoal(member=plan.member, script_dir=plan.print)

    def displacement(self) -> Displacement | None:
        plan = self.plan
        if plan.print or "place-data" in self.journal.done:
            return None
        return Displacement.of_member(self.cluster, plan.host, plan.old_id)

    def running(self) -> AbstractContextManager[None]:
        return nullcontext() if self.plan.print else supervisor_of(self.plan.host).unlimited_start()

    def assumptions(self) -> object:
        return self.plan.was_healthy

    def listed_as(self, name: str) -> str:
        if self.plan.new_id:
            return f"{self.plan.new_id:x}"
        return name if self.plan.old_id else ""

    def way_forward(self) -> list[str]:
        """The member may have left the member list, or be in it without a name."""
        plan = self.plan
        again = command_line("balsadm", "recover", "member", plan.member, "--peer-url", plan.peer_urls[0])
        return [again, "balsadm doctor"]

    @property
    def _archive(self) -> str:
        return self.journal.path(archive_name(self.plan.member))

    def steps(self) -> list[Step]:
        host, plan, places = self._host, self.plan, {"member": self.plan.member}
        back_up = Step(
            "save-backup", self._back_up, {"path": self.journal.path(BACKUP)}, saves=self.journal.path(BACKUP)
        )
        exchange = Step("exchange" if plan.old_id else "add-member", self._exchange, places)
        make = Step("make-data", self._make_data, places)
        disruption = Disruption(name=plan.member, member_id=plan.old_id)
        if plan.print:
            places |= {"path": plan.print}
            write = Step("print-data", lambda: host.write_files(self._archive, plan.print), places)
            return [back_up, replace(exchange, disrupts=disruption), make, write]
        return [
            *([back_up] if self._needs_backup() else []),
            Step("stop-member", self._stop, places | {"host": host.place}, disruption),
            exchange,
            make,
            Step("place-data", self._place, places | {"aside": host.old_data_dir}, starts=(plan.host,)),
            *([] if plan.old_id else [Step("promote", self._promote, places)]),
            Step("compare", self._compare, places),
        ]

    def outcome(self) -> Outcome:
        plan, host = self.plan, self._host
        done = Note("member.done", {"name": plan.member, "aside": host.old_data_dir, "host": host.place})
        if plan.print:
            script = shlex.quote(script_name(plan.member))
            done = Note("member.printed", {"name": plan.member, "path": plan.print, "script": script})
        return Outcome(
            result={"member": plan.member, "id": f"{plan.new_id:x}", "aside": host.old_data_dir}, sentences=(done,)
        )

    def _needs_backup(self) -> bool:
        """Once the first step has begun, a changed statement about lost writes does not change the steps."""
        if "save-backup" in self.journal.begun or "stop-member" in self.journal.begun:
            return "save-backup" in self.journal.begun
        return not rules_out_loss(self.journal)

    def _back_up(self) -> None:
        plan = self.plan
        members = self.runtime.pass_gate(Disruption(name=plan.member, member_id=plan.old_id))
        others = [member for member in members if plan.old_id != member.member.ID and not member.member.isLearner]
        source = min(filter(is_in_quorum, others), key=lambda member: (not member.is_healthy, member.role != "leader"))
        save_snapshot(self.cluster, source, self.journal.path(BACKUP))

    def _stop(self) -> None:
        """What could not be checked while the member ran is checked before it is removed."""
        was_in_use = supervisor_of(self.plan.host).has_files_in_use()
        self._host.stop()
        if was_in_use and (leader := self.cluster.leader().status) is not None:
            self._host.require_space(leader.dbSize)

    def _members(self) -> list[Member]:
        cluster = self.cluster
        return list(cluster.run(cluster.client.cluster.members(timeout=cluster.timeout_s)).members)

    def _new(self) -> Member | None:
        """The member that replaces it."""
        own = set(self.plan.peer_urls)
        return next(
            (member for member in self._members() if self.plan.old_id != member.ID and own & set(member.peerURLs)), None
        )

    def _exchange(self) -> MemberPlan:
        """Remove the old member and add the new one.

        Either may time out and still be applied, so the result is looked up.
        """
        cluster, api = self.cluster, self.cluster.client.cluster

        def remove() -> bool | None:
            if any(self.plan.old_id == member.ID for member in self._members()):
                with suppress(MemberNotFoundError):
                    cluster.run(api.remove(self.plan.old_id, timeout=cluster.timeout_s))
            return True

        def add() -> int | None:
            # Refused until the others have been connected for five seconds.
            if (added := self._new()) is None:
                plan = self.plan
                cluster.run(api.add(plan.peer_urls, is_learner=plan.is_learner, timeout=cluster.timeout_s))
                added = self._new()
            return added.ID if added else None

        cluster.until("member remove", remove)
        return replace(self.plan, new_id=cluster.until("member add", add))

    def _make_data(self) -> MemberPlan:
        plan = self.plan
        if plan.db_id:
            staging.discard(plan.host, plan.stamp)
        # The new member may be needed to elect a leader, if another one has failed since the exchange.
        cluster_id = int(self.runtime.baseline.cluster_id or "0", 16) or self.cluster.leader().cluster_id
        write_empty_archive(self._archive, plan.new_id, cluster_id, plan.data_version)
        return replace(plan, db_id="")

    def _place(self) -> None:
        displacement = self.displacement()
        assert displacement is not None
        plan = self.plan
        if plan.db_id and self._host.is_ready_for_staging():
            snapshot = self.journal.path(_SEED if plan.has_own_seed else BACKUP)
            staging.ensure_staged([plan.host], plan.stamp, snapshot, plan.db_id)
        self.runtime.data_gate.set_aside(displacement, {self.plan.host.name: self._archive})
        supervisor_of(self.plan.host).start()

    def _promote(self) -> None:
        cluster, new_id = self.cluster, self.plan.new_id

        def promote() -> bool:
            with suppress(MemberNotLearnerError):  # done by a run that was killed
                cluster.run(cluster.client.cluster.promote(new_id, timeout=cluster.timeout_s))
            return True

        await_data(cluster, self.plan.host, new_id)
        cluster.until("promote", promote, member=self.plan.member)

    def _compare(self) -> None:
        """Wait until the new member has caught up. The goal then compares its keys."""
        await_data(self.cluster, self.plan.host, self.plan.new_id)
        free_replayed_history(self.cluster, self.runtime.pass_gate, self.plan.new_id, self.plan.member)
        # The corrupt member is gone; etcd keeps its alarm, and refuses every write until it is cleared. etcd 3.5
        # records no member ID in it. Where another member is corrupt as well, the next check raises it again.
        self.cluster.clear_alarm("CORRUPT", 0, self.plan.old_id)
        self.journal.discard(_SEED, archive_name(self.plan.member))
