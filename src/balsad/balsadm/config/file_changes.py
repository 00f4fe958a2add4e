"""Changes to several configuration files that can be undone together."""

from __future__ import annotations

import os
import stat
from dataclasses import dataclass
from pathlib import Path

from balsad.balsadm.base.files import persist, remove_file, replace_file
from balsad.balsadm.base.problem import REFUSED, os_errors_as
from balsad.balsadm.config.cluster_file import write_file
from balsad.base.small_files import read_small_file


@dataclass(frozen=True, slots=True)
class FileChange:
    path: str
    text: str | None
    """None removes the file."""
    mode: int

    @property
    def is_needed(self) -> bool:
        try:
            return read_small_file(self.path) != (None if self.text is None else self.text.encode())
        except OSError:
            return self.text is not None

    def apply(self) -> None:
        """Raises Problem."""
        if self.text is None:
            with os_errors_as("cannot-write", code=REFUSED, path=self.path):
                remove_file(self.path)
        else:
            write_file(self.path, self.text, self.mode)


class SavedFiles:
    """The earlier contents and modes of files. All methods raise Problem."""

    def __init__(self) -> None:
        self._files: dict[str, tuple[bytes, int] | None] = {}

    def save(self, path: str) -> None:
        file = Path(path).resolve()
        with os_errors_as("cannot-write", code=REFUSED, path=path):
            earlier = (file.read_bytes(), stat.S_IMODE(file.stat().st_mode)) if file.exists() else None
        self._files.setdefault(str(file), earlier)

    def restore(self) -> None:
        for path, earlier in self._files.items():
            with os_errors_as("cannot-write", path=path):
                if earlier is None:
                    remove_file(path)
                    continue
                content, mode = earlier
                if not os.path.exists(path):
                    replace_file(path, content, mode)
                elif Path(path).read_bytes() != content:
                    replace_file(path, content, mode=None)
                    os.chmod(path, mode)
                    persist(path)
