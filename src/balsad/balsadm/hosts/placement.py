"""Puts new data in place on a host, and moves old data aside. Nothing is deleted, and every step can be repeated.

The script of `--print` contains the same shell functions. All Python functions raise Problem, OSError.

`stamp` is the ID of the operation, which is in the name of the data that it moves aside. `expected` is the
`fingerprint` of the data that the operation has checked; None skips that comparison.
"""

from __future__ import annotations

import os
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.directories import PATHS
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.retirement import REMOVED, Retirement
from balsad.balsadm.hosts.transport.machine import DISK_WORK_S, machine_of
from balsad.balsadm.hosts.transport.script import Script, assign, load_script

DATA_LOCK: Final = load_script(__name__, "data_lock.sh")
FUNCTIONS: Final = PATHS + load_script(__name__, "placement.sh")
CHANGED: Final = "the data has changed since it was checked"
"""The error of `require_unchanged` in placement.sh."""


def variables(host: MemberHost, **more: str) -> Script:
    """The shell variables that describe a member."""
    values = {
        "name": host.name,
        "data": host.data_dir,
        "side": host.side_dir,
        "wal": host.wal_dir,
        "unit": host.service,
        "manifest": host.manifest,
        "user": host.user,
        "dependents": " ".join(host.dependents),
    }
    return assign(**values | more)


def require_movable(host: MemberHost) -> None:
    """Refuse a member whose data could not be moved aside."""
    if paths := machine_of(host).read(_script(host).call("unmovable")).splitlines():
        raise Problem("data-unmovable", code=REFUSED, member=host.name, host=host.place, path=paths[0])


def require_placeable(host: MemberHost) -> None:
    """Refuse a host on which the directories of new data could not be created."""
    kind, _, subject = machine_of(host).read(_script(host).call("find_obstacle")).partition(" ")
    if kind == "tool":
        raise Problem("host-lacks-tool", code=REFUSED, tool=subject, member=host.name, host=host.place)
    if kind == "user":
        raise Problem("host-lacks-user", code=REFUSED, user=subject, member=host.name, host=host.place)
    if kind:
        raise Problem("directory-unwritable", code=REFUSED, path=subject, member=host.name, host=host.place)


def has_owner(host: MemberHost) -> bool:
    """Whether old data or the data directory shows who must own new data."""
    return bool(machine_of(host).read(_script(host).call("has_owner")))


def fingerprint(host: MemberHost) -> str:
    """A text that changes with every write to the member's files; empty if it has none."""
    return machine_of(host).read(_script(host).call("fingerprint"), is_live=True)


def denied_file(host: MemberHost) -> tuple[str, str] | None:
    """The `UID:GID` that runs the host's scripts, and a file of the member that this user may not use."""
    user, _, path = machine_of(host).read(_script(host).call("denied_file")).partition(" ")
    return (user, path) if path else None


def lacks_log(files: str) -> bool:
    """Whether a `fingerprint` is that of a db file without any WAL file."""
    return files.startswith("*.wal")


def place(host: MemberHost, archive: str, stamp: str, expected: str | None = None) -> None:
    """Move the old data aside, and unpack a local archive in its place.

    Fails with CHANGED, and moves nothing, unless the old data has the `expected` fingerprint.
    """
    command = _script(host, stamp, expected).call("receive_data", os.path.getsize(archive))
    machine_of(host).run(command, send=archive, timeout_s=DISK_WORK_S)


def is_placed(host: MemberHost, stamp: str) -> bool:
    """Whether the old data has been moved aside, and any new data is in its place."""
    return bool(machine_of(host).read(_script(host, stamp).call("is_placed"), is_live=True))


def is_moved_aside(host: MemberHost, stamp: str) -> bool:
    return bool(machine_of(host).read(_script(host, stamp).call("is_moved_aside"), is_live=True))


def is_retired(host: MemberHost) -> bool:
    """Whether an operation has taken this server out of its cluster."""
    return bool(machine_of(host).read(_script(host).call("is_retired")))


def retire(host: MemberHost, stamp: str, expected: str | None = None, reason: Retirement = REMOVED) -> None:
    """Move the data aside, and leave a file in its place that keeps etcd from starting (see retirement.py)."""
    machine_of(host).run(_script(host, stamp, expected).call("retire_data", reason.encode()))


def _script(host: MemberHost, stamp: str = "", expected: str | None = None) -> Script:
    assert host.data_dir
    values = variables(host, stamp=stamp, is_checked="" if expected is None else "yes", expected=expected or "")
    return values + DATA_LOCK + FUNCTIONS
