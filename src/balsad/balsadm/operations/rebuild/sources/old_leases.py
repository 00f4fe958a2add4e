"""Applies the rules for keys with leases (history/writing/lease_rule.py) and for Patroni (history/writing/patroni.py)
to the db file of a restored cluster.

A key that is left out is removed from the file. So is its lease, with any other keys, if the key has another holder now
or was the lease's last: the old holder then learns at its next renewal that it holds nothing. The keys of the present
holders are added, with their leases. A rebuild from a survivor keeps the newest state, and does not use this.
kept_holders.py checks that the verdicts are still true later.

A `Holder` is a key's lease together with its create revision. `old` describes the source's db file, and `present` the
running cluster. A *scope* is the key prefix of one Patroni cluster.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection, Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.history.comparing.key_groups import name_keys
from balsad.balsadm.history.file import reading
from balsad.balsadm.history.opening.v2_keys import V2State
from balsad.balsadm.history.state import shown_key
from balsad.balsadm.history.writing import patroni
from balsad.balsadm.history.writing.bulk_deletions import deleted_in_bulk
from balsad.balsadm.history.writing.lease_rule import Holder, LeaseVerdict, age_since, is_lock_of, judge_lease
from balsad.balsadm.operations.rebuild.sources.kept_holders import (
    KeptHolders,
    KeptKey,
    ask_cluster,
    may_be_lock,
    read_holders,
)
from balsad.balsadm.operations.rebuild.sources.leased_rows import LeasedRows, edit_leased_rows, read_leased_rows
from balsad.balsadm.operations.rebuild.sources.present_keys import PresentKeys, read_present_keys
from balsad.balsadm.output.report import Detail, Indented
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.texts import Note
from balsad.client import Client
from balsad.client.messages import KeyValue

_REASONS: Final = {
    LeaseVerdict.OTHER_HOLDER: "leases.other-holder",
    LeaseVerdict.RELEASED: "leases.released",
    LeaseVerdict.RUN_OUT: "leases.run-out",
}
_WITH_LEASE: Final = "leases.with-lease"
_V2_START_S: Final = 60
"""A TTL of the v2 API runs from the plan, and not from the start of the new cluster."""
_Verdicts = dict[bytes, LeaseVerdict]


@dataclass(slots=True)
class _Edits:
    """How the restored keys and leases differ from the source's."""

    removed: set[bytes] = field(default_factory=set)
    """Patroni's keys that its rule leaves out."""
    added: dict[bytes, KeyValue] = field(default_factory=dict)
    """The keys that are taken from the running cluster, and Patroni's barriers."""
    granted: dict[int, int] = field(default_factory=dict)
    """The TTL of each added lease."""


class OldLeases:
    """The keys with leases of one restore, whose source was last current at `time_s`. All methods raise Problem."""

    def __init__(
        self, output: Reporter, cluster: ClusterClient | None, time_s: float | None, *, is_deferred: bool = False
    ) -> None:
        """`cluster` is None if the command does not contact it.

        `is_deferred`: the data is installed at an unknown time, when the present holders may be former ones too.
        """
        self.kept = KeptHolders(time_s, ())
        self._output = output
        self._cluster = cluster
        self._time_s = time_s
        self._is_deferred = is_deferred

    def apply(self, db: str) -> list[KeyValue]:
        """Edit a compacted db file in place, and add that to the plan. Returns the keys that are still to be added."""
        with reading(db):
            old = read_leased_rows(db)
        old_scopes = patroni.find_scopes(old.patroni_values)
        from_cluster = None
        if self._cluster is not None:
            from_cluster = ask_cluster(self._cluster, lambda client: self._read_cluster(client, old, old_scopes))
        # If the cluster cannot be read, the keys are judged as if it had none of them.
        verdicts, present = from_cluster or (self._judge(old, {}, set()), PresentKeys(scopes=old_scopes))

        # A lock that has changed hands since the source stays with its present holder.
        edits = _add_present_holders(verdicts, present)
        present_keys = [
            KeptKey(key, Holder(kv.lease, kv.create_revision), present.ttls[kv.lease], is_held=True)
            for key, kv in edits.added.items()
        ]
        for scope in sorted(present.scopes):
            self._restore_patroni(scope, old, present, edits)

        # The former holders' leases end with all their keys, unless a present holder uses the same lease.
        former_leases = _former_holders(old, verdicts, present) - edits.granted.keys()
        kept_keys, left_out = _divide_old_keys(old, verdicts, edits, former_leases)
        self.kept = KeptHolders(
            self._time_s, [*kept_keys, *present_keys], _deciding_revisions(present) if from_cluster else {}
        )

        # An added key replaces the source's, so that is removed too. A lease ends if no kept key is left on it.
        removed_keys = {*edits.removed, *edits.added, *(key for keys in left_out.values() for key in keys)}
        leases_of_removed = {old.holders[key].lease for key in removed_keys if key in old.holders}
        ended_leases = (
            (leases_of_removed | former_leases) - {key.holder.lease for key in kept_keys} - edits.granted.keys()
        )
        if removed_keys or ended_leases:
            with reading(db):
                edit_leased_rows(db, old, removed=removed_keys, ended=ended_leases, granted=edits.granted)

        if count := len(removed_keys & old.holders.keys()):
            self._output.result["leased"] = count
        self._report(left_out, [key.key for key in present_keys])
        # The owner of such a key can still renew its lease, and so does not learn that the key is gone.
        unnoticed = (key for keys in left_out.values() for key in keys if old.holders[key].lease not in ended_leases)
        self._warn("finding.leases-unnoticed", list(unnoticed))
        self._warn("finding.leases-return", [key.key for key in kept_keys if not key.is_held])
        return list(edits.added.values())

    def apply_v2(self, keys: V2State) -> V2State:
        """Apply Patroni's rule to the keys of the v2 API. All others keep their times of expiry."""
        values, removed, added = keys.client_values(), [], []
        for scope in sorted(patroni.find_scopes(values)):
            _, left_out, barrier = patroni.restore_scope(scope, values, {})
            assert barrier is not None
            barrier = barrier._replace(ttl_s=barrier.ttl_s + _V2_START_S)
            removed += left_out
            added.append(barrier)
            self._report_barrier(scope, barrier)
        return keys.edited(removed, added) if added else keys

    def require_same_holders(self) -> None:
        """Refuse if a lock that the plan keeps has changed hands since, for example during the confirmation prompt."""
        if self._cluster is not None and (changes := self.kept.compare(self._cluster)) and changes.locks:
            raise Problem("lock-changed-hands", code=REFUSED, keys=name_keys(changes.locks))

    def _judge(
        self, old: LeasedRows, present: Mapping[bytes, Holder], live: Set[int], mistakes: Collection[bytes] = ()
    ) -> _Verdicts:
        """Return the verdict of the lease rule for each key of the source that has a lease.

        `present` are the keys' holders in the cluster, and `live` the old leases that still exist there. `mistakes` are
        the keys that were deleted in bulk, which is no release by their holder.
        """
        age_s, verdicts = age_since(self._time_s), {}
        for key, holder in old.holders.items():
            verdicts[key] = judge_lease(
                key,
                holder,
                present.get(key),
                ttl_s=old.ttls.get(holder.lease),
                age_s=age_s,
                is_deleted_by_mistake=key in mistakes,
                is_live=holder.lease in live,
            )
        return verdicts

    async def _read_cluster(
        self, client: Client, old: LeasedRows, old_scopes: set[bytes]
    ) -> tuple[_Verdicts, PresentKeys]:
        """Judge the source's keys against the running cluster, and read the keys of their present holders."""
        holders, live = await read_holders(client, old.holders)
        verdicts = self._judge(old, holders, live)
        # These keys are gone while their leases exist. Their holders may have released them, or a bulk deletion may
        # have removed them by mistake. The cluster's history of all keys (the empty prefix) decides.
        doubtful = {
            key: holder for key, holder in old.holders.items() if verdicts[key].may_be_released and holder.lease in live
        }
        if doubtful:
            revision = max(int.from_bytes(old.rows[key][:8]) for key in doubtful)  # all of them existed then
            verdicts = self._judge(old, holders, live, await deleted_in_bulk(client, doubtful, revision, b""))
        if self._is_deferred:
            return verdicts, PresentKeys(scopes=old_scopes)
        new_holders = {holders[key].lease for key in _moved(verdicts)}
        return verdicts, await read_present_keys(client, new_holders, old_scopes)

    def _restore_patroni(self, scope: bytes, old: LeasedRows, present: PresentKeys, edits: _Edits) -> None:
        """Add the edits for one Patroni cluster, including the barrier key that delays its election."""
        values = {key: kv.value for key, kv in present.patroni_keys.items() if kv.value}
        changes = patroni.restore_scope(scope, old.patroni_values, values)
        for key in changes.left_out:
            edits.removed.add(key)
            edits.added.pop(key, None)  # the barrier of an earlier restore
        for key in changes.present:
            if not present.patroni_keys[key].lease and values[key] != old.patroni_values.get(key):
                edits.added[key] = present.patroni_keys[key]  # a key with a lease is among the held ones
        if (barrier := changes.barrier) is not None:
            lease = secrets.randbits(62) + 1
            edits.granted[lease] = barrier.ttl_s
            edits.added[barrier.key] = KeyValue(key=barrier.key, value=barrier.value, lease=lease, version=1)
            self._report_barrier(scope, barrier)

    def _report_barrier(self, scope: bytes, barrier: patroni.Barrier) -> None:
        self._output.add_cost(Note("leases.election-waits", {"scope": shown_key(scope), "seconds": barrier.ttl_s}))

    def _report(self, left_out: Mapping[str, Sequence[bytes]], held: Sequence[bytes]) -> None:
        output = self._output
        if held:
            output.add_cost(Note("leases.present-holders", {"count": len(held), "keys": name_keys(held)}))
        if any(left_out.values()):
            output.add_cost(Note("leases.left-out", {}))
        for reason, keys in left_out.items():
            if keys:
                output.add_cost(Indented(Note(reason, {"count": len(keys), "prefixes": name_keys(keys)})))
                output.add_cost(*(Detail(Indented(Indented(shown_key(key)))) for key in keys))

    def _warn(self, text_id: str, keys: Sequence[bytes]) -> None:
        if locks := list(filter(may_be_lock, keys)):
            self._output.add_cost(Note(text_id, {"count": len(locks), "keys": name_keys(locks)}))


def _add_present_holders(verdicts: _Verdicts, present: PresentKeys) -> _Edits:
    """Return the edits that add the present holders' leases, and their keys unless the source has the same holder."""
    edits = _Edits()
    for key, kv in present.held.items():
        edits.granted[kv.lease] = present.ttls[kv.lease]
        if verdicts.get(key) is not LeaseVerdict.SAME_HOLDER:
            edits.added[key] = kv
    return edits


def _divide_old_keys(
    old: LeasedRows, verdicts: _Verdicts, edits: _Edits, taken: Set[int]
) -> tuple[list[KeptKey], dict[str, list[bytes]]]:
    """Return the source's keys that are kept, and those that are left out, by the text ID of the reason.

    `taken` are the leases that end, with all of their keys. Keys that `edits` already covers are in neither group.
    """
    left_out: dict[str, list[bytes]] = {reason: [] for reason in (*_REASONS.values(), _WITH_LEASE)}
    kept = []
    for key, holder in sorted(old.holders.items()):
        if key in edits.added or key in edits.removed:
            continue
        if verdicts[key].is_left_out or holder.lease in taken:
            left_out[_REASONS.get(verdicts[key], _WITH_LEASE)].append(key)
        else:
            kept.append(KeptKey(key, holder, old.ttls.get(holder.lease), is_held=not verdicts[key].is_returning))
    return kept, left_out


def _moved(verdicts: _Verdicts) -> list[bytes]:
    """The possible locks that have another holder now."""
    return [key for key, verdict in verdicts.items() if verdict is LeaseVerdict.OTHER_HOLDER and may_be_lock(key)]


def _former_holders(old: LeasedRows, verdicts: _Verdicts, present: PresentKeys) -> set[int]:
    """The old leases whose owners may believe that they hold a lock which the restored cluster does not give them."""
    leases = {old.holders[key].lease for key in _moved(verdicts)}
    # An old lease has taken a lock since the source was saved, so the restored cluster lacks that key.
    for lease, keys in present.attached.items():
        if lease in old.ttls and any(is_lock_of(key, lease) and key not in old.holders for key in keys):
            leases.add(lease)
    return leases


def _deciding_revisions(present: PresentKeys) -> dict[bytes, int]:
    """The mod revisions of the keys that say which Patroni node has all rows; 0 for an absent one."""
    keys = (scope + name for scope in sorted(present.scopes) for name in (patroni.LEADER, patroni.SYNC))
    return {key: present.patroni_keys[key].mod_revision if key in present.patroni_keys else 0 for key in keys}
