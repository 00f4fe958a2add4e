"""The true content of each copy of the data, and the rules for the keys that are lost with one. Pure.

Each request of the clients has a number, which is higher than all earlier ones and is part of its values.
Unlike balsadm, the oracle so knows every change that a copy has ever had, also after a compaction.
"""

from typing import NamedTuple


class Value(NamedTuple):
    number: int
    lease: int = 0


class State(NamedTuple):
    rows: dict
    """A `Value` for each key."""
    past: frozenset
    """The key and the request's number of each put and deletion that has led here."""

    def after(self, number, changes):
        """In `changes`, a deleted key has the value None."""
        rows = {key: value for key, value in (self.rows | changes).items() if value is not None}
        return State(rows, self.past | {(key, number) for key in changes})

    def is_related(self, other):
        return not self.past.isdisjoint(other.past)

    def changed_keys(self, other):
        """The keys with a change that `other` has never had."""
        return {key for key, _ in self.past - other.past}

    def lost_keys(self, kept):
        """The keys with a value that `kept` has never had."""
        return {key for key, value in self.rows.items() if (key, value.number) not in kept.past}

    def own_keys(self, kept):
        """The lost keys that a merge can save: they have no lease, and `kept` has not changed them."""
        return {key for key in self.lost_keys(kept) - kept.changed_keys(self) if not self.rows[key].lease}

    def returning_keys(self, kept):
        """The keys that only this side has deleted, if an equal key shows that both sides once had them."""
        shared = max((value.number for key, value in self.rows.items() if kept.rows.get(key) == value), default=0)
        deleted = self.changed_keys(kept) - self.rows.keys()
        return {key for key in deleted & kept.rows.keys() if kept.rows[key].number <= shared}


EMPTY = State({}, frozenset())


def summarize(keys):
    return f"{len(keys)} keys, such as {sorted(keys)[:4]}"


def keys_prove_loss(copy, kept, revisions):
    """Whether the present keys rule out that `kept` is a later state of the copy. `revisions` are by request."""
    if not copy.is_related(kept):
        return True
    end = revisions[max(number for _, number in copy.past if number in revisions)]
    # A later state has exactly the copy's value of each key that was last written by then.
    return any(revisions.get(value.number, end + 1) <= end for _, value in kept.rows.items() - copy.rows.items())


def check_stated_keys(name, discarded, kept, stated):
    """Compare a plan's `StatedKeys` for a member with what was really lost with its data."""
    omitted = (discarded.lost_keys(kept) | discarded.returning_keys(kept)) - stated.all
    assert not omitted, f"the plan omits what is lost with {name}: {summarize(omitted)}"
    intact = {key for key in stated.all if discarded.rows.get(key) == kept.rows.get(key)}
    assert not intact, f"the plan says that {name} loses what is the same in the result: {summarize(intact)}"
    # A key that the kept data has deleted and compacted cannot be told from one that it has never had.
    outdated = (stated.own & kept.rows.keys()) - discarded.lost_keys(kept)
    assert not outdated, f"the plan calls outdated values of {name} its own: {summarize(outdated)}"


def check_merge(before, rows, stated):
    """`rows` are the cluster's after a merge, and `stated` are the keys that the merge said it would write."""
    deleted = before.rows.keys() - rows.keys()
    assert not deleted, f"the merge has deleted {summarize(deleted)}"
    written = {key for key, value in rows.items() if before.rows.get(key) != value}
    assert written == stated, f"the merge and its plan differ in {summarize(written ^ stated)}"


def check_overwrite(key, before, origin):
    """A merge has written the value that `key` has in the state `origin`. The cluster had the state `before`."""
    is_newer = key in before.rows and key in before.changed_keys(origin)
    assert not is_newer, f"the merge has overwritten the cluster's own value of {key}"
