"""Checks before a member without a log starts, by requests to the other members.

    founding   refuse if it is already a member: it has lost its disk, and could vote twice in the same election
    joining    read the cluster from one of its members, and check that its version is supported

Source: etcd server/etcdserver/cluster_util.go (isMemberBootstrapped, isCompatibleWithCluster), server.go (NewServer).
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from typing import Final

from balsad.server.config.checks import check_join
from balsad.server.config.server_config import ServerConfig, StartError
from balsad.server.core.bootstrap import ExistingCluster, found_cluster, join_cluster
from balsad.server.core.levels import at_version
from balsad.server.membership.ids import format_id
from balsad.server.membership.member import Member
from balsad.server.membership.versions import Version, allowed_range, is_compatible
from balsad.server.observe.logs import get_logger
from balsad.server.peer.peer_client import PeerClient, PeerRequestError

log = get_logger(__name__)

BOOTSTRAPPED_S_MAX: Final = 1.0
"""Timeout for each of the others, which may not be running yet."""


async def check_not_bootstrapped(config: ServerConfig, asker: PeerClient) -> None:
    """Refuse to found a cluster that already exists with this member. Raises: StartError."""
    cluster = found_cluster(config)
    urls = _urls_of_others(config)
    try:
        running = await asker.get_cluster_from_peers(urls, timeout_s=BOOTSTRAPPED_S_MAX, log_errors=False)
    except PeerRequestError:
        return
    if any(member.id == cluster.local_id and member.client_urls for member in running.members):
        raise StartError(f"member {format_id(cluster.local_id)} has already been bootstrapped")


async def find_cluster(config: ServerConfig, asker: PeerClient) -> ExistingCluster:
    """The running cluster that this member joins, read from one of its members. Raises: StartError."""
    check_join(config)
    try:
        remote_cluster = await asker.get_cluster_from_peers(_urls_of_others(config))
    except PeerRequestError as error:
        raise StartError(f"cannot fetch cluster info from peer urls: {error}") from None
    existing = ExistingCluster(remote_cluster.cluster_id, list(remote_cluster.members))
    joined = join_cluster(config, existing)
    others = [member for member in joined.members() if member.id != joined.local_id]
    versions = await asker.get_versions(others)
    cluster_versions = {
        member_id: None if response is None else response.cluster for member_id, response in versions.items()
    }
    existing.version = _highest(cluster_versions.values())
    level = at_version(config, existing.version).level
    await _check_compatible(Version.parse(level.release), others, cluster_versions, asker)
    return existing


def _highest(versions: Iterable[str | None]) -> Version | None:
    """The highest of the members' cluster versions; None means an unknown one."""
    known = []
    for text in versions:
        with contextlib.suppress(ValueError):
            known.append(Version.parse(text or ""))
    return max(known, default=None)


async def _check_compatible(
    own: Version, others: list[Member], cluster_versions: dict[int, str | None], asker: PeerClient
) -> None:
    lowest, highest = allowed_range(own, await asker.is_downgrade_enabled(others))
    if not is_compatible(cluster_versions, lowest, highest):
        log.warning(
            "cluster version of remote members is not compatible",
            extra={
                "remote-cluster-versions": _version_fields(others, cluster_versions),
                "minimum-cluster-version-supported": str(lowest),
                "maximum-cluster-version-supported": str(highest),
            },
        )
        raise StartError("incompatible with current running cluster")


def _version_fields(members: Iterable[Member], versions: dict[int, str | None]) -> dict[str, str]:
    return {format_id(member.id): versions[member.id] or "unknown" for member in members}


def _urls_of_others(config: ServerConfig) -> list[str]:
    names = config.initial_cluster_urls()
    return sorted(str(url) for name, urls in names.items() if name != config.name for url in urls)
