"""Whether balsadm has the role root in a cluster with authentication, and how a rebuild is verified without it.

A cluster without a quorum accepts no login, so the credentials are compared with the users in its db file. Without that
role, members can neither be added nor asked for their keys. The plan says so, and the rebuild then checks what needs no
login: that each member serves a linearizable read at /health, and has the log of the new cluster.
"""

from __future__ import annotations

import re
from contextlib import closing, suppress
from http.client import HTTPException
from typing import Final

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.connection import login_of, page_tls
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.operations.rebuild.plan import ClusterPlan
from balsad.balsadm.operations.rebuild.sources.present_auth import StoredAuth, read_auth
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.base.small_files import read_small_file
from balsad.server.offline.db_store import FileBuckets
from balsad.server.storage import schema

_HEALTH_BYTES_MAX: Final = 4096


def has_root_role(session: ClusterSession, buckets: FileBuckets | StoredAuth) -> bool:
    """Whether balsadm's credentials have the role root in this db, or authentication is off. Raises Problem."""
    if buckets.get(schema.AUTH, schema.AUTH_ENABLED) != b"\1":
        return True
    from balsad.server.auth.passwords import matches
    from balsad.server.auth.users import decode_user, encode_name

    login, password = login_of(session.connection, session.console)
    name = login or _common_name(session.connection.cert)
    row = buckets.get(schema.AUTH_USERS, encode_name(name)) if name else None
    if row is None:
        return False
    user = decode_user(bytes(row))
    if login and not matches(password.encode(errors="surrogateescape"), user.password):
        return False
    return b"root" in user.roles


def loses_login(session: ClusterSession, db: str) -> bool:
    """Whether a db file has authentication, and not balsadm's user with its password. Raises Problem."""
    from balsad.server.auth.passwords import matches
    from balsad.server.auth.users import decode_user, encode_name

    auth = read_auth(db)
    if not auth.is_enabled or not session.connection.user:
        return False
    login, password = login_of(session.connection, session.console)
    row = auth.get(schema.AUTH_USERS, encode_name(login))
    return row is None or not matches(password.encode(errors="surrogateescape"), decode_user(row).password)


def _common_name(path: str) -> str:
    """The user of a client certificate; empty without one."""
    if not path:
        return ""
    from cryptography.x509.oid import NameOID

    from balsad.balsadm.base.pem import parse

    with suppress(OSError, ValueError, IndexError):  # the connection reports an invalid file
        certificates = parse(read_small_file(path).decode(errors="replace"))
        return str(certificates[0].subject.get_attributes_for_oid(NameOID.COMMON_NAME)[0].value)
    return ""


def require_serving_without_login(cluster: ClusterClient, plan: ClusterPlan) -> None:
    """Wait until all members are healthy, and require that they run on the new data. Raises Problem."""
    for host in plan.joining_hosts:

        def check(host: MemberHost = host) -> bool | None:
            return any(_is_healthy(cluster, url) for url in _own_urls(host, plan)) or None

        cluster.until("catch-up", check, member=host.name)
    for position in read_positions(plan.joining_hosts):
        if not plan.is_new_cluster(f"{position.cluster_id:x}"):
            raise Problem("goal-other-data", member=position.name)


def _own_urls(host: MemberHost, plan: ClusterPlan) -> list[str]:
    """The member's client URLs, without the loopback addresses of another host, which would lead to this machine."""
    listed = [url for member in plan.old_members if member.name == host.name for url in member.client_urls]
    urls = HostWork(host, plan.stamp).serves_at() or host.client_urls or listed
    return [url for url in urls if not host.ssh or not is_loopback(hostname_of(url))]


def _is_healthy(cluster: ClusterClient, url: str) -> bool:
    tls = page_tls(cluster.session.connection)
    with suppress(OSError, HTTPException), closing(routes.connect_http(url, tls, cluster.timeout_s)) as connection:
        connection.request("GET", "/health")
        return bool(re.search(rb'"health": ?"true"', connection.getresponse().read(_HEALTH_BYTES_MAX)))
    return False
