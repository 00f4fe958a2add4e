"""Reports a peer port at which the certificate of a restricted user gives access to all data.

`health.examine` calls this after the survey has read each member's settings on its host.
"""

from __future__ import annotations

from dataclasses import replace

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.hosts.transport.ssh import without_prompts
from balsad.balsadm.operations.certs.inventory import Trust, take_inventory
from balsad.balsadm.operations.certs.peer_port import accepts_any_peer, find_open_peer_port
from balsad.balsadm.survey.readings.cluster import Facts


def with_peer_port_finding(facts: Facts, connection: Connection) -> Facts:
    """Read the members' CA files if authentication is enabled, and a member accepts peers of any name."""
    members = list(facts.installations.values())
    if not facts.has_users or not any(map(accepts_any_peer, members)):
        return facts
    with without_prompts():
        inventory = take_inventory(members, connection)
    client_cas = [ca for bundle in inventory.bundles(Trust.CLIENTS) for ca in bundle]
    port = find_open_peer_port(inventory, client_cas, [member.version for member in facts.members])
    if port is None:
        return facts
    fields = {**port.facts, "state": port.obstacle}
    finding = Finding(id="peer-port-open", about=facts.title, remedy=port.remedy, facts=fields)
    return replace(facts, host_findings=(*facts.host_findings, finding))
