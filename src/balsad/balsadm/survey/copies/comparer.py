"""`Comparer`: reads the evidence on each copy, and passes it to the decisions of screen.py and relations.py.

Each stage costs more than the one before, so a copy leaves at the first one that clears it:

    a few pages of its db file -> its log and the current one -> all keys of both sides

The keys are not read if the copy is settled, or if a compared copy is a later state of it. If a new cluster is needed,
each damaged member that could be its best source is salvaged too.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.history.comparison import Comparison, KeySet, compare, with_v2
from balsad.balsadm.survey.copies import reading, screen
from balsad.balsadm.survey.copies.backups import BackupCopy, read_backup_keys, screen_timeline
from balsad.balsadm.survey.copies.current import Current, read_server_keys
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.relations import is_covered, relate
from balsad.balsadm.survey.copies.screen import Screening, Sign
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.member_files.histories import Match, Sampled, compare_logs, has_same_history
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.member_files.sampled_writes import is_seen_to_lack, look_up_on_host, read_tail
from balsad.balsadm.survey.readings.host import Rival
from balsad.balsadm.survey.table.case import names_of
from balsad.balsadm.survey.table.copy_order import is_declined, is_leftover, is_outdated, ranked
from balsad.balsadm.survey.table.sources import needs_new_cluster


def salvage_if_it_could_win(
    search: CopySearch, read: ReadCopy, newest: DataPosition | None
) -> tuple[DataCopy, KeySet | None]:
    """Salvage a damaged member that may be the best source of a new cluster, and return it with its keys.

    Any other copy is returned as it is, without keys.
    """
    copy = read.copy
    is_damaged_member = copy.kind is CopyKind.MEMBER and copy.is_damaged
    has_competitor = len(search.found) > 1 or search.has_backups
    if not (is_damaged_member and has_competitor and needs_new_cluster(search.case)):
        return copy, None
    if newest is not None and _is_behind(read.position, newest):
        return copy, None
    search.sources.output.status("copy.salvages", name=copy.name)
    with search.skipping(copy.name):
        return reading.salvaged(read)
    return copy, None


def _is_behind(position: DataPosition, newest: DataPosition) -> bool:
    """Whether two intact logs show that the newest has everything."""
    if not (newest.has_log and position.has_log) or position.is_log_truncated:
        return False
    return position.end <= newest.end and has_same_history(position, newest)


class Comparer:
    """Relates copies to the current data."""

    def __init__(self, search: CopySearch, current: Current) -> None:
        self.search, self.current = search, current
        self._furthest: list[ReadCopy] = []
        """The compared copies that stand for the earlier ones of their histories."""
        self._keys: dict[str, KeySet | Unknown] = {}
        """The keys of those copies and of the one that is being compared, by name."""

    # ---- the screen

    def screen(self, read: ReadCopy) -> Screening | None:
        """Return the evidence on a copy that shows a sign of a break; None for any other copy."""
        screening = self._read_screening(read)
        sign = screen.find_sign(read.copy, screening, self.current.data)
        if sign is Sign.SET_ASIDE and read.has_unread_log and self._has_no_own_key(read):
            sign = None
        return screening if sign is not None or self._is_forgotten(screening) else None

    def _has_no_own_key(self, read: ReadCopy) -> bool:
        """Whether a few pages prove that the cluster has each key that a db file wrote after their last shared put."""
        with self.search.skipping(read.copy.name):
            shared = self.current.surviving_puts(read.position.db_revision)
            if (tail := read_tail(shared, read.host, read.db_path)) is not None:
                sampled = self.current.look_up(tail)
                return not tail.writes or (sampled.has_every_key and sampled.match is not Match.DIFFERENT)
        return False

    def _read_screening(self, read: ReadCopy) -> Screening:
        """Look up the copy's sampled writes. Compare the logs too, unless the samples have cleared it."""
        screening = Screening(position=read.position, has_unconfirmed_v2=read.may_have_v2_keys)
        with self.search.skipping(read.copy.name):
            screening = replace(screening, sampled=self.current.look_up(read.sample))
            if self._lacks_surviving_put(read, screening.sampled):
                screening = replace(screening, sampled=Sampled(Match.DIFFERENT))
        if read.has_unread_log:
            return screening
        if screen.has_last_write(screening):
            screening = replace(screening, is_confirmed=True)
            if not screening.has_unconfirmed_v2:
                return screening

        log = self.current.log if read.position.has_log else None
        if log is None or not log.has_log:
            return screening
        if screen.has_last_request(log, read.position):
            screening = replace(screening, has_unconfirmed_v2=False)
        return screening if screening.is_confirmed else self._with_log_evidence(read, screening, log)

    def _lacks_surviving_put(self, read: ReadCopy, sampled: Sampled) -> bool:
        """Whether a recent snapshot lacks a put that the current data had at its revision. Raises Problem.

        After a rollback of all disks and a compaction, this can be the only sign.
        """
        is_undecided = sampled.match is not Match.DIFFERENT and not sampled.has_last_write
        if not is_undecided or read.copy.kind is not CopyKind.SNAPSHOT or self._is_leftover(read.copy):
            return False
        return is_seen_to_lack(self.current.surviving_puts(read.position.db_revision), read.host, read.db_path)

    def _with_log_evidence(self, read: ReadCopy, screening: Screening, log: DataPosition) -> Screening:
        """Look up in the current log those writes of the copy that no sample has confirmed."""
        position, sampled = read.position, screening.sampled
        shares_log = not position.is_log_truncated and compare_logs(log, position) is Match.SAME
        if shares_log and read.copy.kind is CopyKind.MEMBER and sampled.match is Match.DIFFERENT:
            # The same requests with another result are corruption, which the members' hashes show.
            screening = replace(screening, sampled=Sampled(Match.SAME))
        all_logs = [log, *(other.position for other in self.search.found)]
        indexes = screen.unapplied_writes(position, all_logs)
        if not sampled.has_last_write:
            indexes += screen.writes_after_fork(log, position)
        has_same_beginning = shares_log or sampled.has_last_write
        return replace(
            screening,
            has_other_entries=screen.lacks_entries(log, position, indexes),
            is_confirmed=has_same_beginning and screen.has_entries(log, position, indexes),
        )

    def _is_forgotten(self, screening: Screening) -> bool:
        """Whether its member has served, and is listed as never started. The others have then started empty."""
        position = screening.position
        if not position.has_applied_writes or screening.sampled.match is Match.SAME:
            return False
        unstarted = (member for member in self.search.facts.members if member.health is Health.UNSTARTED)
        return any(member.id == f"{position.member_id:x}" and member.host.has_served for member in unstarted)

    def _is_leftover(self, copy: DataCopy) -> bool:
        return is_leftover(copy, self.current.data.now)

    def _is_settled(self, copy: DataCopy) -> bool:
        """Whether the copy was declined, or is too old to matter."""
        data = self.current.data
        if is_declined(copy, data):
            return True
        if not is_outdated(copy, data):
            return False
        # A new cluster should get even an old copy that is ahead of what is left. Only a comparison rules that out.
        is_other_history = copy.comparison is not None and copy.comparison.is_forked
        return is_other_history or not data.needs_new_cluster

    # ---- the comparison

    def relate_files(self, found: Sequence[ReadCopy]) -> list[DataCopy]:
        """Screen the stopped servers, directories and snapshots, and compare those with a sign of a break."""
        copies = []
        suspects: dict[str, tuple[ReadCopy, Screening]] = {}
        for read in sorted(found, key=lambda read: read.copy.name):
            suspicion = self.screen(read)
            if suspicion is not None and read.has_unread_log and not self._is_settled(read.copy):
                read = self.search.with_log(read)  # its log may clear it
                suspicion = self.screen(read)

            copy, salvaged_keys = salvage_if_it_could_win(self.search, read, self.current.data.position)
            may_have_more = suspicion is not None or copy.revision > self.current.copy.revision
            if salvaged_keys is not None and may_have_more:
                copies.append(self._related(copy, salvaged_keys, suspicion or Screening(position=read.position)))
            elif suspicion is not None and read.has_writes and not copy.is_unusable:
                suspects[copy.name] = (read, suspicion)
            else:
                copies.append(copy)

        # The furthest comes first, because its result also decides the earlier copies of its history.
        for copy in ranked(read.copy for read, _ in suspects.values()):
            copies.append(self._relate_suspect(*suspects[copy.name]))
            if all(later.copy.name != copy.name for later in self._furthest):
                self._keys.pop(copy.name, None)  # frees the memory
        return copies

    def _relate_suspect(self, read: ReadCopy, screening: Screening) -> DataCopy:
        """Compare a copy, unless it is settled or can take the result of a later one."""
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
        """Find a compared copy that has continued this one."""
        if read.may_have_v2_keys:  # the samples say nothing about them
            return None
        for later in self._furthest:
            if read.copy.is_server and not later.copy.is_server:
                continue  # a server needs a repair of its own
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
        """Compare a running server that has another history or hash than the cluster."""
        search = self.search
        kind = CopyKind.MEMBER if rival.name in names_of(search.facts.members) else CopyKind.UNLISTED
        copy, position = DataCopy(kind=kind, name=rival.name), DataPosition(name=rival.name)
        host = search.hosts.get(rival.name)
        if (read := self._files_of(copy)) is not None:
            copy, position, host = read.copy, read.position, read.host
        search.sources.output.status("copy.compares", name=rival.name)
        keys = search.or_unknown(lambda: read_server_keys(search, rival.endpoint, None, has_quorum=False))
        if isinstance(keys, Unknown) and host is not None:  # another cluster may have other users
            keys = search.or_unknown(lambda: reading.read_keys(ReadCopy(copy, host, position)))
        copy = replace(copy, revision=rival.revision, is_running=True)
        return self._related(copy, keys, Screening(position=position, has_unconfirmed_v2=True))

    def relate_backup(self, backup: BackupCopy) -> DataCopy:
        """Screen a timeline of the backups, and download it after a sign of a break."""
        search, copy, data = self.search, backup.copy, self.current.data
        client = search.session.client if search.facts.has_quorum else None
        screening = search.session.call(screen_timeline(client, backup, data.position))
        is_empty = copy.revision <= 1
        if is_empty or screen.find_sign(copy, screening, data) is None:
            return replace(copy, relation=Relation.CONTAINED)
        if self._is_settled(copy):
            return replace(copy, relation=Relation.UNKNOWN, is_settled=True)
        search.sources.output.status("copy.compares", name=copy.name)
        keys = search.or_unknown(lambda: read_backup_keys(search.sources.backups, backup))
        return self._related(copy, keys, screening)

    def _uncompared(self, copy: DataCopy, unknown: Unknown, screening: Screening) -> DataCopy:
        """Mark a copy whose keys could not be compared.

        A directory that is suspect only because it is recent raises no alarm. It is named as skipped.
        """
        if screen.find_sign(copy, screening, self.current.data) is Sign.SET_ASIDE:
            self.search.skip(copy.name, unknown.reason)
            return copy
        return replace(copy, unknown=unknown, relation=Relation.UNKNOWN)

    def _files_of(self, copy: DataCopy) -> ReadCopy | None:
        """Return what was read of a copy's files. None for a backup, or a server that was only asked."""
        return next((read for read in self.search.found if read.copy.name == copy.name), None)

    def _related(self, copy: DataCopy, keys: KeySet | Unknown, screening: Screening) -> DataCopy:
        """Return the copy with its comparison, and with the relation that follows from it."""
        read = self._files_of(copy)
        comparison = self._compare(keys, read)
        if isinstance(comparison, Unknown):
            return self._uncompared(copy, comparison, screening)
        copy = replace(copy, comparison=comparison, is_leftover=self._is_leftover(copy))
        origin = self.search.origin_of(read.host) if read is not None and copy.is_server else None
        relation = relate(copy, screening, self.current.data, origin)
        if not comparison.is_related and self._is_forgotten(screening):
            relation = Relation.PREDECESSOR
        return replace(copy, relation=relation, is_settled=self._is_settled(copy))

    def _compare(self, keys: KeySet | Unknown, read: ReadCopy | None) -> Comparison | Unknown:
        """Compare a copy's keys with the current ones, and also its v2 keys if its files have any."""
        if isinstance(keys, Unknown):
            return keys
        if isinstance(self.current.keys, Unknown):
            return self.current.keys
        comparison = compare(self.current.keys, keys)
        if read is None or not read.may_have_v2_keys:
            return comparison

        v2_keys = self.search.v2_or_unknown(read.copy.name, lambda: reading.read_v2_keys(read))
        if isinstance(v2_keys, Unknown):
            return v2_keys
        if isinstance(self.current.v2_keys, Unknown):
            return self.current.v2_keys
        return with_v2(comparison, self.current.v2_keys, v2_keys)


def _stands_for_its_history(copy: DataCopy) -> bool:
    """Whether the result for this copy also decides the earlier ones."""
    if copy.is_damaged or not copy.is_trusted:
        return False
    if copy.comparison is None:
        return copy.is_settled
    # A copy may have nothing of its own because it has deleted the keys that an earlier one still has.
    return copy.relation is not Relation.CONTAINED or copy.comparison.theirs.is_continued
