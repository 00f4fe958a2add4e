"""Finds and opens the elections of Patroni that balsadm has closed. patroni.py decides; this module reads and writes.

Each has an empty *index key* in the v3 API, by which any machine finds it with one request:

    /balsad/closed-elections/v3:/service/pg/

A primary that has kept running opens the election itself, so an index key can be outdated. It is then only deleted.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.v2_api import V2Api, V2Error
from balsad.balsadm.history.state import State, shown_key
from balsad.balsadm.history.writing import patroni
from balsad.balsadm.output.terminal import visible
from balsad.client.kv import compare, put_request
from balsad.client.messages import KeyValue
from balsad.errors import RequestError

INDEX: Final = b"/balsad/closed-elections/"


class Api(StrEnum):
    V2 = "v2"
    V3 = "v3"


def index_key(api: Api, scope: bytes) -> bytes:
    return INDEX + api.encode() + b":" + scope


@dataclass(frozen=True, slots=True)
class Election:
    """One entry of the index, with the present keys of its scope."""

    api: Api
    scope: bytes
    values: Mapping[bytes, bytes] = field(default_factory=dict)
    error: str = ""
    """Why the keys could not be read or written."""

    @property
    def name(self) -> str:
        return shown_key(self.scope)

    @property
    def closed(self) -> patroni.ClosedElection | None:
        return patroni.closed_election(self.scope, self.values)

    @property
    def leader(self) -> str:
        return patroni.leader(self.scope, self.values)

    @property
    def finding(self) -> Finding | None:
        """None if Patroni has a leader, or can elect one."""
        closed, recover = self.closed, balsadm("recover")
        if self.error:
            return unread_finding(self.name, self.error)
        if closed is None or self.leader:
            return None
        if not closed.opening and not closed.absent:
            state = "diverged"
        elif closed.is_ready:
            state = "ready"
        else:
            state = "absent" if closed.absent else "unnamed"
        return Finding(
            id="election-closed",
            about=self.name,
            severity="error",
            remedy=recover,
            otherwise=""
            if closed.is_ready or not closed.opening
            else recover.with_arguments("--open-election", self.name),
            facts={"state": state, "otherwise": "election-closed", "nodes": visible(", ".join(closed.absent))},
        )


async def read_scope(state: State, scope: bytes) -> dict[bytes, KeyValue]:
    """Read Patroni's keys in a scope, which other applications may share. Raises RequestError, Problem."""
    members = [key for key in await state.keys(scope + patroni.MEMBERS) if patroni.scope_of(key) == scope]
    return await state.load(sorted([*members, *(scope + name for name in patroni.NAMES)]))


def scope_fields(scope: bytes, verdict: patroni.ScopeVerdict) -> dict[str, object]:
    """The fields of a plan's texts about a scope."""
    return {"scope": shown_key(scope), "nodes": visible(", ".join(verdict.awaited or ())) or "-"}


def unread_finding(scope: str, reason: str) -> Finding:
    remedy, facts = balsadm("recover", "--user", "root"), {"state": "unread", "reason": reason}
    return Finding(id="election-closed", about=scope, severity="error", remedy=remedy, facts=facts)


def read_elections(cluster: ClusterClient) -> list[Election]:
    """Read the index, and the keys of each scope in it. Raises RequestError if the index cannot be read."""
    elections = []
    for kv in cluster.run(cluster.client.kv.get(INDEX, prefix=True, timeout=cluster.timeout_s)).kvs:
        api, _, scope = kv.key.removeprefix(INDEX).partition(b":")
        if api in (b"v2", b"v3") and scope:
            elections.append(read_election(cluster, Api(api.decode()), scope))
    return elections


def read_election(cluster: ClusterClient, api: Api, scope: bytes) -> Election:
    try:
        if api is Api.V2:
            keys = V2Api(cluster.session, cluster.client.endpoints).read(scope)
            return Election(api, scope, {key: stored.value for key, stored in keys.items()})
        kvs = cluster.run(cluster.client.kv.get(scope, prefix=True, timeout=cluster.timeout_s)).kvs
        return Election(api, scope, {kv.key: kv.value for kv in kvs})
    except (RequestError, V2Error) as error:
        return Election(api, scope, error=str(error))


def swap(cluster: ClusterClient, api: Api, write: patroni.Write) -> bool:
    """Make a write unless its key has changed. Returns whether it was made. Raises RequestError, V2Error."""
    key, expected, value, ttl_s = write
    if api is Api.V2:
        return V2Api(cluster.session, cluster.client.endpoints).swap(key, expected, value, ttl_s)
    client, timeout_s = cluster.client, cluster.timeout_s
    lease = cluster.run(client.lease.grant(ttl_s, timeout=timeout_s)).ID if ttl_s else 0
    guard = compare(key, "create_revision", "=", 0) if expected is None else compare(key, "value", "=", expected)
    return cluster.run(client.kv.txn([guard], [put_request(key, value, lease=lease)], timeout=timeout_s)).succeeded
