"""Records of damaged files. A listing cannot see damage, so the command that finds it records it for all others.

    damage/FILE    an empty file; FILE is the damaged file's name, with `=` for each `/`

If the target refuses the record, it goes into this machine's state directory. A record is removed when its file is
read intact, or has expired. A missing file with a record was given up by the operator, and is no new damage.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from balsad.balsadm.backup.targets import Item, Target
from balsad.balsadm.base.files import make_private_directory, persist, remove_file
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import state_root

DAMAGE: Final = "damage/"


class DamageRecords:
    """The files of a target that are known to be damaged. No method raises: the damage is the error to report."""

    def __init__(self, target: Target) -> None:
        self._target = target
        self.files: frozenset[str] = frozenset()
        """Replaced in one step, because threads share it."""
        self._repaired: set[str] = set()
        """Their records stay in a target that refuses deletes."""

    def refresh(self, items: Iterable[Item]) -> None:
        """Take in a listing of the target."""
        records = [item.name.removeprefix(DAMAGE) for item in items if item.name.startswith(DAMAGE)]
        with suppress(OSError):
            records += os.listdir(self._local_directory())
        self.files = frozenset(record.replace("=", "/") for record in records) - self._repaired

    def add(self, file: str) -> None:
        if file in self.files:
            return
        self.files |= {file}
        self._repaired.discard(file)
        try:
            self._target.put_new(DAMAGE + _record_name(file), b"")
        except Problem:
            with suppress(OSError):
                directory = self._local_directory()
                make_private_directory(str(directory))
                (directory / _record_name(file)).touch()
                persist(str(directory / _record_name(file)))

    def discard(self, file: str) -> None:
        """For a file that is intact or gone."""
        if file not in self.files:
            return
        self.files -= {file}
        with suppress(OSError):
            remove_file(str(self._local_directory() / _record_name(file)))
        try:
            self._target.delete([DAMAGE + _record_name(file)])
        except Problem:
            self._repaired.add(file)

    def _local_directory(self) -> Path:
        return Path(state_root(os.environ), DAMAGE, hashlib.sha256(self._target.url.encode()).hexdigest()[:16])


def _record_name(file: str) -> str:
    return file.replace("/", "=")
