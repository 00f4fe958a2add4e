"""Reads a member's `DataPosition` from its files: its cluster, the end of its log, its revision and its member list.

The member may be running or stopped, and nothing is changed. `_read_host` takes these steps:

    1. fingerprint    the names, sizes and times of the files; if they are unchanged, the cached position is returned
    2. db file        a few pages are read in place, on the host
    3. log (WAL)      is copied to this machine: the entries that the db file lacks and _OVERLAP_ENTRIES before them, or
                      else all of it; local_positions.py combines it with the db file
    4. member names   that the db file lacks are taken from the log

If the files cannot be read:

    invalid content, or a disk error    etcd cannot use them either: the position has a `reason` or a `db_reason`
    a missing permission                they may be intact, so no repair may give them up: raises PermissionMissing
    the transfer fails, as without tar  they may be intact too: raises HostFailed
    a running pod uses them             the position is what its API reports, or FilesInUse is raised
"""

from __future__ import annotations

import os
import shutil
import tempfile
import threading
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.evidence import PermissionMissing
from balsad.balsadm.hosts.files import denied_data_path, is_log_readable
from balsad.balsadm.hosts.last_segment import fetch_segments_since, read_segments
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.rounds import Reader, in_one_round
from balsad.balsadm.hosts.stored_copies import fetch_log
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.hosts.transport.interface import FilesInUse, HostFailed
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.local_positions import (
    DbState,
    read_db_state,
    read_local_log,
)
from balsad.balsadm.survey.member_files.published_names import read_published, with_published
from balsad.balsadm.survey.member_files.remote_db import UnreadableDb, read_db
from balsad.errors import RequestError
from balsad.server.env.real import real_env

_OVERLAP_ENTRIES: Final = 1000
"""Applied entries that are read too, because two members are compared by the entries that both logs have."""


class _CacheKey(NamedTuple):
    ssh: str
    data_dir: str
    fingerprint: str
    whole_log: bool


_position_cache: Final[dict[_CacheKey, DataPosition]] = {}
"""A log is transferred again only if its files have changed. Damaged files are read each time."""
_locks: Final[dict[tuple[str, str], threading.Lock]] = {}
"""By ssh destination and data dir. Of two threads that ask for the same files, the second finds them in the cache."""


def read_positions(
    hosts: Sequence[MemberHost], directory: str = "", *, or_ask: ClusterClient | None = None, whole_log: bool = False
) -> list[DataPosition]:
    """Read the files of these members. Raises Problem if a host fails or denies access, and OSError.

    `directory` briefly holds a copy of each log. A member whose files are in use is asked through `or_ask`. Without
    that, it raises FilesInUse. `whole_log` is for a comparison with older data.
    """

    def read(host: MemberHost) -> DataPosition | None:
        try:
            lock = _locks.setdefault((host.ssh, host.data_dir), threading.Lock())
            with lock, in_one_round([host], position_readers):
                return _read_host(host, scratch, whole_log=whole_log)
        except FilesInUse:
            if or_ask is None:
                raise
            return None

    with nullcontext(directory) if directory else scratch_dir(os.environ, "restores") as scratch:
        os.makedirs(scratch, exist_ok=True)
        positions = on_all(hosts, read)
    return [position or _ask_member(or_ask, host) for host, position in zip(hosts, positions, strict=True)]


def position_readers(host: MemberHost) -> list[Reader]:
    """List what `read_positions` begins with. The fingerprint is first, so that no other answer is older."""
    return [
        partial(placement.fingerprint, host),
        partial(_require_permission, host),
        partial(read_segments, machine_of(host), host.log_dir),
        partial(_read_db, host),
    ]


def _ask_member(cluster: ClusterClient | None, host: MemberHost) -> DataPosition:
    """Build a position from the status that a running pod reports through the API, because its files are in use."""
    assert cluster is not None
    unknown = DataPosition(name=host.name, in_use_on=host.ssh)
    try:
        status = cluster.at(host.client_urls[0], lambda client: client.maintenance.status(timeout=cluster.timeout_s))
    except (RequestError, Problem):
        return replace(unknown, reason="it is running but does not report its status, and its files are in use")
    return replace(
        unknown,
        cluster_id=status.header.cluster_id,
        member_id=status.header.member_id,
        term=status.raftTerm,
        index=status.raftIndex,
        begins=status.raftIndex,
        commit=status.raftIndex,
        db_revision=status.header.revision,
        revision=status.header.revision,
        members=tuple(member for listed in cluster.memberships(host.client_urls[:1]) for member in listed.members),
    )


def _read_host(host: MemberHost, directory: str, *, whole_log: bool) -> DataPosition:
    """Read one member's files, unless they are unchanged since the last time. Damage becomes a reason."""
    fingerprint = placement.fingerprint(host)
    key = _CacheKey(host.ssh, host.data_dir, fingerprint, whole_log)
    if key in _position_cache:
        if not fingerprint:
            _require_permission(host)
        return replace(_position_cache[key], name=host.name)
    db = _read_db(host)
    position = replace(_read_log(host, db, directory, whole_log=whole_log), fingerprint=fingerprint)
    if placement.lacks_log(fingerprint) and db.is_blank:  # etcd leaves such a db file after each failed start
        position = DataPosition(name=host.name, reason=position.reason, fingerprint=fingerprint, is_leftover=True)
    has_nameless_member = not all(member.own_name for member in position.members)
    if position.begins and has_nameless_member:
        published = read_published(host, position.members, directory)
        position = replace(position, members=with_published(position.members, published))
    is_intact = position.has_log and not position.db_reason
    if not is_intact:
        _require_permission(host)
    is_empty = not position.has_data and not position.db_reason and not position.has_log
    if (is_intact and fingerprint) or (is_empty and not fingerprint):
        if not _position_cache:
            ATTENDANCE.at_end(_position_cache.clear)
        _position_cache[key] = position
    return position


def _read_db(host: MemberHost) -> DbState:
    """A missing db file gives an empty state, and a damaged one a state with the reason."""
    try:
        return read_db(host, read_db_state) or DbState()
    except UnreadableDb as problem:
        return DbState(reason=str(problem.facts["reason"]))


def _read_log(host: MemberHost, db: DbState, directory: str, *, whole_log: bool) -> DataPosition:
    """Read the recent part of the log if that is enough, and otherwise all of it."""
    if not whole_log:
        with tempfile.TemporaryDirectory(dir=directory) as copy:
            if (position := fetch_recent_log(host, db, copy)) is not None:
                return position
    return _read_whole_log(host, db, directory)


def fetch_recent_log(host: MemberHost, db: DbState, directory: str) -> DataPosition | None:
    """Transfer the recent part of a long log, and return the position. None if all of it must be read to know that."""
    since = db.stored.index - _OVERLAP_ENTRIES
    if since < 1 or db.reason or host.pod:
        return None
    if db.stored.zombies:  # Only the Raft snapshot in the older log shows whether these listed members still vote.
        return None
    try:
        if not fetch_segments_since(machine_of(host), host.log_dir, since, directory):
            return None
    except HostFailed:  # the transfer of the whole log finds out why
        return None
    position = read_recent_log(host.name, directory, db)
    return position if position.has_log and not position.is_log_truncated else None


def read_recent_log(name: str, directory: str, db: DbState) -> DataPosition:
    """The position of what `fetch_recent_log` has transferred."""
    written = max(file.stat().st_mtime for file in os.scandir(directory))
    since = db.stored.index - _OVERLAP_ENTRIES
    return replace(read_local_log(real_env().disk, name, directory, db, since), written=written)


def _require_permission(host: MemberHost) -> None:
    """Raises PermissionMissing if files only seem to be missing or damaged, because this user may not read them."""
    if host.pod:
        return  # `placement.fingerprint` has checked that
    if path := denied_data_path(machine_of(host), host.data_dir, host.log_dir):
        raise PermissionMissing(host, path)


def read_stored(host: MemberHost, db_path: str, wal_dir: str = "") -> DataPosition:
    """The position of a copy on a member's host, such as an old data directory. Raises Problem, OSError."""
    db = read_db(host, read_db_state, db_path) or DbState()
    if not wal_dir:
        return replace(db.position(host.name), reason="it has no log")
    with scratch_dir(os.environ, "restores") as scratch:
        return _read_whole_log(replace(host, wal_dir=wal_dir), db, scratch, is_untrusted=True)


def _read_whole_log(host: MemberHost, db: DbState, directory: str, *, is_untrusted: bool = False) -> DataPosition:
    """Transfer the log, and combine it with the db file. `is_untrusted` is for files that a search has found."""
    with tempfile.TemporaryDirectory(dir=directory) as copy:
        try:
            if is_untrusted:
                fetch_log(host.ssh, host.wal_dir, copy)
            else:
                HostWork(host, "").fetch("wal", copy)
        except HostFailed as problem:
            if is_untrusted or not is_log_readable(machine_of(host), host.log_dir):
                return replace(db.position(host.name), reason=str(problem.facts["reason"]))
            shutil.rmtree(copy)
            HostWork(host, "").fetch("wal", copy)  # a running member may have purged a segment during the first attempt
        written = max((file.stat().st_mtime for file in os.scandir(copy)), default=None)
        position = read_local_log(real_env().disk, host.name, copy, db)
    reason = position.reason.replace(copy, host.log_dir)
    return replace(position, written=written, reason=reason)
