"""How a new cluster follows the old one: above all its revisions, and in a new timeline of its backups."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from balsad.balsadm.backup.settings import OPTIONS, BackupSettings
from balsad.balsadm.backup.timelines.restores import RestoreOrigin, highest_revision, record_restore
from balsad.balsadm.backup.timelines.store import load_catalog
from balsad.balsadm.backup.timelines.timeline import ClusterIdentity, addresses_of
from balsad.balsadm.base.journal import FILE, Journal
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import reach, run_concurrently, single_endpoint
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import FilesInUse, on_all
from balsad.balsadm.output.printer import Output
from balsad.balsadm.survey.member_files.remote_db import plausible_revision, read_db
from balsad.client.client import Client
from balsad.errors import RequestError

_RESPONSE_S: Final = 2.0


def reached_revision(
    session: ClusterSession, output: Output, cluster: ClusterClient | None, origin: RestoreOrigin
) -> int:
    """The highest revision that responding members, the backups and this machine's earlier rebuilds know of."""
    revisions = [0, *_rebuilt_revisions(session.connection.title)]
    if cluster is not None:
        revisions += cluster.run(_live_revisions(cluster.client))
    for settings in _targets(session, origin):
        try:
            catalog = load_catalog(settings.archive(patient=False))
        except Problem as problem:  # An unreachable target must not prevent a repair.
            output.note("rebuild.target-unread", reason=output.text.reason(problem.id, problem.facts))
        else:
            revisions.append(highest_revision(catalog, _identity(session, ""), origin))
    return max(revisions)


def revision_on_hosts(output: Output, hosts: Sequence[MemberHost]) -> int:
    """The highest revision in the members' db files. After a restore by another tool, nothing else may know of it."""

    def read(host: MemberHost) -> int | Problem:
        try:
            return read_db(host, plausible_revision) or 0
        except FilesInUse:
            return 0  # `reached_revision` has asked the running members
        except Problem as problem:  # Damaged data is a reason for a restore, and must not prevent it.
            return problem

    revisions = [0]
    for host, result in zip(hosts, on_all(hosts, read), strict=True):
        if isinstance(result, Problem):
            output.note("rebuild.database-unread", member=host.name, reason=output.text.reason(result.id, result.facts))
        else:
            revisions.append(result)
    return max(revisions)


def start_timeline(
    session: ClusterSession, output: Output, origin: RestoreOrigin, cluster_id: str, revision: int
) -> None:
    """Record the new cluster in its backup targets. It may be called again."""
    for settings in _targets(session, origin):
        try:
            now_ms = int(time.time() * 1000)
            record_restore(settings.archive(patient=False), _identity(session, cluster_id), origin, revision, now_ms)
        except Problem as problem:
            reason = output.text.reason(problem.id, problem.facts)
            output.find("restore-not-recorded", remedy="balsadm backup run", reason=reason)


def _targets(session: ClusterSession, origin: RestoreOrigin) -> Iterator[BackupSettings]:
    """The cluster's own targets, and the source if that is another one."""
    yield BackupSettings(session, {})
    if second := BackupSettings(session, {}).policy.get("copy", {}).get("target"):
        yield BackupSettings(session, {"target": second})
    if origin.target:
        yield BackupSettings(session, {"target": origin.target, OPTIONS: origin.target_options})


def _identity(session: ClusterSession, cluster_id: str) -> ClusterIdentity:
    return ClusterIdentity(session.connection.name, cluster_id, addresses_of(session.connection.endpoints))


async def _live_revisions(client: Client) -> list[int]:
    async def read(endpoint: str) -> int:
        with suppress(RequestError):
            async with single_endpoint(client, endpoint) as member:
                await reach(member, _RESPONSE_S)
                return (await member.maintenance.status(timeout=_RESPONSE_S)).header.revision
        return 0

    return await run_concurrently(client, map(read, client.endpoints))


def _rebuilt_revisions(name: str) -> Iterator[int]:
    for path in Path(state_dir(os.environ, "repairs")).glob(f"*/{FILE}"):
        journal = Journal(str(path.parent)).read()
        if journal.facts.get("cluster") == name and journal.facts.get("made_id"):
            yield int(journal.facts["revision"])
