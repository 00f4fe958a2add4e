"""Selects the member that `recover member` replaces, and checks that the others can carry the cluster meanwhile."""

from __future__ import annotations

import re
from collections.abc import Sequence

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.release import numbers
from balsad.balsadm.operations.engine import gate
from balsad.balsadm.operations.engine.gate import Disruption
from balsad.balsadm.operations.replacement.plan import NOT_LISTED
from balsad.balsadm.survey.member_search.member_hosts import select_member
from balsad.balsadm.survey.table.actions import RecoverMember
from balsad.client.messages import Member


def find_member(seen: Sequence[MemberStatus], name: str, peer_url: str = "") -> tuple[MemberStatus, list[MemberStatus]]:
    """Return the member with this name or ID, and all others. Raises Problem if it cannot be replaced safely.

    `peer_url` is that of --peer-url, and empty without the flag. With it, the name may be one that the cluster does not
    list, for example after `etcdctl member remove`. The result is then a placeholder, whose ID is `NOT_LISTED`.
    """
    if peer_url and not any(listed.is_called(name) for listed in seen):
        member = MemberStatus(Member(ID=NOT_LISTED, name=name), error="-")
    else:
        member = select_member(seen, name)
    others = [other for other in seen if other is not member]
    # An entry that was added at this peer URL and has never started is the member itself.
    peers = [other for other in others if not is_nameless_at(other, peer_url)]

    for peer in peers:
        # The repair would stop that member's etcd and mistake it for the new member.
        if address_of(peer_url) in map(address_of, peer.member.peerURLs):
            raise Problem("address-of-another", code=REFUSED, name=member.name, url=peer_url, other=peer.name)
    if peer_url and _is_another_server(member, peer_url, is_added=len(peers) < len(others)):
        facts = {"name": member.name, "url": peer_url, "listed": ", ".join(member.member.peerURLs)}
        raise Problem("name-duplicate", code=REFUSED, **facts).suggest(balsadm("recover"))
    gate.require_quorum(seen, Disruption(name=member.name, member_id=member.member.ID))
    gate.refuse_finalizing(seen, others, member.name)
    _require_addable(member.name, peers)
    return member, others


def is_nameless_at(member: MemberStatus, peer_url: str) -> bool:
    """Whether it was added at this URL, and has never started: a member publishes its name at its first start."""
    return not member.member.name and peer_url in member.member.peerURLs


def _is_another_server(member: MemberStatus, peer_url: str, *, is_added: bool) -> bool:
    """Whether the member runs, and is not the server at this URL. `is_added`: the URL has an entry of its own."""
    is_down = member.health in (Health.STOPPED, Health.DOWN, Health.UNSTARTED, Health.FOREIGN)
    if is_down or peer_url in member.member.peerURLs:
        return False
    own_urls = (*member.member.peerURLs, *member.member.clientURLs)
    return is_added or hostname_of(peer_url) not in map(hostname_of, own_urls)


def _require_addable(name: str, peers: Sequence[MemberStatus]) -> None:
    """Refuse to remove a member that etcd might not add again, because a second voter is down."""
    down = [peer for peer in peers if not gate.is_in_quorum(peer) and not peer.member.isLearner]
    if not down:
        return
    other = down[0]
    url = other.member.peerURLs[0]
    facts = {"name": name, "url": url, "other": other.name, "other_id": f"{other.member.ID:x}"}
    facts["command"] = str(RecoverMember(other.name, url).line)
    # Any member that responds may get the request to add it.
    for version in [peer.status.version for peer in peers if peer.status is not None]:
        if not re.match(r"v?\d+\.\d+", version):
            raise Problem("second-member-unknown-version", code=REFUSED, version=version, **facts)
        if _adds_only_if_all_respond(version):
            raise Problem("second-member-silent", code=REFUSED, version=version, **facts)


def _adds_only_if_all_respond(version: str) -> bool:
    """Whether this release adds a member only while all voters are connected.

    Source: etcd mayAddMember, for which a majority is enough from 3.5.30 and 3.6.11 on.
    """
    release = numbers(version)
    return release < (3, 5, 30) or (3, 6) <= release < (3, 6, 11)
