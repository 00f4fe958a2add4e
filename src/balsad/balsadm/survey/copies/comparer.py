"""`Comparer`: determines whether a copy, such as a snapshot, has writes that the cluster's current data lacks.

comparison.py calls it once the search has found all copies. Each is returned with its `relation`, after these stages:

1. screen     Does a cheap reading suggest that the current data lacks one of its writes? (screener.py)
              If not, the copy stays UNSUSPECTED. Otherwise, it is a *suspect*.
2. shortcuts  A suspect is not read further if it is *settled*: declined by the operator, or too old to matter.
              Nor is it if a later state of it has been compared.
3. compare    All keys of both sides are read, and relations.py decides what the differences mean.

A `DataCopy` is the result that is reported. A `ReadCopy` pairs it with what was read of the copy's files, and a
`Screening` holds the evidence of stage 1. A *sign of a break* is any evidence that the current data is not a later
state of the copy. `search.or_unknown` returns an `Unknown`, with the reason, if a reading fails.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from balsad.balsadm.backup.members.continuity import lacks_v2_writes
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.history.comparing.comparison import Comparison, KeySet, compare, with_v2
from balsad.balsadm.survey.copies import reading, screen
from balsad.balsadm.survey.copies.backups import BackupCopy, read_backup_keys, read_backup_v2_keys, screen_timeline
from balsad.balsadm.survey.copies.current import Current
from balsad.balsadm.survey.copies.given_up import was_stated_by_rebuild
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.relations import is_settled, relate
from balsad.balsadm.survey.copies.running_servers import read_server_keys
from balsad.balsadm.survey.copies.screen import Screening
from balsad.balsadm.survey.copies.screener import Screener
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.judgement import is_earlier_state, judge
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import is_prefix
from balsad.balsadm.survey.member_files.sampled_writes import look_up_on_host
from balsad.balsadm.survey.member_files.stored_keys import remembering_keys
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.readings.host import SecondCluster
from balsad.balsadm.survey.table.case import names_of
from balsad.balsadm.survey.table.copy_order import is_leftover, ranked
from balsad.balsadm.survey.table.sources import needs_new_cluster


class Comparer:
    """Relates copies to the current data. Files, running servers and backups each have their method."""

    def __init__(self, search: CopySearch, current: Current) -> None:
        self.search, self.current = search, current
        self._screener = Screener(search, current)

    @remembering_keys()
    def relate_files(self, found: Sequence[ReadCopy]) -> list[DataCopy]:
        """Return the stopped servers, old directories and snapshots, each with its relation to the current data."""
        copies = []
        suspects: dict[str, tuple[ReadCopy, Screening]] = {}
        for read in sorted(found, key=lambda read: read.copy.name):
            read, screening = self._screen_with_log(read)
            copy, salvaged_keys = salvage_if_it_could_win(self.search, read, self.current.data.position)
            # The keys of a salvaged member are already read, so they are compared whatever the screen says.
            if salvaged_keys is not None:
                copies.append(self._relate_by_keys(copy, salvaged_keys, screening))
            elif read.has_writes and not copy.is_unusable and self._screener.is_suspect(read, screening):
                suspects[copy.name] = (read, screening)
            else:
                copies.append(copy)

        related: list[ReadCopy] = []
        for copy in ranked(read.copy for read, _ in suspects.values()):  # the newest copy of a history comes first
            read, screening = suspects[copy.name]
            related.append(replace(read, copy=self._relate_suspect(read, screening, related)))
        return copies + [read.copy for read in related]

    def _screen_with_log(self, read: ReadCopy) -> tuple[ReadCopy, Screening]:
        """Screen a copy. If the db file of an old directory makes it a suspect, add its log and screen it again."""
        screening = self._screener.read_evidence(read)
        may_need_log = read.has_unread_log and not is_settled(read.copy, self.current.data)
        if may_need_log and self._screener.is_suspect(read, screening):
            whole = self.search.with_log(read)
            self.search.update(read, whole)  # its log is also evidence about the other copies
            return whole, self._screener.read_evidence(whole)
        return read, screening

    def _relate_suspect(self, read: ReadCopy, screening: Screening, related: Sequence[ReadCopy]) -> DataCopy:
        """Compare a suspect, unless it is settled, or an earlier state of a copy that is already `related`.

        It also counts as settled if it is an earlier state of a rebuild's source, or of data that a plan has moved
        aside.
        """
        search, data = self.search, self.current.data
        if is_settled(read.copy, data) or was_stated_by_rebuild(search, read, screening, data.choices):
            source, copy = data.choices.source_revision, read.copy
            is_beyond = copy.kind is CopyKind.UNLISTED and source is not None and copy.revision > source
            is_beyond = is_beyond and copy.mark not in data.choices.marks
            return replace(copy, relation=Relation.UNKNOWN, is_settled=True, is_beyond_rebuild=is_beyond)
        search.sources.output.status("copy.compares", name=read.copy.name)
        for later in related:
            with suppress(Problem, OSError):  # it is then compared itself
                if _may_stand_in_for(later.copy, read.copy, data.now) and _is_later_state(later, read):
                    return _with_result_of(later.copy, read.copy)
        return self._relate_by_keys(read.copy, search.or_unknown(lambda: reading.read_keys(read)), screening)

    def compare_second_cluster(self, second_cluster: SecondCluster) -> DataCopy:
        """Compare a running server that has another history or hash than the cluster, and so needs no screen."""
        search = self.search
        kind = CopyKind.MEMBER if second_cluster.name in names_of(search.facts.members) else CopyKind.UNLISTED
        copy, position = DataCopy(kind=kind, name=second_cluster.name), DataPosition(name=second_cluster.name)
        host = search.hosts.get(second_cluster.name)
        # Prefer the description from its files, if the search has read them.
        if (read := self._files_of(copy)) is not None:
            copy, position, host = read.copy, read.position, read.host
        search.sources.output.status("copy.compares", name=second_cluster.name)
        keys = search.or_unknown(lambda: read_server_keys(search, second_cluster.endpoint, None, has_quorum=False))
        if isinstance(keys, Unknown) and host is not None:  # another cluster may have other users
            keys = search.or_unknown(lambda: reading.read_keys(ReadCopy(copy, host, position)))
        copy = replace(copy, revision=second_cluster.revision, is_running=True)
        return self._relate_by_keys(copy, keys, Screening(position=position, serves_apart=True))

    def relate_backup(self, backup: BackupCopy) -> DataCopy:
        """Screen a timeline of the backups, and download it if it is a suspect."""
        search, copy, data = self.search, backup.copy, self.current.data
        client = search.session.client if search.facts.has_quorum else None
        screening = search.session.call(screen_timeline(client, backup, data.position))
        stored = backup.point.stored
        if client is not None and lacks_v2_writes(search.session, stored):
            screening = replace(screening, has_lost_log_entry=True)
        # Revision 1 means that no v3 key was ever written.
        is_empty = copy.revision <= 1 and stored.last_v2 is None
        if is_empty or not screen.has_sign_of_break(copy, screening, data):
            return copy
        if is_settled(copy, data):
            return replace(copy, relation=Relation.UNKNOWN, is_settled=True)
        search.sources.output.status("copy.compares", name=copy.name)
        keys = search.or_unknown(lambda: read_backup_keys(search.sources.backups, backup))
        v2_keys = None
        # Without access to the hosts, the v3 keys alone still show a loss.
        if stored.last_v2 is not None and (copy.revision <= 1 or not isinstance(self.current.v2_keys, Unknown)):
            v2_keys = search.or_unknown(lambda: read_backup_v2_keys(search.sources.backups, backup))
        return self._relate_by_keys(copy, keys, screening, v2_keys)

    # ---- the comparison of all keys

    def _relate_by_keys(
        self, copy: DataCopy, keys: KeySet | Unknown, screening: Screening, v2_keys: KeySet | Unknown | None = None
    ) -> DataCopy:
        """Return the copy with its comparison, and with the relation that follows from it."""
        current_data, copy_files = self.current.data, self._files_of(copy)
        comparison = self._compare(keys, copy_files, v2_keys)
        if isinstance(comparison, Unknown):
            return self._uncompared(copy, comparison, screening)
        # A leftover is a file whose last write is over a week old.
        copy = replace(copy, is_leftover=is_leftover(copy, current_data.now))
        origin = self.search.origin_of(copy_files.host) if copy_files is not None else None
        copy = relate(copy, comparison, screening, current_data, origin)
        # The two share no history, and the other members have formed a new cluster with the same IDs after losing their
        # data. So the copy has the data from before that loss.
        if not comparison.is_related and screen.have_peers_started_empty(screening, self.search.facts.members):
            copy = replace(copy, relation=Relation.PREDECESSOR)  # `relate` can only infer that from file times
        return replace(copy, is_settled=is_settled(copy, current_data))

    def _compare(
        self, keys: KeySet | Unknown, read: ReadCopy | None, v2_keys: KeySet | Unknown | None
    ) -> Comparison | Unknown:
        """Compare a copy's keys with the current ones, and also its v2 keys if they are given or in its files."""
        if isinstance(keys, Unknown):
            return keys
        if isinstance(self.current.keys, Unknown):
            return self.current.keys
        comparison = compare(self.current.keys, keys)
        if read is not None and read.may_have_v2_keys:
            v2_keys = self.search.v2_or_unknown(read.copy.name, lambda: reading.read_v2_keys(read))
        if v2_keys is None:
            return comparison
        if isinstance(v2_keys, Unknown):
            return v2_keys
        if isinstance(self.current.v2_keys, Unknown):
            return self.current.v2_keys
        return with_v2(comparison, self.current.v2_keys, v2_keys)

    def _uncompared(self, copy: DataCopy, unknown: Unknown, screening: Screening) -> DataCopy:
        """Return a copy whose keys could not be compared.

        A member, or a copy with a sign of a break, gets the relation UNKNOWN: it may have lost writes. Any other copy
        keeps its relation, and the report only says that it was skipped.
        """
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
# Ten daily snapshots from before a restore are one finding, and a key that was deleted between them is not lost.


def _may_stand_in_for(later: DataCopy, earlier: DataCopy, now: float) -> bool:
    """Whether the result of one copy also holds for the other, if that is an earlier state of it."""
    # `later` must not hide a better copy. It could if its own result is taken from a still later copy (`continued_by`),
    # if it is damaged, or if another user could have written its file.
    if later.continued_by or later.is_damaged or not later.is_trusted:
        return False
    if earlier.is_server and not later.is_server:
        return False  # a server's data needs a repair of its own, which the result of a mere file would hide
    if is_leftover(later, now) and not is_leftover(earlier, now):
        return False  # only `later` is over a week old, so it may be of an earlier installation
    if later.comparison is None:
        return later.is_settled  # without a comparison, only the decision to ignore it can be passed on
    # CONTAINED means that `later` shows no lost write. That holds for `earlier` only if the current data can be a later
    # state of `later`. A copy of another history may just have deleted the lost keys, which an earlier one still has.
    return later.relation is not Relation.CONTAINED or later.comparison.theirs.may_be_earlier_state


def _is_later_state(later: ReadCopy, read: ReadCopy) -> bool:
    """Whether further writes can have turned `read` into `later`. Raises Problem, OSError."""
    # Try the cheap test first: look up a few of the writes of `read`, including its last, in the db file of `later`.
    screening = Screening(position=read.position, sampled=look_up_on_host(read.sample, later.host, later.db_path))
    if read.may_have_v2_keys or not screen.may_be_earlier_state(screening, later.position):
        return False
    if screen.has_last_write(screening):
        return True
    # That was inconclusive, so compare all keys. `differences` is what only `read` has.
    differences = compare(reading.read_keys(later), reading.read_keys(read)).theirs
    if read.copy.kind is CopyKind.SNAPSHOT:  # a cluster keeps running after a snapshot, and may delete any key
        return differences.may_be_earlier_state
    # A history may have ended in this directory, so `later` must also have all of its keys that have no lease.
    return is_earlier_state(differences)


def _with_result_of(later: DataCopy, earlier: DataCopy) -> DataCopy:
    """Return `earlier` with the result of `later`, whose name it records in `continued_by`."""
    return replace(
        earlier,
        continued_by=later.name,
        comparison=later.comparison,
        judgement=later.judgement,
        relation=later.relation,
        is_settled=later.is_settled,
        is_leftover=later.is_leftover,
    )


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
        # It cannot win if the best intact data has every entry of its log.
        return newest is None or not is_prefix(read.position, newest)
    return False
