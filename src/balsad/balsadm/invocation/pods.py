"""`--kubernetes`: the connection to the etcd in a StatefulSet. All functions raise Problem."""

from __future__ import annotations

import os
import subprocess
from dataclasses import replace
from typing import Any

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.connection import Connection, connection_of_cluster, with_flags
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.cluster.members import serves
from balsad.balsadm.cluster.probing import reach
from balsad.balsadm.cluster.session import KUBERNETES_FLAGS
from balsad.balsadm.config.cluster_file import KnownCluster
from balsad.balsadm.hosts.supervisors.statefulset import credentials
from balsad.balsadm.hosts.supervisors.statefulset.obstacles import (
    require_forwardable,
)
from balsad.balsadm.hosts.supervisors.statefulset.replicas import member_of_pod
from balsad.balsadm.hosts.transport.pods.member_pod import MemberPod
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.kubectl.api import Kubectl, current_kubeconfig
from balsad.balsadm.kubectl.statefulset import StatefulSet
from balsad.errors import PermissionDeniedError, UserEmptyError


def connect_to_pods(context: Context) -> Connection:
    """Return the connection for --kubernetes, for a command that saves nothing.

    A StatefulSet that is in the cluster file keeps its name and its backups. Any other is discovered, and the
    session is switched to it.
    """
    session = context.session
    context.reject_flags("cluster", "discovery-srv", because="--kubernetes")
    statefulset = _open(context)
    for cluster in session.cluster_file.clusters.values():
        if (table := cluster.settings.get("kubernetes", {})).get("uid") == statefulset.settings["uid"]:
            cluster = replace(cluster, settings={**cluster.settings, "kubernetes": table | _options(context)})
            return with_flags(connection_of_cluster(cluster), context.flags)
    needs_login = session.needs_login  # `discover` turns it off
    with context.output.muted():
        _, members = discover(context, statefulset)
    session.reconnect(replace(session.connection, cluster=None, replicas=members))
    session.needs_login = needs_login
    return session.connection


def _options(context: Context) -> dict[str, str]:
    """Return the given flags that are also settings of the cluster file's `kubernetes` table."""
    return {name: value for name in ("container", "helper-image") if (value := context.flag(name))}


def _open(context: Context) -> StatefulSet:
    """Open the StatefulSet that the flags name, and record its UID in its settings."""
    for name in KUBERNETES_FLAGS:
        if context.given(name) and not context.flag(name):
            raise Problem("empty-value", code=USAGE, name=f"--{name}")
    table = {"statefulset": context.flag("kubernetes"), **_login(context), **_options(context)}
    statefulset = routes.open_statefulset(table, context.flags.texts("endpoints"))
    statefulset.settings = {**statefulset.settings, "uid": statefulset.read()["metadata"]["uid"]}
    return statefulset


def discover(context: Context, statefulset: StatefulSet | None = None) -> tuple[dict[str, Any], Membership]:
    """The cluster file's settings and the members. etcd may be down: a repair is often the first use of balsadm."""
    statefulset = statefulset or _open(context)
    statefulset.settings = table = dict(statefulset.settings)
    members = [MemberPod(statefulset, name) for name in statefulset.pod_names]
    if not members:
        raise Problem("no-replicas", code=USAGE, name=statefulset.title)
    references = _find_references(context, members[0])
    table |= references
    if references:
        context.output.note("cluster.references", references=", ".join(references.values()))
    settings: dict[str, Any] = {"endpoints": [member.endpoint for member in members], "kubernetes": table}
    if "password" in references:
        settings["user"] = "root"
    cluster = KnownCluster(name=statefulset.title, path="", settings=settings)
    context.session.connection = with_flags(connection_of_cluster(cluster), context.flags)
    settings["endpoints"] = list(context.session.connection.endpoints)
    if cluster_id := _cluster_id(context, members[0]):
        settings["id"] = cluster_id
        if context.session.call(_stores_itself(context, statefulset)):
            table["backs-kubernetes"] = True
    return settings, Membership(members=tuple(map(member_of_pod, members)), source=context.name)


def _login(context: Context) -> dict[str, str]:
    """The settings that select kubectl's context. It is recorded by name, so that switching it later has no effect."""
    name = context.flag("context")
    if not name:
        command = Kubectl(namespace="default").command("config", "current-context")
        done = subprocess.run(command, capture_output=True, text=True, stdin=subprocess.DEVNULL)
        if done.returncode and "KUBERNETES_SERVICE_HOST" in os.environ:
            return {}  # inside a pod, kubectl uses the service account
        if done.returncode:
            raise Problem("no-context", code=USAGE, reason=done.stderr.strip().removeprefix("error: "))
        name = done.stdout.strip()
    paths = current_kubeconfig()
    return {"context": name, "kubeconfig": paths} if paths else {"context": name}


def _find_references(context: Context, member: MemberPod) -> dict[str, str]:
    """References to the pod's own credentials, for those that no flag supplies."""
    references = {}
    if member.endpoint.startswith("https"):
        if not context.flag("cacert"):
            references["cacert"] = credentials.find_ca(member)
        if not context.flag("cert"):
            references |= credentials.find_client_certificate(member)
    if not context.flag("user"):
        references["password"] = credentials.find_password(member)
    return {name: reference for name, reference in references.items() if reference}


def _cluster_id(context: Context, member: MemberPod) -> str:
    """The cluster's ID. It is empty if etcd does not respond, provided that the pods are recognizably etcd's."""
    session = context.session
    session.needs_login = False
    client = session.client
    try:
        session.call(reach(client, session.timeout_s))
        return session.cluster_id()
    except Problem as problem:
        if problem.code == USAGE:
            raise
        if not member.server.peer_urls and "listen-client-urls" not in member.server.flags:
            raise Problem("pods-without-etcd", code=USAGE, name=member.statefulset.title) from problem
        require_forwardable(member)
        context.output.note("cluster.added-down", reason=context.text.reason(problem.id, problem.facts))
        return ""


async def _stores_itself(context: Context, statefulset: StatefulSet) -> bool:
    """Whether the StatefulSet's own object is in this etcd. Without a quorum, its API server would not respond."""
    client, timeout_s = context.session.client, context.session.timeout_s
    key = f"/registry/statefulsets/{statefulset.title}"
    if not await serves(client, timeout_s):
        return False
    try:
        response = await client.kv.get(key, timeout=timeout_s)
    except (PermissionDeniedError, UserEmptyError):
        context.output.note("cluster.cannot-read")
        return False
    uid = statefulset.settings["uid"].encode()
    # An encrypted value hides the UID, and is assumed to be this StatefulSet.
    return any(uid in item.value or item.value.startswith(b"k8s:enc:") for item in response.kvs)
