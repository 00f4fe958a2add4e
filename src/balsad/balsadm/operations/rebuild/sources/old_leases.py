"""Applies the rule for keys with leases (history/lease_rule.py) to the db file of a restored cluster.

A key that is left out is removed from the file. So is its lease, with any other keys, if the key has another holder now
or was the lease's last: the old holder then learns at its next renewal that it holds nothing. A rebuild from a survivor
goes back to nothing, and does not use this. kept_holders.py checks that the verdicts are still true later.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import closing
from typing import Final, NamedTuple

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.history.bulk_deletions import deleted_in_bulk
from balsad.balsadm.history.file import reading
from balsad.balsadm.history.key_groups import name_keys
from balsad.balsadm.history.lease_rule import Holder, LeaseVerdict, age_since, judge_lease
from balsad.balsadm.history.state import shown_key
from balsad.balsadm.operations.rebuild.sources.kept_holders import (
    KeptHolders,
    KeptKey,
    ask_cluster,
    may_be_lock,
    read_holders,
)
from balsad.balsadm.output.report import Detail, Indented
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.texts import Note
from balsad.client import Client
from balsad.server.lease.lessor import decode_lease, lease_key
from balsad.server.offline.db_file import open_view
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.scan_disk import ScanDisk
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend

_REASONS: Final = {LeaseVerdict.OTHER_HOLDER: "leases.other-holder", LeaseVerdict.RUN_OUT: "leases.run-out"}
_WITH_LEASE: Final = "leases.with-lease"
_LEADER_SUFFIX: Final = b"/leader"
"""Of Patroni's leader key. Without that key, a standby wins the election if the primary is restarting."""


class _LeasedKeys(NamedTuple):
    """Of a db file."""

    ttls: dict[int, int]
    holders: dict[bytes, Holder]
    rows: dict[bytes, bytes]
    last_row: bytes


class OldLeases:
    """The keys with leases of one restore, whose source was last current at `time_s`. All methods raise Problem."""

    def __init__(self, output: Reporter, cluster: ClusterClient | None, time_s: float | None) -> None:
        """`cluster` is None if the command does not contact it."""
        self.kept = KeptHolders(time_s, ())
        self._output = output
        self._cluster = cluster
        self._time_s = time_s

    def leave_out(self, db: str) -> None:
        """Edit a compacted db file in place, and add what it loses to the plan."""
        with reading(db):
            old = _read_leases(db)
        if not old.holders:
            return
        verdicts = None
        if self._cluster is not None:
            verdicts = ask_cluster(self._cluster, lambda client: self._judge_with_cluster(client, old))
        if verdicts is None:
            self._output.add_cost(Note("leases.holders-unknown", {}))
            verdicts = self._judge(old, {})

        moved = (key for key, verdict in verdicts.items() if verdict is LeaseVerdict.OTHER_HOLDER)
        taken = {old.holders[key].lease for key in moved if may_be_lock(key)}
        left_out: dict[str, list[bytes]] = {reason: [] for reason in (*_REASONS.values(), _WITH_LEASE)}
        kept = []
        for key, holder in sorted(old.holders.items()):
            if verdicts[key].is_left_out or holder.lease in taken:
                left_out[_REASONS.get(verdicts[key], _WITH_LEASE)].append(key)
            else:
                kept.append(KeptKey(key, holder, old.ttls.get(holder.lease), not verdicts[key].is_returning))
        self.kept = KeptHolders(self._time_s, kept)

        if removed := [key for keys in left_out.values() for key in keys]:
            ended = {old.holders[key].lease for key in removed} - {key.holder.lease for key in kept}
            with reading(db):
                _remove(db, [old.rows[key] for key in removed], ended, old.last_row)
            self._report(left_out)
            self._warn("finding.leases-unnoticed", [key for key in removed if old.holders[key].lease not in ended])
        self._warn("finding.leases-return", [key.key for key in kept if not key.is_held])

    def require_same_holders(self) -> None:
        """Refuse if a lock that the plan keeps has changed hands since, for example during the confirmation prompt."""
        if self._cluster is not None and (changes := self.kept.compare(self._cluster)) and changes.locks:
            raise Problem("lock-changed-hands", code=REFUSED, keys=name_keys(changes.locks))

    def _judge(
        self, old: _LeasedKeys, present: Mapping[bytes, Holder], mistakes: Collection[bytes] = ()
    ) -> dict[bytes, LeaseVerdict]:
        age_s, verdicts = age_since(self._time_s), {}
        for key, holder in old.holders.items():
            verdicts[key] = judge_lease(
                holder,
                present.get(key),
                ttl_s=old.ttls.get(holder.lease),
                age_s=age_s,
                is_deleted_by_mistake=key in mistakes,
            )
        return verdicts

    async def _judge_with_cluster(self, client: Client, old: _LeasedKeys) -> dict[bytes, LeaseVerdict]:
        present, live = await read_holders(client, old.holders)
        verdicts = self._judge(old, present)
        doubtful = {
            key: holder
            for key, holder in old.holders.items()
            if verdicts[key] is LeaseVerdict.RUN_OUT and holder.lease in live
        }
        if not doubtful:
            return verdicts
        revision = max(int.from_bytes(old.rows[key][:8]) for key in doubtful)  # all of them existed then
        return self._judge(old, present, await deleted_in_bulk(client, doubtful, revision, b""))

    def _report(self, left_out: Mapping[str, Sequence[bytes]]) -> None:
        output = self._output
        output.result["leased"] = sum(map(len, left_out.values()))
        output.add_cost(Note("leases.left-out", {}))
        for reason, keys in left_out.items():
            if keys:
                output.add_cost(Indented(Note(reason, {"count": len(keys), "prefixes": name_keys(keys)})))
                output.add_cost(*(Detail(Indented(Indented(shown_key(key)))) for key in keys))
        if leaders := [key for keys in left_out.values() for key in keys if key.endswith(_LEADER_SUFFIX)]:
            output.add_cost(Note("leases.new-election", {"keys": name_keys(leaders)}))

    def _warn(self, text_id: str, keys: Sequence[bytes]) -> None:
        if locks := list(filter(may_be_lock, keys)):
            self._output.add_cost(Note(text_id, {"count": len(locks), "keys": name_keys(locks)}))


def _read_leases(db: str) -> _LeasedKeys:
    holders: dict[bytes, Holder] = {}
    rows: dict[bytes, bytes] = {}
    row = b""
    with open_view(db, ScanDisk()) as view:
        leases = (decode_lease(bytes(value)) for _, value in FileBuckets("", view).scan(schema.LEASE, b"", None))
        ttls = {lease: ttl_s for lease, ttl_s, _ in leases}
        for data, at, key_sizes, value_sizes in view.batches(schema.KEY) if ttls else ():
            for key_size, value_size in zip(key_sizes, value_sizes, strict=True):
                row, at = data[at : at + key_size], at + key_size + value_size
                kv = KeyValue.FromString(data[at - value_size : at])
                if kv.lease:
                    holders[kv.key], rows[kv.key] = Holder(kv.lease, kv.create_revision), row
                elif holders:
                    holders.pop(kv.key, None)
    return _LeasedKeys(ttls, holders, rows, row)


def _remove(db: str, rows: Sequence[bytes], leases: Collection[int], last_row: bytes) -> None:
    with closing(Backend.open(ScanDisk(), db, appends=True)) as backend:
        for row in rows:
            if row == last_row:  # an empty row keeps the file's revision, like the one that raises it
                backend.put(schema.KEY, row, b"")
            else:
                backend.delete(schema.KEY, row)
        for lease in leases:
            backend.delete(schema.LEASE, lease_key(lease))
        backend.commit()
