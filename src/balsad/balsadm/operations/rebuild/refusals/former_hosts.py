"""Looks for newer data at the addresses that the members had before they were moved. Changes nothing.

The planner of a rebuild calls it if balsadm has chosen the source itself: without --from and --members.

the former host                              the rebuild
has a newer log or db of this cluster        is refused, and both places are named
is up, and refuses the login                 is refused until the operator gets access, or names the source
does not respond, or has unreadable files    states that risk, which --yes alone does not accept
"""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.member_records import KnownMember, Membership, former_addresses, newest
from balsad.balsadm.hosts.evidence import PermissionMissing
from balsad.balsadm.hosts.inspection import find_any_data
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import HostFailed, HostUnreachable
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.positions import read_positions


def refuse_newer_elsewhere(
    output: Reporter, chosen: DataPosition, hosts: Sequence[MemberHost], known: Sequence[Membership]
) -> None:
    """Compare the former places of the members with `chosen`, the best log on `hosts`. Raises Problem.

    `known` are all member lists that the cluster has had.
    """
    current_places = {(host.ssh, host.data_dir) for host in hosts}
    former_members = _former_members(known, f"{chosen.cluster_id:x}")
    former_hosts = []
    for member, found in zip(former_members, on_all(former_members, _find_data), strict=True):
        if isinstance(found, HostUnreachable) and not found.may_be_lost:
            refusal = found.as_refusal()
            with_source = output.retry_with(f"--from={chosen.name}")
            raise refusal.suggest(*refusal.next_commands, with_source)
        if isinstance(found, Problem):
            _warn_unread(output, member.name, member.peer_urls[0], output.text.reason(found.id, found.facts))
        else:
            former_hosts += [host for host in found if (host.ssh, host.data_dir) not in current_places]

    for former, log in zip(former_hosts, on_all(former_hosts, _read_log), strict=True):
        if isinstance(log, Problem):
            reason = output.text.reason(log.id, log.facts)
            _warn_unread(output, former.name, f"{former.place}:{former.data_dir}", reason)
            continue
        if log.has_files and not log.has_log:
            _warn_unread(output, former.name, f"{former.place}:{former.data_dir}", log.reason)
        elif log.cluster_id != chosen.cluster_id:
            continue
        elif _is_newer(log, chosen):
            current = next(host for host in hosts if host.name == chosen.name)
            facts = {"member": former.name, "place": former.place, "path": former.data_dir}
            facts |= {"other": current.name, "other_place": current.place, "other_path": current.data_dir}
            raise Problem("two-places", code=REFUSED, **facts)
        elif log.is_log_truncated:  # the lost end of its log may have been newer
            reason = output.text("evidence.log-truncated", index=log.index, applied=log.db_index)
            _warn_unread(output, former.name, f"{former.place}:{former.data_dir}", reason)


def _read_log(former: MemberHost) -> DataPosition | Problem:
    """Return the position of a former data dir, or why it is unknown."""
    try:
        return read_positions([former])[0]
    except (PermissionMissing, HostFailed) as problem:
        return problem


def _is_newer(former: DataPosition, chosen: DataPosition) -> bool:
    """Whether it has entries beyond the chosen log. If its own log has lost its end, only its db file shows them."""
    return former.end > chosen.end or (former.is_log_truncated and former.db_index > chosen.index)


def _warn_unread(output: Reporter, name: str, place: str, reason: str) -> None:
    facts = {"place": place, "reason": reason.rstrip(".")}
    output.report(Finding(id="former-place-unread", about=name, remedy="", facts=facts, is_risk=True))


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


def _find_data(former: KnownMember) -> list[MemberHost] | Problem:
    """Return the data dirs at a former address, or why they are unknown."""
    try:
        # The cluster file's settings describe only the member's current host.
        return find_any_data(former.name, former.peer_urls, settings={})
    except Problem as problem:
        return problem
