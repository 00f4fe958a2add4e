"""The writes that the cluster has acknowledged, and what balsadm has said about losing them.

A write may be missing only if both hold:
    it is dispensable   the user asked for an older state, or no disk that can be reached has it
    it was announced    a command that changed the cluster printed a statement that covers it
"""

import math
from base64 import b64decode
from itertools import pairwise
from typing import NamedTuple


class Write(NamedTuple):
    key: str
    value: str | None = None
    """None if only the key is compared."""
    lease: int = 0
    revision: int = 0

    def __repr__(self):
        return f"{b64decode(self.key).decode()}@{self.revision}"


class ObjectChange(NamedTuple):
    """A user, a role, a grant or a lease was created or deleted. That has no revision."""

    name: str
    exists: bool


class Claim(NamedTuple):
    """A statement that the writes of these revisions are lost. An empty range says that none is."""

    first: int = 1
    last: float = math.inf
    count_max: float = math.inf
    is_certain: bool = False
    """Otherwise, they only may be lost."""

    def covers(self, write):
        return self.first <= write.revision <= self.last


NO_LOSS = Claim(1, 0)
BUMP_MIN = 1_000_000
DELETED = ("", 0)
"""The value and the lease of a `Write` that deletes its key."""


def undecidable_keys(writes):
    """The keys whose last write before a rebuild cannot be told from a write of the abandoned side.

    After a compaction, only a write that both sides still have shows how far their common history reaches.
    """
    current = {write.key: write for write in writes}
    keys, overwritten = set(), set()
    for write, following in pairwise(writes):
        if current[write.key] == write and (write.value, write.lease) != DELETED:
            overwritten.clear()
        else:
            overwritten.add(write.key)
        if following.revision - write.revision >= BUMP_MIN:
            keys |= overwritten
    return keys


class Ledger:
    def __init__(self):
        self.writes = []
        """In the order of their acknowledgement, without those that were lost legitimately."""
        self.unacknowledged = set()
        """Writes that have failed, and may have been applied all the same. Their revision is 0."""
        self.object_changes = []
        """Like `writes`."""
        self.is_dispensable = lambda write: False
        self._announced = set()
        self._lost = set()
        """During this task."""
        self._lost_in_previous_task = set()

    def history(self):
        return {*self.writes, *self.object_changes}

    @property
    def revision(self):
        return max((write.revision for write in self.writes), default=0)

    def announce(self, claims):
        """A statement covers the writes until the end of its command. A resumed operation must repeat it."""
        self._announced |= {write for write in self.writes if any(claim.covers(write) for claim in claims)}

    def announce_objects(self):
        """A plan has said that users, roles and leases may be lost, or that its statements do not cover them."""
        self._announced.update(self.object_changes)

    def end_task(self):
        self.is_dispensable = lambda write: False
        self._announced.clear()
        self._lost_in_previous_task, self._lost = self._lost, set()

    def recall_lost_writes(self):
        """Hosts return with the writes that the previous task has lost, so a plan rightly names those again."""
        self._lost |= self._lost_in_previous_task

    def dispense_with_later_writes(self):
        kept = self.history()
        self.is_dispensable = lambda write: write not in kept

    def compare(self, name, rows, leases):
        """`rows` has the value and the lease of each key of one member."""
        lost, histories = [], {}
        for write in self.writes:
            histories.setdefault(write.key, []).append(write)
        for key, history in histories.items():
            row = rows.get(key, DELETED)
            if Write(key, *row) in self.unacknowledged:
                continue
            while history and (history[-1].value, history[-1].lease) != row:
                lost.append(history.pop())
            assert history or row == DELETED, f"{name} has a value or lease that was not written: {lost[-1]}, {row}"
            assert not row[1] or row[1] in leases, f"{name} has lost the lease of {history[-1]}"
        self._require_legitimate(name, lost)
        self._lost.update(lost)
        self.writes = [write for write in self.writes if write not in lost]

    def compare_objects(self, name, found):
        """`found` has the names of one member's users, roles, grants and leases."""
        lost = []
        for subject in dict.fromkeys(change.name for change in self.object_changes):
            history = [change for change in self.object_changes if change.name == subject]
            while history and history[-1].exists != (subject in found):
                lost.append(history.pop())
        self._require_legitimate(name, lost)
        self.object_changes = [change for change in self.object_changes if change not in lost]

    def _require_legitimate(self, name, lost):
        needed = [write for write in lost if not self.is_dispensable(write)]
        assert not needed, f"{name} has lost acknowledged writes: {needed}"
        unannounced = [write for write in lost if write not in self._announced]
        assert not unannounced, f"{name} has lost writes that no statement announced: {unannounced}"

    def check_keys(self, stated, earlier_writes, revision, own=frozenset()):
        """A plan must name exactly the keys that lose a write. It was made at `revision` or later.

        `own` are the stated keys that it calls lost. Of the others, it says that both sides may have changed them.
        """
        lost = set(earlier_writes) - set(self.writes)
        omitted = [write for write in lost if write.revision <= revision and write.key not in stated]
        assert not omitted, f"the plan does not name the keys of these lost writes: {omitted}"
        changed = {write.key for write in lost | self._lost | self.unacknowledged}
        changed |= undecidable_keys(earlier_writes) - own
        intact = [write for write in earlier_writes if write.key in stated - changed]
        assert not intact, f"the plan names keys that have lost nothing: {intact}"

    def check_claims(self, claims, earlier_writes):
        """After a command that has succeeded, and a comparison. `earlier_writes` are those from before that."""
        lost = [write for write in earlier_writes if write not in self.writes]
        assert not (lost and NO_LOSS in claims), f"balsadm said that no write is lost, but these are: {lost}"
        uncovered = [write for write in lost if not any(claim.covers(write) for claim in claims)]
        assert not uncovered, f"balsadm said {claims}, but these writes are lost too: {uncovered}"
        count = len({write.revision for write in lost})
        assert count <= max((claim.count_max for claim in claims), default=0), f"{lost} are more than {claims}"
        for claim in claims:
            kept = [write for write in earlier_writes if claim.covers(write) and write not in lost]
            assert not (kept and claim.is_certain), f"balsadm said {claim}, but these writes remain: {kept}"
