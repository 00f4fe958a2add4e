"""Applies the rule for keys with leases (history/lease_rule.py) to the db file of a restored cluster.

A key that is left out is removed from the file, and so is a lease that has thereby lost its last key: its holder then
learns at its next renewal that it holds nothing. A rebuild from a survivor goes back to nothing, and does not use this.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import closing
from itertools import islice
from typing import Final, NamedTuple

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.history import LiveState
from balsad.balsadm.history.changes import PART_KEYS
from balsad.balsadm.history.file import reading
from balsad.balsadm.history.key_groups import name_keys
from balsad.balsadm.history.lease_rule import LeaseVerdict, judge_lease
from balsad.balsadm.history.state import shown_key
from balsad.balsadm.output.report import Detail, Indented
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.texts import Note
from balsad.client import Client
from balsad.errors import RequestError
from balsad.server.lease.lessor import decode_lease, lease_key
from balsad.server.offline.db_file import open_view
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.scan_disk import ScanDisk
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import Backend, schema

_REASONS: Final = {LeaseVerdict.OTHER_HOLDER: "leases.other-holder", LeaseVerdict.RUN_OUT: "leases.run-out"}


class _LeasedKey(NamedTuple):
    row: bytes
    lease: int


class OldLeases:
    """The keys with leases of one restore, whose source is `age_s` old. All methods raise Problem."""

    def __init__(self, output: Reporter, cluster: ClusterClient | None, age_s: float) -> None:
        """`cluster` is None if the command does not contact it."""
        self._output = output
        self._cluster = cluster
        self._age_s = age_s
        self._renewed: dict[bytes, int] = {}
        """The keys that stay only because their holders still have them, each with its lease."""

    def leave_out(self, db: str) -> None:
        """Edit a compacted db file in place, and add what it loses to the plan."""
        with reading(db):
            ttls, keys, last_row = _read_leases(db)
        if not keys:
            return
        present = self._present_leases(sorted(keys))
        if present is None:
            self._output.add_cost(Note("leases.holders-unknown", {}))
            present = {}

        left_out: dict[LeaseVerdict, list[bytes]] = {verdict: [] for verdict in _REASONS}
        returning = []
        for key, (_, lease) in sorted(keys.items()):
            verdict = judge_lease(lease, present.get(key), ttl_s=ttls.get(lease), age_s=self._age_s)
            if verdict.is_left_out:
                left_out[verdict].append(key)
            elif verdict is LeaseVerdict.OUTLASTS:
                returning.append(key)
            elif judge_lease(lease, None, ttl_s=ttls.get(lease), age_s=self._age_s).is_left_out:
                self._renewed[key] = lease

        if removed := [keys.pop(key) for group in left_out.values() for key in group]:
            ended = {key.lease for key in removed} - {key.lease for key in keys.values()}
            with reading(db):
                _remove(db, [key.row for key in removed], ended, last_row)
            self._report(left_out)
        if returning:
            facts = {"count": len(returning), "keys": name_keys(returning)}
            self._output.add_cost(Note("finding.leases-return", facts))

    def require_same_holders(self) -> None:
        """Refuse if a lock that the plan keeps has changed hands since, for example during the confirmation prompt."""
        if not self._renewed:
            return
        present = self._present_leases(sorted(self._renewed)) or {}
        if moved := [key for key, lease in present.items() if lease != self._renewed[key]]:
            raise Problem("lock-changed-hands", code=REFUSED, keys=name_keys(moved))

    def _present_leases(self, keys: Sequence[bytes]) -> dict[bytes, int] | None:
        """The leases that these keys have in the cluster. None if it is down, or this user may not read them."""
        cluster = self._cluster
        if cluster is None or not (serving := cluster.serving(cluster.client.endpoints)):
            return None
        try:
            return cluster.at(serving[0], lambda client: _read_present_leases(client, keys))
        except RequestError:
            return None

    def _report(self, left_out: Mapping[LeaseVerdict, Sequence[bytes]]) -> None:
        output = self._output
        output.result["leased"] = sum(map(len, left_out.values()))
        output.add_cost(Note("leases.left-out", {}))
        for verdict, keys in left_out.items():
            if keys:
                output.add_cost(Indented(Note(_REASONS[verdict], {"count": len(keys), "prefixes": name_keys(keys)})))
                output.add_cost(*(Detail(Indented(Indented(shown_key(key)))) for key in keys))


async def _read_present_leases(client: Client, keys: Sequence[bytes]) -> dict[bytes, int]:
    leases: dict[bytes, int] = {}
    unread = iter(keys)
    while page := list(islice(unread, PART_KEYS)):
        now = await LiveState.at(client, page[0])
        leases.update((key, kv.lease) for key, kv in (await now.load(page)).items() if kv.lease)
    return leases


def _read_leases(db: str) -> tuple[dict[int, int], dict[bytes, _LeasedKey], bytes]:
    """Return the TTL of each lease, the keys with leases, and the name of the last row."""
    keys: dict[bytes, _LeasedKey] = {}
    row = b""
    with open_view(db, ScanDisk()) as view:
        leases = (decode_lease(bytes(value)) for _, value in FileBuckets("", view).scan(schema.LEASE, b"", None))
        ttls = {lease: ttl_s for lease, ttl_s, _ in leases}
        for data, at, key_sizes, value_sizes in view.stretches(schema.KEY) if ttls else ():
            for key_size, value_size in zip(key_sizes, value_sizes, strict=True):
                row, at = data[at : at + key_size], at + key_size + value_size
                kv = KeyValue.FromString(data[at - value_size : at])
                if kv.lease:
                    keys[kv.key] = _LeasedKey(row, kv.lease)
                elif keys:
                    keys.pop(kv.key, None)
    return ttls, keys, row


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
