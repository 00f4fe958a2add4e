"""Checks and reports the survivor whose data a new cluster gets."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.backup.member_snapshot import save_snapshot
from balsad.balsadm.base.problem import REFUSED, Problem, ignored
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history.verifier import verify_source
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.recover.new_data import storage_version
from balsad.balsadm.operations.recover.search import HostSearch
from balsad.balsadm.operations.recover.survivors import Survivor
from balsad.balsadm.output.printer import Output
from balsad.client.messages import Member
from balsad.errors import RequestError

_BACKUP: Final = "before.db"


def verified_survivor(
    wanted: str,
    cluster: ClusterClient,
    search: HostSearch,
    known: Membership,
    hosts: Sequence[MemberHost],
    best: Survivor,
    survivors: Sequence[Survivor],
) -> tuple[Survivor, list[Survivor]]:
    """The first member with the best log whose data is complete, and all logs with the damage that was found.

    Raises Problem if there is none: a shorter log may lack acknowledged writes, so the user must name it.
    """
    equals = [
        survivor
        for survivor in survivors
        if (survivor.cluster_id, survivor.term, survivor.index) == (best.cluster_id, best.term, best.index)
        and wanted in ("", survivor.name)
    ]
    damage: dict[str, str] = {}
    for survivor in equals:
        work = next(HostWork(host, search.stamp) for host in hosts if host.name == survivor.name)
        if survivor.is_reported and _has_intact_snapshot(cluster, survivor, known, search):
            return survivor, [replace(log, reason=damage.get(log.name, log.reason)) for log in survivors]
        reason = search.damage_of(work)
        if not reason or _has_intact_snapshot(cluster, survivor, known, search):
            return survivor, [replace(log, reason=damage.get(log.name, log.reason)) for log in survivors]
        damage[survivor.name] = reason
    raise Problem("newest-data-damaged", code=REFUSED, member=best.name, reason=damage[best.name])


def _has_intact_snapshot(cluster: ClusterClient, log: Survivor, known: Membership, search: HostSearch) -> bool:
    """Whether a member runs and sends a valid snapshot. A copy of its files is inconsistent while it writes."""
    urls = [url for member in known.members if member.name == log.name for url in member.client_urls]
    for url in urls:
        with (
            tempfile.TemporaryDirectory(dir=search.directory) as scratch,
            suppress(RequestError),
            ignored("does-not-restore"),
        ):
            status = cluster.at(url, lambda client: client.maintenance.status(timeout=cluster.timeout_s))
            if status.header.cluster_id == log.cluster_id:
                path = os.path.join(scratch, "db")
                save_snapshot(cluster, MemberStatus(Member(name=log.name), endpoint=url, status=status), path)
                verify_source(path, log.name)
                search.data_versions[log.name] = storage_version(path)
                if log.is_reported:  # its files are unchecked, and may not outlast the stop
                    os.replace(path, os.path.join(search.directory, _BACKUP))
                return True
    return False


def show_logs(
    session: ClusterSession, output: Output, wanted: str, survivors: Sequence[Survivor], chosen: Survivor
) -> list[str]:
    """Print the end of each survivor's log; returns the names of all that are of the chosen cluster. Raises Problem."""
    config, recorded = session.connection.cluster, session.recorded_id
    output.say("rebuild.survivors")
    output.table(
        ("member", "cluster", "log", "written", "state"),
        [_row(output, survivor, chosen) for survivor in survivors],
        header=True,
    )
    output.result["survivors"] = [
        {
            "name": survivor.name,
            "cluster_id": f"{survivor.cluster_id:x}",
            "term": survivor.term,
            "index": survivor.index,
        }
        for survivor in survivors
        if not survivor.reason
    ]
    if config is not None and recorded and not wanted and f"{chosen.cluster_id:x}" != recorded:
        facts = {"name": config.name, "noted": recorded, "found": f"{chosen.cluster_id:x}"}
        raise Problem("other-cluster", code=REFUSED, path=config.path, **facts)
    output.say("rebuild.kept", member=chosen.name)
    own = [survivor for survivor in survivors if not survivor.reason and survivor.cluster_id == chosen.cluster_id]
    own = [survivor for survivor in own if not survivor.db_reason]
    # A member that has restarted without its data has only the bootstrap entries, which are of term 1.
    return [survivor.name for survivor in own if survivor.term > 1 or survivor.term == chosen.term]


def _row(output: Output, survivor: Survivor, chosen: Survivor) -> tuple[str, ...]:
    if survivor.reason:
        return survivor.name, "-", "-", "-", output.text("rebuild.unreadable", reason=survivor.reason)
    state = output.text("rebuild.taken") if survivor is chosen else ""
    return (
        survivor.name,
        f"{survivor.cluster_id:x}",
        f"{survivor.term}:{survivor.index}",
        format_local_time(survivor.written) if survivor.written else "-",
        state,
    )
