"""The keys of the running cluster that a restore keeps as they are: those of present holders, and Patroni's state.

A lease stays with all its keys, because its owner would not notice that one is missing. All coroutines raise
RequestError.
"""

from __future__ import annotations

from collections.abc import Iterable, Set
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice

from balsad.balsadm.history.changes import PART_KEYS
from balsad.balsadm.history.live import CALL_S, LiveState
from balsad.balsadm.history.writing import patroni
from balsad.balsadm.history.writing.key_writer import CONCURRENT_WRITES, finish_all
from balsad.balsadm.operations.rebuild.sources.kept_holders import may_be_lock
from balsad.client import Client
from balsad.client.messages import KeyValue
from balsad.errors import PermissionDeniedError


@dataclass(slots=True)
class PresentKeys:
    """Empty if the cluster has not been read."""

    ttls: dict[int, int] = field(default_factory=dict)
    """The time that each living lease was granted for."""
    attached: dict[int, list[bytes]] = field(default_factory=dict)
    """The keys of each living lease."""
    scopes: set[bytes] = field(default_factory=set)
    """Of Patroni, in the source or in the cluster."""
    patroni_keys: dict[bytes, KeyValue] = field(default_factory=dict)
    held: dict[bytes, KeyValue] = field(default_factory=dict)
    """All keys of the leases that stay."""


async def read_present_keys(client: Client, new_holders: Set[int], old_scopes: Set[bytes]) -> PresentKeys:
    """Read the leases that the restored cluster keeps, with their keys, and the state of Patroni.

    `new_holders` are the leases of the keys that have changed hands since the source.
    """
    present = PresentKeys()
    with suppress(PermissionDeniedError):  # a user who may not list leases may still ask for each
        await _read_leases(client, present, [lease.ID for lease in (await client.lease.list(timeout=CALL_S)).leases])
    leased = await _load(client, (key for keys in present.attached.values() for key in keys if patroni.may_belong(key)))
    present.scopes = patroni.find_scopes({key: kv.value for key, kv in leased.items()}) | old_scopes
    present.patroni_keys = await _load(client, (scope + name for scope in present.scopes for name in patroni.NAMES))

    staying = {*new_holders, *(kv.lease for kv in present.patroni_keys.values() if kv.lease and kv.value)}
    await _read_leases(client, present, staying - present.ttls.keys())
    held = await _load(client, (key for lease in staying for key in present.attached.get(lease, ())))
    present.held = {key: kv for key, kv in held.items() if kv.lease in staying and kv.lease in present.ttls}
    for key, kv in list(present.patroni_keys.items()):
        if kv.lease and key not in present.held:  # it has expired meanwhile, or is an empty leader key
            present.patroni_keys[key] = KeyValue(key=key, mod_revision=kv.mod_revision)
    return present


async def _read_leases(client: Client, present: PresentKeys, leases: Iterable[int]) -> None:
    pending = iter(leases)
    while page := list(islice(pending, CONCURRENT_WRITES)):
        calls = (client.lease.time_to_live(lease, keys=True, timeout=CALL_S) for lease in page)
        for lease in await finish_all(client, calls):
            if lease.TTL >= 0:
                present.ttls[lease.ID] = lease.grantedTTL
                present.attached[lease.ID] = list(filter(may_be_lock, lease.keys))


async def _load(client: Client, keys: Iterable[bytes]) -> dict[bytes, KeyValue]:
    found: dict[bytes, KeyValue] = {}
    pending = iter(sorted(keys))
    while page := list(islice(pending, PART_KEYS)):
        found |= await (await LiveState.at(client, page[0])).load(page)
    return found
