"""Carries out `judge_old_state` (history/writing/old_state.py) on the data of a new cluster that goes back in time.

That is every restore, also with --print, and a rebuild or salvage that may lack writes. This module reads the present
state and edits the db file; way_back_v2.py does the same for the v2 API.

A key that is left out is removed from the file. So is its lease, with any other keys, if the key has another holder now
or was the lease's last: the old holder then learns at its next renewal that it holds nothing. The keys of the present
holders are added, with their leases. kept_holders.py checks that the verdicts are still true later.

A `Holder` is a key's lease together with its create revision. `old` describes the source's db file, and `present` the
running cluster. A *scope* is the key prefix of one Patroni cluster.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.history.comparing.key_groups import name_keys
from balsad.balsadm.history.file import reading
from balsad.balsadm.history.opening.v2_keys import V2State
from balsad.balsadm.history.state import shown_key
from balsad.balsadm.history.writing import patroni
from balsad.balsadm.history.writing.bulk_deletions import deleted_in_bulk
from balsad.balsadm.history.writing.elections import Api, index_key, scope_fields
from balsad.balsadm.history.writing.lease_rule import Holder, LeaseVerdict, age_since, is_lock_of
from balsad.balsadm.history.writing.old_state import Judgement, Keys, judge_old_state
from balsad.balsadm.operations.rebuild.sources.kept_holders import (
    KeptHolders,
    KeptKey,
    ask_member,
    may_be_lock,
    read_holders,
)
from balsad.balsadm.operations.rebuild.sources.leased_rows import (
    DbFile,
    LeasedRows,
    edit_leased_rows,
    read_leased_rows,
)
from balsad.balsadm.operations.rebuild.sources.present_auth import StoredAuth, UserSearch, auth_to_keep
from balsad.balsadm.operations.rebuild.sources.present_keys import PresentKeys, read_present_keys
from balsad.balsadm.operations.rebuild.sources.way_back_v2 import JudgedV2, PresentV2, judge_v2, read_present_v2
from balsad.balsadm.output.report import Detail, Indented, Item
from balsad.balsadm.texts import Note
from balsad.client import Client
from balsad.client.messages import KeyValue

_REASONS: Final = {
    LeaseVerdict.OTHER_HOLDER: "leases.other-holder",
    LeaseVerdict.RELEASED: "leases.released",
    LeaseVerdict.RUN_OUT: "leases.run-out",
}
_WITH_LEASE: Final = "leases.with-lease"
_Verdicts = Mapping[bytes, LeaseVerdict]


@dataclass(frozen=True, slots=True, kw_only=True)
class WayBack:
    """What is known about one way back in time, besides its data."""

    time_s: float | None
    """When the source was last known to be current."""
    cluster: ClusterClient | None = None
    """Where the present keys are read, if it serves. None if they are unknown, or the command does not contact it."""
    users: UserSearch | None = None
    """Where else the present users may be; None if nothing suggests that the source lacks them."""
    restores_leases: bool = False
    is_deferred: bool = False
    """Whether the data is installed at an unknown time, when the present keys are outdated too."""
    has_v2_api: bool = True
    """False if the members' release has none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Applied:
    """The result of `apply_rules`."""

    v2: V2State
    added: Sequence[KeyValue] = ()
    """The keys that are still to be added to the db file."""
    key_count_change: int = 0
    is_edited: bool = False
    """Whether any key is removed, replaced or added."""
    edited_keys: Collection[bytes] = ()
    """All keys that may be."""
    auth: StoredAuth | None = None
    """The users that have replaced the source's."""
    has_closed_election: bool = False
    kept: KeptHolders = field(default_factory=lambda: KeptHolders(None, ()))
    leased_count: int = 0
    """The number of the source's keys with leases that are left out or replaced."""
    cost: Sequence[Item] = ()
    """What the plan says about it."""
    risks: Sequence[Finding] = ()
    """What the operator must accept."""


@dataclass(slots=True)
class _Edits:
    """How the restored keys and leases differ from the source's."""

    removed: set[bytes] = field(default_factory=set)
    """Patroni's keys that its rule leaves out."""
    added: dict[bytes, KeyValue] = field(default_factory=dict)
    """The keys that are taken from the running cluster, and those that close an election."""
    granted: dict[int, int] = field(default_factory=dict)
    """The TTL of each added lease."""


@dataclass(frozen=True, slots=True)
class _Present:
    """What the running cluster has of the source's keys. It is empty if that is unknown."""

    holders: Mapping[bytes, Holder] = field(default_factory=dict)
    live: Set[int] = frozenset()
    """The old leases that still exist, of those whose keys are absent."""
    mistakes: Collection[bytes] = ()
    """The keys that were deleted in bulk, which is no release by their holder."""
    keys: PresentKeys = field(default_factory=PresentKeys)


def apply_rules(way: WayBack, db: DbFile, v2: V2State) -> Applied:
    """Edit a db file in place, and return what else the new cluster gets. Raises Problem."""
    with reading(db.path):
        old = read_leased_rows(db)
    cluster = way.cluster
    serving = [] if cluster is None else cluster.serving(cluster.client.endpoints)
    read = None
    if cluster is not None and serving:
        read = ask_member(cluster, serving[0], lambda client: _read_cluster(client, way, old))
    present = read or _Present()
    auth = None if way.users is None else auth_to_keep(db.path, cluster, serving, way.users)
    judgement = _judge(way, old, present, has_auth=auth is not None)
    judged_v2 = _judge_v2(way, v2, serving)

    # A lock that has changed hands since the source stays with its present holder.
    verdicts = judgement.leases
    edits = _add_present_holders(verdicts, present.keys)
    present_keys = [
        KeptKey(key, Holder(kv.lease, kv.create_revision), present.keys.ttls[kv.lease], is_held=True)
        for key, kv in edits.added.items()
    ]
    _add_patroni(judgement, old, present.keys, edits)
    closed = [*_index_keys(Api.V3, judgement), *_index_keys(Api.V2, judged_v2.judgement)]
    edits.added.update((key, KeyValue(key=key, version=1)) for key in closed)

    # The former holders' leases end with all their keys, unless a present holder uses the same lease.
    former_leases = set() if way.restores_leases else _former_holders(old, verdicts, present) - edits.granted.keys()
    kept_keys, left_out = _divide_old_keys(old, verdicts, edits, former_leases)

    # An added key replaces the source's, so that is removed too. A lease ends if no kept key is left on it.
    removed_keys = {*edits.removed, *edits.added, *(key for keys in left_out.values() for key in keys)}
    leases_of_removed = {old.holders[key].lease for key in removed_keys if key in old.holders}
    ended = (leases_of_removed | former_leases) - {key.holder.lease for key in kept_keys} - edits.granted.keys()
    removed_count = 0
    if removed_keys or ended:
        with reading(db.path):
            removed_count = edit_leased_rows(db, old, removed=removed_keys, ended=ended, granted=edits.granted)
    if auth is not None and judgement.keeps_users:
        auth.write(db.path)

    held = [key.key for key in present_keys if key.key not in judgement.kept]
    # The owner of such a key can still renew its lease, and so does not learn that the key is gone.
    unnoticed = [key for keys in left_out.values() for key in keys if old.holders[key].lease not in ended]
    cost = [
        *_describe_leases(left_out, [*held, *judged_v2.held]),
        *_warning("finding.leases-unnoticed", unnoticed),
        *_warning("finding.leases-return", [key.key for key in kept_keys if not key.is_held]),
        *_describe_rest(way, judgement, "rebuild.keeps-auth"),
        *_describe_rest(
            way, judged_v2.judgement, "rebuild.new-v2-root" if judged_v2.is_root_new else "rebuild.keeps-v2-auth"
        ),
    ]
    unchanged = {} if read is None or way.is_deferred else _deciding_revisions(judgement, present.keys)
    compared = present_keys if way.restores_leases else [*kept_keys, *present_keys]
    return Applied(
        v2=judged_v2.state,
        added=list(edits.added.values()),
        key_count_change=len(edits.added) - removed_count,
        is_edited=bool(removed_count or edits.added),
        edited_keys=removed_keys,
        auth=auth,
        has_closed_election=bool(closed),
        kept=KeptHolders(way.time_s, compared, unchanged, judged_v2.unchanged),
        leased_count=len(removed_keys & old.holders.keys()),
        cost=cost,
        risks=[Finding(id="v2-auth-unknown", remedy="", is_risk=True)] if judged_v2.may_open_keys else [],
    )


def _judge(way: WayBack, old: LeasedRows, present: _Present, *, has_auth: bool = False) -> Judgement:
    values = {key: kv.value for key, kv in present.keys.patroni_keys.items() if kv.version}
    return judge_old_state(
        Keys(holders=old.holders, patroni_values=old.patroni_values, has_auth=old.has_auth),
        Keys(holders=present.holders, patroni_values=values, has_auth=has_auth),
        ttls=old.ttls,
        age_s=age_since(way.time_s),
        mistakes=present.mistakes,
        restores_leases=way.restores_leases,
    )


def _judge_v2(way: WayBack, old: V2State, serving: Sequence[str]) -> JudgedV2:
    present = read_present_v2(old, way.cluster, serving, way.users) if way.has_v2_api else PresentV2()
    if way.is_deferred:
        present = replace(present, keys={})
    return judge_v2(old, present, restores_leases=way.restores_leases)


async def _read_cluster(client: Client, way: WayBack, old: LeasedRows) -> _Present:
    """Read the holders of the source's keys in the running cluster, the other keys of those holders, and Patroni's."""
    present = _Present(*await read_holders(client, {} if way.restores_leases else old.holders))
    verdicts = _judge(way, old, present).leases
    # These keys are gone while their leases exist. Their holders may have released them, or a bulk deletion may have
    # removed them by mistake. The cluster's history of all keys (the empty prefix) decides.
    doubtful = {
        key: old.holders[key]
        for key, verdict in verdicts.items()
        if verdict.may_be_released and old.holders[key].lease in present.live
    }
    if doubtful:
        revision = max(int.from_bytes(old.rows[key][:8]) for key in doubtful)  # all of them existed then
        present = replace(present, mistakes=await deleted_in_bulk(client, doubtful, revision, b""))
    if way.is_deferred:
        return present
    new_holders = {present.holders[key].lease for key in _moved(verdicts)}
    return replace(present, keys=await read_present_keys(client, new_holders, patroni.find_scopes(old.patroni_values)))


def _add_patroni(judgement: Judgement, old: LeasedRows, present: PresentKeys, edits: _Edits) -> None:
    """Add the edits for Patroni's keys. The present ones with a lease are already among those of the holders."""
    for key in judgement.kept - edits.added.keys():
        kv = present.patroni_keys.get(key)
        if kv is None or not kv.version:
            edits.removed.add(key)
        elif kv.value != old.patroni_values.get(key) or key in old.holders:
            edits.added[key] = kv
    for key, value in judgement.closing.items():
        edits.added[key] = KeyValue(key=key, value=value, version=1)


def _index_keys(api: Api, judgement: Judgement) -> list[bytes]:
    return [index_key(api, scope) for scope, verdict in judgement.scopes.items() if verdict.awaited is not None]


def _describe_leases(left_out: Mapping[str, Sequence[bytes]], held: Sequence[bytes]) -> Iterator[Item]:
    if held:
        yield Note("leases.present-holders", {"count": len(held), "keys": name_keys(held)})
    left_out = {reason: list(filter(may_be_lock, keys)) for reason, keys in left_out.items()}
    if any(left_out.values()):
        yield Note("leases.left-out", {})
    for reason, keys in left_out.items():
        if keys:
            yield Indented(Note(reason, {"count": len(keys), "prefixes": name_keys(keys)}))
            yield from (Detail(Indented(Indented(shown_key(key)))) for key in keys)


def _warning(text_id: str, keys: Sequence[bytes]) -> Iterator[Item]:
    if locks := list(filter(may_be_lock, keys)):
        yield Note(text_id, {"count": len(locks), "keys": name_keys(locks)})


def _describe_rest(way: WayBack, judgement: Judgement, users_text_id: str) -> Iterator[Item]:
    for scope, verdict in judgement.scopes.items():
        fields = scope_fields(scope, verdict)
        if verdict.awaited is None:
            yield Note("election.stays", fields)
        else:
            yield Note("election.closes-later" if way.is_deferred else "finding.election-closes", fields)
    if judgement.keeps_users:
        yield Note(users_text_id, {})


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
        verdict = verdicts.get(key, LeaseVerdict.SAME_HOLDER)
        if verdict.is_left_out or holder.lease in taken:
            left_out[_REASONS.get(verdict, _WITH_LEASE)].append(key)
        else:
            kept.append(KeptKey(key, holder, old.ttls.get(holder.lease), is_held=not verdict.is_returning))
    return kept, left_out


def _moved(verdicts: _Verdicts) -> list[bytes]:
    """The possible locks that have another holder now."""
    return [key for key, verdict in verdicts.items() if verdict is LeaseVerdict.OTHER_HOLDER and may_be_lock(key)]


def _former_holders(old: LeasedRows, verdicts: _Verdicts, present: _Present) -> set[int]:
    """The old leases whose owners may believe that they hold a lock which the restored cluster does not give them."""
    leases = {old.holders[key].lease for key in _moved(verdicts)}
    # Unless the cluster shows that its owner has lived on without it, a lock that is left out may still be held.
    locks = (key for key, verdict in verdicts.items() if verdict is LeaseVerdict.RELEASED)
    leases |= {old.holders[key].lease for key in locks} - present.live
    # An old lease has taken a lock since the source was saved, so the restored cluster lacks that key.
    for lease, keys in present.keys.attached.items():
        if lease in old.ttls and any(is_lock_of(key, lease) and key not in old.holders for key in keys):
            leases.add(lease)
    return leases


def _deciding_revisions(judgement: Judgement, present: PresentKeys) -> dict[bytes, int]:
    """The mod revisions of the keys that say which Patroni node has all rows; 0 for an absent one."""
    keys = (scope + name for scope in judgement.scopes for name in patroni.DECIDING)
    return {key: present.patroni_keys[key].mod_revision if key in present.patroni_keys else 0 for key in keys}
