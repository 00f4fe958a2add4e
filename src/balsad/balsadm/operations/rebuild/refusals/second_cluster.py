"""Refuses a rebuild that would leave a member of the old cluster serving beside the new one."""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.identity import is_among
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_search.outside_servers import find_serving_outside
from balsad.balsadm.survey.member_search.roster_evidence import only_named


def refuse_second_cluster(
    cluster: ClusterClient,
    hosts: Sequence[MemberHost],
    gone: Sequence[KnownMember],
    lists: Sequence[Membership],
    *,
    may_lack_members: bool,
) -> None:
    """Raise Problem if a member of the old cluster serves outside `hosts`. The operation itself checks those in `gone`.

    The arguments are those of `find_serving_outside`.
    """
    if (endpoint := find_serving_outside(cluster, hosts, gone, lists, may_lack_members=may_lack_members)) is not None:
        command = balsadm("recover", f"--endpoints={endpoint}")
        problem = Problem("old-member-serves", code=REFUSED, endpoint=endpoint, command=command)
        problem.knows_cause = True  # keep this advice: a survey from this host would advise the same rebuild
        raise problem


def refuse_forgotten_members(
    session: ClusterSession, output: Reporter, found: Membership, in_snapshot: Membership, revision: int
) -> None:
    """Raise Problem if the plan would leave out members because this machine's member has forgotten them.

    A member that has lost its data knows only its own settings, which may name no other member. The source of the
    rebuild may still list others. Those do not respond, or they would have been found, but they may serve behind a
    firewall or come back. So the operator must confirm the planned members with --members.

    `found` are the members that the planner has found. `in_snapshot` and `revision` describe the source.
    """
    # `detected` is the member on this machine, if the connection was derived from it.
    detected = session.connection.detected
    if detected is None:
        return
    # Its data can be trusted if it lists other members, or if it is at least as new as the source.
    has_kept_data = len(detected.stored_members) > 1 or (detected.stored_revision or 0) >= revision
    if has_kept_data:
        return
    # Settings have no IDs. So several members with an ID come from a real member list, which can be trusted too.
    if any(member.id for member in found.members) and len(found.members) > 1:
        return
    # The source must list this machine's member. Otherwise it is another cluster's, and its members do not matter.
    is_listed = any(set(member.peer_urls).intersection(detected.peer_urls) for member in in_snapshot.members)
    forgotten = [member.name for member in only_named(in_snapshot.members) if not is_among(member, found.members)]
    if is_listed and len(in_snapshot.members) > 1 and forgotten:
        entries = ",".join(f"{member.name}={url}" for member in found.members for url in member.peer_urls)
        command = output.retry_with().with_arguments(f"--members={entries}")
        problem = Problem("members-forgotten", code=REFUSED, members=", ".join(forgotten), command=command)
        problem.knows_cause = True  # keeps a survey from replacing this advice
        raise problem
