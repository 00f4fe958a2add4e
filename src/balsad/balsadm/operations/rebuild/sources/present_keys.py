"""Reads the keys of the running cluster that a restore keeps as they are, instead of setting them back.

The *source* is the old data that is restored. way_back.py writes two kinds of present keys into it:

    keys of present holders   a *holder* is the lease with which a client owns a key, such as a lock or a leader key
    Patroni's state           the keys that decide which PostgreSQL node is promoted (history/writing/patroni.py)

A lease that is kept stays with all its keys, because its owner would not notice that one is missing. All coroutines
raise RequestError.
"""

from __future__ import annotations

from collections.abc import Iterable, Set
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice

from balsad.balsadm.history.changes import PART_KEYS
from balsad.balsadm.history.live import CALL_S, LiveState
from balsad.balsadm.history.writing import patroni
from balsad.balsadm.history.writing.elections import read_scope
from balsad.balsadm.history.writing.key_writer import CONCURRENT_WRITES, finish_all
from balsad.balsadm.operations.rebuild.sources.kept_holders import may_be_lock
from balsad.client import Client
from balsad.client.messages import KeyValue
from balsad.errors import PermissionDeniedError


@dataclass(slots=True)
class PresentKeys:
    """The leases and keys that the running cluster has now. All fields are empty if it has not been read."""

    ttls: dict[int, int] = field(default_factory=dict)
    """By lease ID: the TTL with which each unexpired lease was granted."""
    attached: dict[int, list[bytes]] = field(default_factory=dict)
    """By lease ID: the keys of those leases, without Kubernetes' events and the records of its API servers."""
    patroni_keys: dict[bytes, KeyValue] = field(default_factory=dict)
    """Patroni's keys, in each scope that the source or the cluster has. One that has just expired has version 0."""
    held: dict[bytes, KeyValue] = field(default_factory=dict)
    """The keys of the leases that the restored cluster keeps, with their values."""


async def read_present_keys(client: Client, new_holders: Set[int], old_scopes: Set[bytes]) -> PresentKeys:
    """Read the leases that the restored cluster keeps, with their keys, and the state of Patroni.

    `new_holders` are the present leases of the keys that have got another holder since the source. `old_scopes` are
    the Patroni scopes in the source.
    """
    present = PresentKeys()
    # 1. Find the Patroni clusters by their keys with leases, and read their state.
    with suppress(PermissionDeniedError):  # a user who may not list leases may still ask for each
        await _read_leases(client, present, [lease.ID for lease in (await client.lease.list(timeout=CALL_S)).leases])
    leased = await _load(client, (key for keys in present.attached.values() for key in keys if patroni.scope_of(key)))
    for scope in patroni.find_scopes({key: kv.value for key, kv in leased.items()}) | old_scopes:
        present.patroni_keys |= await read_scope(await LiveState.at(client, scope), scope)

    # 2. Keep the leases of the new holders, and those of Patroni's keys. Read their keys.
    kept_leases = {*new_holders, *(kv.lease for kv in present.patroni_keys.values() if kv.lease)}
    await _read_leases(client, present, kept_leases - present.ttls.keys())
    held = await _load(client, (key for lease in kept_leases for key in present.attached.get(lease, ())))
    # A lease may have expired, or a key may have got another lease, between these requests.
    present.held = {key: kv for key, kv in held.items() if kv.lease in kept_leases and kv.lease in present.ttls}
    # 3. Drop the value of a Patroni key whose lease is not kept. Its revision remains, to detect a later change.
    for key, kv in list(present.patroni_keys.items()):
        if kv.lease and key not in present.held:  # it has expired meanwhile
            present.patroni_keys[key] = KeyValue(key=key, mod_revision=kv.mod_revision)
    return present


async def _read_leases(client: Client, present: PresentKeys, leases: Iterable[int]) -> None:
    """Add the TTL and the key names of these leases to `present`. Expired leases are skipped."""
    pending = iter(leases)
    while page := list(islice(pending, CONCURRENT_WRITES)):
        calls = (client.lease.time_to_live(lease, keys=True, timeout=CALL_S) for lease in page)
        for lease in await finish_all(client, calls):
            if lease.TTL >= 0:  # etcd reports -1 for an expired lease
                present.ttls[lease.ID] = lease.grantedTTL
                present.attached[lease.ID] = list(filter(may_be_lock, lease.keys))


async def _load(client: Client, keys: Iterable[bytes]) -> dict[bytes, KeyValue]:
    """Read these keys from the cluster in pages, each at the latest revision. Absent keys are left out."""
    found: dict[bytes, KeyValue] = {}
    pending = iter(sorted(keys))
    while page := list(islice(pending, PART_KEYS)):
        found |= await (await LiveState.at(client, page[0])).load(page)
    return found
