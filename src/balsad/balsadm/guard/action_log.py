"""The action log: the journal's entries in the backup target, shared by all guards of a cluster.

    guard/CLUSTER-ID/00000007      {"format": 1, "entry": {"event": "begin", ...}, "after": {...}, "nonce": "..."}

An *action* is an automatic repair. The *journal* (`LogState`) says which action is open, which have failed, and whether
actions are paused; `after` is that state once the entry is applied.

The writer of entry 7 has read entry 6. The target creates a name only once, so one of two guards that want to begin
an action is refused. While the target is unreachable, no action begins.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress
from typing import Any, Final

from balsad.balsadm.backup.targets import Target, read_record
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.guard import state
from balsad.balsadm.guard.journal import Entry, Event, LogState, Result, apply_entry
from balsad.balsadm.guard.state import ActionState
from balsad.balsadm.invocation.context import Context
from balsad.base.small_files import parse_json

DIRECTORY: Final = "guard/"
FORMAT: Final = 1
_ENTRIES_KEPT: Final = 200


def open_action_log(context: Context, cluster_id: str = "") -> ActionLog:
    """The selected cluster's action log. The cluster need not respond if its ID is recorded. Raises Problem."""
    cluster_id = cluster_id or known_cluster_id(context) or context.session.cluster_id()
    numbers = state.read(ActionState, state.path_of(ActionState, context.session.connection.title)).numbers
    return ActionLog(context.backups.target(patient=False), cluster_id, numbers.get(cluster_id, 0))


def recent_entries(context: Context, limit: int) -> list[Entry]:
    """Newest first; empty if the cluster's ID is not recorded yet. Raises Problem."""
    return open_action_log(context).entries(limit) if known_cluster_id(context) else []


def known_cluster_id(context: Context) -> str:
    """The ID in the cluster file, or else the one that was last observed; empty without either."""
    session = context.session
    return session.recorded_id or next((membership.cluster_id for membership in session.recorded[-1:]), "")


class ActionLog:
    """Entries never change. All methods raise Problem."""

    def __init__(self, target: Target, cluster_id: str, known: int = 0) -> None:
        """`known`: the highest entry number that this machine has seen."""
        self._target = target
        self.prefix = f"{DIRECTORY}{cluster_id}/"
        self.known = known
        self._last = LogState()

    def read(self) -> LogState:
        """The current state."""
        numbers = self._numbers()
        if max(numbers, default=0) < self.known:
            # An unmounted disk or another target: pauses and running actions would be forgotten.
            raise Problem("guard-journal-lost", code=REFUSED, url=self._target.url, number=self.known)
        if not numbers:
            return LogState()
        self.known = numbers[-1]
        if self._last.number != self.known:
            _entry, self._last = self._get(self.known)
        return self._last

    def entries(self, limit: int) -> list[Entry]:
        """Newest first."""
        return [self._get(number)[0] for number in reversed(self._numbers()[-limit:])]

    def append(self, journal: LogState, entry: Entry) -> LogState | None:
        """Write the entry that follows `journal`. Returns None if another writer was first."""
        changed = apply_entry(journal, entry)
        stored = {"format": FORMAT, "entry": to_plain(entry), "after": to_plain(changed), "nonce": os.urandom(8).hex()}
        name, data = self._name(changed.number), json.dumps(stored).encode()
        if not self._target.put_new(name, data):
            return None
        self.known = changed.number
        if entry.event == Event.BEGIN and self._allows_overwriting(name, data):
            # The target has no conditional writes, so another guard may have begun as well.
            end = Entry(event=Event.END, at=entry.at, by=entry.by, act=entry.act, result=Result.CANCELLED)
            self.append(changed, end)
            raise Problem("guard-not-exclusive", code=REFUSED, url=self._target.url)
        if changed.number > _ENTRIES_KEPT:
            with suppress(Problem):  # the target may be append-only
                self._target.delete([self._name(changed.number - _ENTRIES_KEPT)])
        return changed

    def _allows_overwriting(self, name: str, data: bytes) -> bool:
        """Whether the target lacks conditional writes: it says so, or it accepts the existing `name` a second time."""
        return not self._target.is_exclusive or self._target.put_new(name, data)

    def _numbers(self) -> list[int]:
        names = (item.name.removeprefix(self.prefix) for item in self._target.list(self.prefix))
        return sorted(int(name) for name in names if name.isascii() and name.isdigit())

    def _name(self, number: int) -> str:
        return f"{self.prefix}{number:08}"

    def _get(self, number: int) -> tuple[Entry, LogState]:
        name = self._name(number)
        try:
            stored: dict[str, Any] = parse_json(read_record(self._target, name) or b"")
            if stored["format"] != FORMAT:
                raise ValueError(f"format {stored['format']}")
            return of_plain(Entry, stored["entry"]), of_plain(LogState, stored["after"])
        except (ValueError, KeyError, TypeError) as error:
            raise Problem("guard-journal", file=name, url=self._target.url, reason=str(error)) from error
