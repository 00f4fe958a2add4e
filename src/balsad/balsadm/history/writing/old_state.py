"""`judge_old_state`: the one function that decides what of an old state may go back in time. It is pure.

    rule             what it prevents                                 module
    leases           two holders of one lock                          lease_rule.py
    Patroni          the promotion of a node that lacks rows          patroni.py
    authentication   keys that were protected, and are open to all    here

Every way back in time describes the old state and the present one as `Keys`, and carries out the `Judgement`:

    restore, --print, and a rebuild or salvage that may lack writes   operations/rebuild/sources/way_back.py (v3)
                                                                      operations/rebuild/sources/way_back_v2.py (v2)
    rollback, --prefix, --merge, k8s undo, the web UI                 lease_check.py

`--to-file` and `--to-dir` are exact exports, and do not call it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from balsad.balsadm.history.writing import patroni
from balsad.balsadm.history.writing.lease_rule import Holder, LeaseVerdict, judge_lease


@dataclass(frozen=True, slots=True, kw_only=True)
class Keys:
    """What the rules need of one state. An unknown state is `Keys()`, like that of a cluster which has lost all."""

    holders: Mapping[bytes, Holder] = field(default_factory=dict)
    """Of the keys with leases. The present state needs only those that the old state would replace."""
    patroni_values: Mapping[bytes, bytes] = field(default_factory=dict)
    """Of the keys that are named like Patroni's."""
    has_auth: bool = False


@dataclass(frozen=True, slots=True)
class Judgement:
    """Whatever it does not mention goes back."""

    leases: Mapping[bytes, LeaseVerdict]
    """For the keys with leases, except Patroni's."""
    scopes: Mapping[bytes, patroni.ScopeVerdict]
    keeps_users: bool
    """Whether the present users, roles and authentication stay."""

    @property
    def kept(self) -> set[bytes]:
        """The keys of Patroni that stay as they are at present."""
        return {key for verdict in self.scopes.values() for key in verdict.kept}

    @property
    def closing(self) -> dict[bytes, bytes]:
        """The values that close Patroni's elections."""
        return {key: value for verdict in self.scopes.values() for key, value in verdict.closing.items()}


def judge_old_state(
    old: Keys,
    present: Keys,
    *,
    ttls: Mapping[int, int],
    age_s: float,
    mistakes: Collection[bytes] = (),
    restores_leases: bool = False,
) -> Judgement:
    """Judge a state that was current `age_s` ago.

    `ttls` has the TTL of each old lease that would exist afterwards. `mistakes` are the keys that one request has
    deleted together with a key of another lease. `restores_leases` turns off the rule for leases, and no other.
    """
    found = patroni.find_scopes(old.patroni_values) | patroni.find_scopes(present.patroni_values)
    scopes = {scope: patroni.judge_scope(scope, old.patroni_values, present.patroni_values) for scope in sorted(found)}
    leases = {}
    for key in () if restores_leases else {**old.holders, **present.holders}:
        if not scopes or patroni.scope_of(key) not in scopes:
            holder = old.holders.get(key)
            leases[key] = judge_lease(
                key,
                holder,
                present.holders.get(key),
                ttl_s=ttls.get(holder.lease) if holder else None,
                age_s=age_s,
                is_deleted_by_mistake=key in mistakes,
            )
    return Judgement(leases, scopes, keeps_users=present.has_auth and not old.has_auth)
