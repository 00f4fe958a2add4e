"""The backup target of the model: files in memory, and each host's faulty connection to them."""

from __future__ import annotations

import random
import sys
import threading
from collections.abc import Sequence

from balsad.balsadm.backup.targets import Item
from balsad.balsadm.base.problem import Problem

URL = "model://target"
COPY_URL = "model://copy"
DAMAGES = ("delete", "truncate", "flip")
Files = dict[str, bytes]


class MemoryTarget:
    """A `Target` whose requests can fail or hang. `copy()` of a dict is atomic, so no lock is needed."""

    def __init__(self, files: Files, url: str = URL) -> None:
        self.url, self.is_exclusive = url, True
        self.files = files
        self.is_down = False
        self.is_full = False
        self.is_read_only = False
        self.writes_left: int | None = None
        """The target goes down after this many more writes, as if the writer were killed there."""
        self.is_responding = threading.Event()
        self.is_responding.set()

    def _request(self) -> None:
        self.is_responding.wait()
        if self.is_down:
            raise Problem("target", url=URL, reason="down")

    def _write(self) -> None:
        if self.writes_left is not None:
            self.is_down |= self.writes_left <= 0
            self.writes_left -= 1
        self._request()
        if self.is_read_only:
            raise Problem("target-not-writable", url=self.url, reason="read-only")

    def repair(self) -> None:
        self.writes_left, self.is_down, self.is_full = None, False, False
        self.is_responding.set()

    def put_new(self, name: str, data: bytes) -> bool:
        self._write()
        if self.is_full:
            raise Problem("target-full", url=URL, reason="full")
        is_new = name not in self.files
        own = bytes(bytearray(data))
        return self.files.setdefault(name, own) is own and is_new

    def get(self, name: str, bytes_max: int = sys.maxsize) -> bytes | None:
        self._request()
        data = self.files.get(name)
        return b"" if data and len(data) > bytes_max else data

    def get_range(self, name: str, start: int, length: int) -> bytes:
        return (self.get(name) or b"")[start : start + length]

    def list(self, prefix: str = "") -> list[Item]:
        self._request()
        return [Item(name, len(data)) for name, data in sorted(self.files.copy().items()) if name.startswith(prefix)]

    def delete(self, names: Sequence[str]) -> None:
        for name in names:
            self._write()
            self.files.pop(name, None)

    def check(self, **_: bool) -> None:
        self._request()


def kind_of(name: str) -> str:
    """The kind of a stored file: its name without numbers and IDs."""
    directory, _, rest = name.partition("/")
    if directory == "changes":
        return "segment" if rest.count("/") == 1 else rest.split("/")[1]
    if directory == "timelines":
        if "/seen-" in rest or "/late-" in rest:
            return "observation"
        if "/changes-" in rest:
            return "changes-entry"
        return "entry" if "/" in rest else "timeline"
    return directory if directory in ("claims", "damage") else rest.partition("-")[0]


def damage(files: Files, chance: random.Random, kinds: Sequence[str] = (), damages: Sequence[str] = DAMAGES) -> str:
    """Damage one file, and describe what was done. Each kind of file is equally likely, and new files are preferred."""
    by_kind: dict[str, list[str]] = {}
    for name in files.copy():
        if kind_of(name) in kinds or not kinds:
            by_kind.setdefault(kind_of(name), []).append(name)
    for unimportant in ("claims", "followers", "contents"):
        if len(by_kind) > 3 and chance.random() < 0.8:
            by_kind.pop(unimportant, None)
    if not by_kind:
        return "nothing"
    names = by_kind[chance.choice(sorted(by_kind))]
    name, how = chance.choice(names[-chance.choice((1, 3, len(names))) :]), chance.choice(damages)
    data = bytearray(files.get(name, b""))
    if how == "delete" or not data:
        files.pop(name, None)
        return f"delete {name}"
    offset = chance.randrange(len(data))
    if how == "truncate":
        del data[offset:]
    else:
        data[offset] ^= 1 << chance.randrange(8)
    files[name] = bytes(data)
    return f"{how} {name} at {offset}"
