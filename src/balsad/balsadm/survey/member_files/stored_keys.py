"""Reads all keys of files on a host, which are transferred for that. All functions raise Problem, OSError.

The survey and the plans compare these keys. To *salvage* is to apply what is intact of the log to a copy of the db.

    salvage_member_keys   the db file and the log, even if some writes are unreadable
    read_member_keys      the same, but only if no write is missing
    read_served_keys      the same, but never from a db that the salvage had to rebuild
    read_applied_keys     only the db file

Given the `position` of the files, they are read only once within `remembering_keys`, unless they change.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final, NamedTuple, TypeVar, cast

from balsad.balsadm.base.problem import REFUSED, DoesNotRestore, Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.history.comparing.comparison import KeySet
from balsad.balsadm.history.comparing.key_sets import read_file_keys
from balsad.balsadm.history.wal_replay.salvage import WHOLE_LOG, BaseKind, Salvaged, salvage
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.stored_copies import fetched
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.server.storage.datadir import DataDir

T = TypeVar("T")
_remembered: Final[ContextVar[dict[Hashable, Any]]] = ContextVar("keys")


class SalvagedKeys(NamedTuple):
    keys: KeySet
    result: Salvaged


@contextmanager
def remembering_keys() -> Iterator[None]:
    """Let all surveys and plans in a block share the keys of each stopped copy."""
    token = _remembered.set(_remembered.get({}))
    try:
        yield
    finally:
        _remembered.reset(token)


def read_once(identity: Hashable, read: Callable[[], T]) -> T:
    """Return the result of `read`, or the remembered one. `identity` must change with the files; None if unknown."""
    results = _remembered.get({})
    if identity is None:
        return read()
    if identity not in results:
        results[identity] = read()
    return cast(T, results[identity])


def _identify(host: MemberHost, position: DataPosition | None, part: Hashable) -> Hashable:
    """Build the identity of a member's files for `read_once`; None without a position. `part` tells readings apart."""
    return position and (host.name, host.ssh, host.data_dir, position.fingerprint, position.db_index, part)


def read_snapshot_keys(ssh: str, path: str) -> KeySet:
    """Read a plain db file. `ssh` is empty for this machine."""
    if not ssh:
        return read_file_keys(path)
    with fetched(ssh, path) as local:
        return read_file_keys(local)


def salvage_directory_keys(ssh: str, path: str) -> SalvagedKeys:
    """Read what is intact of the db file and the log in an old data directory."""
    with fetched(ssh, path) as member:
        return _salvage_keys(os.path.dirname(member), path)


def salvage_member_keys(
    host: MemberHost, position: DataPosition | None = None, last_index: int = WHOLE_LOG
) -> SalvagedKeys:
    """Read what is intact of a member's db file, and of its log up to `last_index`."""
    if position is not None and last_index >= max(position.writes, default=0):
        last_index = WHOLE_LOG

    def read() -> SalvagedKeys:
        with _fetched_data_dir(host) as data_dir:
            return _salvage_keys(data_dir, host.name, last_index)

    return read_once(_identify(host, position, last_index), read)


def read_member_keys(host: MemberHost, position: DataPosition | None = None, last_index: int = WHOLE_LOG) -> KeySet:
    """Like `salvage_member_keys`, but raises Problem if a write cannot be read."""
    return _require_complete(host, salvage_member_keys(host, position, last_index))


def read_served_keys(host: MemberHost) -> KeySet:
    """Read the keys that a running member returns to its clients."""
    salvaged = salvage_member_keys(host)
    if salvaged.result.base is not BaseKind.DB:
        # The salvage has rebuilt the db file from the log. The member itself still serves that file.
        return read_applied_keys(host)
    return _require_complete(host, salvaged)


def _require_complete(host: MemberHost, salvaged: SalvagedKeys) -> KeySet:
    keys, result = salvaged
    if result.loss:
        reason = "; ".join(result.damage[:3]) or "log entries are missing"
        raise Problem("does-not-restore", code=REFUSED, member=host.name, reason=reason)
    return keys


def read_applied_keys(host: MemberHost, position: DataPosition | None = None) -> KeySet:
    """Read a member's db file alone. Unlike its log, that has no write which a later leader has rejected."""

    def read() -> KeySet:
        with _fetched_data_dir(host) as data_dir:
            return read_file_keys(DataDir(data_dir).db)

    return read_once(_identify(host, position, "db"), read)


@contextmanager
def _fetched_data_dir(host: MemberHost) -> Iterator[str]:
    with scratch_dir(os.environ, "restores") as scratch:
        data_dir = os.path.join(scratch, "copy")
        HostWork(host, "").fetch_data_dir(data_dir)
        yield data_dir


def _salvage_keys(data_dir: str, name: str, last_index: int = WHOLE_LOG) -> SalvagedKeys:
    """Apply the log of a local copy to its db file. Errors mention `name` instead of the temporary path."""
    with scratch_dir(os.environ, "restores") as scratch:
        path = os.path.join(scratch, "db")
        try:
            result = salvage(data_dir, os.path.join(scratch, "work"), path, is_source=False, last_index=last_index)
        except DoesNotRestore as problem:
            problem.facts.update(member=name, reason=str(problem.facts["reason"]).replace(f"{data_dir}/", ""))
            raise
        return SalvagedKeys(read_file_keys(path), result)
