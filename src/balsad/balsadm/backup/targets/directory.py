"""A directory of this machine, or of a file server that is mounted on it.

A file is written under a temporary name, synced and then linked to its name, which fails if the name is taken.
"""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import threading
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from balsad.balsadm.backup.targets import (
    STORED_BYTES_MAX,
    TEMPORARY_PREFIX,
    Item,
    MountedTarget,
    is_listed,
    normalize_url,
)
from balsad.balsadm.backup.targets.retries import Retries, is_network_error
from balsad.balsadm.base.disk_space import RESERVE_BYTES
from balsad.balsadm.base.files import make_private_directory, private_opener, sync_directory
from balsad.balsadm.base.problem import Problem, os_errors_as
from balsad.balsadm.base.state_dir import STALE_S
from balsad.base.go.errors import reason
from balsad.server.env.portable import sync

# Some file systems have no hard links.
_NO_LINKS: Final = (errno.EPERM, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS)
_LARGE_BYTES: Final = 1 << 20
RESPONSE_S: Final = 15.0
"""How long an impatient caller waits for a mount. A disk may have to spin up."""
_probes: Final[dict[str, tuple[threading.Thread, float]]] = {}
"""By path: the last probe and its deadline. A hung mount costs a process one wait and one thread."""


def open_directory(url: str, *_: object, patient: bool = True) -> DirectoryTarget:
    return DirectoryTarget(normalize_url(url), patient=patient)


class DirectoryTarget(MountedTarget):
    """Implements `Target`. Without `patient`, the first request fails after RESPONSE_S if the mount hangs."""

    def __init__(self, path: str, *, patient: bool = True) -> None:
        self.path = os.path.abspath(path)
        super().__init__(self.path)
        self._needs_probe = not patient
        self._creating = threading.Lock()
        self._retries = Retries(is_network_error, patient=patient)
        self.is_exclusive = True

    def put_new(self, name: str, data: bytes) -> bool:
        return self._retries.put_new(name, data, partial(self._create, name, data), self.get)

    def _create(self, name: str, data: bytes) -> bool:
        path = os.path.join(self.path, name)
        directory = os.path.dirname(path)
        temporary = os.path.join(directory, TEMPORARY_PREFIX + os.urandom(8).hex())
        with self._problems():
            with self._creating:  # Another thread must not use a directory before that has its owner.
                if not os.path.isdir(directory):
                    self._make_directories(os.path.dirname(name))
            if len(data) >= _LARGE_BYTES:
                _keep_reserve(directory, len(data))
            try:
                with open(temporary, "xb", opener=private_opener) as file:
                    _inherit_owner(file.fileno(), temporary)
                    file.write(data)
                    file.flush()
                    sync(file.fileno())
                is_new = self._give_name(temporary, path)
            finally:
                # In a directory where nothing can be removed it stays as a second name, and takes no space.
                with contextlib.suppress(OSError):
                    os.unlink(temporary)
            sync_directory(directory)
            return is_new

    def _make_directories(self, relative: str) -> None:
        """Create a subdirectory and its parents, but never the target's own directory: its disk may be unmounted."""
        path = self.path
        self.require_mounted(os.listdir(path))
        for name in filter(None, relative.split("/")):
            parent, path = path, os.path.join(path, name)
            with contextlib.suppress(FileExistsError):
                os.mkdir(path, 0o700)
                with _opened_directory(path, os.O_NOFOLLOW) as descriptor:
                    _inherit_owner(descriptor, path)
                sync_directory(parent)

    def get(self, name: str, bytes_max: int = STORED_BYTES_MAX) -> bytes | None:
        return self._retries.call(partial(self._read, name, bytes_max))

    def _read(self, name: str, bytes_max: int) -> bytes | None:
        with self._problems(), contextlib.suppress(FileNotFoundError), Path(self.path, name).open("rb") as file:
            return b"" if os.fstat(file.fileno()).st_size > bytes_max else file.read()
        return None

    def get_range(self, name: str, start: int, length: int) -> bytes:
        with self._problems(), open(os.path.join(self.path, name), "rb") as file:
            file.seek(start)
            return file.read(length)

    def list(self, prefix: str = "") -> list[Item]:
        items: list[Item] = []
        start = os.path.join(self.path, os.path.dirname(prefix))
        with self._problems():
            os.stat(self.path)
            for directory, below, names in os.walk(start, onerror=_raise_unless_gone):
                below[:] = filter(is_listed, below)
                for name in filter(is_listed, names):
                    path = os.path.join(directory, name)
                    relative = os.path.relpath(path, self.path)
                    if relative.startswith(prefix):
                        with contextlib.suppress(FileNotFoundError):
                            status = os.stat(path)
                            items.append(Item(relative, status.st_size, modified=status.st_mtime))
            if not prefix:
                self.require_mounted(os.listdir(self.path))
        return sorted(items, key=lambda item: item.name)

    def delete(self, names: Sequence[str]) -> None:
        with self._problems():
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    os.unlink(os.path.join(self.path, name))
            for directory in sorted({os.path.dirname(name) for name in names} - {""}):
                with contextlib.suppress(OSError):
                    for left in Path(self.path, directory).glob(f"{TEMPORARY_PREFIX}*"):
                        if time.time() - left.stat().st_mtime > STALE_S:  # of a run that was killed
                            left.unlink()
                    os.rmdir(os.path.join(self.path, directory))  # only if it is empty

    def _give_name(self, temporary: str, path: str) -> bool:
        """Link the temporary file to its final name. Returns whether the name was free.

        Without hard links, the file is renamed after a check. That is not atomic, so the target is no longer exclusive.
        """
        try:
            os.link(temporary, path)
            return True
        except FileExistsError:
            return False
        except OSError as error:
            if error.errno not in _NO_LINKS:
                raise
        self.is_exclusive = False
        if os.path.exists(path):
            return False
        os.rename(temporary, path)
        return True

    def check(self, *, is_new: bool = False) -> None:
        # A directory that was used before is not recreated: if its disk is not mounted, backups would fill another.
        if is_new:
            with os_errors_as("target-not-writable", url=self.path):
                make_private_directory(self.path)
        if not os.path.isdir(self.path):
            raise Problem("no-folder", path=self.path)
        with self._problems():
            self.require_mounted(os.listdir(self.path))

    @contextlib.contextmanager
    def _problems(self) -> Iterator[None]:
        """Turn an OSError into a Problem. For an impatient caller, first check once that the mount responds."""
        try:
            if self._needs_probe:
                _await_response(self.path)
                self._needs_probe = False
            yield
        except OSError as error:
            raise self._problem(error) from error

    def _problem(self, error: OSError) -> Problem:
        if isinstance(error, FileNotFoundError) and not os.path.isdir(self.path):
            return Problem("no-folder", path=self.path)
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            return Problem("target-full", url=self.path, reason=reason(error))
        if error.errno in (errno.EACCES, errno.EPERM, errno.EROFS):
            return Problem("target-not-writable", url=self.path, reason=reason(error))
        return Problem("target", url=self.path, reason=reason(error))


def _await_response(path: str) -> None:
    """Raises OSError if a mount hangs. Calls to a lost file server cannot time out, so a thread makes the first."""

    def probe() -> None:
        with contextlib.suppress(OSError):  # The request itself reports it.
            os.statvfs(path)
            os.listdir(path)

    if path not in _probes or not _probes[path][0].is_alive():
        thread = threading.Thread(target=probe, name="mount-probe", daemon=True)
        thread.start()
        _probes[path] = thread, time.monotonic() + RESPONSE_S
    thread, deadline = _probes[path]
    thread.join(max(0.0, deadline - time.monotonic()))
    if thread.is_alive():
        raise OSError(errno.ETIMEDOUT, os.strerror(errno.ETIMEDOUT))


def _inherit_owner(descriptor: int, path: str) -> None:
    """Give what root has just created to the owner of its directory, who would otherwise be locked out."""
    if os.geteuid() != 0:
        return
    # Some file systems have no owners, and NFS may map root to another user.
    with contextlib.suppress(OSError), _opened_directory(os.path.dirname(path)) as parent:
        owner, entry = os.fstat(parent), os.lstat(os.path.basename(path), dir_fd=parent)
        # A symbolic link must not gain that user a file in another user's directory.
        if owner.st_uid != 0 and os.path.samestat(entry, os.fstat(descriptor)):
            os.fchown(descriptor, owner.st_uid, owner.st_gid)


@contextlib.contextmanager
def _opened_directory(path: str, flags: int = 0) -> Iterator[int]:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | flags)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _keep_reserve(directory: str, size_bytes: int) -> None:
    """Raise ENOSPC before the disk is really full: it may be etcd's own, and a backup's packed size is not known."""
    usage = shutil.disk_usage(directory)
    if usage.total and usage.free - size_bytes < min(RESERVE_BYTES, usage.total // 20):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def _raise_unless_gone(error: OSError) -> None:
    """Another runner may remove an old backup meanwhile: the others are listed anyway."""
    if not isinstance(error, FileNotFoundError):
        raise error
