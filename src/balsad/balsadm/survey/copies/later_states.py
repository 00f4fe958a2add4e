"""`LaterStates`: lets the earlier copies of a history take the result of its newest one.

Ten daily snapshots from before a restore all differ from the cluster in the same way. Comparing all keys costs a
transfer, so only the newest is compared with the cluster. Another copy takes its result after three independent tests:

    _has_reusable_result   the newest copy's result also holds for its earlier states
    _may_stand_in_for      its kind and age allow it to represent the other copy
    _is_later_state        their data shows one history; a few pages are usually enough

If a test fails, the other copy is simply compared with the cluster itself.
"""

from __future__ import annotations

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.history.comparison import KeySet, compare
from balsad.balsadm.survey.copies import reading, screen
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.screen import Screening
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.judgement import is_earlier_state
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
