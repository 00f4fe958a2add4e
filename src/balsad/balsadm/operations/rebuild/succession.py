"""Makes a new cluster the successor of the old one: above all its revisions, and in a new timeline of its backups.

No single place knows the old cluster's last revision after an outage, so every place that may know it is asked. One
that cannot be read must not prevent the repair.

The planner of a rebuild calls `read_past`, `earlier_rebuilds` and `revisions_on_hosts`. The operation calls
`start_timeline` before the new members start. A *timeline* is one unbroken history of revisions in a backup target;
each restore begins one.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from balsad.balsadm.backup.catalog.restores import RestoreOrigin, highest_revision, record_restore
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.configuration.policy import histories_at
from balsad.balsadm.backup.configuration.settings import OPTIONS, BackupSettings
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, addresses_of
from balsad.balsadm.base.journal import FILE, Journal
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import run_concurrently, single_endpoint
from balsad.balsadm.cluster.probing import reach
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.retirement import HostRecords, read_records
from balsad.balsadm.hosts.transport.interface import FilesInUse
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_files.remote_db import plausible_revision, read_db
from balsad.client.client import Client
from balsad.errors import RequestError

_RESPONSE_S: Final = 2.0


class Past(NamedTuple):
    revision: int
    """A lower bound of the old revision."""
    cluster_ids: frozenset[str]
    """The IDs that the cluster has had, by its backups."""


def read_past(session: ClusterSession, output: Reporter, cluster: ClusterClient | None, origin: RestoreOrigin) -> Past:
    """Ask the responding members, the backups and this machine's journals."""
    identity, cluster_ids = _identity(session, cluster_id=""), set()
    revisions = list(_rebuilt_revisions(output, session.connection.title))
    if cluster is not None:
        revisions += cluster.run(_live_revisions(cluster.client))
    for settings in _targets(session, origin):
        try:
            catalog = load_catalog(settings.archive(patient=False))
        except Problem as problem:
            output.add_note("rebuild.target-unread", reason=output.text.reason(problem.id, problem.facts))
        else:
            revisions.append(highest_revision(catalog, identity, origin))
            for history in histories_at(catalog, identity):
                cluster_ids |= {stored.timeline.cluster_id for stored in history.timelines}
    return Past(max(revisions, default=0), frozenset(cluster_ids))


class EarlierRebuilds(NamedTuple):
    revision: int
    """The highest at which one has begun; 0 without any."""
    may_lack_one: bool
    """Whether a record that could name another is unknown."""
    cluster_ids: frozenset[str]
    """Of the clusters that they have made or replaced."""


def earlier_rebuilds(output: Reporter, hosts: Sequence[MemberHost]) -> EarlierRebuilds:
    """Read the hosts' records. A member that has served alone may be lost, together with the journal of its rebuild."""

    def read(host: MemberHost) -> HostRecords | Problem:
        try:
            return read_records(host)
        except Problem as problem:
            return problem

    revisions, may_lack_one = [0], False
    cluster_ids: set[str] = set()
    for host, records in zip(hosts, on_all(hosts, read), strict=True):
        # A host shows a rebuild by its plan, or else by the revision in its data's record. Without either, an
        # unreadable host or one that was retired for an unknown reason may hide one.
        if isinstance(records, Problem):
            reason = output.text.reason(records.id, records.facts)
            output.add_note("rebuild.database-unread", member=host.name, reason=reason)
            may_lack_one = True
        elif records.rebuild is not None:
            revisions.append(records.rebuild.revision)
            cluster_ids |= {records.rebuild.cluster_id, records.rebuild.replaced_id, *records.rebuild.predecessor_ids}
        elif records.settled is not None:
            revisions.append(records.settled.rebuilt_at or 0)
        elif records.retirement is not None and records.retirement.is_unknown:
            may_lack_one = True
    return EarlierRebuilds(max(revisions), may_lack_one, frozenset(cluster_ids))


def revisions_on_hosts(output: Reporter, hosts: Sequence[MemberHost]) -> list[int]:
    """Read the revisions of the members' db files. After a restore by another tool, only these may show them."""

    def read(host: MemberHost) -> int | Unknown | None:
        """Returns None if there is no file to read."""
        try:
            return read_db(host, plausible_revision)
        except FilesInUse:
            return None  # `read_past` has asked the running members
        except Problem as problem:
            return Unknown(output.text.reason(problem.id, problem.facts))

    revisions = []
    for host, revision in zip(hosts, on_all(hosts, read), strict=True):
        if isinstance(revision, Unknown):
            output.add_note("rebuild.database-unread", member=host.name, reason=revision.reason)
        elif revision is not None:
            revisions.append(revision)
    return revisions


def start_timeline(
    session: ClusterSession, output: Reporter, origin: RestoreOrigin, cluster_id: str, revision: int
) -> None:
    """Record the new cluster in its backup targets. It may be called again."""
    for settings in _targets(session, origin):
        try:
            now_ms = int(time.time() * 1000)
            archive, cluster = settings.archive(patient=False), _identity(session, cluster_id)
            record_restore(archive, cluster, origin, revision, now_ms, session.recorded_id)
        except Problem as problem:
            reason = output.text.reason(problem.id, problem.facts)
            output.find("restore-not-recorded", remedy=balsadm("backup run"), reason=reason)


def _targets(session: ClusterSession, origin: RestoreOrigin) -> Iterator[BackupSettings]:
    """Yield the cluster's first and second backup target, and the source's if that is another one."""
    yield BackupSettings(session, {})  # without flags, it is the target in the cluster file
    if second := BackupSettings(session, {}).policy.get("copy", {}).get("target"):
        yield BackupSettings(session, {"target": second})
    if origin.target:
        yield BackupSettings(session, {"target": origin.target, OPTIONS: origin.target_options})


def _identity(session: ClusterSession, cluster_id: str) -> ClusterIdentity:
    return ClusterIdentity(session.connection.name, cluster_id, addresses_of(session.connection.endpoints))


async def _live_revisions(client: Client) -> list[int]:
    """Return the revision of each endpoint that responds."""

    async def read(endpoint: str) -> int | None:
        with suppress(RequestError):
            async with single_endpoint(client, endpoint) as member:
                await reach(member, _RESPONSE_S)
                return (await member.maintenance.status(timeout=_RESPONSE_S)).header.revision
        return None

    revisions = await run_concurrently(client, map(read, client.endpoints))
    return [revision for revision in revisions if revision is not None]


def _rebuilt_revisions(output: Reporter, name: str) -> Iterator[int]:
    """Yield the first revision of each cluster of this name that this machine has made data for."""
    for path in Path(state_dir(os.environ, "repairs")).glob(f"*/{FILE}"):
        try:
            journal = Journal(str(path.parent)).read()
        except OSError as error:
            output.add_note("rebuild.journal-unread", path=str(path), reason=error.strerror)
            continue
        has_new_data = bool(journal.facts.get("made_id"))  # the key of `ClusterPlan.written_cluster_id`
        if journal.facts.get("cluster") == name and has_new_data:
            yield int(journal.facts["revision"])
