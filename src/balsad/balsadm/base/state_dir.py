"""State directory of balsadm: files that it needs between two runs, such as spool files and journals."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from itertools import count
from typing import Final

from balsad.balsadm.base.files import make_private_directory
from balsad.balsadm.base.problem import USAGE, os_errors_as

STALE_S: Final = 86400
_scratch_dirs: Final[set[str]] = set()


@contextmanager
def scratch_dir(environ: Mapping[str, str], purpose: str) -> Iterator[str]:
    """A private directory that is removed at the end of the block."""
    import shutil
    import tempfile

    above = state_dir(environ, purpose)
    remove_stale(above)
    path = tempfile.mkdtemp(dir=above)
    _scratch_dirs.add(path)
    try:
        yield path
    finally:
        _scratch_dirs.discard(path)
        shutil.rmtree(path, ignore_errors=True)


def is_scratch_file(path: str) -> bool:
    """Whether this process has written the file into a `scratch_dir`, so that it may be moved instead of copied."""
    return os.path.dirname(path) in _scratch_dirs


def remove_stale(above: str, is_left: Callable[[str], bool] = os.path.isdir) -> None:
    """Remove the directories that killed commands left there a day ago."""
    for name in os.listdir(above):
        path = os.path.join(above, name)
        with suppress(OSError):
            if is_left(path) and time.time() - os.stat(path).st_mtime > STALE_S:
                import shutil

                shutil.rmtree(path, ignore_errors=True)


def new_dir(above: str, name: str) -> str:
    """Create a new, unique directory: NAME, NAME-2 and so on. Raises Problem."""
    for number in count(1):
        path = os.path.join(above, name if number == 1 else f"{name}-{number}")
        with os_errors_as("no-state-dir", code=USAGE, path=path), suppress(FileExistsError):
            os.mkdir(path, 0o700)
            break
    return path


def state_root(environ: Mapping[str, str]) -> str:
    """BALSAD_STATE_DIR, /var/lib/balsad for root, else ~/.local/state/balsad. It may not exist."""
    if own := environ.get("BALSAD_STATE_DIR"):
        return own
    if os.geteuid() == 0:
        return "/var/lib/balsad"
    above = environ.get("XDG_STATE_HOME") or os.path.join(environ.get("HOME", "/"), ".local", "state")
    return os.path.join(above, "balsad")


def state_dir(environ: Mapping[str, str], *below: str) -> str:
    """A directory below `state_root`. It, the root and those between are made with mode 0700. Raises Problem."""
    root = state_root(environ)
    path = os.path.join(root, *below)
    with os_errors_as("no-state-dir", code=USAGE, path=path):
        for depth in range(len(below) + 1):  # only the last directory of each call is private
            make_private_directory(os.path.join(root, *below[:depth]))
    return path
