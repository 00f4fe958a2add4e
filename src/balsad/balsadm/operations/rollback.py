"""The keys that `rollback`, `restore --prefix` and the web UI choose. old_keys.py checks and writes them."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Mapping, Set
from enum import Enum, auto

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.history.changes import Difference, differences
from balsad.balsadm.history.kubernetes.objects import ROOT
from balsad.balsadm.history.last_versions import last_versions
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.state import State, shown_key
from balsad.balsadm.history.writing.deletion_log import deleted_since
from balsad.balsadm.history.writing.lease_rule import Holder
from balsad.balsadm.history.writing.verified_state import VerifiedState
from balsad.balsadm.operations.old_keys import Selection
from balsad.client import Client


class Undone(Enum):
    """Which changes a rollback undoes."""

    ALL = auto()
    ALL_BUT_CREATIONS = auto()
    DELETIONS = auto()
    EACH_DELETION = auto()
    """Like `DELETIONS`, but a key returns as it was just before its deletion, even if the old state lacks it."""


class Rollback(Selection):
    """A key, or all keys below a prefix, as far as they differ from the cluster."""

    def __init__(
        self,
        client: Client,
        source: VerifiedState,
        name: bytes,
        *,
        is_prefix: bool,
        undone: Undone = Undone.ALL,
        until: VerifiedState | None = None,
    ) -> None:
        """With `until`, only the changes up to that state are undone, and no key that was written since.

        Raises Problem if that state is the earlier one.
        """
        super().__init__(source, name)
        if until is not None and until.state.revision < self.old.revision:
            raise Problem("until-before-to", code=USAGE, until=until.state.revision, to=self.old.revision)
        self.is_prefix = is_prefix
        self.newer: list[bytes] = []
        """The keys that did not exist then, and stay because of `Undone.ALL_BUT_CREATIONS`."""
        self.written_since: list[bytes] = []
        """The keys that stay because of `until`."""
        self._client = client
        self._undone = undone
        self._until = None if until is None else until.state
        self._deleted_leases: set[int] = set()

    @property
    def hints(self) -> list[Finding]:
        """About keys that the operator probably wants too."""
        namespace = re.fullmatch(f"{ROOT}/namespaces/([^/]+)", shown_key(self.prefix))
        if self.is_prefix or namespace is None:
            return []
        remedy = balsadm("k8s undo", "namespace", namespace[1])
        return [Finding(id="namespace-key-only", severity="info", about=namespace[1], remedy=remedy)]

    async def differences(self) -> AsyncIterator[Difference]:
        now = await LiveState.at(self._client, self.prefix)
        wanted = self._last_versions if self._undone is Undone.EACH_DELETION else self._wanted
        changes = wanted(self._until or now)
        async for change in changes if self._until is None else self._untouched(changes, self._until, now):
            yield change

    async def deleted_by_mistake(self, client: Client, absent: Mapping[bytes, Holder]) -> Set[bytes]:
        """Like the default, but if the two states are adjacent they show the request, even after a compaction."""
        is_one_request = self._until is not None and self._until.revision == self.old.revision + 1
        if is_one_request and len(self._deleted_leases) > 1:
            return absent.keys()
        return await super().deleted_by_mistake(client, absent)

    async def _wanted(self, later: State) -> AsyncIterator[Difference]:
        """Yield the differences to a later state that are to be undone."""
        async for change in differences(self.old, later, self.prefix if self.is_prefix else [self.prefix]):
            if change.new is None and change.old is not None and change.old.lease:
                self._deleted_leases.add(change.old.lease)
            if self._undone is Undone.ALL_BUT_CREATIONS and change.old is None:
                self.newer.append(change.key)
            elif self._undone is not Undone.DELETIONS or change.new is None:
                yield change

    async def _last_versions(self, later: State) -> AsyncIterator[Difference]:
        """Yield the last version of each key that was deleted up to a later state, and that is absent there."""
        earlier = [change.old async for change in self._wanted(later) if change.old and change.new is None]
        versions = await last_versions(self._client, self.old, later, self.prefix, earlier, is_prefix=self.is_prefix)
        for key in sorted(versions):
            yield Difference(key, versions[key], None)

    async def _untouched(
        self, changes: AsyncIterator[Difference], until: State, now: LiveState
    ) -> AsyncIterator[Difference]:
        """Yield the differences of the keys that the cluster still has as they were in the state `until`."""
        if self.is_prefix:
            revisions = await now.keys(self.prefix)
        else:
            revisions = {key: kv.mod_revision for key, kv in (await now.load([self.prefix])).items()}
        absent = []
        async for change in changes:
            if revisions.get(change.key) != (change.new.mod_revision if change.new else None):
                self.written_since.append(change.key)
            elif change.new is None:
                absent.append(change)
            else:
                yield change

        # An absent key may have been created and deleted again.
        deleted = await deleted_since(self._client, {change.key for change in absent}, until.revision)
        self.written_since = sorted([*self.written_since, *deleted])
        for change in absent:
            if change.key not in deleted:
                yield change
