"""`Screener`: tests cheaply whether a copy, such as an old data directory, may have writes that the cluster lacks.

The survey asks this for each copy, because comparing all keys costs a transfer. *Current* is the cluster's data.

    1. The *sample*, the first and last few writes of the copy's db file, is looked up in the current data.
    2. Unless that shows that the current data has the copy's last write, the two Raft logs are compared.
    3. screen.py searches this evidence, a `Screening`, for a reason to compare all keys.

For example, the cluster has the last write of last night's snapshot, so that needs no comparison. After the restore of
an older snapshot, the cluster lacks this write, and all keys are compared.

`with skipping(...)` acts like try/except: a failed read is recorded for the report, and the code after the block runs.
"""

from __future__ import annotations

from dataclasses import replace

from balsad.balsadm.survey.copies import screen
from balsad.balsadm.survey.copies.current import Current
from balsad.balsadm.survey.copies.log_evidence import with_log_evidence
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.screen import Screening
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.member_files.histories import Match, Sampled
from balsad.balsadm.survey.member_files.sampled_writes import is_seen_to_lack
from balsad.balsadm.survey.table.copy_order import is_leftover


class Screener:
    def __init__(self, search: CopySearch, current: Current) -> None:
        self._search, self._current = search, current

    def is_suspect(self, read: ReadCopy, screening: Screening) -> bool:
        """Whether all keys of a copy with this evidence must be compared."""
        data = self._current.data
        if screen.have_peers_started_empty(screening, self._search.facts.members):
            return True
        return screen.has_sign_of_break(read.copy, screening, data) or screen.may_hide_break(read.copy, screening, data)

    def read_evidence(self, read: ReadCopy) -> Screening:
        """Look up the sample, and compare the logs if that leaves a doubt."""
        screening = self._look_up_sample(read)
        if read.has_unread_log:  # it may have later writes, so the sample confirms nothing
            return screening
        screening = replace(screening, is_last_write_kept=screen.has_last_write(screening))
        if screening.is_cleared or not read.position.has_log:
            return screening

        current_log = self._current.log  # the first use transfers it
        if current_log is None or not current_log.has_log:
            return screening
        found_logs = [other.position for other in self._search.found]
        return with_log_evidence(screening, read.copy.kind, current_log, found_logs)

    def _look_up_sample(self, read: ReadCopy) -> Screening:
        """Look up the sample in the current data. If a reading fails, the result keeps what was found until then."""
        sampled, is_complete = Sampled(), False
        with self._search.skipping(read.copy.name):
            sampled = self._current.look_up(read.sample)
            if not sampled.has_last_write and self._lacks_surviving_put(read):
                sampled = Sampled(Match.DIFFERENT)
            is_complete = read.sample.revision is not None  # None: the copy's db file was unreadable
        return Screening(
            position=read.position,
            sampled=sampled,
            has_failed_lookup=not is_complete,
            has_unconfirmed_v2=read.may_have_v2_keys,
        )

    def _lacks_surviving_put(self, read: ReadCopy) -> bool:
        """Whether it is a recent copy that lacks a put which the current data had at its revision. Raises Problem.

        After a rollback of disks and a compaction, this reverse lookup can be the only sign of two histories.

        For example, the cluster still has /a from revision 40. A snapshot of its history at revision 50 has it too.
        """
        if not read.sample.writes or is_leftover(read.copy, self._current.data.now):
            return False
        return is_seen_to_lack(self._current.surviving_puts(read.position.db_revision), read.host, read.db_path)
