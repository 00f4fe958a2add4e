"""Looks for newer data at the addresses that the members had before they were moved. Changes nothing.

If an old host has returned and has run on, the newest data is not at the member's own place. balsadm does not guess
which of the two is meant: it names both, and refuses.
"""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.member_records import KnownMember, Membership, former_addresses, newest
from balsad.balsadm.hosts.inspection import find_any_data
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.member_files.positions import DataPosition, read_positions


def refuse_newer_elsewhere(chosen: DataPosition, hosts: Sequence[MemberHost], known: Sequence[Membership]) -> None:
    """Raise Problem if a former place of a member has a longer log than `chosen`, the best one on `hosts`.

    `known` are all member lists that the cluster has had.
    """
    current_places = {(host.ssh, host.data_dir) for host in hosts}
    former_hosts = []
    for found in on_all(_former_members(known, f"{chosen.cluster_id:x}"), _find_data):
        former_hosts += [host for host in found if (host.ssh, host.data_dir) not in current_places]

    for former, log in zip(former_hosts, read_positions(former_hosts), strict=True):
        if log.has_log and log.cluster_id == chosen.cluster_id and log.end > chosen.end:
            current = next(host for host in hosts if host.name == chosen.name)
            facts = {"member": former.name, "place": former.place, "path": former.data_dir}
            facts |= {"other": current.name, "other_place": current.place, "other_path": current.data_dir}
            raise Problem("two-places", code=REFUSED, **facts)


def _former_members(known: Sequence[Membership], cluster_id: str) -> list[KnownMember]:
    """Return each current member once for each peer URL that it had earlier."""
    current = newest(known, cluster_id)
    if current is None:
        return []
    former = []
    for member in current.members:
        for url in former_addresses(known, member):
            former.append(KnownMember(name=member.name, peer_urls=(url,)))
    return former


def _find_data(former: KnownMember) -> list[MemberHost]:
    """Return the data dirs at a former address. The cluster file's settings describe only the current host."""
    try:
        return find_any_data(former.name, former.peer_urls, settings={})
    except Problem:  # A former host is usually gone, which must not prevent the repair.
        return []
