"""This machine's record of the copies that the operator has declined or merged.

The members' hosts have such a record too. This one serves `status`, which uses no ssh, and hosts without ssh.

    STATE_DIR/choices/CLUSTER_ID.json   {"format": 1, "at": 1798696800.0, "revision": 41, "until": 1798693200.0,
                                         "marks": ["57-61"]}
    STATE_DIR/choices/exported.json     {"format": 1, "at": 1798696800.0, "revision": 1000000041}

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
from balsad.base.small_files import parse_json, read_small_file

EXPORTED: Final = "exported"
_FORMAT: Final = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalChoice:
    at: float
    """When the choice was made."""
    revision: int
    """The cluster's revision at that time."""
    until: float | None = None
    """When the newest declined copy was written."""
    marks: tuple[str, ...] | None = None
    """The `DataCopy.mark` of each declined copy. A record without them covers all files up to `until`."""


def read_choice(name: str, revision: int) -> LocalChoice | None:
    """Read the record for a cluster that is at `revision`. `name` is the cluster's ID, or `EXPORTED`.

    Returns None for a missing or damaged record too. That is safe: the operator is asked again.
    """
    try:
        fields = parse_json(read_small_file(_path(name)))
        choice = of_plain(LocalChoice, fields)
    except (Problem, OSError, ValueError):
        return None
    if fields.get("format") != _FORMAT:
        return None
    if revision < choice.revision:  # the data that was chosen has been replaced since
        return None
    return choice


def write_choice(name: str, choice: LocalChoice) -> None:
    """Replace a record. Raises Problem, OSError."""
    replace_file(_path(name), json.dumps({"format": _FORMAT, **to_plain(choice)}).encode())


def record_export(revision: int) -> None:
    """Record that `restore --to-file` has written a snapshot at this revision. Raises Problem, OSError."""
    write_choice(EXPORTED, LocalChoice(at=time.time(), revision=revision))


def _path(name: str) -> str:
    return os.path.join(state_dir(os.environ, "choices"), f"{name}.json")
