"""`with_copies`: finds the copies of a cluster's data, screens each, and compares all keys of those that show a break.

    the cluster                                       what is screened
    has a quorum, and a failed member                 that member's files; all copies only if it has other writes
    serves with all members, or has no quorum         also leads, old directories, snapshots and backups

A copy is transferred if it shows a sign of a break, is not settled, and no compared copy has its last write. If a new
cluster is needed, so is each damaged member that could win. A file that cannot be screened is named, and skipped.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.history.comparison import KeySet, compare
from balsad.balsadm.hosts.transport.machine import DISK_WORK_S, visiting
from balsad.balsadm.survey.cluster_survey import Sources
from balsad.balsadm.survey.copies import reading, screen
from balsad.balsadm.survey.copies.backups import BackupCopy, read_backup_keys, screen_timeline, stored_timelines
from balsad.balsadm.survey.copies.current import Current, read_server_keys
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.copies.packed import open_packed
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.relations import is_covered, relate
from balsad.balsadm.survey.copies.screen import Screening, Sign
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.host_visits.examiner import Visit
from balsad.balsadm.survey.member_files.histories import Match, Sampled, compare_logs, has_same_history
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.member_files.sampled_writes import look_up_on_host
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.host import Rival
from balsad.balsadm.survey.table.case import names_of
from balsad.balsadm.survey.table.copy_order import has_old_data, is_declined, is_leftover, is_outdated, ranked
from balsad.balsadm.survey.table.member_condition import Condition
from balsad.balsadm.survey.table.sources import needs_new_cluster


def with_copies(sources: Sources, facts: Facts, visits: Mapping[str, Visit], *, uses_ssh: bool) -> Facts:
    """Raises Problem if the cluster stops serving meanwhile."""
    search = CopySearch(sources, facts, visits)
    search.read_failed_members()
    has_failed_member = facts.has_quorum and len(search.case.having(Condition.SERVING)) < len(facts.members)
    with ExitStack() as scratch:
        is_searched = not has_failed_member or bool(facts.rivals) or _has_stray_member(search)
        if is_searched:
            search.read_other_copies()
        with visiting(DISK_WORK_S, uses_ssh=uses_ssh):  # a transfer takes longer than a survey may
            copies = _relate_all(search, scratch) if is_searched else [read.copy for read in search.found]
    unread = tuple(dict.fromkeys([*search.facts.unread, *search.unread]))
    return replace(search.facts, copies=tuple(copies), are_copies_read=True, unread=unread)


def with_divergent_members(sources: Sources, facts: Facts, visits: Mapping[str, Visit]) -> Facts:
    """Compare the members whose hashes differ. One that has keys of its own is a rival, and is not simply replaced."""
    search = CopySearch(sources, facts, visits)
    known = {rival.name for rival in facts.rivals}
    divergent = [member for member in facts.members if member.name in facts.divergent and member.name not in known]
    if not divergent or (current := Current.find(search)) is None:
        return facts
    for member in divergent:
        rival = Rival(
            name=member.name,
            endpoint=member.endpoint,
            cluster_id=member.cluster_id,
            revision=member.revision,
            is_member=True,
        )
        copy = _Comparer(search, current).compare_rival(rival)
        if copy.comparison is not None and copy.comparison.theirs.own:
            others = (other for other in facts.copies if other.name != copy.name)
            facts = replace(facts, rivals=(*facts.rivals, rival), copies=(*others, copy))
    return facts


def _has_stray_member(search: CopySearch) -> bool:
    """Whether the files of a failed member show a break."""
    current = Current.find(search) if search.found else None
    _record_discarded(search, current)
    return current is not None and any(_Comparer(search, current).screen(read) for read in search.found)


def _relate_all(search: CopySearch, scratch: ExitStack) -> list[DataCopy]:
    backups = []
    if search.has_backups:
        with suppress(Problem):  # the checks of the backups report it
            backups = list(stored_timelines(search.sources.backups, search.facts))
    if not (search.hosts or search.found or backups or search.facts.rivals):
        return []
    current = Current.find(search)
    if search.packed:
        open_packed(search, None if current is None else current.data, scratch)
        current = Current.find(search)
    _record_discarded(search, current)
    if current is None:
        return [_salvage_if_it_could_win(search, read, None)[0] for read in search.found]

    comparer = _Comparer(search, current)
    copies = [comparer.compare_rival(rival) for rival in search.facts.rivals if rival.name != current.copy.name]
    done = {current.copy.name, *(copy.name for copy in copies)}
    copies += comparer.relate_files([read for read in search.found if read.copy.name not in done])
    copies += map(comparer.relate_backup, backups)
    copies += _unseen_after_restore(search, current, copies)
    for copy in copies:
        if copy.relation is Relation.FOREIGN:
            search.skip(copy.name, search.sources.output.text("copy.foreign"))
    return [current.copy, *(copy for copy in copies if copy.relation is not Relation.FOREIGN)]


def _record_discarded(search: CopySearch, current: Current | None) -> None:
    """The log of a serving member is transferred for that only if it is alone, or servers have left its cluster."""
    logs = [read.position for read in search.found]
    if (search.has_leads or len(search.facts.members) == 1) and current is not None and current.log is not None:
        logs.append(current.log)
    counts = {log.name: count for log in logs if (count := screen.count_discarded(log, logs))}
    search.facts = replace(search.facts, discarded_writes=counts)


def _unseen_after_restore(search: CopySearch, current: Current, copies: Sequence[DataCopy]) -> list[DataCopy]:
    """Say if the data that a restore by hand has replaced was not found. Returns the places that may hide it."""
    data, text = current.data, search.sources.output.text
    if not search.facts.has_quorum or not data.is_restored_by_hand or has_old_data(data) or data.choices.marks:
        return []
    directories = [copy for copy in copies if copy.kind not in (CopyKind.SNAPSHOT, CopyKind.BACKUP)]
    if any(copy.is_missed or screen.predates(copy, data) for copy in directories):
        return []
    search.skip(text("copy.replaced"), text("copy.replaced-unknown"))
    unknown = Unknown(text("copy.skipped-hung"))
    return [
        DataCopy(kind=CopyKind.DIRECTORY, name=name, mark=name, relation=Relation.UNKNOWN, unknown=unknown)
        for name in search.hung_places
    ]


def _salvage_if_it_could_win(
    search: CopySearch, read: ReadCopy, newest: DataPosition | None
) -> tuple[DataCopy, KeySet | None]:
    """A damaged member counts with what a salvage saves. Any other copy is returned as it is, without keys."""
    copy, position = read.copy, read.position
    has_choice = needs_new_cluster(search.case) and (len(search.found) > 1 or search.has_backups)
    if not (has_choice and copy.kind is CopyKind.MEMBER and copy.is_damaged):
        return copy, None
    if newest is not None and newest.has_log and position.has_log and not position.is_log_truncated:
        if position.end <= newest.end and has_same_history(position, newest):
            return copy, None
    search.sources.output.status("copy.salvages", name=copy.name)
    with search.skipping(copy.name):
        return reading.salvaged(read)
    return copy, None


class _Comparer:
    def __init__(self, search: CopySearch, current: Current) -> None:
        self.search, self.current = search, current
        self._furthest: list[ReadCopy] = []
        """The compared copies that stand for the earlier ones of their histories."""
        self._keys: dict[str, KeySet | Unknown] = {}
        """By name: of those copies, and of the one that is being compared."""

    # ---- the screen

    def screen(self, read: ReadCopy) -> Screening | None:
        """None if the copy shows no sign of a break."""
        screening = self._read_screening(read)
        sign = screen.find_sign(read.copy, screening, self.current.data)
        return screening if sign is not None or self._is_forgotten(screening) else None

    def _read_screening(self, read: ReadCopy) -> Screening:
        position, sampled = read.position, Sampled()
        with self.search.skipping(read.copy.name):
            sampled = self.current.look_up(read.sample)
        screening = Screening(position=position, sampled=sampled)
        if read.has_unread_log:
            return screening
        if screen.has_last_write(screening):
            return replace(screening, is_confirmed=True)
        # Only now is the current log worth its transfer.
        if not position.has_log or (log := self.current.log) is None or not log.has_log:
            return screening
        shares_log = not position.is_log_truncated and compare_logs(log, position) is Match.SAME
        if shares_log and read.copy.kind is CopyKind.MEMBER and sampled.match is Match.DIFFERENT:
            screening = replace(screening, sampled=Sampled(Match.SAME))  # corrupt, which the members' hashes show
        indexes = screen.unapplied_writes(position, [log, *(other.position for other in self.search.found)])
        if not sampled.has_last_write:
            indexes += screen.writes_after_fork(log, position)
        return replace(
            screening,
            has_other_entries=screen.lacks_entries(log, position, indexes),
            is_confirmed=(shares_log or sampled.has_last_write) and screen.has_entries(log, position, indexes),
        )

    def _is_forgotten(self, screening: Screening) -> bool:
        """Whether its member has served, and is listed as never started. The others have then started empty."""
        position = screening.position
        if position.db_revision <= 1 or screening.sampled.match is Match.SAME:
            return False
        unstarted = (member for member in self.search.facts.members if member.health is Health.UNSTARTED)
        return any(member.id == f"{position.member_id:x}" and member.host.has_served for member in unstarted)

    def _is_leftover(self, copy: DataCopy) -> bool:
        return is_leftover(copy, self.current.data.now)

    def _is_settled(self, copy: DataCopy) -> bool:
        """A new cluster should get an old copy that is ahead of what is left, so only a comparison settles that."""
        data = self.current.data
        is_other_history = copy.comparison is not None and copy.comparison.is_forked
        return is_declined(copy, data) or (is_outdated(copy, data) and (is_other_history or not data.needs_new_cluster))

    # ---- the comparison

    def relate_files(self, found: Sequence[ReadCopy]) -> list[DataCopy]:
        copies, suspects = [], {}
        for read in sorted(found, key=lambda read: read.copy.name):
            screening = self.screen(read)
            if screening is not None and read.has_unread_log and not self._is_settled(read.copy):
                read = self.search.with_log(read)
                screening = self.screen(read)
            measured, keys = _salvage_if_it_could_win(self.search, read, self.current.data.position)
            if keys is not None and (screening is not None or measured.revision > self.current.copy.revision):
                copies.append(self._related(measured, keys, screening or Screening(position=read.position)))
            elif screening is None or measured.is_unusable or not read.position.has_writes:
                copies.append(measured)
            else:
                suspects[read.copy.name] = (read, screening)
        for copy in ranked(read.copy for read, _ in suspects.values()):
            copies.append(self._relate_suspect(*suspects[copy.name]))
            if all(later.copy.name != copy.name for later in self._furthest):
                self._keys.pop(copy.name, None)
        return copies

    def _relate_suspect(self, read: ReadCopy, screening: Screening) -> DataCopy:
        if self._is_settled(read.copy):
            copy = replace(read.copy, relation=Relation.UNKNOWN, is_settled=True)
        elif (later := self._later_state(read)) is not None:
            copy = replace(read.copy, continued_by=later.name, comparison=later.comparison)
            return replace(copy, relation=later.relation, is_settled=later.is_settled, is_leftover=later.is_leftover)
        else:
            copy = self._related(read.copy, self._keys_of(read), screening)
        if _stands_for_its_history(copy):
            self._furthest.append(replace(read, copy=copy))
        return copy

    def _keys_of(self, read: ReadCopy) -> KeySet | Unknown:
        name = read.copy.name
        if name not in self._keys:
            self.search.sources.output.status("copy.compares", name=name)
            self._keys[name] = self.search.or_unknown(lambda: reading.read_keys(read))
        return self._keys[name]

    def _later_state(self, read: ReadCopy) -> DataCopy | None:
        """A compared copy that has continued this one. No file stands for a server, which needs a repair of its own."""
        for later in self._furthest:
            if read.copy.is_server and not later.copy.is_server:
                continue
            if self._is_leftover(later.copy) and not self._is_leftover(read.copy):
                continue  # after a compaction, no sample may show that it is of an earlier installation
            with self.search.skipping(later.copy.name):
                if self._has_continued(later, read):
                    return later.copy
        return None

    def _has_continued(self, later: ReadCopy, read: ReadCopy) -> bool:
        """Decide by the earlier copy's last write or, if that was compacted, by all keys. Raises Problem."""
        screening = Screening(position=read.position, sampled=look_up_on_host(read.sample, later.host, later.db_path))
        if not screen.may_be_earlier_state(screening, later.position):
            return False
        if screen.has_last_write(screening) or screen.is_log_continued(read.position, later.position):
            return True
        later_keys, keys = self._keys_of(later), self._keys_of(read)
        if isinstance(later_keys, Unknown) or isinstance(keys, Unknown):
            return False
        side = compare(later_keys, keys).theirs
        # A history goes on after a snapshot, and deletes some of its keys. A directory may be the end of one.
        return side.is_continued if read.copy.kind is CopyKind.SNAPSHOT else is_covered(side)

    def compare_rival(self, rival: Rival) -> DataCopy:
        search = self.search
        kind = CopyKind.MEMBER if rival.name in names_of(search.facts.members) else CopyKind.UNLISTED
        copy, position = DataCopy(kind=kind, name=rival.name), DataPosition(name=rival.name)
        host = search.hosts.get(rival.name)
        for read in search.found:
            if read.copy.name == rival.name:
                copy, position, host = read.copy, read.position, read.host
        search.sources.output.status("copy.compares", name=rival.name)
        keys = search.or_unknown(lambda: read_server_keys(search, rival.endpoint, None, has_quorum=False))
        if isinstance(keys, Unknown) and host is not None:  # another cluster may have other users
            keys = search.or_unknown(lambda: reading.read_keys(ReadCopy(copy, host, position)))
        copy = replace(copy, revision=rival.revision, is_running=True)
        return self._related(copy, keys, Screening(position=position))

    def relate_backup(self, backup: BackupCopy) -> DataCopy:
        search, copy, data = self.search, backup.copy, self.current.data
        client = search.session.client if search.facts.has_quorum else None
        screening = search.session.call(screen_timeline(client, backup, data.position))
        if copy.revision <= 1 or screen.find_sign(copy, screening, data) is None:
            return replace(copy, relation=Relation.CONTAINED)
        if self._is_settled(copy):
            return replace(copy, relation=Relation.UNKNOWN, is_settled=True)
        search.sources.output.status("copy.compares", name=copy.name)
        keys = search.or_unknown(lambda: read_backup_keys(search.sources.backups, backup))
        return self._related(copy, keys, screening)

    def _uncompared(self, copy: DataCopy, unknown: Unknown, screening: Screening) -> DataCopy:
        """A directory that nothing else makes suspect is only named, like a file that cannot be screened."""
        if screen.find_sign(copy, screening, self.current.data) is Sign.SET_ASIDE:
            self.search.skip(copy.name, unknown.reason)
            return copy
        return replace(copy, unknown=unknown, relation=Relation.UNKNOWN)

    def _related(self, copy: DataCopy, keys: KeySet | Unknown, screening: Screening) -> DataCopy:
        if isinstance(keys, Unknown):
            return self._uncompared(copy, keys, screening)
        if isinstance(self.current.keys, Unknown):
            return self._uncompared(copy, self.current.keys, screening)
        comparison = compare(self.current.keys, keys)
        copy = replace(copy, comparison=comparison, is_leftover=self._is_leftover(copy))
        hosts = [read.host for read in self.search.found if read.copy.name == copy.name and copy.is_server]
        relation = relate(copy, screening, self.current.data, self.search.origin_of(hosts[0]) if hosts else None)
        if comparison.common is None and self._is_forgotten(screening):
            relation = Relation.PREDECESSOR
        return replace(copy, relation=relation, is_settled=self._is_settled(copy))


def _stands_for_its_history(copy: DataCopy) -> bool:
    """Whether the result for this copy also decides the earlier ones."""
    if copy.is_damaged or not copy.is_trusted:
        return False
    if copy.comparison is None:
        return copy.is_settled
    # A copy may have nothing of its own because it has deleted the keys that an earlier one still has.
    return copy.relation is not Relation.CONTAINED or copy.comparison.theirs.is_continued
