"""Selects the cluster of a command, and builds its client. The first of these sources wins:

    --endpoints and the other connection flags > --cluster > ETCDCTL_* > BALSAD_CLUSTER > the file's default
        > this machine

A cluster that was named beats the environment as a whole: a forgotten ETCDCTL_ENDPOINTS must never aim a repair at
another cluster. Endpoints that all belong to one known cluster mean that cluster, wherever they come from.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.text_files import read_text
from balsad.balsadm.cluster import routes
from balsad.balsadm.texts import UnnamedCluster
from balsad.ctl.console import Console, Failure
from balsad.ctl.context import make_tls
from balsad.ctl.flags import FlagSet

if TYPE_CHECKING:
    from ssl import SSLContext

    from balsad.balsadm.cluster.member_records import KnownMember, Membership
    from balsad.balsadm.config.cluster_file import ClusterFile, KnownCluster
    from balsad.balsadm.kubectl.statefulset import StatefulSet
    from balsad.client.client import Client
    from balsad.client.loop_protocols import Loop
    from balsad.errors import RequestError

LOCAL: Final = "127.0.0.1:2379"
KEEPALIVE_S: Final = 10.0
_STRING_SETTINGS: Final = ("cacert", "cert", "key", "user", "password", "discovery-srv")
"""Settings that flags, the environment and the cluster file name alike."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Detected:
    """The member on this machine through which a cluster was found."""

    member: str = ""
    source: str = ""
    """Its unit, manifest, container or process."""
    peer_urls: tuple[str, ...] = ()
    has_data: bool = False
    is_running: bool = False
    stored_members: tuple[KnownMember, ...] = ()
    """The member list in its database."""
    stored_revision: int | None = None
    """The revision of that database, if it lists only this member."""
    initial_endpoints: tuple[str, ...] = ()
    """Where members that its data does not list would serve: those of its `initial-cluster`, and those that list it."""
    silent_callers: tuple[str, ...] = ()
    """If its data lists no peer: the peer URLs of the servers that call it, but do not respond to clients."""
    other_callers: tuple[str, ...] = ()
    """The addresses of the callers that have no open peer port either, such as a monitoring system."""
    may_have_waiting_member: bool = False
    """Whether balsadm has stopped it, or its record of a rebuild names members that have not joined."""
    load_balancer: str = ""
    """Kubernetes' shared endpoint, if the member is on a control plane behind one, and knows no other member."""
    obstacle: Problem | None = None
    """Why its unit cannot start, if it has no settings."""
    refusal: Problem | None = None
    """Why no cluster was selected. A command that contacts none is not affected."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Connection:
    """The settings of a client. `cluster` is None where the endpoints belong to no known cluster."""

    endpoints: tuple[str, ...]
    cluster: KnownCluster | None = None
    statefulset: StatefulSet | None = None
    """Set if the members run in its pods."""
    replicas: Membership | None = None
    """The members that the StatefulSet defines, if the cluster file has no record of it."""
    cacert: str = ""
    cert: str = ""
    key: str = ""
    user: str = ""
    password: str = ""
    insecure_skip_tls_verify: bool = False
    discovery_srv: str = ""
    dial_timeout_s: float = 2.0
    command_timeout_s: float = 5.0
    is_named: bool = True
    """Whether the cluster was named; else it is the default."""
    has_endpoints: bool = True
    """False if nothing has set them, so that the cluster is looked for on this machine."""
    detected: Detected | None = None
    borrowed_from: str = ""
    """The host from which the TLS files were read. They then exist only in the memory of this process."""
    ssh_by_member: Mapping[str, str] = field(default_factory=dict)
    """Where hosts were found, if their peer URLs do not say; empty for this machine."""

    @property
    def name(self) -> str:
        """The cluster's name in the file; empty without one."""
        return "" if self.cluster is None else self.cluster.name

    @property
    def title(self) -> str:
        """The name under which journals and other state are stored. A detected cluster keeps it at any address."""
        if self.statefulset is not None and not self.name:  # Other contexts may have the same name.
            return f"{self.statefulset.title}@{self.statefulset.settings['uid'][:8]}"
        return self.name or (LOCAL if self.detected else self.endpoints[0])

    @property
    def local_peer_urls(self) -> tuple[str, ...]:
        """The peer URLs of the member on this machine, if the cluster was found through it."""
        return self.detected.peer_urls if self.detected else ()

    @property
    def label(self) -> str:
        """The name of the cluster in reports and prompts."""
        if self.statefulset is not None:
            return self.name or self.statefulset.title
        return self.name or UnnamedCluster(self.endpoints[0])

    @property
    def has_credentials(self) -> bool:
        return any((self.cacert, self.cert, self.key, self.user))

    @property
    def lacks_tls_files(self) -> bool:
        has_setting = any((self.cacert, self.cert, self.key, self.insecure_skip_tls_verify, self.statefulset))
        return not has_setting and all(url.startswith("https://") for url in self.endpoints)

    @property
    def user_name(self) -> str:
        """The NAME of `user`, which may be NAME:PASSWORD; empty for none."""
        return self.user.partition(":")[0]

    @property
    def etcdctl_credentials(self) -> dict[str, str]:
        """The variables with which etcdctl authenticates in the same way. It prompts for the password."""
        files = {"ETCDCTL_CACERT": self.cacert, "ETCDCTL_CERT": self.cert, "ETCDCTL_KEY": self.key}
        variables = {name: os.path.abspath(path) for name, path in files.items() if path}
        if self.borrowed_from:
            variables = dict.fromkeys(variables, "FILE")
        if self.insecure_skip_tls_verify:
            variables["ETCDCTL_INSECURE_SKIP_TLS_VERIFY"] = "true"
        if self.user_name:
            variables["ETCDCTL_USER"] = self.user_name
        return variables

    def host_settings(self, member: str) -> dict[str, str]:
        """The cluster file's settings for a member's host, and the cluster's `endpoints`, separated by commas."""
        routes.select(self.statefulset)
        hosts = {} if self.cluster is None else self.cluster.settings.get("hosts", {})
        found = {"ssh": self.ssh_by_member[member]} if member in self.ssh_by_member else {}
        return {**hosts.get(member, {}), **found, "endpoints": ",".join(self.endpoints)}

    def metrics_url(self, member: str, endpoint: str) -> str:
        """With --listen-client-http-urls, a member's client URL serves only gRPC."""
        return self.host_settings(member).get("metrics-url") or endpoint

    @property
    def pki_directory(self) -> str:
        """Where this machine keeps its CA and certificate for a cluster of the cluster file; empty for any other."""
        cluster = self.cluster
        return "" if cluster is None else os.path.join(os.path.dirname(cluster.path), "pki", cluster.name)

    def with_files(self, files: Mapping[str, str]) -> Connection:
        """Add the TLS files that the connection lacks. A certificate and its key are taken only together."""
        if not files:
            return self
        cert, key = (self.cert, self.key) if self.cert or self.key else (files["cert"], files["key"])
        return replace(self, cacert=self.cacert or files["cacert"], cert=cert, key=key)

    def of_user(self, user: str, password: str) -> Connection:
        return replace(self, user=user, password=password)


def connection_of(flags: FlagSet, environ: Mapping[str, str], known: ClusterFile) -> Connection:
    """The connection that the flags, the environment and the cluster file select.

    Raises Problem for an unknown name.
    """
    connection = with_flags(_base(flags, environ, known), flags)
    cluster = connection.cluster or known.by_endpoints(list(connection.endpoints))
    connection = replace(connection, cluster=cluster, statefulset=_statefulset(cluster, connection.endpoints))
    if cluster is not None or connection.discovery_srv:
        return replace(connection, has_endpoints=True)
    return connection


def _statefulset(cluster: KnownCluster | None, endpoints: Sequence[str] = ()) -> StatefulSet | None:
    if cluster is None or "kubernetes" not in cluster.settings:
        return None
    return routes.open_statefulset(cluster.settings["kubernetes"], endpoints)


def with_flags(base: Connection, flags: FlagSet) -> Connection:
    """Override a connection with the flags that were given. Raises Problem."""
    changed = _connection_fields([name for name in _STRING_SETTINGS if flags.flags[name].changed], flags.text)
    if ":" in changed.get("user", ""):
        changed.setdefault("password", "")  # in place of the one in `password-file`
    if flags.flags["insecure-skip-tls-verify"].changed:
        changed["insecure_skip_tls_verify"] = flags.on("insecure-skip-tls-verify")
    if flags.flags["endpoints"].changed:
        changed["endpoints"] = tuple(url.strip() for url in flags.texts("endpoints") if url.strip())
        if not changed["endpoints"]:
            raise Problem("no-endpoints", code=USAGE)
        changed["is_named"] = changed["has_endpoints"] = True
    changed |= {f"{name.replace('-', '_')}_s": flags.seconds(name) for name in ("dial-timeout", "command-timeout")}
    return replace(base, **changed)


def _base(flags: FlagSet, environ: Mapping[str, str], known: ClusterFile) -> Connection:
    """The connection before the flags for endpoints, certificates and user are applied."""
    if flags.text("cluster"):
        return connection_of_cluster(known.get(flags.text("cluster")))
    from_environment = _of_environment(environ)
    if from_environment is not None:
        return from_environment
    if flags.flags["endpoints"].changed or flags.flags["discovery-srv"].changed:
        # The default cluster's credentials must not be sent to other endpoints.
        cluster = known.by_endpoints(flags.texts("endpoints"))
        return Connection(endpoints=(LOCAL,)) if cluster is None else connection_of_cluster(cluster)
    if name := environ.get("BALSAD_CLUSTER"):
        return connection_of_cluster(known.get(name))
    if known.default:
        return replace(connection_of_cluster(known.get(known.default)), is_named=False)
    if len(known.clusters) == 1:
        return replace(connection_of_cluster(next(iter(known.clusters.values()))), is_named=False)
    return Connection(endpoints=(LOCAL,), is_named=False, has_endpoints=False)


def _connection_fields(names: Sequence[str], get: Callable[[str], str]) -> dict[str, Any]:
    return {name.replace("-", "_"): get(name) for name in names}


def connection_of_cluster(cluster: KnownCluster) -> Connection:
    if not cluster.endpoints:
        raise Problem("cluster-without-endpoints", code=USAGE, name=cluster.name, path=cluster.path)
    fields = _connection_fields(_STRING_SETTINGS, cluster.text)
    fields["password"] = _read_password(cluster.text("password-file"))
    is_insecure = bool(cluster.settings.get("insecure-skip-tls-verify", False))
    endpoints = tuple(cluster.endpoints)
    if statefulset := _statefulset(cluster):
        fields |= {name: fields[name] or statefulset.local_path(name) for name in ("cacert", "cert", "key")}
    return Connection(
        cluster=cluster, endpoints=endpoints, statefulset=statefulset, insecure_skip_tls_verify=is_insecure, **fields
    )


def _read_password(path: str) -> str:
    return read_text(path).partition("\n")[0] if path else ""


def _of_environment(environ: Mapping[str, str]) -> Connection | None:
    """ETCDCTL_*, as etcdctl reads them; None where none of them says how to connect."""

    def get(name: str) -> str:
        return environ.get("ETCDCTL_" + name.upper().replace("-", "_"), "")

    if not any(get(name) for name in ("endpoints", *_STRING_SETTINGS) if name != "password"):
        return None
    endpoints = tuple(url.strip() for url in get("endpoints").split(",") if url.strip())
    is_insecure = get("insecure-skip-tls-verify").lower() in ("1", "t", "true")
    connection = Connection(
        endpoints=endpoints or (LOCAL,),
        insecure_skip_tls_verify=is_insecure,
        **_connection_fields(_STRING_SETTINGS, get),
    )
    return replace(connection, has_endpoints=bool(endpoints))


def own_files(directory: str) -> dict[str, str]:
    """The paths `cacert`, `cert` and `key` that balsadm creates for itself in a `Connection.pki_directory`."""
    names = {"cacert": "ca", "cert": "client", "key": "client-key"}
    return {key: os.path.join(directory, f"{name}.pem") for key, name in names.items()}


def make_client(connection: Connection, loop: Loop, console: Console) -> Client:
    """A client that has not asked for its token yet. Raises Problem."""
    from balsad.client.client import Client

    if connection.detected is not None and connection.detected.refusal is not None:
        raise connection.detected.refusal
    endpoints = list(connection.endpoints)
    if connection.discovery_srv:
        from balsad.ctl.discovery import find_endpoints

        endpoints = find_endpoints(console, connection.discovery_srv, "", allow_insecure=True) or endpoints
    routes.select(connection.statefulset)
    user, password = login_of(connection, console)
    client = Client(
        endpoints,
        user=user,
        password=password,
        tls=_tls(connection, endpoints),
        dial_timeout_s=connection.dial_timeout_s,
        # So that a long response, such as a snapshot, ends when its member is gone.
        keepalive_time_s=KEEPALIVE_S,
        loop=routes.routed_loop(loop, endpoints),
        either_mode=True,
        allows_plain=True,
    )
    # balsadm explains connection errors itself, as a Problem.
    client.channel.explains = False
    client.channel.login_history = routes.login_history()
    return client


def login_of(connection: Connection, console: Console) -> tuple[str, str]:
    """User and password, which is asked for where it is not known. Raises Problem."""
    if not connection.user or connection.password:
        return connection.user, connection.password
    user, colon, password = connection.user.partition(":")
    if colon:  # NAME:PASSWORD
        return user, password
    return user, _password_in_secret(connection) or _ask_password(console, user)


def _password_in_secret(connection: Connection) -> str:
    """Read the password from the StatefulSet's Secret; empty without one, or if it belongs to another user."""
    statefulset, cluster = connection.statefulset, connection.cluster
    if statefulset is None or connection.user != ("root" if cluster is None else cluster.text("user")):
        return ""
    reference = statefulset.settings.get("password")
    return statefulset.content(reference).decode(errors="replace").rstrip("\n") if reference else ""


@cache
def _ask_password(console: Console, user: str) -> str:
    """From the terminal, or a line of standard input; once, also for other clients. Raises Problem without any."""
    from balsad.ctl.password import ask, read_phrase

    if os.isatty(0):
        return ask(console, "Password: ")
    password = read_phrase()
    if not password:
        raise Problem("no-password", code=USAGE, user=user)
    return password


def _tls(connection: Connection, endpoints: Sequence[str]) -> SSLContext | None:
    """None where nothing asks for TLS. Raises Problem for a file that is missing or wrong."""
    files = (connection.cert, connection.key, connection.cacert)
    if not any(files) and not any(url.lower().startswith(("https:", "unixs:")) for url in endpoints):
        return None
    if connection.statefulset is not None:
        connection.statefulset.fetch_files(*files)
    try:
        return make_tls(*files, insecure_skip_verify=connection.insecure_skip_tls_verify)
    except Failure as failure:
        raise Problem("certificate-files", code=USAGE, reason=failure.text) from failure


def page_tls(connection: Connection) -> SSLContext | None:
    """The TLS context for HTTP/1.1 requests to the members, such as for /metrics; None without TLS."""
    context = _tls(connection, connection.endpoints)
    if context is not None:
        context.set_alpn_protocols(["http/1.1"])
    return context


def problem_of(error: RequestError, connection: Connection) -> Problem:
    from balsad.balsadm.cluster.call_problem import problem_of_call

    return problem_of_call(error, connection.endpoints, connection.user_name)
