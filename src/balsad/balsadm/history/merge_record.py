"""The entries that an unfinished merge may have reproduced in the cluster. All methods raise Problem.

    STATE_DIR/merges/CLUSTER_ID.json   {"format": 1, "entries": ["5f1d0c6a9be27310"]}

A merged key can get the very revision that it has in the copy. A comparison would take that for shared history, and
the cluster's earlier writes for the copy's past, which a merge overwrites. The merge therefore writes such a key again.
If it is killed before that, only this record tells the key from a shared one.
"""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from balsad.balsadm.base.files import replace_file
from balsad.balsadm.base.problem import Problem, os_errors_as
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.history.comparison import KeySet

_FORMAT: Final = 1


class MergeRecord:
    def __init__(self, cluster_id: int) -> None:
        self._path = os.path.join(state_dir(os.environ, "merges"), f"{cluster_id:x}.json")

    def find_in(self, keys: KeySet) -> dict[bytes, bytes]:
        """The recorded entries that these keys have."""
        if not os.path.exists(self._path):
            return {}
        try:
            with os_errors_as("unreadable", path=self._path):
                fields = json.loads(Path(self._path).read_bytes())
            if fields["format"] != _FORMAT:
                raise ValueError(f"unknown format {fields['format']}")
            digests = frozenset(fields["entries"])
        except (ValueError, LookupError, TypeError) as error:
            raise Problem("unreadable", path=self._path, reason=str(error)) from error
        return {key: entry for key, entry in keys.entries.items() if _digest(key, entry) in digests}

    def write(self, entries: Mapping[bytes, bytes]) -> None:
        digests = [_digest(key, entry) for key, entry in entries.items()]
        with os_errors_as("cannot-write", path=self._path):
            replace_file(self._path, json.dumps({"format": _FORMAT, "entries": digests}).encode())

    def remove(self) -> None:
        with os_errors_as("cannot-write", path=self._path):
            Path(self._path).unlink(missing_ok=True)


def _digest(key: bytes, entry: bytes) -> str:
    return hashlib.sha256(entry + key).hexdigest()[:16]
