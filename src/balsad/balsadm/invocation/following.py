"""Keeps this machine's cluster file on its cluster, after another machine has rebuilt, restored or moved that.

    the recorded cluster has a leader                 nothing changes; this costs one request
    a server responds with another ID                 it is followed if a host's record proves the succession
    only this machine's stopped member has a record   it is followed, but only for this command
    the same members respond at other addresses       the endpoints follow
    they respond only with TLS                        it is used, with this machine's own files or its member's
    anything else                                     nothing changes, and the command reports or refuses it

The proof is the record of a rebuild (hosts/rebuild_record.py). The backup target only says where else to ask.
A rebuilt clone has such a record too. So the target is ignored if the recorded cluster has served since that rebuild.
"""

from __future__ import annotations

import os
from contextlib import closing, suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.connection import Connection, make_client, own_files
from balsad.balsadm.cluster.probing import reach
from balsad.balsadm.cluster.served_record import record_served
from balsad.balsadm.cluster.session import FAILURES, ClusterSession
from balsad.balsadm.config import cluster_file
from balsad.errors import AuthFailedError, PermissionDeniedError, RequestError, UserEmptyError

if TYPE_CHECKING:
    from balsad.balsadm.invocation.context import Context
    from balsad.client.client import Client

_RESPONSE_S: Final = 1.0


def follow_cluster(context: Context, connection: Connection, *, uses_ssh: bool = True) -> Connection:
    """Return the connection to the cluster as it is now, and save that in the cluster file unless this is a dry run."""
    cluster = connection.cluster
    if cluster is None or connection.statefulset is not None or connection.discovery_srv:
        return connection
    session = ClusterSession(context.flags, context.session.console, context.name)
    session.connection, successor, is_dry_run = connection, None, bool(context.requested.get("dry-run"))
    with closing(session), suppress(*FAILURES):  # The command meets the same failure, and explains it.
        is_recorded = bool(session.recorded_id or session.recorded)
        may_lack_tls = not connection.cacert and not any(url.startswith("https") for url in connection.endpoints)
        if (is_recorded or may_lack_tls) and not _is_in_place(session, is_dry_run=is_dry_run or not is_recorded):
            if (secured := follow_to_tls(context, connection)) is not None:
                return secured
            if is_recorded:
                from balsad.balsadm.survey.member_search.successor_search import find_successor

                successor = find_successor(session, uses_ssh=uses_ssh, may_prompt=context.name != "guard")
    if successor is None:
        return connection

    settings = {**cluster.settings, "endpoints": list(successor.endpoints)}
    if cluster.text("id"):
        settings["id"] = successor.cluster_id
    if not (changes := cluster_file.changes_between(cluster.settings, settings)):
        return connection
    facts = {"name": cluster.name, "id": successor.cluster_id, "endpoints": ", ".join(successor.endpoints)}
    context.output.note("cluster.followed", **facts)
    if successor.responds and not is_dry_run:
        try:
            cluster_file.update_cluster(cluster.path, cluster.name, changes)
        except Problem as problem:
            context.output.note("cluster.followed-unsaved", reason=context.text.reason(problem.id, problem.facts))
    has_own_endpoints = list(connection.endpoints) != cluster.endpoints
    endpoints = connection.endpoints if has_own_endpoints else successor.endpoints
    return replace(connection, cluster=replace(cluster, settings=settings), endpoints=endpoints)


def follow_to_tls(context: Context, connection: Connection) -> Connection | None:
    """Use and save TLS in place of plain endpoints, if this machine has files for it. None if nothing changes."""
    cluster = connection.cluster
    if cluster is None or list(connection.endpoints) != cluster.endpoints or connection.cacert:
        return None
    from balsad.balsadm.invocation.detection import with_local_tls

    if (secured := _with_own_tls(context, connection) or with_local_tls(connection)) is None:
        return None
    changes = {"endpoints": list(secured.endpoints), "cacert": secured.cacert, "cert": secured.cert, "key": secured.key}
    context.output.note("cluster.followed-tls", name=cluster.name)
    if not context.requested.get("dry-run"):
        with suppress(Problem):  # the next command finds the same
            cluster_file.update_cluster(cluster.path, cluster.name, changes)
    return replace(secured, cluster=replace(cluster, settings={**cluster.settings, **changes}))


def _with_own_tls(context: Context, connection: Connection) -> Connection | None:
    """Switch to the certificate that `secure` has made here, if another machine has finished it with the same CA."""
    files = own_files(connection.pki_directory)
    if connection.cert or not all(os.access(path, os.R_OK) for path in files.values()):
        return None
    endpoints = tuple(f"https://{url.rpartition('://')[2]}" for url in connection.endpoints)
    session = ClusterSession(context.flags, context.session.console, context.name)
    session.connection = secured = replace(connection, endpoints=endpoints).with_files(files)
    with closing(session), suppress(*FAILURES):
        if _is_in_place(session, is_dry_run=True):
            return secured
    return None


def _is_in_place(session: ClusterSession, *, is_dry_run: bool) -> bool:
    """Whether the first endpoint that responds shows the recorded cluster with a leader, or rejects the login."""

    async def ask(client: Client) -> bool:
        try:
            await reach(client, _RESPONSE_S)
            status = await client.maintenance.status(timeout=_RESPONSE_S)
        except RequestError as error:
            return isinstance(error, AuthFailedError | PermissionDeniedError | UserEmptyError)
        finally:
            await client.close()
        cluster_id = f"{status.header.cluster_id:x}"
        is_in_place = bool(status.leader) and session.recorded_id in ("", cluster_id)
        if is_in_place and not is_dry_run:
            record_served(cluster_id)
        return is_in_place

    return session.call(ask(make_client(session.connection, session.loop, session.console)))
