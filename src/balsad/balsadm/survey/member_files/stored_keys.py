"""Reads all keys of files on a host, which are transferred for that. All functions raise Problem, OSError.

The survey and the plans compare these keys. To *salvage* is to apply what is intact of the log to a copy of the db.

    salvage_member_keys   the db file and the log, even if some writes are unreadable
    read_member_keys      the same, but only if no write is missing
    read_served_keys      the same, but never from a db that the salvage had to rebuild
    read_applied_keys     only the db file
"""

from __future__ import annotations

import os
from typing import NamedTuple

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.history.comparison import KeySet
from balsad.balsadm.history.key_sets import read_file_keys
from balsad.balsadm.history.salvage import BaseKind, Salvaged, salvage
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.stored_copies import fetched
from balsad.server.storage import DataDir


class SalvagedKeys(NamedTuple):
    keys: KeySet
    result: Salvaged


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


def salvage_member_keys(host: MemberHost) -> SalvagedKeys:
    """Read what is intact of a member's db file and its log."""
    with scratch_dir(os.environ, "restores") as scratch:
        data_dir = os.path.join(scratch, "copy")
        HostWork(host, "").fetch_data_dir(data_dir)
        return _salvage_keys(data_dir, host.name)


def read_member_keys(host: MemberHost) -> KeySet:
    """Like `salvage_member_keys`, but raises Problem if a write cannot be read."""
    return _require_complete(host, salvage_member_keys(host))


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


def read_applied_keys(host: MemberHost) -> KeySet:
    """Read a member's db file alone. Unlike its log, that has no write which a later leader has rejected."""
    with scratch_dir(os.environ, "restores") as scratch:
        data_dir = os.path.join(scratch, "copy")
        HostWork(host, "").fetch_data_dir(data_dir)
        return read_file_keys(DataDir(data_dir).db)


def _salvage_keys(data_dir: str, name: str) -> SalvagedKeys:
    """Apply the log of a local copy to its db file. Errors mention `name` instead of the temporary path."""
    with scratch_dir(os.environ, "restores") as scratch:
        path = os.path.join(scratch, "db")
        try:
            result = salvage(data_dir, os.path.join(scratch, "work"), path)
        except Problem as problem:
            if problem.id == "does-not-restore":
                problem.facts.update(member=name, reason=str(problem.facts["reason"]).replace(f"{data_dir}/", ""))
            raise
        return SalvagedKeys(read_file_keys(path), result)
