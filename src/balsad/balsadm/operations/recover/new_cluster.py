"""One new cluster out of one source: the files of the most advanced survivor, or a snapshot.

    planning     verify the source -> one db for all members, and a log for each, with a new token
    steps        send the db to all hosts -> stop all -> old data aside, new data there, start
                 -> all members have the keys of the source

A survivor's data is copied while planning, and its whole log is applied. If a log has grown by the time all members
have stopped, the data is copied, made and sent again.

The new token gives the members new IDs, so a forgotten old member cannot join. Revisions continue far above the old
ones.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final

from balsad.balsadm.backup.timelines.restores import RestoreOrigin
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.journal import END, Journal, OutdatedError
from balsad.balsadm.base.problem import Problem, os_errors_as
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.base.state_dir import is_scratch_file
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.history.comparison import KeySet
from balsad.balsadm.history.data_dir import data_dir_of
from balsad.balsadm.history.key_sets import read_file_keys
from balsad.balsadm.history.v2_keys import V2State, read_v2
from balsad.balsadm.history.verifier import compact_source, require_quota, verify_source
from balsad.balsadm.hosts import staging
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.host_script import archive_name
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import series_of
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine import verification
from balsad.balsadm.operations.engine.data_gate import Displacement
from balsad.balsadm.operations.engine.displaced_keys import read_source_keys
from balsad.balsadm.operations.engine.intent import Intent
from balsad.balsadm.operations.engine.steps import COMMAND_LINE, Operation, Outcome, Step, StepState
from balsad.balsadm.operations.membership import program
from balsad.balsadm.operations.membership.relocation import Relocation
from balsad.balsadm.operations.recover.new_data import (
    NEW_DB,
    cluster_series,
    revision_of,
    storage_version,
    write_archives,
)
from balsad.balsadm.operations.recover.rebuild_goal import RebuildGoal
from balsad.balsadm.operations.recover.succession import start_timeline
from balsad.balsadm.operations.recover.survivors import COPY, SNAPSHOT, choose, db_of, survey
from balsad.balsadm.operations.recover.v2_data import (
    KEPT_V2,
    V2Comparison,
    carried_over,
    read_kept,
    record_kept,
    supports_v2,
)
from balsad.balsadm.survey.copies.model import REVISIONS_AHEAD
from balsad.balsadm.survey.member_files.histories import Sampled, has_same_history
from balsad.balsadm.survey.member_files.positions import DataPosition, read_copy, read_positions
from balsad.balsadm.survey.member_files.sampled_writes import Sample, look_up_in_file, look_up_on_host
from balsad.balsadm.survey.write_loss.kept_data import Kept, KeptLog, SnapshotMark
from balsad.balsadm.survey.write_loss.kept_evidence import (
    examine_snapshot,
    read_mark,
    with_earlier_members,
    with_samples,
)
from balsad.balsadm.survey.write_loss.lost_writes import V2Loss
from balsad.balsadm.texts import Note
from balsad.errors import AuthFailedError, RequestError
from balsad.server.offline.db_file import open_view
from balsad.server.storage import DataDir

SALVAGED: Final = "salvaged.db"
_NEWEST: Final = "newest_member"
"""The journal fact with the member that has acknowledged writes after the source was copied."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterPlan:
    """All `hosts` are stopped; those of `members` make the new cluster."""

    hosts: tuple[MemberHost, ...]
    members: tuple[str, ...]
    stamp: str
    token: str
    source: str = ""
    """The member whose data is taken; empty for a snapshot, whose data was made before anything was stopped."""
    is_fixed: bool = False
    """Whether the user chose the source; else it is looked up again once all have stopped."""
    cluster_id: str = ""
    """The ID by which the right logs are known."""
    known: tuple[KnownMember, ...] = ()
    """The members as they were, with the addresses at which they served."""
    gone: tuple[KnownMember, ...] = ()
    """Those whose hosts are lost or not in --members, and so are not stopped."""
    origin: RestoreOrigin | None = None
    reached: int = 0
    """The highest revision that the old cluster is known to have had."""
    revision: int = 0
    data_version: str = ""
    former_version: str = ""
    """The highest release series that the members ran, or that their old data or the source records."""
    source_mark: SnapshotMark | None = None
    source_digest: str = ""
    """Of all keys of the source. Only journals whose `compare-all` has removed the db file have it."""
    db_id: str = ""
    """Of the members' db file, once it is made. Also empty if each member's archive contains a copy instead."""
    stages_first: bool = False
    """Whether the db is sent to the hosts before any member stops."""
    applied_log: tuple[int, int] = (0, 0)
    """The term and index of the last entry of the survivor's log that the db contains."""
    made_id: str = ""
    """The id of the new cluster, once its data is made."""
    new_cluster_id: str = ""
    """The same, once it serves."""
    tail: int | None = None
    """Entries of the source's log after those that were known as committed."""
    has_v2_keys: bool = False
    """Whether the source has v2 keys that the new cluster does not get."""
    keeps_v2: bool = False
    """Whether the members' archives have the source's whole v2 tree, which may be empty."""
    was_corrupt: bool = False
    """Whether the source had the alarm CORRUPT."""
    relocation: Relocation = field(default_factory=Relocation)
    """What the hosts need to serve at the addresses of --members."""

    def host_of(self, name: str) -> MemberHost:
        return next(host for host in self.hosts if host.name == name)

    @property
    def mark(self) -> SnapshotMark:
        """Without `source_mark`, `revision` is the file's plus whole billions, which leaves a lower bound."""
        known = self.origin.revision if self.origin else 0
        return self.source_mark or SnapshotMark(revision=known or self.revision % REVISIONS_AHEAD)


def make_data(
    plan: ClusterPlan,
    snapshot: str,
    name: str,
    directory: str,
    *,
    is_partial: bool = False,
    is_salvaged: bool = False,
    salvaged_from: str = "",
) -> ClusterPlan:
    """Verify a source, and write the db and each new member's archive; returns the updated plan. Raises Problem.

    `is_salvaged`: `salvage` has just written the file from COPY, checked its pages and started a member on it. Such a
    file is used up, like a temporary one. `salvaged_from`: see `SnapshotMark`.
    """
    hosts, db = [host for host in plan.hosts if host.name in plan.members], os.path.join(directory, NEW_DB)
    quota_bytes = min((host.quota_bytes for host in hosts if host.quota_bytes > 0), default=0)
    if not is_salvaged:
        verify_source(snapshot, name)
    with open_view(snapshot) as original:
        mark = read_mark(original, is_partial=is_partial, salvaged_from=salvaged_from)
        if not plan.source:
            mark = with_earlier_members(mark, original, plan.hosts)
        plan = replace(plan, source_mark=mark, source_digest="")
        plan = replace(plan, former_version=max(plan.former_version, cluster_series(original), key=series_of))
    plan = replace(plan, data_version=storage_version(snapshot))
    with os_errors_as("system", path=db):
        compact_source(snapshot, name, db, quota_bytes, moves_it=is_salvaged or is_scratch_file(snapshot))
    if not plan.source:  # A survivor's data was within reach of the quota before; a full cluster is better than none.
        require_quota(db, name, quota_bytes)
    if plan.origin is not None and plan.origin.is_member:
        plan = replace(plan, origin=replace(plan.origin, revision=revision_of(db)))
    on_all(hosts, lambda host: HostWork(host, plan.stamp).require_space(os.path.getsize(db)))
    data_dir = os.path.join(directory, COPY) if is_salvaged else data_dir_of(snapshot)
    v2, has_more = (
        carried_over(data_dir, hosts) if data_dir and supports_v2(plan.former_version) else (V2State(), False)
    )
    record_kept(directory, v2)
    plan = replace(plan, has_v2_keys=has_more, keeps_v2=not has_more)
    data = write_archives(db, hosts, directory, plan.token, plan.reached, includes_db=False, v2_tree=v2.saved)
    return replace(plan, revision=data.revision, made_id=f"{data.cluster_id:x}", db_id=data.db_id)


def with_applied_log(plan: ClusterPlan, directory: str, tail: int) -> ClusterPlan:
    """The plan once the log of the copy in `directory` has been applied."""
    position = read_copy(plan.source, os.path.join(directory, COPY))
    return replace(plan, tail=tail, applied_log=(position.term, position.index))


class NewCluster(Operation[ClusterPlan]):
    """The repair."""

    KIND = "rebuild"
    PLAN = ClusterPlan
    GOAL = RebuildGoal

    def __init__(self, cluster: ClusterClient, journal: Journal) -> None:
        super().__init__(cluster, journal)
        self._all = [HostWork(host, self.plan.stamp) for host in self.plan.hosts]
        self._hosts = [host for host in self._all if host.name in self.plan.members]
        self._v2 = V2Comparison()

    def intent(self) -> Intent:
        joined = tuple(KnownMember(name=work.name, peer_urls=work.host.peer_urls) for work in self._hosts)
        return Intent(
            hosts=self.plan.hosts,
            joined=joined,
            installed=tuple(installation.host for installation in self.plan.relocation.installations),
            unforced=tuple(change.host.name for change in self.plan.relocation.unforced),
            data_version=self.plan.data_version,
            former_version=self.plan.former_version,
            is_new_cluster=True,
            left_behind=self.plan.gone,
        )

    @contextmanager
    def running(self) -> Iterator[None]:
        """The goal compares the members with the db file."""
        try:
            yield
        finally:
            if END in self.journal.done and "compare-all" in self.journal.done:
                self.journal.discard(NEW_DB)

    def implied_goal(self) -> RebuildGoal:
        return RebuildGoal(wanted=self.plan.members)

    def displacement(self) -> Displacement | None:
        if "place-all" in self.journal.done:
            return None
        absent = tuple(member.name for member in self.plan.gone)
        return Displacement(
            hosts=self.plan.hosts,
            kept=self._kept,
            kept_keys=self._kept_keys,
            absent=absent,
            stops_cluster=True,
            lost_v2=self._lost_v2,
        )

    def _lost_v2(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> list[V2Loss]:
        plan = self.plan
        if not supports_v2(plan.former_version):
            return []
        if not plan.source or "make-all" in self.journal.done:
            log = self._copy if plan.source and plan.keeps_v2 else None
            return self._v2.losses(hosts, positions, read_kept(self.journal.directory), log)
        if "fetch-source" in self.journal.done:
            source, kept = self._copy, read_v2(self.journal.path(COPY))
        else:
            source = choose(positions, plan.source if plan.is_fixed else "", plan.cluster_id)
            kept = self._v2.read(hosts[positions.index(source)], source)
        return self._v2.losses(hosts, positions, kept, source if kept.is_complete else None)

    def _kept(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> Kept:
        plan = self.plan
        if not plan.source:
            return examine_snapshot(plan.mark, hosts, positions)
        if "fetch-source" in self.journal.done:
            return with_samples(KeptLog(self._copy), hosts, positions, self._compare_with_copy)
        source = choose(positions, plan.source if plan.is_fixed else "", plan.cluster_id)
        host = hosts[positions.index(source)]
        kept = KeptLog(source, follows_source=True, follows_newest=not plan.is_fixed)
        return with_samples(kept, hosts, positions, lambda sample: look_up_on_host(sample, host))

    def _compare_with_copy(self, sample: Sample) -> Sampled:
        return look_up_in_file(sample, DataDir(self.journal.path(COPY)).db)

    def _kept_keys(self) -> KeySet:
        plan = self.plan
        if plan.source and "place-all" not in self.journal.begun:
            host = next(host for host in plan.hosts if host.name == plan.source)
            if not self._has_data_of(host):
                return read_source_keys(self.cluster, host)
        return replace(read_file_keys(self.journal.path(NEW_DB)), revision=plan.mark.revision)  # before its raise

    @property
    def _copy(self) -> DataPosition:
        return read_copy(self.plan.source, self.journal.path(COPY))

    def outdated_steps(self) -> Sequence[str]:
        """Members that were started on their old data meanwhile may have acknowledged more writes."""
        plan, done = self.plan, self.journal.done
        verification.require_silent(self.cluster, plan.gone)
        if "stop-all" not in done:
            return ("stage-all",) if "stage-all" in done else ()  # checks the copies again while the members run
        if not plan.source or "place-all" in done:
            return ()
        old = [host for host in plan.hosts if not supervisor_of(host).is_moved_aside(plan.stamp)]
        newer = self._newer_than_copy(old) if "fetch-source" in done else []
        if len(old) == len(plan.hosts):
            is_outdated = bool(newer) or any(supervisor_of(host).pid() for host in old)
            return ("make-all", "apply-log", "fetch-source", "stop-all") if is_outdated else ()
        names = [host.name for host in old]
        verification.require_silent(self.cluster, [member for member in plan.known if member.name in names])
        if newer:
            self.journal.write("place-all", StepState.BEGUN, **{_NEWEST: choose(newer).name})
            raise OutdatedError("copy-outdated", members=", ".join(position.name for position in newer))
        return ()

    def _newer_than_copy(self, hosts: Sequence[MemberHost]) -> list[DataPosition]:
        """Those that could be the source, and have writes that the copy lacks."""
        plan, copy = self.plan, self._copy
        candidates = [host for host in hosts if not plan.is_fixed or host.name == plan.source]
        positions = read_positions(candidates, or_ask=self.cluster)
        return [log for log in positions if log.cluster_id == copy.cluster_id and KeptLog(copy).lacks(log)]

    def way_forward(self) -> list[str]:
        """Once the source may have the new cluster's ID, a member with an older log would be chosen instead."""
        plan, facts = self.plan, self.journal.facts
        if plan.source and not plan.is_fixed and "place-all" in self.journal.begun and COMMAND_LINE in facts:
            return [f"{self.command_line} {command_line(f'--from={facts.get(_NEWEST, plan.source)}')}"]
        return super().way_forward()

    def steps(self) -> list[Step]:
        plan = self.plan
        moved_dirs = ", ".join(dict.fromkeys(host.old_data_dir for host in self._all))
        make = [
            Step("fetch-source", self._fetch, {"member": plan.source, "path": self.journal.path(COPY)}),
            Step("apply-log", self._apply, {"member": plan.source}),
            Step("make-all", self._make, {"members": ", ".join(plan.members)}),
        ]
        stage = Step("stage-all", self._stage, {"members": ", ".join(plan.members)})
        return [
            *plan.relocation.steps_before_stop(self.journal),
            *([stage] if plan.stages_first else []),
            Step("stop-all", self._stop, {"hosts": ", ".join(dict.fromkeys(host.place for host in self._all))}),
            *(make if plan.source else []),
            *plan.relocation.steps_after_stop(plan.stamp),
            Step("place-all", self._place, {"aside": moved_dirs}, starts=[work.host for work in self._hosts]),
            Step("compare-all", self._compare),
        ]

    def outcome(self) -> Outcome:
        plan = self.plan
        result: dict[str, Any] = {"revision": plan.revision, "members": plan.members, "cluster_id": plan.new_cluster_id}
        sentences, findings = [], []
        if plan.tail is not None:
            result |= {"source": plan.source, "tail": plan.tail}
            sentences.append(Note("rebuild.tail", {"member": plan.source, "count": plan.tail}))
        if plan.has_v2_keys and plan.source:
            copy = {"path": self.journal.path(COPY)}
            findings.append(Finding(id="v2-left", severity="info", about=plan.source, remedy="", facts=copy))
        if plan.was_corrupt:
            findings.append(Finding(id="source-was-corrupt", remedy="balsadm diff --from backup:latest"))
        is_full = not self.cluster.accepts_writes()
        if is_full:
            findings.append(Finding(id="restored-over-quota", severity="error", remedy="balsadm recover space"))
        misconfigured = plan.relocation.misconfigured([work.host for work in self._hosts])
        findings += misconfigured
        text_id = "rebuild.misconfigured" if misconfigured else "rebuild.done"
        name = self.runtime.session.connection.label
        places = {"name": name, "revision": plan.revision, "aside": f"member.{plan.stamp}"}
        return Outcome(
            result=result,
            sentences=(*sentences, Note(text_id, places)),
            findings=tuple(findings),
            cluster_id=plan.new_cluster_id or plan.made_id,
            known=(*plan.known, *plan.relocation.former),
        )

    def _stage(self) -> None:
        reachable = on_all(self._hosts, HostWork.can_stage)
        receivers = [work for work, can_stage in zip(self._hosts, reachable, strict=True) if can_stage]
        self._send([work.host for work in receivers])
        on_all(receivers, lambda work: work.require_space(0))  # a disk may have filled up during the transfer
        displacement = self.displacement()
        assert displacement is not None
        self.runtime.data_gate.require_unchanged(displacement)  # the cluster may have come back during the transfer

    def _send(self, hosts: Sequence[MemberHost]) -> None:
        if self.plan.db_id:
            staging.ensure_staged(hosts, self.plan.stamp, self.journal.path(NEW_DB), self.plan.db_id)

    def _stop(self) -> None:
        on_all(self._all, lambda host: host.stop())

    def _fetch(self) -> ClusterPlan:
        """The whole data dir of the best survivor. A log may have grown until its member stopped."""
        plan, source = self.plan, self.plan.source
        if not plan.is_fixed:
            survivors = survey(self._all, self.journal.directory)
            # The best log that was known must still be readable: another one may lack what was acknowledged.
            choose(survivors, source)
            survivors.sort(
                key=lambda survivor: survivor.name != plan.source
            )  # of equal logs, keep the one that was verified
            source = choose(survivors, "", plan.cluster_id).name
        work = next(host for host in self._all if host.name == source)
        if source == plan.source and self._has_data_of(work.host):
            return plan
        self.journal.discard(NEW_DB, SNAPSHOT, *map(archive_name, plan.members))  # of an earlier copy
        on_all(self._hosts, lambda member: staging.discard(member.host, plan.stamp))
        work.fetch_data_dir(self.journal.path(COPY))
        return replace(plan, source=source, db_id="")

    def _has_data_of(self, host: MemberHost) -> bool:
        """Whether the db that was made earlier has everything that the stopped member has now."""
        if not self.plan.db_id or not os.path.exists(self.journal.path(NEW_DB)):
            return False
        (log,), copy = read_positions([host]), self._copy
        has_same_end = (log.term, log.index) == (copy.term, copy.index) == self.plan.applied_log
        return has_same_end and log.has_log and has_same_history(copy, log) and log.db_revision <= copy.revision

    def _apply(self) -> ClusterPlan:
        if self.plan.db_id:
            return self.plan
        with self._ending_on_broken_source():
            tail = db_of(self.journal.path(COPY), self.journal.path("work"), self.journal.path(SNAPSHOT))
        return with_applied_log(self.plan, self.journal.directory, tail)

    def _make(self) -> ClusterPlan:
        plan, snapshot = self.plan, self.journal.path(SNAPSHOT)
        if plan.db_id:
            return plan
        if not os.path.exists(snapshot):  # an interrupted run has used it up
            plan = self._apply()
        with self._ending_on_broken_source():
            return make_data(plan, snapshot, plan.source, self.journal.directory, is_salvaged=True)

    @contextmanager
    def _ending_on_broken_source(self) -> Iterator[None]:
        """A good log may have a broken db. To resume would not help, and no data was replaced: the repair is over."""
        try:
            yield
        except Problem as problem:
            if problem.id != "does-not-restore":
                raise
            raise self.fail(
                Problem("source-broken", member=self.plan.source, reason=problem.facts["reason"])
            ) from problem

    def _place(self) -> None:
        plan, displacement = self.plan, self.displacement()
        assert displacement is not None
        are_ready = on_all(self._hosts, HostWork.is_ready_for_staging)
        self._send([work.host for work, is_ready in zip(self._hosts, are_ready, strict=True) if is_ready])
        verification.require_silent(self.cluster, plan.gone)  # the last moment at which there is only one cluster
        archives = {name: self.journal.path(archive_name(name)) for name in plan.members}
        # No member starts before all have their data: a StatefulSet creates a missing pod once the lower ones run.
        self.runtime.data_gate.set_aside(displacement, archives, self._start_timeline)
        # All at once: a service that counts as started only when it serves waits for the others.
        on_all(self._hosts, lambda work: supervisor_of(work.host).start())

    def _start_timeline(self) -> None:
        """Before an archiver can meet the new cluster."""
        if (plan := self.plan).origin is not None:
            start_timeline(self.runtime.session, self.runtime.output, plan.origin, plan.made_id, plan.revision)

    def _compare(self) -> ClusterPlan:
        """Wait until all members serve. The goal then compares their keys."""
        cluster, names, made_id = self.cluster, set(self.plan.members), self.plan.made_id
        old_endpoints = list(cluster.client.endpoints)

        def reach() -> bool | None:
            """Members may have moved, and servers of the old cluster may still respond at its addresses."""
            with suppress(RequestError):
                # A cluster with users accepts no request without a token, and could not issue one until now.
                cluster.run(cluster.client.connect())
            responses = cluster.memberships(cluster.client.endpoints)
            if own := [membership.source for membership in responses if made_id in ("", membership.cluster_id)]:
                cluster.follow(own)
                return True
            if (problem := cluster.credentials_problem()) is not None:
                raise Problem("restored-unverified", reason=problem.facts["reason"]) from problem
            client_urls = on_all(self._hosts, lambda host: host.serves_at())
            cluster.follow([*(url for urls in client_urls for url in urls), *old_endpoints])
            return None

        def all_serve() -> list[MemberStatus] | None:
            try:
                cluster.run(cluster.client.connect())
            except AuthFailedError as error:  # The restored data has the passwords of its time.
                raise Problem("restored-unverified", reason=error.text) from error
            members = cluster.probe()
            ready = {member.name for member in members if member.status is not None and member.status.leader}
            return members if names <= ready and made_id in ("", f"{members[0].cluster_id:x}") else None

        cluster.until("clients", reach)
        members = cluster.until("members", all_serve)
        # The source brought its alarms along. All have its keys, so this one would only refuse every write.
        was_corrupt = cluster.has_alarm("CORRUPT")
        cluster.clear_alarm("CORRUPT")
        self.journal.discard(SNAPSHOT, SALVAGED, KEPT_V2, program.ARCHIVE, *map(archive_name, names))
        return replace(self.plan, new_cluster_id=f"{members[0].cluster_id:x}", was_corrupt=was_corrupt)
