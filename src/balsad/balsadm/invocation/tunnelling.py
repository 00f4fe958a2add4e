"""The commands that may reach the members through ssh. Services and monitoring must notice closed ports instead."""

from __future__ import annotations

from typing import Final

from balsad.balsadm.base.addresses import SshAddress
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.connection import Connection

_USE_SSH: Final = ("recover", "restore", "doctor", "top", "restart", "secure", "upgrade", "member", "certs")


def offer_tunnels(connection: Connection, command: str) -> None:
    is_attended = command.partition(" ")[0] in _USE_SSH or (command == "status" and connection.cluster is None)
    if is_attended and connection.statefulset is None and not connection.discovery_srv:
        from balsad.balsadm.hosts.transport.tunnels import SshTunnels

        routes.offer_tunnels(SshTunnels(_configured_names(connection)), connection.endpoints)


def _configured_names(connection: Connection) -> dict[str, str]:
    """The cluster file's ssh destinations, by the hosts of the members' client URLs."""
    from balsad.balsadm.cluster.member_records import notes_path, read_notes
    from balsad.balsadm.hosts.model.host import hostname_of

    if (cluster := connection.cluster) is None:
        return {}
    by_member = {name: host["ssh"] for name, host in cluster.settings.get("hosts", {}).items() if "ssh" in host}
    names = {SshAddress.parse(ssh).host: ssh for ssh in by_member.values()}
    for record in read_notes(notes_path(cluster.path), cluster.name)[-1:] if by_member else ():
        for member in record.members:
            names |= {host: by_member.get(member.name, host) for host in map(hostname_of, member.client_urls)}
    return names
