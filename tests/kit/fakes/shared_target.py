"""An in-memory backup target that can be made unreachable."""

from __future__ import annotations

import sys
from collections.abc import Sequence

from balsad.balsadm.backup.targets import Item
from balsad.balsadm.base.problem import Problem


class SharedTarget:
    """See `Target`. With `gives_twice` it behaves like a store without conditional writes."""

    def __init__(self, *, gives_twice: bool = False) -> None:
        self.url = "mem://shared"
        self.is_exclusive = True
        self.is_away = False
        self.files: dict[str, bytes] = {}
        self._gives_twice = gives_twice

    def _ask(self) -> None:
        if self.is_away:
            raise Problem("target", url=self.url, reason="away")

    def put_new(self, name: str, data: bytes) -> bool:
        self._ask()
        is_new = name not in self.files or self._gives_twice
        if is_new:
            self.files[name] = data
        return is_new

    def get(self, name: str, bytes_max: int = sys.maxsize) -> bytes | None:
        self._ask()
        data = self.files.get(name)
        return b"" if data and len(data) > bytes_max else data

    def list(self, prefix: str = "") -> list[Item]:
        self._ask()
        return [Item(name, len(data)) for name, data in sorted(self.files.items()) if name.startswith(prefix)]

    def delete(self, names: Sequence[str]) -> None:
        self._ask()
        for name in names:
            self.files.pop(name, None)

    def check(self, *, is_new: bool = False) -> None:
        self._ask()
