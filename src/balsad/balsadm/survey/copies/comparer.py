"""`Comparer`: determines whether a copy, such as a snapshot, has writes that the cluster's current data lacks.

comparison.py calls it once the search has found all copies. Each is returned with its `relation`, after these stages:

1. screen     Does a cheap reading suggest that the current data lacks one of its writes? (screener.py)
              If not, the copy stays UNSUSPECTED. Otherwise, it is a *suspect*.
2. shortcuts  A suspect is not read further if it is *settled*: declined by the operator, or too old to matter.
              Nor is it if a later state of it has been compared.
3. compare    All keys of both sides are read, and relations.py decides what the differences mean.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.history.comparison import Comparison, KeySet, compare, with_v2
from balsad.balsadm.survey.copies import reading, screen
from balsad.balsadm.survey.copies.backups import BackupCopy, read_backup_keys, screen_timeline
from balsad.balsadm.survey.copies.current import Current
from balsad.balsadm.survey.copies.given_up import was_stated_by_rebuild
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.relations import is_settled, relate
from balsad.balsadm.survey.copies.running_servers import read_server_keys
from balsad.balsadm.survey.copies.screen import Screening
from balsad.balsadm.survey.copies.screener import Screener
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.judgement import is_earlier_state, judge
from balsad.balsadm.survey.member_files.histories import may_share_history
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.member_files.sampled_writes import look_up_on_host
from balsad.balsadm.survey.readings.host import Rival
from balsad.balsadm.survey.table.case import names_of
from balsad.balsadm.survey.table.copy_order import is_leftover, ranked
from balsad.balsadm.survey.table.sources import needs_new_cluster


class Comparer:
    """Relates copies to the current data. Files, running servers and backups each have their method."""

    def __init__(self, search: CopySearch, current: Current) -> None:
        self.search, self.current = search, current
        self._screener = Screener(search, current)

    def relate_files(self, found: Sequence[ReadCopy]) -> list[DataCopy]:
        """Relate the stopped servers, old directories and snapshots."""
        copies = []
        suspects: dict[str, tuple[ReadCopy, Screening]] = {}
        for read in sorted(found, key=lambda read: read.copy.name):
            read, suspicion = self._screen_with_log(read)  # None: it is no suspect
            # Only a damaged member from which the cluster may be rebuilt is salvaged. Other copies get no keys here.
            copy, salvaged_keys = salvage_if_it_could_win(self.search, read, self.current.data.position)
            has_keys = read.has_writes and not copy.is_unusable
            if salvaged_keys is not None:
                copies.append(self._relate_salvaged(copy, salvaged_keys, read.position, suspicion))
            elif suspicion is not None and has_keys:
                suspects[copy.name] = (read, suspicion)
            else:
                copies.append(copy)

        return copies + self._relate_suspects(suspects)

    def _relate_suspects(self, suspects: dict[str, tuple[ReadCopy, Screening]]) -> list[DataCopy]:
        """Compare the suspects. The newest copy of a history comes first, so that earlier ones can take its result."""
        copies = []
        later_states = LaterStates(self.search, self.current.data.now)
        for copy in ranked(read.copy for read, _ in suspects.values()):
            read, screening = suspects[copy.name]
            related = self._relate_suspect(read, screening, later_states)
            later_states.record(replace(read, copy=related))
            copies.append(related)
        return copies

    def _screen_with_log(self, read: ReadCopy) -> tuple[ReadCopy, Screening | None]:
        """Screen a copy. Returns it, and the evidence if it is a suspect.

        Of an old directory, only the db file was read so far. If that makes it a suspect, its log is transferred
        and stored in the search, and it is screened again.
        """
        suspicion = self._screener.find_suspicion(read)
        if suspicion is None:
            return read, None
        is_log_worth_reading = read.has_unread_log and not is_settled(read.copy, self.current.data)
        if not is_log_worth_reading:
            return read, suspicion
        whole = self.search.with_log(read)
        self.search.update(read, whole)  # its log is also evidence about the other copies
        return whole, self._screener.find_suspicion(whole)

    def _relate_salvaged(
        self, copy: DataCopy, keys: KeySet, position: DataPosition, suspicion: Screening | None
    ) -> DataCopy:
        """Compare a damaged member if it is a suspect, or if its salvage has reached a higher revision."""
        if suspicion is not None:
            return self._relate_by_keys(copy, keys, suspicion)
        if copy.revision > self.current.copy.revision:
            return self._relate_by_keys(copy, keys, Screening(position=position))
        return copy

    def _relate_suspect(self, read: ReadCopy, screening: Screening, later_states: LaterStates) -> DataCopy:
        """Compare a suspect, unless one of the shortcuts applies."""
        data = self.current.data
        if is_settled(read.copy, data) or was_stated_by_rebuild(self.search, read, screening, data.choices):
            return replace(read.copy, relation=Relation.UNKNOWN, is_settled=True)
        if (later := later_states.find(read)) is not None:
            return replace(
                read.copy,
                continued_by=later.name,
                comparison=later.comparison,
                judgement=later.judgement,
                relation=later.relation,
                is_settled=later.is_settled,
                is_leftover=later.is_leftover,
            )
        return self._relate_by_keys(read.copy, later_states.keys_of(read), screening)

    def compare_rival(self, rival: Rival) -> DataCopy:
        """Compare a running server that has another history or hash than the cluster, and so needs no screen."""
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
        return self._relate_by_keys(copy, keys, Screening(position=position, serves_apart=True))

    def relate_backup(self, backup: BackupCopy) -> DataCopy:
        """Screen a timeline of the backups, and download it if it is a suspect."""
        search, copy, data = self.search, backup.copy, self.current.data
        client = search.session.client if search.facts.has_quorum else None
        screening = search.session.call(screen_timeline(client, backup, data.position))
        is_empty = copy.revision <= 1
        if is_empty or not screen.has_sign_of_break(copy, screening, data):
            return copy
        if is_settled(copy, data):
            return replace(copy, relation=Relation.UNKNOWN, is_settled=True)
        search.sources.output.status("copy.compares", name=copy.name)
        keys = search.or_unknown(lambda: read_backup_keys(search.sources.backups, backup))
        return self._relate_by_keys(copy, keys, screening)

    # ---- the comparison of all keys

    def _relate_by_keys(self, copy: DataCopy, keys: KeySet | Unknown, screening: Screening) -> DataCopy:
        """Return the copy with its comparison, and with the relation that follows from it."""
        current_data, copy_files = self.current.data, self._files_of(copy)
        comparison = self._compare(keys, copy_files)
        if isinstance(comparison, Unknown):
            return self._uncompared(copy, comparison, screening)
        copy = replace(copy, is_leftover=is_leftover(copy, current_data.now))
        origin = self.search.origin_of(copy_files.host) if copy_files is not None and copy.is_server else None
        copy = relate(copy, comparison, screening, current_data, origin)
        if not comparison.is_related and screen.have_peers_started_empty(screening, self.search.facts.members):
            copy = replace(copy, relation=Relation.PREDECESSOR)  # `relate` can only infer that from file times
        return replace(copy, is_settled=is_settled(copy, current_data))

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

    def _uncompared(self, copy: DataCopy, unknown: Unknown, screening: Screening) -> DataCopy:
        """Mark a copy whose keys could not be compared. Without a sign of a break, the report only names it."""
        copy = replace(copy, judgement=judge(None))
        if copy.kind is CopyKind.MEMBER or screen.has_sign_of_break(copy, screening, self.current.data):
            return replace(copy, unknown=unknown, relation=Relation.UNKNOWN)
        self.search.report_omission(copy.name, unknown.reason)
        return copy

    def _files_of(self, copy: DataCopy) -> ReadCopy | None:
        """Return what was read of a copy's files. None for a backup, or a server that was only asked."""
        return next((read for read in self.search.found if read.copy.name == copy.name), None)


# ---- earlier copies of a history take the result of its newest one
#
# Ten daily snapshots from before a restore all differ from the cluster in the same way. Comparing all keys costs a
# transfer, so only the newest is compared with the cluster. Another copy takes its result after three independent
# tests:
#
#   _has_reusable_result   the newest copy's result also holds for its earlier states
#   _may_stand_in_for      its kind and age allow it to represent the other copy
#   _is_later_state        their data shows one history; a few pages are usually enough
#
# If a test fails, the other copy is simply compared with the cluster itself.


class LaterStates:
    """`Comparer` calls, for each copy and the newest first:

    1. `find`. If that returns a copy, its result is reused.
    2. Otherwise `keys_of`, to compare the copy with the cluster.
    3. `record`, with the result in `read.copy`.
    """

    def __init__(self, search: CopySearch, now: float) -> None:
        self._search, self._now = search, now
        self._recorded: list[ReadCopy] = []
        self._keys: dict[str, KeySet | Unknown] = {}
        """The keys that were read of the recorded copies and of the one in progress, by name."""

    def find(self, read: ReadCopy) -> DataCopy | None:
        """Find a recorded copy that is a later state of this one."""
        if read.may_have_v2_keys:  # the sampled writes say nothing about them
            return None
        for later in self._recorded:
            if not _may_stand_in_for(later.copy, read.copy, self._now):
                continue
            with self._search.skipping(later.copy.name):  # a failed read is recorded, and the loop continues
                if self._is_later_state(later, read):
                    return later.copy
        return None

    def record(self, read: ReadCopy) -> None:
        """Keep a copy whose result also holds for its earlier states. Free the keys of any other."""
        if _has_reusable_result(read.copy):
            self._recorded.append(read)
        else:
            self._keys.pop(read.copy.name, None)

    def keys_of(self, read: ReadCopy) -> KeySet | Unknown:
        """Read all keys of a copy, at most once."""
        name = read.copy.name
        if name not in self._keys:
            self._search.sources.output.status("copy.compares", name=name)
            self._keys[name] = self._search.or_unknown(lambda: reading.read_keys(read))
        return self._keys[name]

    def _is_later_state(self, later: ReadCopy, read: ReadCopy) -> bool:
        """Whether `later` is a later state of `read`. Raises Problem."""
        screening = Screening(position=read.position, sampled=look_up_on_host(read.sample, later.host, later.db_path))
        if not screen.may_be_earlier_state(screening, later.position):
            return False
        return screen.has_last_write(screening) or self._is_later_state_by_keys(later, read)

    def _is_later_state_by_keys(self, later: ReadCopy, read: ReadCopy) -> bool:
        """Read all keys of both copies, and decide whether further writes can have turned `read` into `later`."""
        later_keys, keys = self.keys_of(later), self.keys_of(read)
        if isinstance(later_keys, Unknown) or isinstance(keys, Unknown):
            return False
        differences = compare(later_keys, keys).theirs
        if read.copy.kind is CopyKind.SNAPSHOT:  # a cluster keeps running after a snapshot, and may delete any key
            return differences.may_be_earlier_state
        # A history may have ended in this directory, so a key that only it has may be lost.
        return is_earlier_state(differences)


def _may_stand_in_for(later: DataCopy, earlier: DataCopy, now: float) -> bool:
    """Whether the kinds and ages of two copies allow one to represent the other."""
    if earlier.is_server and not later.is_server:
        return False  # a server needs a repair of its own
    if is_leftover(later, now):
        # A file that is over a week old may be of an earlier installation. It represents only other such files.
        return is_leftover(earlier, now)
    return True


def _has_reusable_result(copy: DataCopy) -> bool:
    """Whether the earlier states of this copy may take its result."""
    if copy.continued_by or copy.is_damaged or not copy.is_trusted:  # it must not hide a better copy
        return False
    if copy.comparison is None:
        return copy.is_settled  # it was declined or is too old to matter, and so are its earlier states
    # A copy of another history may just have deleted the lost keys, which an earlier one still has.
    return copy.relation is not Relation.CONTAINED or copy.comparison.theirs.may_be_earlier_state


# ---- damaged members, which are salvaged on trial to rank them among the sources of a new cluster


def salvage_if_it_could_win(
    search: CopySearch, read: ReadCopy, newest: DataPosition | None
) -> tuple[DataCopy, KeySet | None]:
    """Salvage a damaged member that may be the best source of a new cluster, and return it with its keys.

    Any other copy is returned as it is, without keys. `newest` is the best intact data, if there is any.
    """
    if _could_be_best_source(search, read, newest):
        search.sources.output.status("copy.salvages", name=read.copy.name)
        with search.skipping(read.copy.name):  # catches a failure, and records it for the report
            return reading.salvaged(read)
    return read.copy, None


def _could_be_best_source(search: CopySearch, read: ReadCopy, newest: DataPosition | None) -> bool:
    """Whether it is a damaged member that competes with other copies to become the source of a new cluster."""
    is_damaged_member = read.copy.kind is CopyKind.MEMBER and read.copy.is_damaged
    has_competitors = len(search.found) > 1 or search.has_backups
    if is_damaged_member and has_competitors and needs_new_cluster(search.case):
        return newest is None or not _is_behind(read.position, newest)
    return False


def _is_behind(position: DataPosition, newest: DataPosition) -> bool:
    """Whether two intact logs show that the newest has everything."""
    are_logs_usable = newest.has_log and position.has_log and not position.is_log_truncated
    return are_logs_usable and position.end <= newest.end and may_share_history(position, newest)
