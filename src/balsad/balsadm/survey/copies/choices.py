"""This machine's record of the operator's choice, for `status`, which uses no ssh, and for hosts without one.

    STATE_DIR/choices/CLUSTER_ID.json   {"format": 1, "at": 1798696800.0, "revision": 41, "until": 1798693200.0,
                                         "marks": ["57-61"]}
    STATE_DIR/choices/exported.json     {"format": 1, "at": 1798696800.0, "revision": 1000000041}

`until` is the time of the newest declined copy. A record without `marks` covers all files up to that time.
The second file describes the last snapshot of `restore --to-file`. Its cluster gets an ID only when it is restored.
"""

from __future__ import annotations

import json
import os
import time
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.files import replace_file
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import state_dir

EXPORTED: Final = "exported"
_FORMAT: Final = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalChoice:
    at: float
    revision: int
    until: float | None = None
    marks: tuple[str, ...] | None = None


def read_choice(name: str, revision: int) -> LocalChoice | None:
    """The record for a cluster that is at `revision`. None without a valid one, so that the operator is asked again."""
    try:
        with open(_path(name), "rb") as file:
            fields = json.load(file)
        choice = of_plain(LocalChoice, fields)
    except (Problem, OSError, ValueError):
        return None
    return choice if fields.get("format") == _FORMAT and choice.revision <= revision else None


def write_choice(name: str, choice: LocalChoice) -> None:
    """Raises Problem, OSError."""
    replace_file(_path(name), json.dumps({"format": _FORMAT, **to_plain(choice)}).encode())


def record_export(revision: int) -> None:
    """Raises Problem, OSError."""
    write_choice(EXPORTED, LocalChoice(at=time.time(), revision=revision))


def _path(name: str) -> str:
    return os.path.join(state_dir(os.environ, "choices"), f"{name}.json")
