"""`LaterStates`: lets the earlier copies of a history take the result of its newest one.

Ten daily snapshots from before a restore all differ from the cluster in the same way. The newest is compared with the
cluster and recorded here. For each of the others, a few pages usually show that the newest is a later state of it.
"""

from __future__ import annotations

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.history.comparison import KeySet, compare
from balsad.balsadm.survey.copies import reading, screen
from balsad.balsadm.survey.copies.containment import may_have_only_expired_keys
from balsad.balsadm.survey.copies.log_evidence import is_log_continued
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.screen import Screening
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.member_files.sampled_writes import look_up_on_host
from balsad.balsadm.survey.table.copy_order import is_leftover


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
            if read.copy.is_server and not later.copy.is_server:
                continue  # a server needs a repair of its own
            # A leftover is a file that was last written over a week ago.
            if is_leftover(later.copy, self._now) and not is_leftover(read.copy, self._now):
                continue  # the old file may be of an earlier installation, which a compaction can hide
            with self._search.skipping(later.copy.name):  # a failed read is recorded, and the loop continues
                if self._is_later_state(later, read):
                    return later.copy
        return None

    def record(self, read: ReadCopy) -> None:
        """Keep a copy whose result also holds for its earlier states. Free the keys of any other."""
        if _holds_for_earlier_states(read.copy):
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
        if screen.has_last_write(screening) or is_log_continued(read.position, later.position):
            return True

        # Its last write may have been compacted in `later`, so only all keys can decide.
        later_keys, keys = self.keys_of(later), self.keys_of(read)
        if isinstance(later_keys, Unknown) or isinstance(keys, Unknown):
            return False
        # The differences on the side of `read`. It `is_continued` if later writes can explain them all.
        side = compare(later_keys, keys).theirs
        if read.copy.kind is CopyKind.SNAPSHOT:
            return side.is_continued  # a cluster keeps running after a snapshot, and deletes some of its keys
        return may_have_only_expired_keys(side)  # a history may have ended in this directory, so its own keys count


def _holds_for_earlier_states(copy: DataCopy) -> bool:
    """Whether the earlier states of this copy may take its result."""
    if copy.continued_by:  # the copy from which it has its result is already recorded
        return False
    if copy.is_damaged or not copy.is_trusted:
        return False  # it must not hide an intact copy, or one that no other user could have written
    if copy.comparison is None:
        return copy.is_settled  # if it was declined or is too old to matter, so are its earlier states
    if copy.relation is Relation.CONTAINED:
        # A copy of another history may be contained because it has deleted keys that an earlier one still has.
        return copy.comparison.theirs.is_continued
    return True
