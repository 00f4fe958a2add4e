"""The keys with leases that a restore keeps. The old cluster serves until its members stop, so locks can change hands.

    since the plan, a key                              with a short lease    with a longer one
    has got another holder, or was released            refused               a warning
    has gone with its lease, as when a client stops    a warning             a warning

A cache with long leases changes all the time, and a refusal would never let its restore end. Any change of
Patroni's deciding keys, such as `leader` and `sync`, is refused.

The file HOLDERS, beside the journal, has the source's time, and for each key: its name in base64, its lease, its create
revision, the lease's TTL, and whether the cluster had it with this holder at the time of the plan. `unchanged`, which
may be absent, has Patroni's keys with their mod revisions, and `unchanged_v2` those of the v2 API with their values in
base64.

    {"time_s": 1798896771.5, "keys": [["L3BnL2xlYWRlcg==", 7587, 41, 30, true]], "unchanged": [["L3BnL3N5bmM=", 57]]}
"""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from collections.abc import Callable, Coroutine, Mapping, Sequence, Set
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeVar

from balsad.balsadm.base.files import replace_file
from balsad.balsadm.base.journal import Journal, OutdatedError
from balsad.balsadm.base.problem import REFUSED, Problem, os_errors_as
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.v2_api import V2Api, V2Error
from balsad.balsadm.history.changes import PART_KEYS
from balsad.balsadm.history.comparing.key_groups import name_keys
from balsad.balsadm.history.kubernetes.object_layout import ObjectLayout
from balsad.balsadm.history.kubernetes.objects import ROOT
from balsad.balsadm.history.live import CALL_S, LiveState
from balsad.balsadm.history.writing.elections import Api, Election, read_election
from balsad.balsadm.history.writing.lease_check import LiveLeases
from balsad.balsadm.history.writing.lease_rule import UNDATED_AGE_S, Holder, age_since, holder_of, judge_lease
from balsad.client import Client
from balsad.errors import RequestError

T = TypeVar("T")
HOLDERS: Final = "holders.json"
_KUBERNETES: Final = ObjectLayout((ROOT,))


def may_be_lock(key: bytes) -> bool:
    """False for Kubernetes' events and the records of its API servers, which get a new lease with each write."""
    return not _KUBERNETES.is_maintained(key)


class KeptKey(NamedTuple):
    """A key with a lease that the restored cluster will have, with its holder there and the TTL of that lease."""

    key: bytes
    holder: Holder
    ttl_s: int | None
    is_held: bool
    """Whether the cluster had it with this holder. Otherwise the plan has said that it returns."""


class HolderChanges(NamedTuple):
    locks: list[bytes]
    """The keys for which the restore is refused."""
    others: list[bytes]
    """The keys that get only a warning."""


@dataclass(frozen=True, slots=True)
class KeptHolders:
    time_s: float | None
    """When the source was last known to be current."""
    keys: Sequence[KeptKey]
    unchanged: Mapping[bytes, int] = field(default_factory=dict)
    """The keys that must still have these mod revisions; 0 for an absent one."""
    unchanged_v2: Mapping[bytes, bytes] = field(default_factory=dict)
    """The keys of the v2 API that must still have these values; empty for an absent one."""

    def save(self, journal: Journal) -> None:
        """Raises Problem."""
        if self.keys or self.unchanged or self.unchanged_v2:
            rows = [[b64encode(key.key).decode(), *key.holder, key.ttl_s, key.is_held] for key in self.keys]
            stored: dict[str, object] = {"time_s": self.time_s, "keys": rows}
            if self.unchanged:
                stored["unchanged"] = [[b64encode(key).decode(), at] for key, at in self.unchanged.items()]
            if self.unchanged_v2:
                stored["unchanged_v2"] = [
                    [b64encode(part).decode() for part in row] for row in self.unchanged_v2.items()
                ]
            with os_errors_as("system", path=journal.path(HOLDERS)):
                replace_file(journal.path(HOLDERS), json.dumps(stored).encode())

    @classmethod
    def load(cls, journal: Journal) -> KeptHolders | None:
        """None if the file is damaged. An operation without the file has no keys to compare."""
        try:
            stored = json.loads(Path(journal.path(HOLDERS)).read_bytes())
            keys = [KeptKey(b64decode(key), Holder(lease, at), *rest) for key, lease, at, *rest in stored["keys"]]
            unchanged = {b64decode(key): at for key, at in stored.get("unchanged", ())}
            unchanged_v2 = {b64decode(key): b64decode(value) for key, value in stored.get("unchanged_v2", ())}
            return cls(stored["time_s"], keys, unchanged, unchanged_v2)
        except FileNotFoundError:
            return cls(None, ())
        except (OSError, ValueError, KeyError, TypeError):
            return None

    def compare(self, cluster: ClusterClient, new_cluster_id: str = "") -> HolderChanges | None:
        """Find the keys that have changed hands since the plan; None if the old cluster cannot be read.

        It is also None if the cluster with `new_cluster_id` already responds in its place.
        """
        keys = [key for key in self.keys if may_be_lock(key.key)]
        names = [*(key.key for key in keys), *self.unchanged, *self.unchanged_v2]

        async def read(client: Client) -> HolderChanges | None:
            header = (await client.kv.get(names[0], count_only=True, timeout=CALL_S)).header
            if f"{header.cluster_id:x}" == new_cluster_id:
                return None
            changes = self._changes(keys, *await read_holders(client, {key.key: key.holder for key in keys}))
            now = await LiveState(client, header.revision).load(list(self.unchanged))
            rewritten = {
                key for key, at in self.unchanged.items() if at != (now[key].mod_revision if key in now else 0)
            }
            return changes._replace(locks=sorted(rewritten.union(changes.locks)))

        if not names:
            return HolderChanges([], [])
        serving = cluster.serving(cluster.client.endpoints)
        if not serving or (changes := ask_member(cluster, serving[0], read)) is None:
            return None
        try:
            return changes._replace(locks=[*changes.locks, *self._rewritten_v2(V2Api(cluster.session, serving[:1]))])
        except V2Error:
            return None

    def _rewritten_v2(self, api: V2Api) -> list[bytes]:
        """Patroni rewrites the v2 key `leader` to renew it, so only its value shows a change."""
        scopes = {key.rpartition(b"/")[0] for key in self.unchanged_v2}
        now = {key: stored.value for scope in scopes for key, stored in api.read(scope).items()}
        return [key for key, value in self.unchanged_v2.items() if value != now.get(key, b"")]

    def read_scopes(self, cluster: ClusterClient) -> list[Election]:
        """Read the keys of the Patroni scopes that the plan keeps."""
        return [
            read_election(cluster, api, scope + b"/")
            for api, keys in ((Api.V3, self.unchanged), (Api.V2, self.unchanged_v2))
            for scope in sorted({key.rpartition(b"/")[0] for key in keys})
        ]

    def require_same(self, cluster: ClusterClient) -> None:
        """Raises Problem if a lock has changed hands since the plan, for example during the confirmation prompt."""
        if (changes := self.compare(cluster)) and changes.locks:
            raise Problem("lock-changed-hands", code=REFUSED, keys=name_keys(changes.locks))

    def _changes(self, keys: Sequence[KeptKey], present: Mapping[bytes, Holder], live: Set[int]) -> HolderChanges:
        """Classify the changed keys by the table above. `present` are their holders now; `live` are existing leases."""
        changes, age_s = HolderChanges([], []), max(UNDATED_AGE_S, age_since(self.time_s))
        for key, holder, ttl_s, was_held in keys:
            if present.get(key) == holder or (key not in present and not was_held):
                continue
            # A lease is short if the lease rule would leave the key out, were it absent from the cluster.
            is_short = judge_lease(key, holder, None, ttl_s=ttl_s, age_s=age_s).is_left_out
            # The key has another holder, or was deleted while its lease still exists.
            is_given_up = key in present or holder.lease in live
            (changes.locks if is_short and is_given_up else changes.others).append(key)
        return changes


def require_kept_holders(
    cluster: ClusterClient, journal: Journal, new_cluster_id: str, *, is_stopped: bool, may_be_stopped: bool
) -> None:
    """Just before the members stop, and at each resume. Raises OutdatedError if a lock has changed hands.

    `is_stopped`: the operation has stopped the members, and so has made this check while they last served.
    `may_be_stopped`: an earlier run has begun to stop them, after this check.
    """
    output, kept = cluster.output, KeptHolders.load(journal)
    assert output is not None, "the runner has set it"
    changes = None if kept is None else kept.compare(cluster, new_cluster_id)
    if changes is None:
        # The comparison has failed. Patroni's keys were readable for the plan, and must not go unchecked.
        if kept is not None and (kept.unchanged or kept.unchanged_v2) and not may_be_stopped:
            raise OutdatedError("holders-unread")
        if not is_stopped and (kept is None or any(key.is_held for key in kept.keys)):
            output.note_once("leases.not-compared")
    elif changes.locks:
        raise OutdatedError("holders-outdated", keys=name_keys(changes.locks))
    elif changes.others:
        output.note_once("finding.leases-return", count=len(changes.others), keys=name_keys(changes.others))


def ask_member(cluster: ClusterClient, endpoint: str, read: Callable[[Client], Coroutine[Any, Any, T]]) -> T | None:
    """Run `read` at a serving member; None if it fails, or refuses this user."""
    try:
        return cluster.at(endpoint, read)
    except RequestError:
        return None


async def read_holders(client: Client, old: Mapping[bytes, Holder]) -> tuple[dict[bytes, Holder], Set[int]]:
    """The present holders of these keys, and the living leases of those that have none. Raises RequestError."""
    present: dict[bytes, Holder] = {}
    unread = iter(sorted(old))
    while page := list(islice(unread, PART_KEYS)):
        now = await LiveState.at(client, page[0])
        present.update((key, holder) for key, kv in (await now.load(page)).items() if (holder := holder_of(kv)))
    leases = LiveLeases(client)
    await leases.read(holder.lease for key, holder in old.items() if key not in present)
    return present, leases.ttls.keys()
