"""The record that the operator has preferred a cluster's data to the files and backups that have other writes.

    STATE_DIR/choices/CLUSTER_ID.json   {"format": 1, "at": 1798696800.0, "revision": 41, "until": 1798693200.0}
    STATE_DIR/choices/exported.json     {"format": 1, "at": 1798696800.0, "revision": 1000000041}

`until` is the time of the newest declined copy. The record lapses if the cluster is emptied or restored again.
The second file describes the last snapshot of `restore --to-file`. Its cluster gets an ID only when it is restored.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Sequence
from contextlib import suppress

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.survey.copies.model import REVISIONS_AHEAD, DataCopy, Relation


def record_choice(copies: Sequence[DataCopy]) -> None:
    """Raises Problem, OSError."""
    current = next(copy for copy in copies if copy.relation is Relation.CURRENT)
    until = max(copy.written_at for copy in copies if copy.is_missed or copy.is_declined)
    with open(_path(current.cluster_id), "w") as file:
        json.dump({"format": 1, "at": time.time(), "revision": current.revision, "until": until}, file)


def declined_until(current: DataCopy, began_at: float) -> float:
    """0 without a valid record, so that the operator is asked again."""
    with suppress(Problem, OSError, ValueError), open(_path(current.cluster_id), "rb") as file:
        match json.load(file):
            case {"format": 1, "at": float(at), "revision": int(revision), "until": float(until)}:
                return until if began_at <= at and revision <= current.revision else 0.0
    return 0.0


def record_export(revision: int) -> None:
    """Raises Problem, OSError."""
    with open(_path("exported"), "w") as file:
        json.dump({"format": 1, "at": time.time(), "revision": revision}, file)


def is_exported(current: DataCopy, began_at: float) -> bool:
    """Whether the data began within a day after the export, and was raised as far. False without a valid record."""
    with suppress(Problem, OSError, ValueError), open(_path("exported"), "rb") as file:
        match json.load(file):
            case {"format": 1, "at": float(at), "revision": int(revision)}:
                return 0 <= began_at - int(at) < 86400 and 0 <= current.revision - revision < REVISIONS_AHEAD // 2
    return False


def _path(name: str) -> str:
    return os.path.join(state_dir(os.environ, "choices"), f"{name}.json")
