"""Visits the members' hosts, all at once. `examiner.py` does each visit, and `cross_checks.py` the tests after it.

`cluster_survey.py` calls it after the probes. `doctor` and repairs visit every host. Other commands visit only those
of the members that do not serve, unless one of them is cut off from a cluster that has a quorum.

A *visit* logs in to one host and examines the member's installation, process and files. Its findings are
`Server.host`. A *thorough* depth is that of `doctor` and of repairs. Two kinds of members are visited twice:
one whose name has led to the wrong host, and one that may have moved to another address.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import replace

from balsad.balsadm.cluster.identity import shares_peer_url
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.inspection import start_of
from balsad.balsadm.hosts.transport.logins import expecting_lost_host
from balsad.balsadm.hosts.transport.machine import (
    on_all,
)
from balsad.balsadm.hosts.transport.reading import reading_hosts
from balsad.balsadm.hosts.transport.ssh import ssh_to
from balsad.balsadm.survey.host_visits.cross_checks import with_skipped_entries
from balsad.balsadm.survey.host_visits.data_check import DataCheck
from balsad.balsadm.survey.host_visits.examiner import HostExaminer
from balsad.balsadm.survey.inputs import Depth, SurveyInputs, announce_visits
from balsad.balsadm.survey.member_search.installation_search import addresses_in_settings
from balsad.balsadm.survey.member_search.silent_cluster import searches_hosts
from balsad.balsadm.survey.readings.cluster import (
    Facts,
    Server,
)


def visit_hosts(
    sources: SurveyInputs,
    facts: Facts,
    statuses: Sequence[MemberStatus],
    depth: Depth,
    new_addresses: Mapping[str, str],
    gone: Collection[str],
) -> dict[str, Server]:
    """Visit the hosts that this depth needs. Returns their members by name, with what the hosts show.

    `new_addresses` is `--address`, by member name. `gone` are the members that the operator has declared lost.
    """
    session = sources.session
    skipped = () if depth is Depth.REPAIR else gone  # `recover` looks for a blank machine in their place
    # A zombie was removed from the cluster but is listed again. Its host is never visited.
    members = [member for member in facts.members if not member.is_zombie and member.name not in skipped]
    failing = [member for member in members if not member.health.is_serving]
    cut_off = [member for member in failing if member.health in (Health.PARTITIONED, Health.NO_QUORUM)]
    # The peer port of a member that is cut off is tested from another member's host.
    needs_all = depth.is_thorough or (cut_off and facts.has_quorum)
    selected = members if needs_all else failing
    # Print which hosts are awaited. If no member responds, the search for the members may have done that already.
    if facts.responding or not searches_hosts(session, depth):
        awaited = [member for member in failing if member.peer_urls and member.name not in gone]
        announce_visits(sources, depth, [member.peer_urls[0] for member in awaited])

    cluster_id = statuses[0].cluster_id if statuses else 0  # without members, no data is checked
    data_check = DataCheck(output=sources.output, depth=depth, cluster_id=cluster_id, has_quorum=facts.has_quorum)
    examiner = HostExaminer(texts=sources.output.text, depth=depth, facts=facts, data_check=data_check)

    def visit(member: Server) -> Server:
        is_lost = member.name in gone and member.health is Health.DOWN
        # A host that was declared lost, and seems to be off, gets only a second to respond.
        with expecting_lost_host() if is_lost else nullcontext():
            return _visit(session, examiner, member, new_addresses)

    with reading_hosts():  # caches what is installed on each host
        results = on_all(selected, visit)
        visits = {member.name: visit for member, visit in zip(selected, results, strict=True)}
        for member in selected:
            # Only a host that the cluster file selects by the member's name can be a clone's.
            if "ssh" in session.connection.host_settings(member.name) and _has_led_to_clone(member, visits):
                visits[member.name] = _visit(session, examiner, member, new_addresses, is_misnamed=True)
        if depth.is_thorough:
            visits |= _follow_settings(session, examiner, selected, visits, new_addresses)

    return {member.name: with_skipped_entries(sources, visits[member.name]) for member in selected}


def _follow_settings(
    session: ClusterSession,
    examiner: HostExaminer,
    members: Sequence[Server],
    visits: Mapping[str, Server],
    new_addresses: Mapping[str, str],
) -> dict[str, Server]:
    """Look again for each member that was not found, at the addresses in the other members' `initial-cluster`.

    Returns the visits of those members, by name.
    """
    installations = [visit.installation for visit in visits.values() if visit.installation is not None]

    def follow(member: Server) -> Server:
        first = visits[member.name]
        addresses = addresses_in_settings(member, installations)
        if member.name in new_addresses:  # the operator's address is not replaced, but a better one is offered
            return first.with_evidence(suggested_address=next(iter(addresses), None))
        for address in addresses:
            visit = _visit(session, examiner, member, {member.name: address})
            # The member is installed at this address, and its host no longer has the old one.
            if visit.host.addresses_after_move:
                return visit
            # A host exists there but refuses the login, so the address can only be suggested to the operator.
            if visit.host.is_refused:
                return first.with_evidence(suggested_address=address)
        return first

    # These members neither respond, nor has their first visit found an etcd installation.
    missing = [member for member in members if visits[member.name].server is None and not member.responds]
    return {member.name: visit for member, visit in zip(missing, on_all(missing, follow), strict=True)}


def _has_led_to_clone(member: Server, visits: Mapping[str, Server]) -> bool:
    """Whether the member's listed name has led its visit to a clone: a server that runs on a copy of its data.

    A clone publishes its own name under the member's ID, and that name selects the clone's host in the cluster
    file.
    """
    server = visits[member.name].server
    # The visited server has the member's peer URL, so it is the member itself.
    if server is not None and shares_peer_url(server, member):
        return False
    # `data_of` is set on a host that has another member's data. `installed_name` is the name in that host's settings.
    clones = [visit.host for visit in visits.values() if visit.host.data_of == member.id]
    return any(clone.installed_name == member.name for clone in clones)


def _visit(
    session: ClusterSession,
    examiner: HostExaminer,
    member: Server,
    new_addresses: Mapping[str, str],
    *,
    is_misnamed: bool = False,
) -> Server:
    """Determine where a member's host is, examine it, and add the command that starts or restarts the member.

    With `is_misnamed`, the member is listed under a clone's name. Its host settings are then looked up under the name
    that was recorded earlier for its peer URLs.
    """
    name, facts = _recorded_name(session, member), examiner.facts
    # A member whose name is its ID counts as nameless, so `_recorded_name` searches the records for it.
    host_name = _recorded_name(session, replace(member, name=member.id)) if is_misnamed else name
    settings = session.connection.host_settings(host_name)
    new_address = new_addresses.get(name)
    # Second clusters are servers that should be members of this cluster, but have a history of their own.
    is_one_of_several_clusters = len(facts.members) == 1 and bool(facts.second_clusters)
    if new_address:
        settings["ssh"] = new_address if "@" in new_address else ssh_to(new_address)
    elif is_one_of_several_clusters and member.responds and "ssh" not in settings:
        # Only this endpoint identifies its host. Its peer URL may be localhost:2380, as after a package's first
        # start, and the other endpoints lead to the other clusters.
        settings["endpoints"] = member.endpoint

    visit = examiner.visit(replace(member, name=name), settings, has_new_address=bool(new_address))
    visit = replace(visit, name=member.name)
    if visit.start or visit.installation is None:  # a distribution, such as k3s, has its own start command
        return visit
    runs = visit.host.is_running or member.health is Health.HUNG or member.health.is_running
    return replace(visit, start=start_of(visit.installation, settings, runs=runs))


def _recorded_name(session: ClusterSession, member: Server) -> str:
    """Return the member's name or, if the list has none, the last one that was recorded for its peer URLs."""
    if member.has_name:
        return member.name
    for record in reversed(session.recorded):
        if len(set(record.names)) < len(record.names):
            continue  # unreliable: a server on a copy of another member's data had given that member its name
        for known in record.members:
            if known.peer_urls == member.peer_urls:
                return known.name
    return member.name
