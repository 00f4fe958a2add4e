"""Reads what a rebuild must know about a db file: its members, its versions, its revision and its locks."""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import series_name, series_of
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.member_files.auth_and_leases import LOCK_IDS
from balsad.balsadm.survey.member_files.member_list import stored_members
from balsad.balsadm.survey.member_files.remote_db import read_db
from balsad.client.messages import ALARM_CORRUPT
from balsad.server.env.protocols import Disk
from balsad.server.offline.db_file import open_view, store_revision
from balsad.server.offline.db_store import FileBuckets, open_buckets
from balsad.server.offline.errors import OpsError
from balsad.server.storage import schema
from balsad.server.storage.bolt.tree import View


def members_and_zombies(path: str) -> tuple[Membership, list[KnownMember]]:
    """Read a db file's members, and its zombies: listed members that Raft has removed. Raises Problem."""
    try:
        with open_view(path) as view:
            stored = stored_members(view)
    except (OpsError, ValueError, KeyError, TypeError) as error:
        raise Problem("does-not-restore", code=REFUSED, member=path, reason=str(error)) from error
    members = tuple(member for member in stored.members if member.name)
    return Membership(index=stored.index, members=members, source=path), [old for old in stored.zombies if old.name]


def has_corrupt_alarm(path: str, disk: Disk | None = None) -> bool:
    with open_view(path, disk) as view:
        return any(alarm == ALARM_CORRUPT for _, alarm in schema.read_alarms(FileBuckets("", view)))


def storage_version(path: str, disk: Disk | None = None) -> str:
    """Return the oldest release that opens a verified db file. Any release opens a file from before 3.6."""
    with open_buckets(path, disk) as buckets:
        return schema.read_storage_version(buckets) or "3.0"


def cluster_series(view: View) -> str | None:
    """Read the cluster version in a db file, such as "3.5". Returns None if the members had not agreed on one."""
    stored = FileBuckets("", view).get(schema.CLUSTER, schema.CLUSTER_VERSION)
    if stored is None:
        return None
    series = series_of(stored.decode("latin-1"))
    return series_name(series) if series > (3, 0) else None  # a cluster has 3.0 until all members have started


def known_series(hosts: Sequence[MemberHost]) -> list[str]:
    """Return the cluster versions in the members' data. Missing or damaged data adds none."""

    def read(host: MemberHost) -> str | None:
        try:
            return read_db(host, cluster_series)
        except Problem:  # Damaged data is a reason for a rebuild, and must not prevent it.
            return None

    return [series for series in on_all(hosts, read) if series]


def revision_of(path: str) -> int:
    """Return the revision at which a member would serve a verified db file."""
    with open_view(path) as view:
        return max(1, store_revision(view))


def lock_leases(path: str, disk: Disk | None = None) -> list[bytes]:
    """Return the IDs of the leases in a db file that are balsadm's locks."""
    first, end = (lease_id.to_bytes(8) for lease_id in (LOCK_IDS.start, LOCK_IDS.stop))
    with open_buckets(path, disk) as buckets:
        return [key for key, _ in buckets.scan(schema.LEASE, first, end)]
