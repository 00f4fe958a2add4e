"""The records by which the guards of a cluster know each other. `backup follow` counts as a guard.

    guard/hosts/NAME-IN-HEX/GUARD/MILLISECONDS.json    `GuardRecord`, with "format": 1 and "sha256"

Each guard replaces its record every minute, and when its state changes. The time descends, so that a listing begins
with the newest record even if the target refuses deletes. All functions raise Problem if the target fails.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, Final

from balsad.balsadm.backup.formats.checksummed import decode_checksummed, encode_checksummed
from balsad.balsadm.backup.targets import Item, Target, descending, first_page, read_record
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.base.problem import Problem

_FORMAT: Final = 1
_MISSED_RECORDS: Final = 5


class Role(StrEnum):
    ACTIVE = "active"
    STANDBY = "standby"
    STARTING = "starting"
    FAILING = "failing"
    STOPPED = "stopped"
    """It is expected back, as after a reboot."""
    REMOVED = "removed"


@dataclass(frozen=True, slots=True, kw_only=True)
class GuardRecord:
    """What one guard last reported about itself. Times are in seconds since 1970."""

    id: str
    host: str
    role: str
    """A `Role`."""
    time: float
    interval_s: float
    """The longest time until its next record."""
    installed: float = 0.0
    """When it first ran with this state directory."""
    cluster_id: str = ""
    generation: int = 0
    """The stored generation when it last checked."""
    settings: Mapping[str, Any] = field(default_factory=dict)
    """Its own, as `agreed_settings` returns them."""
    can_test_restores: bool = True
    error: str = ""
    """Why it stores no changes, if that has lasted."""
    error_id: str = ""
    displaced: int = 0
    """How often another guard took over from it in the last hour, although it was running."""

    def is_lost(self, now: float) -> bool:
        """Whether it has missed several records in a row."""
        return now - self.time > _MISSED_RECORDS * self.interval_s

    def is_running(self, now: float) -> bool:
        return self.role != Role.STOPPED and not self.is_lost(now)

    def is_partner(self, now: float, active_host: str) -> bool:
        """Whether it has just reported the role that it should have while `active_host` is the active guard's host.

        A guard on another host that still claims to be active has died.
        """
        is_recent = now - self.time < 1.5 * self.interval_s
        return is_recent and self.role == (Role.ACTIVE if self.host == active_host else Role.STANDBY)

    def summary(self, now: float) -> dict[str, object]:
        """An element of `guards` in the JSON output of `status`. An unknown role is shown as "starting"."""
        known_role = self.role if self.role in set(Role) else Role.STARTING
        role = "lost" if self.is_lost(now) else known_role
        return {
            "host": self.host,
            "role": role,
            "age_s": max(0, round(now - self.time)),
            "tests": self.can_test_restores,
        }


def _prefix(cluster: str, guard: str = "") -> str:
    return f"guard/hosts/{cluster.encode().hex()}/" + (f"{guard}/" if guard else "")


def read_guards(target: Target, cluster: str, items: Iterable[Item]) -> list[GuardRecord]:
    """The guards in a listing, by host, except those that were removed."""
    newest: dict[str, Item] = {}
    pattern = re.compile(_prefix(cluster) + r"([0-9a-f]+)/\d{19}\.json", re.ASCII)
    for item in items:
        if cluster and (match := pattern.fullmatch(item.name)):
            newest.setdefault(match[1], item)
    records = []
    for guard, item in newest.items():
        # If the record was replaced after the listing, list this guard again.
        record = _read(target, [item]) or _read(target, first_page(target, _prefix(cluster, guard))[:2])
        if record is not None and record.role != Role.REMOVED:
            records.append(replace(record, id=guard))  # A guard keeps its directory if its host is renamed.
    return sorted(records, key=lambda record: (record.host, record.id))


def _read(target: Target, items: Iterable[Item]) -> GuardRecord | None:
    """Return the first of these records that can be read; None if none can."""
    for item in items:
        with suppress(ValueError):  # It was replaced meanwhile, or is damaged.
            return of_plain(GuardRecord, decode_checksummed(read_record(target, item.name) or b"", _FORMAT))
    return None


def without_succeeded(guards: Sequence[GuardRecord], now: float) -> list[GuardRecord]:
    """Leave out those in whose place a new guard has appeared: on a reinstalled host, or as a pod with another name."""
    guards = [old for old in guards if not any(_is_renamed(old, new) for new in guards)]
    # `gone` begins with the guards of reinstalled hosts: a new guard was installed there after their last record.
    gone = [old for old in guards if any(new.host == old.host and new.installed > old.time for new in guards)]
    # Each running guard takes the place of at most one that stopped reporting before it was installed.
    # Those on reinstalled hosts are matched first, and then the most recently seen.
    install_times = sorted(guard.installed for guard in guards if guard.is_running(now))
    for guard in sorted(guards, key=lambda guard: (guard not in gone, -guard.time)):
        has_stopped_reporting = guard in gone or guard.is_lost(now)
        if has_stopped_reporting and install_times and install_times[-1] > guard.time:
            install_times.pop()
            gone.append(guard)
    return [guard for guard in guards if guard not in gone]


def _is_renamed(old: GuardRecord, new: GuardRecord) -> bool:
    """Whether a guard has restarted with its state directory, but under the ID of its host's new name."""
    has_same_directory = bool(old.installed) and old.installed == new.installed
    return has_same_directory and old.time < new.time and (old.role == Role.STOPPED or old.host == new.host)


class RecordWriter:
    """Replaces the record of one guard."""

    def __init__(self, cluster: str, guard: str) -> None:
        self._prefix = _prefix(cluster, guard)
        self._names: list[str] | None = None
        """The records that the next write replaces; None until they have been listed."""

    def write(self, target: Target, record: GuardRecord) -> None:
        """Store a record, and delete this guard's earlier ones."""
        if self._names is None:
            self._names = [item.name for item in first_page(target, self._prefix)]
        name = f"{self._prefix}{descending(int(record.time * 1000))}.json"
        target.put_new(name, encode_checksummed(to_plain(record), _FORMAT))
        outdated, self._names = [old for old in self._names if old != name], [name]
        with suppress(Problem):  # Some targets refuse all deletes.
            target.delete(outdated)

    def withdraw(self, target: Target) -> None:
        """Delete the last record that this writer has stored."""
        if self._names:
            target.delete(self._names)


def remove_guard(target: Target, cluster: str, guard: GuardRecord, now: float) -> None:
    """Stop expecting a guard. If it still runs, its next record brings it back."""
    removed = replace(guard, role=Role.REMOVED, time=max(now, guard.time + 0.01))
    RecordWriter(cluster, guard.id).write(target, removed)
    with suppress(Problem):  # Where deletes are refused, the last record says that it was removed.
        target.delete([item.name for item in first_page(target, _prefix(cluster, guard.id))])
