"""Creates files and directories. They are private to the user unless the caller asks for another mode.

What a command leaves behind must survive a power cut: this module writes it, or it is given to `persist`.
"""

from __future__ import annotations

import errno
import os
import stat
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import BinaryIO, Final

from balsad.server.env.portable import sync

PRIVATE_FILE: Final = 0o600
PRIVATE_DIRECTORY: Final = 0o700
PUBLIC_FILE: Final = 0o644
"""For files that hold neither keys nor secrets and that other users read, such as metrics and systemd units."""
_CONTENT_ATTRIBUTES: Final = ("security.ima", "security.evm")
"""Extended attributes with a checksum of the file, which the kernel maintains."""


def private_opener(path: str, flags: int) -> int:
    """For `open(path, ..., opener=private_opener)`. A new file is never readable by others, not even briefly."""
    return os.open(path, flags, PRIVATE_FILE)


def create_private(path: str) -> BinaryIO:
    """Open a file for writing. An existing file is truncated and made private."""
    file = open(path, "wb", opener=private_opener)  # noqa: SIM115
    try:
        os.fchmod(file.fileno(), PRIVATE_FILE)
    except OSError:
        file.close()
        raise
    return file


@contextmanager
def new_private_file(path: str) -> Iterator[BinaryIO]:
    """A file that exists only if the block succeeds, and that replaces none. Raises OSError."""
    directory = os.path.dirname(os.path.abspath(path))
    with ExitStack() as on_failure:
        try:
            # Without a name, it also disappears if this process is killed.
            descriptor, has_name = os.open(directory, os.O_TMPFILE | os.O_WRONLY, PRIVATE_FILE), False
        except (AttributeError, OSError):  # macOS, NFS
            descriptor, has_name = os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, PRIVATE_FILE), True
            on_failure.callback(os.unlink, path)
        with open(descriptor, "wb") as file:
            yield file
            file.flush()
            sync(descriptor)
            if not has_name:  # Any `src_dir_fd` makes Python call linkat(), which follows the link.
                os.link(f"/proc/self/fd/{descriptor}", path, src_dir_fd=descriptor)
        on_failure.pop_all()
    sync_directory(directory)


def make_directory(path: str, mode: int = 0o777) -> None:
    """Create a directory and its parents durably, unless it exists. Only the last one gets `mode`. Raises OSError."""
    missing, level = [], os.path.abspath(path)
    while not os.path.lexists(level):
        missing.append(level)
        level = os.path.dirname(level)
    os.makedirs(path, mode=mode, exist_ok=True)
    persist(*missing)


def make_private_directory(path: str) -> None:
    make_directory(path, PRIVATE_DIRECTORY)


def remove_file(path: str) -> None:
    """Remove a file durably, if it exists. Raises OSError."""
    with suppress(FileNotFoundError):
        os.unlink(path)
        persist(path)


def is_read_only(path: str) -> bool:
    """Whether a file exists and is write-protected. Neither root nor `replace_file` is stopped by its mode."""
    return os.path.exists(path) and not (os.stat(path).st_mode & 0o222 and os.access(path, os.W_OK))


def replace_file(path: str, data: bytes, mode: int | None = PRIVATE_FILE) -> None:
    """Write a file atomically and durably: a reader finds the old content or the new. Raises OSError.

    With `mode=None` an existing file keeps its mode and its extended attributes, which include the ACL. Other hard
    links to the file keep the old content.
    """
    temporary = f"{path}.{os.urandom(4).hex()}.new"
    try:
        with open(temporary, "xb", opener=private_opener) as file:
            file.write(data)
            file.flush()
            with suppress(FileNotFoundError, PermissionError):  # A file that root edits keeps its owner.
                owner = os.stat(path)
                os.fchown(file.fileno(), -1, owner.st_gid)  # Any member of the group may do this much.
                os.fchown(file.fileno(), owner.st_uid, -1)
            if mode is None:
                _copy_extended_attributes(path, file.fileno())
                mode = stat.S_IMODE(os.stat(path).st_mode)
            os.fchmod(file.fileno(), mode)
            sync(file.fileno())
        os.rename(temporary, path)
    except BaseException:
        with suppress(OSError):
            os.unlink(temporary)
        raise
    sync_directory(os.path.dirname(os.path.abspath(path)))


def _copy_extended_attributes(source: str, descriptor: int) -> None:
    if sys.platform == "linux":
        wanted, present = _extended_attributes(source), _extended_attributes(descriptor)
        for name in present.keys() - wanted.keys():
            if name.startswith("system."):  # an ACL inherited from the directory
                os.removexattr(descriptor, name)
        for name, value in wanted.items():
            if present.get(name) != value:
                os.setxattr(descriptor, name, value)


def _extended_attributes(file: str | int) -> dict[str, bytes]:
    try:
        return {name: os.getxattr(file, name) for name in os.listxattr(file) if name not in _CONTENT_ATTRIBUTES}
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return {}


def persist(*paths: str) -> None:
    """Sync files and directories, and the directories that list them. Raises OSError.

    A path that was removed or renamed need not exist. The counterpart on the hosts is in hosts/scripts/persist.sh.
    """
    parents = [os.path.dirname(os.path.abspath(path)) for path in paths]
    for path in dict.fromkeys([*map(os.path.abspath, paths), *parents]):
        with suppress(FileNotFoundError):
            _sync_path(path)


def sync_directory(path: str) -> None:
    _sync_path(path)


def _sync_path(path: str) -> None:
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    except PermissionError:  # such as a directory that this user may only enter
        os.sync()
        return
    try:
        sync(descriptor)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOTSUP):  # Some network file systems cannot sync a directory.
            raise
    finally:
        os.close(descriptor)
