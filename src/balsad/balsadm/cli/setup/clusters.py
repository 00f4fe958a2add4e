"""`balsadm cluster add|list|show|use|remove`: the known clusters and the default one."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from balsad.balsadm.backup.members.access import require_backup_access
from balsad.balsadm.base.files import replace_file
from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.next_command import balsadm, of_cluster
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem, os_errors_as
from balsad.balsadm.base.state_dir import new_dir, state_dir, state_root
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.connection import Connection, connection_of, make_client
from balsad.balsadm.cluster.member_records import Membership, forget, listed_members, note, notes_path
from balsad.balsadm.cluster.probing import reach
from balsad.balsadm.cluster.session import FAILURES, KUBERNETES_FLAGS
from balsad.balsadm.config import cluster_file
from balsad.balsadm.config.cluster_file import KnownCluster
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.survey.inputs import Depth, visiting_hosts
from balsad.balsadm.survey.member_search.silent_cluster import find_members
from balsad.client.client import Client
from balsad.client.messages import MemberListResponse
from balsad.errors import RequestError

# Directories and systemd units are named after it.
_NAME: Final = re.compile(r"\w[\w.-]*")
_CREDENTIALS: Final = ("cacert", "cert", "key", "user", "insecure-skip-tls-verify")


def require_valid_name(name: str) -> None:
    if not _NAME.fullmatch(name):
        raise Problem("cluster-name", code=USAGE, name=name)


def name_taken(known: KnownCluster) -> Problem:
    return Problem("cluster-is-known", code=REFUSED, name=known.name, path=known.path)


def add(context: Context) -> None:
    name = context.args[0]
    require_valid_name(name)
    if saved := context.session.cluster_file.clusters.get(name):
        _require_same_entry(context, saved)
        context.output.result.update(_facts(saved, is_default=name == context.session.cluster_file.default))
        context.output.say("cluster.already-added", name=name, path=saved.path)
        return
    settings, membership = _make_entry(context, name)
    connection = context.session.connection
    for cluster in context.session.cluster_file.clusters.values():
        if cluster.text("id") == settings.get("id"):
            context.output.note("cluster.same", name=cluster.name, path=cluster.path)
    path = cluster_file.path_to_write(os.environ)
    is_default = not context.session.cluster_file.default
    cluster_file.add(path, name, settings, make_default=is_default)
    known = cluster_file.KnownCluster(name=name, path=path, settings=settings)
    context.session.connection = replace(connection, cluster=known)
    # The cluster has responded if a member supplied the list, or if the discovery of its pods found its ID.
    is_up = bool(membership.responder_id) or ("id" in settings and "kubernetes" in settings)
    if is_up:
        with suppress(Problem):
            context.session.probe()  # records the members, for use when the cluster is unreachable
    elif all(member.peer_urls for member in membership.members):
        note(notes_path(path), name, membership, is_new=True)
    context.output.result.update(_facts(known, is_default=is_default))
    context.output.say("cluster.added", name=name, count=len(membership.members), path=path)
    _warn_unless_fit_for_backups(context, settings, is_up=is_up)
    context.output.say("cluster.next" if is_up else "cluster.next-down", name=name)


def _make_entry(context: Context, name: str) -> tuple[dict[str, Any], Membership]:
    """Return the settings that `cluster add` saves for the cluster that its flags select, and the members."""
    if context.given("kubernetes"):
        from balsad.balsadm.invocation.pods import discover

        settings, membership = discover(context)
    else:
        settings, membership = ask_cluster(context, name, may_be_down=True)
    return settings | credentials_of(context.session.connection, referenced=settings.get("kubernetes", ())), membership


def _require_same_entry(context: Context, saved: KnownCluster) -> None:
    """Raises Problem unless the flags select the saved cluster, with the saved credentials."""
    is_named = bool(context.given("endpoints")) and set(context.session.connection.endpoints) <= set(saved.endpoints)
    try:
        settings, _ = _make_entry(context, saved.name)
    except FAILURES as error:
        if is_named:  # the saved cluster itself cannot be checked, which is no conflict
            raise
        raise name_taken(saved) from error
    # Clusters that were set up alike have the same ID, so the addresses must match too.
    has_endpoints = is_named or set(settings["endpoints"]) == set(saved.endpoints)
    has_id = saved.text("id") in ("", settings.get("id"))
    has_pods = settings.get("kubernetes", {}).items() <= saved.settings.get("kubernetes", {}).items()
    has_credentials = all(settings.get(key) == saved.settings.get(key) for key in _CREDENTIALS)
    if not (has_endpoints and has_id and has_pods and has_credentials):
        raise name_taken(saved)


def _warn_unless_fit_for_backups(context: Context, settings: Mapping[str, Any], *, is_up: bool) -> None:
    """Warn if the credentials cannot take backups. That is no error: they can still inspect the cluster."""
    connection = context.session.connection
    if connection.user and "password" not in settings.get("kubernetes", ()):
        context.output.find("password-not-saved", about=connection.user_name)
    if is_up:
        try:
            require_backup_access(context.session)
        except Problem as problem:
            context.output.find("backup-access", reason=context.text(f"problem.{problem.id}", **problem.facts))


def ask_cluster(context: Context, name: str, *, may_be_down: bool = False) -> tuple[dict[str, Any], Membership]:
    """Connect to a cluster that is not in the cluster file. Returns its ID and endpoints, and its members.

    With `may_be_down`, the members of a cluster that does not respond are looked for on its hosts.
    """
    if context.given("kubernetes"):
        command = balsadm("cluster add", name or "NAME", *context.given(*KUBERNETES_FLAGS))
        raise Problem("pods-not-added", code=USAGE, command=command)
    if flags := context.given(*KUBERNETES_FLAGS):
        raise Problem("flag-needs-kubernetes", code=USAGE, flag=flags[0].partition("=")[0])
    session = context.session
    session.connection = connection = _choose_connection(context, name)
    context.announce_cluster()
    try:
        session.call(reach(session.client, connection.command_timeout_s, wait_s=connection.dial_timeout_s))
        listed = session.call(session.client.cluster.members(linearizable=False, timeout=connection.command_timeout_s))
    except Problem as problem:
        if not may_be_down or problem.code == USAGE or not (found := _find_on_hosts(context)).members:
            raise
        urls = [url for member in found.members for url in member.client_urls]
        endpoints = urls if all(member.client_urls for member in found.members) else list(connection.endpoints)
        return {**({"id": found.cluster_id} if found.cluster_id else {}), "endpoints": endpoints}, found
    if connection.detected is None:
        _refuse_two_clusters(context)
    settings = {"id": f"{listed.header.cluster_id:x}", "endpoints": _all_endpoints(context, connection, listed)}
    return settings, listed_members(listed, 0, context.name)


def _find_on_hosts(context: Context) -> Membership:
    """Return the named members that the hosts show, for a cluster that does not respond."""
    depth = Depth.ALL_HOSTS
    with visiting_hosts(depth):
        found = find_members(context, depth)
    return replace(
        found, members=tuple(member for member in found.members if member.name), source=context.name, told_by=""
    )


def _refuse_two_clusters(context: Context) -> None:
    """Raises Problem if the endpoints lead to different clusters.

    It also names the endpoints that do not respond, because the saved ones are those that the members advertise.
    """
    from balsad.balsadm.cluster.cluster_client import connect

    endpoints = context.session.client.endpoints
    if len(endpoints) < 2:
        return
    ids = {found.source: found.cluster_id for found in connect(context.session).memberships(endpoints)}
    if len(set(ids.values())) > 1:
        listing = ", ".join(f"{endpoint} ({cluster_id})" for endpoint, cluster_id in ids.items())
        raise Problem("endpoints-of-two-clusters", code=REFUSED, listing=listing)
    if silent := [endpoint for endpoint in endpoints if endpoint not in ids]:
        context.output.note("cluster.silent-endpoints", endpoints=", ".join(silent))


def credentials_of(connection: Connection, *, referenced: Collection[str]) -> dict[str, Any]:
    """The connection's credentials, as settings for the cluster file. Those in `referenced` come from Secrets."""
    settings: dict[str, Any] = {}
    for field in ("cacert", "cert", "key"):
        if field not in referenced and not connection.borrowed_from and (value := getattr(connection, field)):
            settings[field] = os.path.abspath(value)
    if connection.user:
        settings["user"] = connection.user_name
    if connection.insecure_skip_tls_verify:
        settings["insecure-skip-tls-verify"] = True
    return settings


def _choose_connection(context: Context, name: str) -> Connection:
    """The connection given by flags or the environment, otherwise the one to this machine's member."""
    if context.given("endpoints", "discovery-srv") or os.environ.get("ETCDCTL_ENDPOINTS"):
        return _with_password(replace(context.session.connection, cluster=None, statefulset=None))
    # Not the default cluster of the file, which is known already.
    given = connection_of(context.flags, {**os.environ, "BALSAD_CLUSTER": ""}, cluster_file.ClusterFile())
    connection = context.session.complete(given)
    if connection.detected is None and not connection.has_credentials:
        raise Problem("no-local-etcd", code=USAGE, command=f"{context.name} {name}".strip())
    return _with_password(connection)


def _with_password(connection: Connection) -> Connection:
    """Add the password from ETCDCTL_PASSWORD if the connection has a user without one."""
    if not connection.user or ":" in connection.user or connection.password:
        return connection
    return connection.of_user(connection.user, os.environ.get("ETCDCTL_PASSWORD", ""))


def _all_endpoints(context: Context, connection: Connection, listed: MemberListResponse) -> list[str]:
    """The client URLs of all members if they are reachable from this host; otherwise the given endpoints."""
    urls = [url for member in listed.members for url in member.clientURLs]
    if any(is_loopback(host) and routes.is_local_container(host) for host in map(hostname_of, urls)):
        return list(connection.endpoints)  # that address is valid only inside the container
    responder_id = listed.header.member_id
    responder_urls = next((list(member.clientURLs) for member in listed.members if responder_id == member.ID), [])

    async def is_same_member(client: Client) -> bool:
        try:
            return (await client.maintenance.status(timeout=2.0)).header.member_id == responder_id
        except RequestError:
            return False
        finally:
            await client.close()

    if responder_urls:
        client = make_client(
            replace(connection, endpoints=tuple(responder_urls)), context.session.loop, context.output.console
        )
        client.channel.token = context.session.client.channel.token
        if context.session.call(is_same_member(client)):
            return urls
    return list(connection.endpoints)


def _facts(known: KnownCluster, *, is_default: bool) -> dict[str, object]:
    return {
        "name": known.name,
        "endpoints": known.endpoints,
        "id": known.text("id"),
        "default": is_default,
        "path": known.path,
    }


def list_all(context: Context) -> None:
    known = context.session.cluster_file
    context.output.result["clusters"] = [
        _facts(cluster, is_default=cluster.name == known.default) for cluster in known.clusters.values()
    ]
    if not known.clusters:
        context.output.say("cluster.none")
    mark = context.text("column.default")
    rows = [
        (cluster.name, mark if cluster.name == known.default else "", ", ".join(cluster.endpoints), cluster.path)
        for cluster in known.clusters.values()
    ]
    context.output.table(("cluster", "default", "endpoints", "file"), rows)


def show(context: Context) -> None:
    """A cluster's settings from the file, without secrets."""
    known = context.session.cluster_file
    name = context.args[0] if context.args else context.session.connection.name
    if not name:
        raise Problem("no-cluster", code=USAGE)
    cluster = known.get(name)
    settings = cluster_file.without_secrets(cluster.settings)
    context.output.result.update(_facts(cluster, is_default=name == known.default), settings=settings)
    context.output.line(f"# {cluster.path}")
    context.output.line(cluster_file.toml_of(name, settings).rstrip())


def use(context: Context) -> None:
    known = context.session.cluster_file
    cluster, path = known.get(context.args[0]), cluster_file.path_to_write(os.environ)
    # Of two files that name a default the later one counts.
    path = max(path, known.default_path or path, key=cluster_file.paths(os.environ).index)
    cluster_file.set_default(path, cluster.name)
    context.output.result.update(_facts(cluster, is_default=True))
    context.output.say("cluster.used", name=cluster.name)


def _was_removed(name: str) -> bool:
    """Whether `cluster remove` has kept a copy of this cluster. Any other unknown name may be a typo."""
    copy = os.path.join(state_root(os.environ), "removed", name, "clusters.toml")
    with suppress(Problem):
        return name in cluster_file.load({"BALSAD_CONFIG": copy}).clusters
    return False


def remove(context: Context) -> None:
    """Remove a cluster from the cluster file.

    Its settings may hold the only copy of a target's credentials, so they are saved in the state directory.
    """
    from balsad.balsadm.backup.schedule.installed import installed_jobs
    from balsad.balsadm.base.journal import unfinished

    known, name = context.session.cluster_file, context.args[0]
    if name not in known.clusters and _was_removed(name):
        context.output.result["name"] = name
        context.output.say("cluster.already-removed", name=name)
        return
    cluster = known.get(name)
    if installed := next(installed_jobs(cluster), None):
        command = of_cluster(installed.installer.with_arguments("--remove"), cluster.name)
        raise Problem("cluster-has-job", code=REFUSED, name=cluster.name, command=command)
    if unfinished(state_dir(os.environ, "repairs"), cluster.name):
        command = of_cluster(balsadm("recover resume"), cluster.name)
        raise Problem("cluster-has-operation", code=REFUSED, name=cluster.name, command=command)
    copy = os.path.join(new_dir(state_dir(os.environ, "removed"), cluster.name), "clusters.toml")
    with os_errors_as("no-state-dir", code=USAGE, path=copy):
        replace_file(copy, cluster_file.toml_of(cluster.name, cluster.settings).encode())
    cluster_file.remove(cluster.path, cluster.name)
    if known.default == cluster.name and known.default_path != cluster.path:
        cluster_file.remove(known.default_path, cluster.name)
    forget(notes_path(cluster.path), cluster.name)
    context.output.result.update(name=cluster.name, file=cluster.path, copy=copy)
    context.output.say("cluster.removed", name=cluster.name, path=cluster.path, copy=copy)
    if other := cluster_file.load(os.environ).clusters.get(cluster.name):
        raise Problem("cluster-in-other-file", name=cluster.name, path=other.path)
