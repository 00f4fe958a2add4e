"""The data gate: the only code that moves a member's data aside, and the source of what a plan says about lost writes.

    the member's files, read at that moment, are     then
    contained in the data that survives              they are moved aside
    beyond it, as the confirmed plan announced       they are moved aside
    of a learner that the operation added, removed   they are moved aside
    of a server that has never had a leader          they are moved aside
    anything else                                    nothing is moved; resuming shows the loss and asks again

It runs inside the step, and so also after an interruption. The host checks once more, immediately before the move,
that the files are still those that were read. Only the plan may rely on what a running member reports instead.
All methods raise Problem.

A *position* (`DataPosition`, also called `log` below) summarizes how far a member's files reach. One that
`is_reported` comes from the running member instead of its files. `Kept` is the surviving data, with which positions are
compared. A host is *placed* once this operation has given it its new data.

The *statement* is the `LostWrites` that the plan shows; `lost.beyond(statement)` names the members that would lose
more. Its fields list the members that lose writes (`members`, `keys`, `v2`), those whose loss is unknown (`unexamined`,
`uncompared`), and those that still accept writes which will be lost too (`serving`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import compress
from typing import Final

from balsad.balsadm.base.journal import PLAN, Journal, OutdatedError, new_stamp
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.base.problem import PlanChanged, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.cluster.verdict import quorum_of
from balsad.balsadm.history.comparing.comparison import KeySet
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.process_watch import ProcessWatch
from balsad.balsadm.hosts.retirement import REMOVED, Retirement
from balsad.balsadm.hosts.rounds import Reader, in_one_round
from balsad.balsadm.hosts.transport.interface import FilesInUse, HostFailed, reusing_shells
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.hosts.transport.reading import HostReadings, reading_hosts
from balsad.balsadm.operations.engine.displaced_keys import ReadDiffering, compare_displaced, read_cluster_keys
from balsad.balsadm.operations.engine.loss_report import describe_lost_writes, ways_back
from balsad.balsadm.output.report import Item, NextStep
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.copies.reading import name_of_path
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Match
from balsad.balsadm.survey.member_files.positions import position_readers, read_positions
from balsad.balsadm.survey.write_loss.corrected_estimate import ComparedKept
from balsad.balsadm.survey.write_loss.kept_data import Kept, write_mark
from balsad.balsadm.survey.write_loss.kept_evidence import examine_cluster
from balsad.balsadm.survey.write_loss.lost_writes import KeyLoss, LostWrites, V2Loss, with_earlier_losses
from balsad.balsadm.texts import Note

LOST_WRITES: Final = "lost_writes"
"""The journal fact with the confirmed statement, and the field of the JSON result."""


def rules_out_loss(journal: Journal) -> bool:
    """Whether the journal has the statement that no write is lost."""
    if LOST_WRITES not in journal.facts:
        return False
    lost = of_plain(LostWrites, journal.facts[LOST_WRITES])
    return not (lost.members or lost.v2 or lost.unexamined or lost.uncompared or lost.serving)


@dataclass(frozen=True, slots=True, kw_only=True)
class Displacement:
    """The data that an operation moves aside, and the data that survives."""

    hosts: tuple[MemberHost, ...]
    kept: Callable[[Sequence[MemberHost], Sequence[DataPosition]], Kept]
    """Receives those of `hosts` that still have their old data, and its positions."""
    kept_keys: Callable[[int], KeySet]
    """Reads the newest keys. Given a revision other than 0, a running cluster returns the keys that it had then."""
    differing_keys: ReadDiffering = lambda _endpoint: None
    absent: tuple[str, ...] = ()
    """The members whose hosts are not contacted."""
    stops_cluster: bool = False
    """Whether the whole cluster is replaced, as in a rebuild, and not one member of a running cluster."""
    reason: Retirement = REMOVED
    """What the hosts that get no new data are told."""
    lost_v2: Callable[[Sequence[MemberHost], Sequence[DataPosition]], Sequence[V2Loss]] = lambda *_: ()
    """Receives the same arguments as `kept`, and returns the keys of the v2 API that would be lost."""

    @classmethod
    def of_member(cls, cluster: ClusterClient, host: MemberHost, member_id: int) -> Displacement:
        """One member of a cluster that keeps running."""
        return cls(
            hosts=(host,),
            kept=lambda _, positions: examine_cluster(cluster, host, member_id, positions[0]),
            kept_keys=lambda revision: read_cluster_keys(cluster, member_id, revision),
        )


@dataclass(frozen=True, slots=True)
class _Assessment:
    """What would be lost at one moment. `positions` are those of the members that still have their old data."""

    lost: LostWrites
    positions: Sequence[DataPosition]
    is_serving: bool
    """Whether members whose data is yet to be moved have a quorum."""

    @property
    def statement(self) -> list[Item]:
        return describe_lost_writes(self.lost, [position.name for position in self.positions if position.has_writes])


class DataGate:
    """The gate of one operation.

    `announce` states the loss in the plan, and `require_unchanged` checks it again after the prompt. `set_aside`
    checks it a last time, through `require_announced`, and moves the data.
    """

    def __init__(self, cluster: ClusterClient, journal: Journal, output: Reporter) -> None:
        self._cluster = cluster
        self._journal = journal
        self._output = output
        self._was_serving = False
        """Whether the members to be displaced had a quorum when the plan was shown."""
        self._stated: list[Item] = []
        """The lines about lost writes that were last printed."""
        self._watches: dict[tuple[str, str], ProcessWatch] = {}
        """By member name and process ID: the watch of each process that runs but does not respond."""
        self._unread: list[str] = []
        """The members whose keys the plan could not read."""
        self._digests: dict[str, int] = {}
        """The digests of the data that the plan has compared. Each key is a `write_mark`, which a new write changes."""
        self._final_digests: dict[str, int | None] = {}
        """The digests of the stopped members, by name. None for one that has accepted a write since the plan."""
        recorded = of_plain(LostWrites, journal.facts.get(LOST_WRITES, {}))
        # The consent to lose future writes (`serving`) does not outlast an interruption: an operator who has started
        # the members again may have decided to keep their data.
        self._announced = replace(recorded, serving=())
        """The loss that the operator was shown. No greater loss is allowed."""
        if LOST_WRITES in journal.facts:
            output.result[LOST_WRITES] = self._announced.as_result()

    @property
    def facts(self) -> dict[str, object]:
        """The statement as facts for the journal; empty if none has been made."""
        return {LOST_WRITES: to_plain(self._announced)} if LOST_WRITES in self._output.result else {}

    def record(self) -> None:
        """Add the present statement to the journal of an operation that has begun."""
        if of_plain(LostWrites, self._journal.facts.get(LOST_WRITES, {})) != self._announced:
            self._journal.write(LOST_WRITES, "begun", **self.facts)

    def announce(self, displacement: Displacement) -> bool:
        """Print what would be lost now. Returns whether a resumed operation needs another confirmation."""
        assessment = self._assess(displacement, compares_keys=True)
        # A resumed rebuild is outdated if the files now list a member that neither the statement nor the plan knows.
        added = set(assessment.lost.peer_urls) - set(self._announced.peer_urls)
        added -= {url for host in displacement.hosts for url in host.peer_urls}
        if displacement.stops_cluster and self._announced.peer_urls and added:
            raise OutdatedError("members-added", urls=", ".join(sorted(added)))
        # A journal without `lost_writes` implies the loss of all writes that the source of a new cluster lacks.
        was_implied = displacement.stops_cluster and LOST_WRITES not in self._journal.facts
        is_greater = not was_implied and bool(assessment.lost.beyond(self._announced))
        self._announced, self._was_serving = assessment.lost, assessment.is_serving
        self._output.result[LOST_WRITES] = assessment.lost.as_result()
        self._stated = assessment.statement
        if unread := [position.name for position in assessment.positions if position.is_reported]:
            self._stated.append(Note("operation.files-unread", {"members": ", ".join(unread)}))
        self._output.add_cost(*self._stated)
        return is_greater or (displacement.stops_cluster and assessment.is_serving)

    def require_unchanged(self, displacement: Displacement) -> None:
        """Raise PlanChanged if more would be lost than was announced. Call it after the prompt, before any stop."""
        # The operator has accepted the loss of all further writes of these members, so nothing can exceed the
        # statement.
        if {host.name for host in displacement.hosts} <= set(self._announced.serving):
            return
        assessment = self._assess(displacement)
        # The cluster that is to be rebuilt has regained its quorum during the prompt.
        has_returned = displacement.stops_cluster and assessment.is_serving and not self._was_serving
        # The files of a member that has started meanwhile are compared with the confirmed plan after its stop.
        reported = {position.name for position in assessment.positions if position.is_reported}
        lost = replace(
            assessment.lost,
            uncompared=tuple(name for name in assessment.lost.uncompared if name not in reported),
            unexamined=tuple(name for name in assessment.lost.unexamined if name not in reported),
        )
        if has_returned or lost.beyond(self._announced):
            raise PlanChanged()

    def set_aside(
        self, displacement: Displacement, archives: Mapping[str, str], on_approval: Callable[[], None] = lambda: None
    ) -> None:
        """Move the data of stopped members aside. Those with an archive, by name, get its data; the others, none.

        `on_approval` is called after the last check and before the first move, and again if the attempt is repeated.
        """
        works, stamp = [HostWork(host, self._journal.stamp) for host in displacement.hosts], self._journal.stamp
        retired = [host for host in displacement.hosts if host.name not in archives]
        placed = [host for host in displacement.hosts if host.name in archives]

        def attempt() -> None:
            on_all(works, HostWork.stop_again)
            # Each host moves its files only if they still have the fingerprint of those that were checked.
            read = {position.name: position.fingerprint for position in self.require_announced(displacement)}
            on_approval()
            on_all(retired, lambda host: supervisor_of(host).retire(stamp, read.get(host.name), displacement.reason))
            on_all(placed, lambda host: supervisor_of(host).place_data(archives[host.name], stamp, read.get(host.name)))

        try:
            attempt()
        except (HostFailed, FilesInUse) as problem:
            # Try once more only if the files have changed or are in use.
            if isinstance(problem, HostFailed) and placement.CHANGED not in str(problem.facts["reason"]):
                raise
            attempt()  # a reboot or an eviction has started a member during the transfer

    def place_on_empty_host(self, host: MemberHost, archive: str) -> None:
        """Install an archive on a host without data. The empty fingerprint makes the host refuse if it has files."""
        supervisor_of(host).place_data(archive, self._journal.stamp, "")

    def set_aside_learner(self, host: MemberHost, member_id: int | None, reason: Retirement) -> None:
        """Stop a removed learner and move its data aside. It has only what the leader sent. Other data is refused."""
        self._set_aside_if(host, lambda position: position.member_id == member_id, reason)

    def set_aside_failed_start(self, host: MemberHost) -> None:
        """Stop a server that has never served, and move its files aside. Other data is refused."""
        self._set_aside_if(host, lambda position: position.has_never_served or not position.has_files, REMOVED)

    def _set_aside_if(
        self, host: MemberHost, is_expendable: Callable[[DataPosition], bool], reason: Retirement
    ) -> None:
        """Stop the member and move its data aside, if `is_expendable` holds both before and after the stop."""

        def read_own() -> DataPosition:
            (position,) = read_positions([host])
            if not is_expendable(position):
                raise Problem("host-has-other-data", member=host.name, path=host.data_dir, host=host.place)
            return position

        read_own()
        stamp = new_stamp()
        HostWork(host, stamp).stop_again()
        supervisor_of(host).retire(stamp, read_own().fingerprint, reason)

    def advise_merge(self, hosts: Sequence[MemberHost]) -> list[NextStep]:
        """After the operation, say how to get back the keys that only a discarded history has.

        It gives no number: the plan has counted them, and the member may have accepted more until its stop.
        """
        host_of = {host.name: host for host in hosts if supervisor_of(host).is_data_reachable_while_running}
        steps: list[NextStep] = []
        for loss in self._announced.keys:
            if (host := host_of.get(loss.members[0])) is None:
                continue
            copy = name_of_path(host, HostWork(host, self._journal.stamp).old_data_dir)
            # The history has own keys without a lease (old journals have only `own`), or conflicting Kubernetes
            # objects.
            if (loss.permanent or loss.own).count or (loss.objects is not None and loss.conflicts.count):
                merge = Note("key-loss.merge", {"member": host.name}) if loss.can_be_merged else None
                steps += ways_back(copy, loss.objects, merge, self._final_digests.get(host.name))
        return steps

    def require_announced(self, displacement: Displacement) -> Sequence[DataPosition]:
        """Read the stopped members' files, and raise Problem if they would lose more than the statement says.

        Otherwise, the exact loss becomes the new statement in the result and in the journal. Returns the positions of
        the members that still have their old data.
        """
        assessment = self._assess(displacement, are_stopped=True)
        lost = assessment.lost
        if names := lost.beyond(self._announced):
            raise Problem("writes-unannounced", members=", ".join(names))
        # The loss differs from the plan within what was accepted, so print the lines that are new.
        if (lost.members, lost.uncompared) != (self._announced.members, self._announced.uncompared):
            self._output.add_result(*(item for item in assessment.statement if item not in self._stated))
            self._stated = assessment.statement
        self._output.result[LOST_WRITES] = lost.as_result()
        self._announced = replace(lost, serving=self._announced.serving)
        self._final_digests |= {log.name: self._digests.get(write_mark(log)) for log in assessment.positions}
        self.record()
        return assessment.positions

    @reusing_shells()
    def _assess(
        self, displacement: Displacement, *, are_stopped: bool = False, compares_keys: bool = False
    ) -> _Assessment:
        """Work out what would be lost now. For hosts that already have their new data, the announced loss is kept.

        `are_stopped`: the members no longer run, so only their files count. `compares_keys`: also find the lost keys.
        """

        def readers(host: MemberHost) -> list[Reader]:
            process = [] if are_stopped else [supervisor_of(host).pid]
            return [partial(self._is_placed, host), *position_readers(host), *process]

        with reading_hosts(HostReadings()), in_one_round(displacement.hosts, readers):  # nothing earlier counts
            are_placed = on_all(displacement.hosts, self._is_placed)
            hosts = [host for host, is_placed in zip(displacement.hosts, are_placed, strict=True) if not is_placed]
            if not hosts:
                return _Assessment(replace(self._announced, serving=()), (), is_serving=False)
            positions = read_positions(hosts, or_ask=None if are_stopped else self._cluster)
            serving = [] if are_stopped else self._serving(hosts, positions)
        names = [host.name for host in hosts]
        kept = displacement.kept(hosts, positions)
        # `PLAN` is done once the operation has begun. Members that it has emptied may have formed a cluster since.
        if PLAN in self._journal.done and _is_empty_cluster(serving, kept, len(displacement.hosts)):
            serving = []  # If it accepts a write before its stop, that is refused as unannounced.
        keys = self._announced.keys
        if compares_keys:  # only for a plan: it takes too long to repeat while the members are stopped
            read_all, read_differing = displacement.kept_keys, displacement.differing_keys
            keys, self._unread, self._digests = compare_displaced(
                self._cluster, self._output, kept, read_all, hosts, positions, serving, read_differing
            )
            keys = with_earlier_losses(keys, self._announced.keys, names)
        # `ComparedKept` corrects the estimate from the logs with the comparison of the keys.
        lost = self._lost_writes(
            displacement, ComparedKept(kept, keys), hosts, positions, serving, keys, has_placed_any=any(are_placed)
        )
        return _Assessment(lost, positions, bool(serving))

    def _lost_writes(
        self,
        displacement: Displacement,
        kept: Kept,
        hosts: Sequence[MemberHost],
        positions: Sequence[DataPosition],
        serving: Sequence[DataPosition],
        keys: tuple[KeyLoss, ...],
        *,
        has_placed_any: bool,
    ) -> LostWrites:
        """Combine the losses of the `hosts` that still have their old data with those announced for the others."""
        names = [host.name for host in hosts]
        # Throughout, what was announced for a member that is not in `names` is carried over: its data has been moved.
        earlier = tuple(loss for loss in self._announced.members if loss.member not in names)
        unreadable = [position for position in positions if not kept.can_compare(position)]
        # *Unexamined* members may have writes that no position shows, as when their host is absent or has no log.
        # *Uncompared* ones have older writes that could not be compared with the surviving data.
        unexamined: Sequence[str] = ()
        if has_placed_any:  # the remaining positions no longer show the whole old cluster
            unexamined = self._announced.unexamined
        elif not kept.is_complete(positions):
            # An acknowledged write may be neither in the kept data nor in these files. Name who could have it.
            without_log = _without_log(kept.witnesses(positions), hosts)
            unexamined = [*displacement.absent, *(log.name for log in unreadable), *without_log]
        damaged = tuple(position.name for position in unreadable if position.has_files)
        # Reading damaged files again settles no doubt about them.
        uncompared = [name for name in self._announced.uncompared if name not in names or name in damaged]
        uncompared += [
            log.name for log in positions if kept.history(log) is Match.UNKNOWN and log.name not in unexamined
        ]
        # For these members only the keys could be compared, and not their users, roles and leases.
        keys_only = [name for name in self._announced.keys_only if name not in names]
        keys_only += [log.name for log in positions if kept.covers_only_keys(log)]
        listed = [member for position in positions if position.has_writes for member in position.members]
        known_urls = self._announced.peer_urls
        earlier_v2 = [loss for loss in self._announced.v2 if loss.member not in names]
        return LostWrites(
            members=(*earlier, *filter(None, map(kept.lacks, positions))),
            unexamined=tuple(dict.fromkeys(unexamined)),
            damaged=damaged,
            uncompared=tuple(dict.fromkeys([*uncompared, *(name for name in self._unread if name not in unexamined)])),
            keys_only=tuple(keys_only),
            serving=tuple(position.name for position in serving if not kept.follows(position)),
            peer_urls=tuple(sorted({url for member in listed for url in member.peer_urls}.union(known_urls))),
            keys=keys,
            v2=(*earlier_v2, *displacement.lost_v2(hosts, positions)),
        )

    def _is_placed(self, host: MemberHost) -> bool:
        """Whether this operation has already given the host its new data. It cannot have before the journal began."""
        return PLAN in self._journal.done and supervisor_of(host).is_placed(self._journal.stamp)

    def _serving(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> list[DataPosition]:
        """Return the members of clusters of which a majority runs, even if this machine cannot reach them."""
        # A member whose only file is a blank db has no WAL, and cannot serve even if its process runs.
        joining = {position.name for position in positions if position.is_leftover}
        pids = on_all(hosts, lambda host: "" if host.name in joining else supervisor_of(host).pid())
        # No process runs, and the supervisors are known to start only processes that would have been found.
        if not any(pids) and all(supervisor_of(host).starts_stored_settings for host in hosts):
            return []
        urls = [*self._cluster.client.endpoints, *(url for host in hosts for url in host.client_urls)]
        responses = self._cluster.memberships(urls)
        answering = {response.source for response in responses}
        processes = {host.name: pid for host, pid in zip(hosts, pids, strict=True) if pid}
        silent = [host for host in hosts if host.name in processes and answering.isdisjoint(host.client_urls)]
        serving = _with_majority(positions, responses, processes)
        if serving == _with_majority(positions, responses, processes.keys() - {host.name for host in silent}):
            return serving
        # The result depends on processes that do not respond. One in a crash loop does not count.
        crashes = on_all(silent, lambda host: self._crashes(host, processes[host.name]))
        crashed = {host.name for host in compress(silent, crashes)}
        return _with_majority(positions, responses, processes.keys() - crashed)

    def _crashes(self, host: MemberHost, pid: str) -> bool:
        """Whether the process ends soon. Its watch is kept, so that the next assessment does not wait again."""
        return self._watches.setdefault((host.name, pid), ProcessWatch(host, pid)).crashes_soon()


def _is_empty_cluster(serving: Sequence[DataPosition], kept: Kept, size: int) -> bool:
    """Whether a majority without any write serves, as when emptied members boot and found a cluster of their own."""
    empty = [position for position in serving if not position.has_writes and not position.is_reported]
    return len(empty) >= quorum_of(size) and all(position in empty or kept.follows(position) for position in serving)


def _with_majority(
    positions: Sequence[DataPosition], responses: Sequence[Membership], running: Collection[str]
) -> list[DataPosition]:
    """Return the positions of the members whose cluster has a majority that responds or is `running`.

    A member whose files show no cluster ID may be a cluster of its own, so it counts if it runs.
    """
    alive = {(response.cluster_id, response.responder_id) for response in responses}
    alive |= {(f"{log.cluster_id:x}", f"{log.member_id:x}") for log in positions if log.name in running}

    def serves(position: DataPosition) -> bool:
        if not position.cluster_id:
            return position.name in running
        count = sum(cluster_id == f"{position.cluster_id:x}" for cluster_id, _ in alive)
        return count >= quorum_of(len(position.voters) or len(positions))

    return list(filter(serves, positions))


def _without_log(positions: Sequence[DataPosition], hosts: Sequence[MemberHost]) -> list[str]:
    """Name the members that may have writes which no position shows.

    They are the voters, according to the most advanced log, for which no log of that cluster was read. If there are
    none, they are the members without any log, or else all members.
    """
    newest = max(positions, key=lambda log: (log.has_writes, log.term, log.index))
    # A log that is still in term 1 has never seen a leader, so it does not count.
    found = {f"{log.member_id:x}" for log in positions if log.cluster_id == newest.cluster_id and log.term > 1}
    by_urls = {frozenset(host.peer_urls): host.name for host in hosts if host.peer_urls}
    missing = [member for member in newest.members if member.id in newest.voters - found]
    names = [member.own_name or by_urls.get(frozenset(member.peer_urls), member.id) for member in missing]
    return names or [log.name for log in positions if not log.has_log] or [log.name for log in positions]
