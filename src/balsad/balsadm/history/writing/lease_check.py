"""Carries out `judge_old_state` (old_state.py) on old keys that are about to be written to a running cluster.

In a `Difference`, `old` is the key as it is to be written back, and `new` is the key as the cluster has it now. A key's
*holder* is its lease together with its create revision. `LeaseCheck` sorts the keys with leases like this:

    another holder has the key now                          left out, in `held`
    it may be a released lock, and its old lease lives      left out, in `run_out`
    it goes back to a holder that has lost it               permitted, in `returning`
    any other                                               permitted

Patroni's keys are left out, in `patroni_kept`, or close its election, in `closed`. Users are never written.

All coroutines raise RequestError.
"""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence, Set
from contextlib import suppress
from itertools import islice

from balsad.balsadm.history.changes import Difference
from balsad.balsadm.history.live import CALL_S, LiveState
from balsad.balsadm.history.state import State
from balsad.balsadm.history.writing import patroni
from balsad.balsadm.history.writing.elections import INDEX, read_scope
from balsad.balsadm.history.writing.key_writer import CONCURRENT_WRITES, finish_all
from balsad.balsadm.history.writing.lease_rule import Holder, LeaseVerdict, holder_of
from balsad.balsadm.history.writing.old_state import Judgement, Keys, judge_old_state
from balsad.client import Client
from balsad.client.messages import KeyValue
from balsad.errors import PermissionDeniedError


class LiveLeases:
    """The leases of a cluster, as far as they have been read."""

    def __init__(self, client: Client) -> None:
        self.ttls: dict[int, int] = {}
        """By ID, the granted TTL in seconds of each lease that was asked for and exists."""
        self._client = client
        self._asked: set[int] = set()
        self._listed: frozenset[int] | None = None
        """The IDs of all leases, read once to save requests for those that are gone; None if that is not permitted."""

    async def read(self, leases: Iterable[int]) -> None:
        """Add those that live to `ttls`. A user who may not list leases may still ask for each."""
        client, unread = self._client, set(leases) - self._asked
        if unread and not self._asked:
            with suppress(PermissionDeniedError):
                self._listed = frozenset(lease.ID for lease in (await client.lease.list(timeout=CALL_S)).leases)
        self._asked |= unread
        pending = iter(unread if self._listed is None else unread & self._listed)
        while page := list(islice(pending, CONCURRENT_WRITES)):
            responses = await finish_all(client, (client.lease.time_to_live(lease, timeout=CALL_S) for lease in page))
            self.ttls.update((response.ID, response.grantedTTL) for response in responses if response.TTL >= 0)


class _PatroniValues:
    """The old and the present keys of the scopes that differences have touched. Each is read once."""

    def __init__(self, client: Client, old: State, prefix: bytes) -> None:
        self.old: dict[bytes, bytes] = {}
        self.present: dict[bytes, bytes] = {}
        self._client = client
        self._old_state = old
        self._prefix = prefix
        self._scopes: set[bytes] = set()

    async def read(self, changes: Sequence[Difference]) -> None:
        candidates = {scope for change in changes if (scope := patroni.scope_of(change.key))} - self._scopes
        if not candidates:
            return
        now = await LiveState.at(self._client, changes[0].key)
        old = {change.key: change.old for change in changes if change.old}
        present = {change.key: change.new for change in changes if change.new}
        marks = sorted(scope + name for scope in candidates for name in (patroni.INITIALIZE, patroni.CONFIG))
        with suppress(PermissionDeniedError):  # a user who may read only one key
            old |= await self._old_state.load(marks)
            present |= await now.load(marks)
        found = (patroni.find_scopes(_values(old)) | patroni.find_scopes(_values(present))) & candidates
        for scope in found:
            self.old |= _values(await read_scope(self._old_state, scope))
            self.present |= _values(await read_scope(now, scope))
        if found:
            # The undo of a loop may write versions that are newer than the old state.
            self.old |= {key: kv.value for key, kv in old.items() if patroni.scope_of(key) in found}
            self._scopes |= found
            await self._old_state.keys(self._prefix)  # a file remembers only its last listing


def _values(kvs: Mapping[bytes, KeyValue]) -> dict[bytes, bytes]:
    return {key: kv.value for key, kv in kvs.items()}


class LeaseCheck:
    """Filters the differences that a rollback would undo, and collects the keys that it leaves out."""

    def __init__(
        self,
        client: Client,
        old: State,
        prefix: bytes,
        age_s: float,
        find_mistakes: Callable[[Mapping[bytes, Holder]], Awaitable[Set[bytes]]],
        *,
        strips_leases: bool,
        permits_all: bool,
    ) -> None:
        """All keys begin with `prefix`. `age_s` is the age of the `old` state.

        `find_mistakes` selects those of some absent keys that were deleted with the keys of other leases.
        `strips_leases`: the keys will be written without their leases, so none are read.
        `permits_all`: no key is left out because of its lease.
        """
        self.live: set[int] = set()
        """The living leases of the differences that have been yielded."""
        self.held: set[bytes] = set()
        """The keys that have another holder now."""
        self.run_out: set[bytes] = set()
        """The keys whose lease exists, but that may be released locks."""
        self.unnoticed: set[bytes] = set()
        """The keys that are left out, while their old holders still renew a lease that lacks them."""
        self.returning: set[bytes] = set()
        """The keys that are not left out, and go back to a holder that has lost them."""
        self.patroni_kept: set[bytes] = set()
        """The keys of Patroni that stay as they are."""
        self.closed: dict[bytes, patroni.ScopeVerdict] = {}
        """The scopes whose election the permitted differences close."""
        self._patroni = _PatroniValues(client, old, prefix)
        self._leases = LiveLeases(client)
        self._age_s = age_s
        self._find_mistakes = find_mistakes
        self._strips_leases = strips_leases
        self._permits_all = permits_all

    async def permitted(self, changes: AsyncIterable[Difference]) -> AsyncIterator[Difference]:
        """Yield the differences that may be undone. Those that a rule may concern come last, judged together."""
        pending: list[Difference] = []
        async for change in changes:
            if change.key.startswith(INDEX):  # it describes the present, like the keys of Patroni that stay
                continue
            if holder_of(change.old) or holder_of(change.new) or patroni.scope_of(change.key):
                pending.append(change)
            else:
                yield change
        await self._patroni.read(pending)
        await self._read_leases(pending)
        judgement = self._judge(pending)
        if mistakes := await self._mistakes_among(pending, judgement):
            judgement = self._judge(pending, mistakes)
        kept, closing = judgement.kept, judgement.closing
        for change in pending:
            key, scope = change.key, patroni.scope_of(change.key) or b""
            if key in closing and key == scope + patroni.STATUS:
                self.closed[scope] = judgement.scopes[scope]
                yield Difference(key, KeyValue(key=key, value=closing[key]), change.new)
            elif key in kept or key in closing:
                self.patroni_kept.add(key)
            elif key not in judgement.leases or self._permits(change, judgement.leases[key]):
                yield change

    async def _read_leases(self, changes: Sequence[Difference]) -> None:
        """Fill `live`. A key's present lease exists, so only the old leases of keys that lost their holder are read."""
        if self._strips_leases:
            return
        self.live.update(present.lease for change in changes if (present := holder_of(change.new)))
        lost = (change for change in changes if holder_of(change.old) != holder_of(change.new))
        await self._leases.read(old.lease for change in lost if (old := holder_of(change.old)))
        self.live.update(self._leases.ttls)

    async def _mistakes_among(self, changes: Sequence[Difference], judgement: Judgement) -> Set[bytes]:
        """Return the keys that were deleted by mistake, together with the keys of other leases.

        The history is searched only for those whose verdict depends on it: absent keys whose old lease still exists,
        and which would otherwise be left out.
        """
        doubtful = {}
        for change in changes:
            old, verdict = holder_of(change.old), judgement.leases.get(change.key)
            if old and old.lease in self.live and change.new is None and verdict and verdict.is_left_out:
                doubtful[change.key] = old
        return await self._find_mistakes(doubtful) if doubtful else set()

    def _judge(self, changes: Sequence[Difference], mistakes: Set[bytes] = frozenset()) -> Judgement:
        old = {change.key: holder for change in changes if (holder := holder_of(change.old))}
        present = {change.key: holder for change in changes if (holder := holder_of(change.new))}
        return judge_old_state(
            Keys(holders=old, patroni_values=self._patroni.old),
            Keys(holders=present, patroni_values=self._patroni.present),
            ttls=self._leases.ttls,
            age_s=self._age_s,
            mistakes=mistakes,
            restores_leases=self._permits_all,
        )

    def _permits(self, change: Difference, verdict: LeaseVerdict) -> bool:
        """Return whether a key may be written back, and add it to the sets for its verdict.

        A key whose old lease is gone is permitted here, unless it has another holder. It cannot get that lease back,
        which `plan_rollback` reports.
        """
        old, present = holder_of(change.old), holder_of(change.new)
        # The old lease still exists, so its process may believe that it has this key, although it does not.
        is_renewed = old is not None and old.lease in self.live and (present is None or present.lease != old.lease)
        if verdict is LeaseVerdict.OTHER_HOLDER:
            self.held.add(change.key)
        elif verdict.may_be_released and is_renewed:
            self.run_out.add(change.key)
        else:
            if verdict.is_returning:
                self.returning.add(change.key)
            return True
        if is_renewed:
            self.unnoticed.add(change.key)
        return False
