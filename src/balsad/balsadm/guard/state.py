"""The guard's files on this machine, below the state directory. Each is JSON with `"format": 1`.

guard/NAME.json          `AlertState`: the open alerts, so that a restart sends nothing twice
guard/NAME.json.lock     locked while a guard runs; contains the guard's random ID
guard/queue/NAME.json    `QueueState`: messages that are not delivered yet
guard/actions/NAME.json  `ActionState`: what the rules need from earlier checks
"""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

from balsad.balsadm.base.files import replace_file
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.base.problem import REFUSED, GuardRunning, Problem, os_errors_as
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.guard.alerts import Alert
from balsad.balsadm.guard.history import History
from balsad.balsadm.guard.rules import Decision
from balsad.base.go.errors import reason
from balsad.base.small_files import parse_json, read_small_file

T = TypeVar("T")
FORMAT: Final = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class AlertState:
    """The field names are those of the file."""

    looked: float = 0.0
    """The time of the last check."""
    drilled: float = 0.0
    """The time of the last restore test."""
    copy_drilled: float = 0.0
    troubles: Sequence[Alert] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class QueuedMessage:
    channel: str
    message: Mapping[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueState:
    messages: Sequence[QueuedMessage] = ()
    """Oldest first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ActionState:
    history: History = field(default_factory=History)
    decisions: tuple[Decision, ...] = ()
    acts_since: float = 0.0
    """The start time of the last action whose command this guard ran."""
    resumed: float = 0.0
    """The start time of the last action whose repair it resumed after a restart."""
    numbers: Mapping[str, int] = field(default_factory=dict)
    """The highest entry number seen in the action log, by cluster ID."""


_DIRECTORIES: Final[Mapping[type, tuple[str, ...]]] = {
    AlertState: (),
    QueueState: ("queue",),
    ActionState: ("actions",),
}


def path_of(kind: type, cluster: str) -> str:
    """Raises Problem."""
    return os.path.join(state_dir(os.environ, "guard", *_DIRECTORIES[kind]), f"{cluster.replace(os.sep, '_')}.json")


def read(kind: type[T], path: str, report: Callable[[Problem], None] | None = None) -> T:
    """A missing or damaged file reads as empty: a repeated alert is better than a guard that cannot start.

    Damage is passed to `report`.
    """
    try:
        return of_plain(kind, parse_json(read_small_file(path)))
    except FileNotFoundError:
        return kind()
    except ValueError:
        if report is not None:
            report(Problem("guard-state-damaged", path=path))
        return kind()
    except OSError as error:
        raise Problem("system", path=path, reason=reason(error)) from error


def write(path: str, state: AlertState | QueueState | ActionState) -> None:
    """Replace the file atomically. Raises Problem."""
    with os_errors_as("system", path=path):
        replace_file(path, json.dumps({"format": FORMAT, **to_plain(state)}).encode())


def lock(path: str) -> int:
    """Lock the state for as long as the returned descriptor is open. Raises Problem if another guard holds it."""
    with os_errors_as("system", path=path):
        descriptor = os.open(f"{path}.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        os.close(descriptor)
        raise Problem("guard-runs", code=REFUSED) from error
    return descriptor


def is_locked(path: str) -> bool:
    """Whether a guard is running on this machine."""
    try:
        os.close(lock(path))
    except Problem as problem:
        return isinstance(problem, GuardRunning)
    return False
