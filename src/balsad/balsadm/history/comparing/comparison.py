"""The comparison of two copies of the data by all their keys. It is pure; key_sets.py reads its input.

A compaction keeps each key's `create_revision`, `mod_revision`, `version` and value, so those always suffice. The
versions that a file has not compacted (`Past`) are further evidence of what was shared, and of what was not.

Has one side continued the other? Let `a` be the revision of the earlier side. A key of the later side that breaks its
row is a *witness* of two histories:

    the later side's key                       the earlier side must have
    was last written at or before `a`          the identical entry
    was created by `a`, and written later      the same creation, and at most one version less for each revision since
    was created after `a`                      anything

What has each side done? `common` is the last revision that both are seen to share. A side has *written* a key whose
`mod_revision` is above it. A key with the same value on both sides is no difference.

    on one side                 on the other     so it is
    written                     not written      the first side's own key
    created after `common`      absent           the first side's own key
    written                     written          a conflict; heartbeats are usually here
    written, created earlier    absent           a conflict
    not written                 absent           deleted by the other side

The histories may have parted later than `common`. A key that was created in between, and that the other side has
deleted, then counts as an own key. So without a witness, the earlier side's own keys were lost or were deleted later.
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
from operator import add
from typing import Final, NamedTuple, TypeVar

from balsad.balsadm.history.comparing.merge_marker import marked_revision

T = TypeVar("T")
_ENTRY: Final = struct.Struct("<qqq?6s")
"""31 bytes, which fill the 64 that Python allocates for them."""
_pack_hash: Final = struct.Struct("<q").pack
_MOD_REVISION: Final = struct.Struct("<8xq").unpack_from
SYSTEM_NAMESPACE: Final = b"/namespaces/kube-system"


class Entry(NamedTuple):
    """The newest version of a key, without its value."""

    create_revision: int
    mod_revision: int
    version: int
    is_leased: bool
    value_digest: bytes


def pack_entry(create_revision: int, mod_revision: int, version: int, lease: int, value: bytes) -> bytes:
    """The form in which a `KeySet` holds an `Entry`. The tuple would take four times the memory.

    It is valid only in this process: `hash` is SipHash with a random key, and ten times as fast as SHA-256.
    """
    return pack_entries([create_revision], [mod_revision], [version], [lease], [value])[0]


def pack_entries(
    create_revisions: Iterable[int],
    mod_revisions: Iterable[int],
    versions: Iterable[int],
    leases: Iterable[int],
    values: Iterable[bytes],
) -> list[bytes]:
    """`pack_entry` for many keys, with one argument for each field. It loops in C."""
    digests = map(_pack_hash, map(hash, values))
    return list(map(_ENTRY.pack, create_revisions, mod_revisions, versions, leases, digests))


def _unpack(packed: bytes) -> Entry:
    return Entry._make(_ENTRY.unpack(packed))


def kubernetes_roots(keys: Iterable[bytes]) -> tuple[str, ...]:
    """The --etcd-prefix of each Kubernetes API server. Each creates the namespace kube-system below its own."""
    roots = (key.removesuffix(SYSTEM_NAMESPACE) for key in keys if key.endswith(SYSTEM_NAMESPACE))
    return tuple(sorted(root.decode(errors="replace") for root in roots))


class Past:
    """All writes that a db file has not compacted, in 16 bytes each. It is valid only within one process."""

    def __init__(self, compacted: int) -> None:
        self.compacted = compacted
        self._revisions = array("q")
        self._hashes = array("q")

    def add(self, revisions: Iterable[int], writes: Iterable[tuple[bytes, bytes | None]]) -> None:
        """Record writes. Each is a key with the result of `pack_entry`, or with None for a deletion."""
        self._revisions.extend(revisions)
        self._hashes.extend(map(hash, writes))

    def find(self, entries: Mapping[bytes, bytes]) -> set[bytes]:
        """The keys of those entries that the file has had."""
        keys = {hash(item): item[0] for item in entries.items()}
        return {keys[write_hash] for write_hash in self._hashes if write_hash in keys}

    def first_unshared(self, entries: Mapping[bytes, bytes]) -> int | None:
        """The first revision of these entries at which the file has written something else."""
        revisions = {_unpack(entries[key]).mod_revision for key in entries.keys() - self.find(entries)}
        # A revision without any row proves nothing: the file may be damaged.
        return min((at for at in revisions.intersection(self._revisions) if at > self.compacted), default=None)


class Changes(NamedTuple):
    """The entries `result` are `base` without the keys `absent`, and with the entries `differing`."""

    base: Mapping[bytes, bytes]
    result: Mapping[bytes, bytes]
    absent: Sequence[bytes]
    differing: Mapping[bytes, bytes]

    @classmethod
    def applied(cls, base: Mapping[bytes, bytes], absent: Sequence[bytes], differing: Mapping[bytes, bytes]) -> Changes:
        result = {**base, **differing}
        for key in absent:
            del result[key]
        return cls(base, result, absent, differing)


class Omitted(NamedTuple):
    """The entries that both sides of a comparison leave out, because they are proven to be identical.

    No key of theirs ends with SYSTEM_NAMESPACE.
    """

    key_count: int = 0
    mod_revisions: Sequence[int] = ()


@dataclass(frozen=True, slots=True)
class KeySet:
    """All keys of a cluster or a copy at one revision."""

    revision: int
    entries: Mapping[bytes, bytes] = field(repr=False)
    """By key, from `pack_entry`."""
    users: frozenset[str] | None = None
    """None if they could not be read, as for `roles` and `leases`."""
    roles: frozenset[str] | None = None
    leases: frozenset[int] | None = None
    past: Past | None = field(default=None, compare=False, repr=False)
    """The earlier writes that its file still has; None if they are not known."""
    changes: Changes | None = field(default=None, compare=False, repr=False)
    """How `entries` differ from those of another set, if their reader has found that out."""
    omitted: Omitted = field(default=Omitted(), repr=False)
    """The keys that `entries` lacks. If there are any, the set is of use only for `compare`."""

    @property
    def key_count(self) -> int:
        return len(self.entries) + self.omitted.key_count

    def digest(self) -> int:
        """Equal for sets with the same revision, keys, versions and values. It is valid only in this process."""
        return hash((self.revision, sum(map(hash, map(add, self.entries, self.entries.values())))))

    def entry(self, key: bytes) -> Entry | None:
        packed = self.entries.get(key)
        return None if packed is None else _unpack(packed)


@dataclass(frozen=True, slots=True, kw_only=True)
class Side:
    """What only one side has, and is lost with it. All keys are sorted."""

    revision: int
    key_count: int
    own: Sequence[bytes] = ()
    """The keys that only this side has created or changed."""
    leased: Sequence[bytes] = ()
    """Those of `own` that have a lease."""
    rewritten: Sequence[bytes] = ()
    """The own keys and conflicts that both sides have, with different values."""
    further: Sequence[bytes] = ()
    """The conflicts without a lease in which this side's version can follow from the other's."""
    deleted: Sequence[bytes] = ()
    """The keys that this side has deleted, and the other has unchanged."""
    may_be_earlier_state: bool = False
    """Whether the other side may be a later state of this one: it is not behind, and has no witness."""
    users: frozenset[str] | None = None
    """Those that the other side lacks; None if either side's are unknown. The same holds for `roles` and `leases`."""
    roles: frozenset[str] | None = None
    leases: frozenset[int] | None = None
    own_v2: Sequence[bytes] = ()
    """Its own keys of the v2 API, without those that have a TTL. Only `with_v2` compares them."""
    kubernetes_roots: tuple[str, ...] = ()
    """Empty unless it is Kubernetes' data."""

    @property
    def own_count(self) -> int:
        """The number of its own keys in both APIs."""
        return len(self.own) + len(self.own_v2)

    @property
    def is_contained(self) -> bool:
        """Whether nothing shows a write to a key that the other side has not had."""
        return self.may_be_earlier_state and not self.own_count


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    """The result of `compare`. `ours` is the cluster, or the data that is kept."""

    ours: Side
    theirs: Side
    common: int | None
    """The histories parted at or after this revision. None if no key shows a common history."""
    shared_at_most: int | None = None
    """No later revision is shared. Between it and `common`, a conflict may be the change of one side only."""
    conflicts: Sequence[bytes] = ()
    shares_v2_keys: bool = False
    leased: frozenset[bytes] = frozenset()
    """The own keys, deleted keys and conflicts that have a lease wherever they exist."""

    @property
    def is_related(self) -> bool:
        """Whether a key of either API shows a common history."""
        return self.common is not None or self.shares_v2_keys

    @property
    def is_forked(self) -> bool:
        """Whether a witness proves that there are two histories."""
        return not (self.ours.may_be_earlier_state or self.theirs.may_be_earlier_state)


def compare(ours: KeySet, theirs: KeySet, *, unshared: Iterable[int] = ()) -> Comparison:
    """Compare all keys. `ours` is the cluster, or the data that is kept.

    `unshared` has revisions at which the two are already known to differ.
    """
    assert ours.omitted == theirs.omitted
    # Only the identical entries and the totals need all keys. The other rules see the entries that differ.
    all_ours, all_theirs = ours, theirs
    ours, theirs = _only_differences(all_ours, all_theirs)
    # `limit` is the last revision that the sides can have shared, by all the evidence of differences.
    once_identical, refuted = _search_pasts(ours, theirs)
    bounds = [revision - 1 for revision in (*unshared, *refuted)]
    limit = min([_last_possibly_shared(ours, theirs), *_unfinished_merges(ours, theirs), *bounds])
    identical = {_MOD_REVISION(packed)[0] for key, packed in all_ours.entries.items() if key not in ours.entries}
    key_count = max(all_ours.key_count, all_theirs.key_count)
    agreeing = chain(identical, ours.omitted.mod_revisions, once_identical)
    common = _common_revision(ours, theirs, limit, agreeing, key_count)
    our_namespaces = [key for key in all_ours.entries if key.endswith(SYSTEM_NAMESPACE)]
    their_keys = chain(filter(all_theirs.entries.__contains__, our_namespaces), theirs.entries)
    our_roots, their_roots = kubernetes_roots(our_namespaces), kubernetes_roots(set(their_keys))
    if common is not None and our_roots and their_roots and _precedes_kubernetes(common, all_ours, all_theirs):
        common = None
    # Both calls add to `conflicts`.
    conflicts: set[bytes] = set()
    our_side = _describe_side(ours, theirs, common or 0, conflicts)
    their_side = _describe_side(theirs, ours, common or 0, conflicts)
    our_side = replace(our_side, key_count=all_ours.key_count, kubernetes_roots=our_roots)
    their_side = replace(their_side, key_count=all_theirs.key_count, kubernetes_roots=their_roots)
    leased = {*our_side.leased, *their_side.leased}
    for key in (*conflicts, *our_side.deleted, *their_side.deleted):
        if all(entry is None or entry.is_leased for entry in (ours.entry(key), theirs.entry(key))):
            leased.add(key)
    return Comparison(
        ours=our_side,
        theirs=their_side,
        common=common,
        shared_at_most=limit,
        conflicts=sorted(conflicts),
        leased=frozenset(leased),
    )


def with_v2(comparison: Comparison, ours: KeySet, theirs: KeySet) -> Comparison:
    """Add the keys of the v2 API to a comparison. They have an index of their own, to which the same rules apply."""
    v2 = compare(ours, theirs)
    # An upgrade to 3.6 resets the index of an empty tree, so such a tree proves nothing.
    can_prove_fork = bool(ours.entries and theirs.entries)

    def extend(side: Side, v2_side: Side) -> Side:
        has_witness = can_prove_fork and not v2_side.may_be_earlier_state
        permanent = sorted(set(v2_side.own).difference(v2_side.leased))
        return replace(
            side,
            key_count=side.key_count + v2_side.key_count,
            own_v2=permanent,
            may_be_earlier_state=side.may_be_earlier_state and not has_witness,
        )

    return replace(
        comparison,
        ours=extend(comparison.ours, v2.ours),
        theirs=extend(comparison.theirs, v2.theirs),
        shares_v2_keys=v2.common is not None,
    )


def _only_differences(ours: KeySet, theirs: KeySet) -> tuple[KeySet, KeySet]:
    """Both sides without their identical entries."""
    changes = theirs.changes
    if changes is None or changes.base is not ours.entries or changes.result is not theirs.entries:
        return _without_identical(ours, theirs), _without_identical(theirs, ours)
    our_keys = chain(changes.absent, filter(ours.entries.__contains__, changes.differing))
    return replace(ours, entries={key: ours.entries[key] for key in our_keys}), replace(
        theirs, entries=changes.differing
    )


def _without_identical(side: KeySet, other: KeySet) -> KeySet:
    """The entries of `side` that the other side does not have."""
    other_entry = other.entries.get
    return replace(side, entries={key: packed for key, packed in side.entries.items() if packed != other_entry(key)})


def _differing(side: KeySet, other: KeySet) -> Iterator[tuple[bytes, Entry, Entry | None]]:
    """Each key of `side` with both entries. The sides come from `_only_differences`."""
    for key, packed in side.entries.items():
        yield key, _unpack(packed), other.entry(key)


# ---- whether one side has continued the other


def _continues(later: KeySet, earlier: KeySet) -> bool:
    """Whether `later` can be a later state of `earlier`, by the first table above."""
    if later.revision == earlier.revision:
        return later.entries == earlier.entries
    if later.revision < earlier.revision:
        return False
    return all(_can_follow(new, old, earlier.revision) for _, new, old in _differing(later, earlier))


def _can_follow(new: Entry, old: Entry | None, revision: int) -> bool:
    """Whether writes after `revision` can turn `old` into the different entry `new`."""
    if new.create_revision > revision:
        return True
    if old is None or old.create_revision != new.create_revision:
        return False
    return 0 < new.version - old.version <= new.mod_revision - revision


# ---- where the histories parted


def _search_pasts(ours: KeySet, theirs: KeySet) -> tuple[list[int], list[int]]:
    """The revisions of the differing entries that the other side once had, and of the first that it never had."""
    once_identical, refuted = [], []
    for side, other in ((ours, theirs), (theirs, ours)):
        if other.past is None:
            continue
        entries = side.entries
        for entry in (_unpack(entries[key]) for key in other.past.find(entries)):
            # The first heartbeats after an empty start are alike in any two clusters.
            follows_other_keys = entry.mod_revision > entry.version + 1
            if follows_other_keys:
                once_identical.append(entry.mod_revision)
        if (revision := other.past.first_unshared(entries)) is not None:
            refuted.append(revision)
    return once_identical, refuted


def _common_revision(ours: KeySet, theirs: KeySet, limit: int, identical: Iterable[int], key_count: int) -> int | None:
    """The last of the revisions with an `identical` entry that is not a coincidence.

    Two sides can write an identical entry after they have parted. The reverse happens too: a shared transaction looks
    like two different ones once each side has deleted another of its keys. The result assumes the fewest such events.
    """
    # At a *disagreeing* revision, each side has created a key that the other has not. An *agreeing* one has an
    # identical entry. Before the first disagreement, the last identical entry counts.
    disagreeing = _unmatched_revisions(ours, theirs) & _unmatched_revisions(theirs, ours)
    undisputed = min(limit, min(disagreeing, default=limit))
    common, agreeing = None, set()
    for revision in identical:
        if revision >= undisputed:
            agreeing.add(revision)
        elif common is None or revision > common:
            common = revision

    # From there on, take the revision up to which agreements outnumber disagreements the most.
    balance = best_balance = 0
    for revision in sorted(agreeing | disagreeing):
        if revision > limit:
            break
        balance += 1 if revision in agreeing else -1
        if balance > best_balance:
            common, best_balance = revision, balance
    return _last_shared_creation(ours, theirs, undisputed, key_count) if common is None else common


def _precedes_kubernetes(revision: int, ours: KeySet, theirs: KeySet) -> bool:
    """Whether each side has created its own kube-system after a revision, which makes them two installations.

    The first writes of an API server, such as its empty range of node ports, can be identical in any two.
    """
    namespaces = [key for key in ours.entries if key.endswith(SYSTEM_NAMESPACE) and key in theirs.entries]
    creations = [_unpack(side.entries[key]).create_revision for side in (ours, theirs) for key in namespaces]
    return bool(creations) and revision < min(creations)


def _last_shared_creation(ours: KeySet, theirs: KeySet, limit: int, key_count: int) -> int | None:
    """The common revision of two sides without an identical entry, of which one has written its values again.

    Restored members do that if one that was not restored becomes their leader, and sends them its whole log. A single
    key can agree by chance, such as the first heartbeat after an empty start, so most keys of both sides must.
    """
    creations = []
    for _, entry, other in _differing(ours, theirs):
        if other is None or entry.create_revision > limit:
            continue
        if (entry.create_revision, entry.value_digest) == (other.create_revision, other.value_digest):
            creations.append(entry.create_revision)
    if 2 * len(creations) <= key_count:
        return None
    return max(creations)


def _unfinished_merges(ours: KeySet, theirs: KeySet) -> Iterator[int]:
    """Yield the revisions at which our side has begun a merge that the other side has not seen."""
    for lease_id in _only_in(ours.leases, theirs.leases) or ():
        if (revision := marked_revision(lease_id, ours.revision)) is not None:
            yield revision


def _last_possibly_shared(ours: KeySet, theirs: KeySet) -> int:
    """The upper bound for the shared history that the keys with two different entries prove."""
    limit = min(ours.revision, theirs.revision)
    for _, our_entry, their_entry in _differing(ours, theirs):
        if their_entry is None:
            continue
        old, new = sorted((our_entry, their_entry), key=lambda entry: entry.mod_revision)
        # Had the other side shared a write, it would have that entry or one that follows from it.
        unshared = new.mod_revision if _can_follow(new, old, old.mod_revision) else old.mod_revision
        if old.create_revision != new.create_revision:
            unshared = min(unshared, max(old.create_revision, new.create_revision))
        limit = min(limit, unshared - 1)
    return limit


def _unmatched_revisions(side: KeySet, other: KeySet) -> set[int]:
    """The revisions at which `side` has created a key, and the other side has not created the same one."""
    revisions = set()
    for _, entry, other_entry in _differing(side, other):
        if other_entry is None or other_entry.create_revision != entry.create_revision:
            revisions.add(entry.create_revision)
    return revisions


# ---- what each side has done since


def _describe_side(side: KeySet, other: KeySet, common: int, conflicts: set[bytes]) -> Side:
    """Classify the keys of one side by the second table above. Conflicts are added to `conflicts`."""
    own, rewritten, further = [], [], []
    for key, entry, other_entry in _differing(side, other):
        if other_entry is None:
            is_own = not _has_deleted(other, entry, common)
        elif (entry.value_digest, entry.is_leased) == (other_entry.value_digest, other_entry.is_leased):
            continue
        else:
            is_own = other_entry.mod_revision <= common
            if entry.mod_revision > common:
                rewritten.append(key)
        if is_own:
            own.append(key)
        elif entry.mod_revision > common:
            conflicts.add(key)
            if other_entry is not None and _can_follow(entry, other_entry, other_entry.mod_revision):
                further.append(key)

    deleted = []
    for key, other_entry, own_entry in _differing(other, side):
        if own_entry is None and other_entry.mod_revision <= common and _has_deleted(side, other_entry, common):
            deleted.append(key)

    own.sort()
    return Side(
        revision=side.revision,
        key_count=len(side.entries),
        own=own,
        leased=[key for key in own if _unpack(side.entries[key]).is_leased],
        rewritten=sorted(rewritten),
        further=sorted(key for key in further if not _unpack(side.entries[key]).is_leased),
        deleted=sorted(deleted),
        may_be_earlier_state=_continues(other, side),
        users=_only_in(side.users, other.users),
        roles=_only_in(side.roles, other.roles),
        leases=_only_in(side.leases, other.leases),
    )


def _has_deleted(side: KeySet, absent: Entry, common: int) -> bool:
    """Whether a side once had a key that it lacks. A deletion takes a revision; without one, the data is damaged."""
    return absent.create_revision <= common < side.revision


def _only_in(first: frozenset[T] | None, second: frozenset[T] | None) -> frozenset[T] | None:
    return None if first is None or second is None else first - second
