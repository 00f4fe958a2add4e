"""`Screener`: reads the cheap evidence on whether the current data has all writes of a copy. screen.py evaluates it.

    1. The *sample*, the first and last few writes of the copy's db file, is looked up in the current data.
    2. Unless that has found the copy's last write, the two logs are compared, if both can be read.

A reading that fails ends its `skipping` block, which records the reason for the report.
"""

from __future__ import annotations

from dataclasses import replace

from balsad.balsadm.survey.copies import screen
from balsad.balsadm.survey.copies.current import Current
from balsad.balsadm.survey.copies.log_evidence import with_log_evidence
from balsad.balsadm.survey.copies.model import CopyKind
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.screen import Screening, Sign
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.member_files.histories import Match, Sampled
from balsad.balsadm.survey.member_files.sampled_writes import is_seen_to_lack, read_tail
from balsad.balsadm.survey.table.copy_order import is_leftover


class Screener:
    def __init__(self, search: CopySearch, current: Current) -> None:
        self._search, self._current = search, current

    def find_suspicion(self, read: ReadCopy) -> Screening | None:
        """Return the evidence on a copy whose keys must all be compared; None if nothing calls for that."""
        screening = self._read_evidence(read)
        sign = screen.find_sign(read.copy, screening, self._current.data)
        if sign is Sign.SET_ASIDE and read.has_unread_log and self._has_no_own_key(read):
            sign = None  # a plain copy of the member's directory, which need not be transferred
        if sign is not None or screen.have_peers_started_empty(screening, self._search.facts.members):
            return screening
        return None

    def _read_evidence(self, read: ReadCopy) -> Screening:
        """Do both steps, and stop as soon as the logs can add nothing."""
        screening = self._look_up_sample(read)
        if read.has_unread_log:  # it may have later writes, so the sample confirms nothing
            return screening
        if screen.has_last_write(screening):
            screening = replace(screening, is_confirmed=True)
        if screening.is_cleared or not read.position.has_log:
            return screening

        current_log = self._current.log  # the first use transfers it
        if current_log is None or not current_log.has_log:
            return screening
        found_logs = [other.position for other in self._search.found]
        return with_log_evidence(screening, read.copy.kind, current_log, found_logs)

    def _look_up_sample(self, read: ReadCopy) -> Screening:
        """Do step 1. If a reading fails, the result keeps what was found until then."""
        screening = Screening(position=read.position, has_unconfirmed_v2=read.may_have_v2_keys)
        with self._search.skipping(read.copy.name):
            sampled = self._current.look_up(read.sample)
            screening = replace(screening, sampled=sampled)
            is_decided = sampled.match is Match.DIFFERENT or sampled.has_last_write
            if not is_decided and self._lacks_surviving_put(read):
                screening = replace(screening, sampled=Sampled(Match.DIFFERENT))
            is_sample_unreadable = read.sample.revision is None
            return replace(screening, has_failed_lookup=is_sample_unreadable)
        return replace(screening, has_failed_lookup=True)

    def _lacks_surviving_put(self, read: ReadCopy) -> bool:
        """Whether it is a recent snapshot that lacks a put which the current data had at its revision. Raises Problem.

        After a rollback of all disks and a compaction, this reverse lookup can be the only sign of two histories.

        For example, the cluster still has /a from revision 40. A snapshot of its history at revision 50 has it too.
        """
        if read.copy.kind is not CopyKind.SNAPSHOT or is_leftover(read.copy, self._current.data.now):
            return False
        return is_seen_to_lack(self._current.surviving_puts(read.position.db_revision), read.host, read.db_path)

    def _has_no_own_key(self, read: ReadCopy) -> bool:
        """Whether a few pages prove that the cluster has each key that a db file wrote after their last shared put."""
        with self._search.skipping(read.copy.name):
            shared = self._current.surviving_puts(read.position.db_revision)
            tail = read_tail(shared, read.host, read.db_path)
            if tail is None:  # it is unreadable, shares no put, or has too many later writes
                return False
            if not tail.writes:
                return True
            sampled = self._current.look_up(tail)
            return sampled.has_every_key and sampled.match is not Match.DIFFERENT
        return False
