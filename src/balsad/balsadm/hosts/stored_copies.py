"""Old data directories and snapshot files on a host. None is changed or executed. All functions raise Problem."""

from __future__ import annotations

import os
import posixpath
import re
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import Machine, machine_of
from balsad.balsadm.hosts.transport.script import load_script
from balsad.balsadm.output.progress import stage

_SCRIPT: Final = load_script(__name__, "stored_copies.sh")
_SEARCH_S: Final = 20.0
_LINE: Final = re.compile(r"^(began|directory|file|db|job|moved|restored) (\d+) (\d+) (/.*)$", re.MULTILINE)
_SNAPSHOT_NAME: Final = re.compile(
    r"(etcd|snap)[^/]*(/[^/]*)?\.(db|snapshot)(\.(gz|zst|xz|bz2|zip))?$|(backup|snapshot)[^/]*\.(zip|t?gz)$|/db[^/]*$"
)
_PAGE_BYTES: Final = 4096
_HASH_BYTES: Final = 32


@dataclass(frozen=True, slots=True)
class StoredFile:
    path: str
    written_at: float
    size_bytes: int

    @property
    def is_packed(self) -> bool:
        return self.path.endswith((".gz", ".tgz", ".zst", ".xz", ".bz2", ".zip"))


@dataclass(frozen=True, slots=True)
class HostListing:
    began_at: float = 0.0
    """When the member's log was created; 0 if the file system does not record that."""
    directories: tuple[StoredFile, ...] = ()
    """Those that contain `snap/db`, other than the member's own. The newest is first, as in `snapshots`."""
    snapshots: tuple[StoredFile, ...] = ()
    """By their names, sizes or first bytes."""
    has_backup_job: bool = False
    """Whether a unit of balsadm's guard or scheduled backup is enabled."""
    moved: tuple[StoredFile, ...] = ()
    """What may be data that a repair has moved aside, with the time of that move. It may be empty."""
    is_restored: bool = False
    """Whether the member's data still shows that it was made from a snapshot."""


def list_copies(host: MemberHost) -> HostListing:
    script = _SCRIPT.call("list_copies", host.data_dir.rstrip("/"), host.wal_dir)
    lines = dict.fromkeys(_LINE.findall(machine_of(host).run(script, timeout_s=_SEARCH_S)))
    found: dict[str, list[StoredFile]] = defaultdict(list)
    for kind, time, size, path in sorted(lines, key=lambda line: (int(line[1]), line[3]), reverse=True):
        found[kind].append(StoredFile(path.removesuffix("/snap/db"), float(time), int(size)))
    snapshots = {*filter(_may_be_snapshot, found["file"]), *found["db"]}
    return HostListing(
        began_at=max((log.written_at for log in found["began"]), default=0.0),
        directories=tuple(found["directory"]),
        snapshots=tuple(sorted(snapshots, key=lambda file: (file.written_at, file.path), reverse=True)),
        has_backup_job=bool(found["job"]),
        moved=tuple(found["moved"]),
        is_restored=bool(found["restored"]),
    )


def _may_be_snapshot(file: StoredFile) -> bool:
    has_hash = file.size_bytes > _PAGE_BYTES and file.size_bytes % _PAGE_BYTES == _HASH_BYTES
    return has_hash or bool(_SNAPSHOT_NAME.search(file.path))


@contextmanager
def fetched(ssh: str, path: str) -> Iterator[str]:
    """A private copy on this machine of a host's file or directory, until the block ends. Raises OSError too."""
    machine = Machine(ssh, "-")
    size_bytes = 1024 * int(machine.run(_SCRIPT.call("copy_kib", path)) or 0)
    with scratch_dir(os.environ, "restores") as directory:
        require_space(directory, size_bytes)
        with stage("progress.fetch", size_bytes) as advance:
            machine.fetch(_SCRIPT.call("pack_copy", path), directory, advance=advance)
        yield os.path.join(directory, posixpath.basename(path))
