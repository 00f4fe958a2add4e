"""Records the members, and a new cluster ID or endpoint in the cluster file, when an operation has changed them.

Two things are stored on this machine. The *member record* (`session.note_members`) has the member lists that balsadm
has seen. The *cluster file* has the cluster's ID and endpoints. `outcome.cluster_id` is set only if the operation has
created a new cluster, as a rebuild does.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.routes import member_urls
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.config.cluster_file import KnownCluster, replace_values, update_cluster
from balsad.balsadm.operations.engine.steps import Outcome
from balsad.balsadm.texts import Note, Texts
from balsad.errors import RequestError


def record_cluster(session: ClusterSession, texts: Texts, outcome: Outcome, cluster: ClusterClient) -> list[Note]:
    """Record the members and update the cluster file. Returns a note about moved endpoints. Raises Problem."""
    moved: dict[str, str] = {}
    try:
        with suppress(RequestError):  # the verification reports it
            moved = _record_members(session, cluster, outcome)
    finally:  # save a new cluster ID even if the members could not be probed
        update_cluster_file(session, texts, outcome.cluster_id, moved)
    if (config := session.connection.cluster) is None or not moved:
        return []
    return [Note("recover.moved", {"path": config.path, "endpoints": ", ".join(moved.values())})]


def record_new_cluster(session: ClusterSession, texts: Texts, cluster: ClusterClient, cluster_id: str) -> None:
    """Record a new cluster that serves before its operation ends. `record_cluster` reports a failure later."""
    with suppress(Problem, RequestError):
        session.note_members(cluster.probe(), is_new=True)
        update_cluster_file(session, texts, cluster_id, {})


def record_progress(session: ClusterSession, cluster: ClusterClient) -> None:
    """Record the members during an operation that may never finish. A repair without a quorum starts from that list."""
    if cluster.serving(cluster.client.endpoints) and (members := cluster.probe_if_up()):
        session.note_members(members)


def _record_members(session: ClusterSession, cluster: ClusterClient, outcome: Outcome) -> dict[str, str]:
    """Record the members. Returns the new URL of each endpoint in the cluster file whose member has moved."""
    config, recorded, statuses = session.connection.cluster, session.recorded[-1:], cluster.probe()
    session.note_members(statuses, is_new=bool(outcome.cluster_id))
    if config is None or session.connection.statefulset is not None:  # its endpoints name the pods
        return {}
    # The members before the operation: those that it has seen itself, and the last recorded list.
    before = [*outcome.known, *(member for membership in recorded for member in membership.members)]
    moved = {}
    for status in statuses:
        for url in _former_client_urls(before, status.member.name):
            if url in config.endpoints and _has_moved_from(status, url):
                moved[url] = member_urls(status.member.clientURLs)[0]

    # A new cluster may consist of other members than all that the file names. No endpoint has then moved by name, and
    # none would respond. So each new member's first client URL replaces one endpoint; surplus endpoints stay.
    current = [url for status in statuses for url in status.member.clientURLs]
    former = {url for member in before for url in member.client_urls}.difference(current, moved)
    names_only_former_members = config.endpoints and former.issuperset(config.endpoints)
    if outcome.cluster_id and current and names_only_former_members:
        firsts = [url for status in statuses for url in member_urls(status.member.clientURLs)[:1]]
        return dict(zip(config.endpoints, firsts, strict=False))
    return moved


def _former_client_urls(before: Sequence[KnownMember], name: str) -> list[str]:
    """Return the client URLs that the member of this name had before the operation."""
    return [url for member in before if member.name == name for url in member.client_urls]


def _has_moved_from(status: MemberStatus, url: str) -> bool:
    """Whether a member advertises other URLs now, and this machine does not still reach it at this one."""
    if not status.member.clientURLs or url in status.member.clientURLs:
        return False
    return not (status.is_alive and status.endpoint == url)


def update_cluster_file(session: ClusterSession, texts: Texts, cluster_id: str, moved: dict[str, str]) -> None:
    """Save a new cluster ID, unless that is empty, and replace each old endpoint in `moved`. Raises Problem."""
    config = session.connection.cluster
    if config is None:
        return
    changed = dict(moved)
    if config.text("id") and cluster_id:
        changed[config.text("id")] = cluster_id
    if not changed:
        return
    try:
        if any(url.startswith("https://") for url in moved.values()):
            _save_tls_files(session.connection, config)
        replace_values(config.path, changed, config.name)
    except Problem as problem:
        # The repair must not be run again, and the exit code of `problem` would say that nothing was changed.
        changes = ", ".join(f"{old} -> {new}" for old, new in changed.items())
        cause = texts(f"problem.{problem.id}", **problem.facts)
        raise Problem("cluster-file-outdated", name=config.name, changes=changes, cause=cause) from problem


def _save_tls_files(connection: Connection, config: KnownCluster) -> None:
    """Add the TLS files that this command was given and the cluster file lacks, without which it could not connect."""
    given = {"cacert": connection.cacert, "cert": connection.cert, "key": connection.key}
    missing = {name: os.path.abspath(path) for name, path in given.items() if path and not config.text(name)}
    if missing and not connection.borrowed_from:
        update_cluster(config.path, config.name, missing)
