"""Reads the position and the keys of a running server through its API."""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.history.comparing.comparison import KeySet
from balsad.balsadm.history.comparing.key_sets import read_live_keys
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.stored_keys import read_served_keys
from balsad.balsadm.survey.readings.cluster import Server
from balsad.errors import PermissionDeniedError, UserEmptyError


def cluster_of(search: CopySearch) -> ClusterClient:
    return ClusterClient(search.session.client, search.session.loop, search.session)


def read_server_keys(search: CopySearch, endpoint: str, host: MemberHost | None, *, has_quorum: bool) -> KeySet:
    """Read all keys of a running server. Raises Problem, OSError, RequestError.

    Without the permission to use its API, they are read from its files.
    """
    try:
        return cluster_of(search).at(endpoint, lambda client: read_live_keys(client, has_quorum=has_quorum))
    except (PermissionDeniedError, UserEmptyError):
        if host is None:
            raise
        return read_served_keys(host)


def ask_position(cluster: ClusterClient, member: Server, voters: Sequence[Server]) -> DataPosition:
    """Read the term, index and revision of a serving member."""
    if not cluster.serving([member.endpoint]):  # after this read, it has applied all acknowledged writes
        raise Problem("no-answer", endpoints=member.endpoint)
    # A status is not atomic. The index of the second one covers every revision of the first.
    first = cluster.at(member.endpoint, lambda client: client.maintenance.status(timeout=cluster.timeout_s))
    second = cluster.at(member.endpoint, lambda client: client.maintenance.status(timeout=cluster.timeout_s))
    return DataPosition(
        name=member.name,
        cluster_id=second.header.cluster_id,
        term=second.raftTerm,
        index=second.raftIndex,
        db_index=second.raftIndex,
        revision=first.header.revision,
        db_revision=first.header.revision,
        members=tuple(KnownMember(name=voter.name, id=voter.id) for voter in voters),
    )
