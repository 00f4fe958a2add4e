"""What `member add`, `member remove` and `member move` have in common. All functions raise Problem."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, TypeVar

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.config import cluster_file as config
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import DEFAULT_PROGRAM_DIR, MemberHost, hostname_of
from balsad.balsadm.hosts.transport.ssh import ssh_to
from balsad.balsadm.operations.engine.cluster_record import record_progress
from balsad.balsadm.operations.engine.data_gate import Displacement
from balsad.balsadm.operations.engine.removal import remove_member
from balsad.balsadm.operations.engine.rolling import RollingOperation
from balsad.balsadm.texts import Note
from balsad.client.messages import Member

P = TypeVar("P")


def require_unused(members: Sequence[MemberStatus], name: str, peer_urls: Sequence[str]) -> None:
    """Refuse peer URLs that one of these members has."""
    for url in peer_urls:
        for member in members:
            if address_of(url) in (address_of(own) for own in member.member.peerURLs):
                raise Problem("address-of-another", code=REFUSED, name=name, url=url, other=member.name)


def working_endpoints(members: Sequence[MemberStatus]) -> tuple[str, ...]:
    """The endpoints at which these members responded as healthy voters."""
    return tuple(member.endpoint for member in members if member.is_healthy and not member.member.isLearner)


def tolerance_note(voters: int) -> Note:
    text_id = "membership.voters" if voters % 2 else "membership.voters-even"
    return Note(text_id, {"count": voters, "failures": (voters - 1) // 2, "half": voters // 2})


def cluster_file_keys(host: MemberHost) -> dict[str, str]:
    """What the cluster file must say about a new member's host."""
    keys = {}
    if host.ssh != ssh_to(hostname_of(host.peer_urls[0])):
        keys["ssh"] = host.ssh
    if host.program_dir != DEFAULT_PROGRAM_DIR:
        keys["program-dir"] = host.program_dir
    return keys


class MembershipChange(RollingOperation[P]):
    """A change to one member of a cluster that has a quorum."""

    @property
    def endpoints(self) -> Sequence[str]:
        """Endpoints that serve throughout the change."""
        raise NotImplementedError

    @contextmanager
    def running(self) -> Iterator[None]:
        self.cluster.follow(self.endpoints)
        yield

    def listed(self) -> list[Member]:
        """The current member list, confirmed by a quorum. Raises RequestError."""
        cluster = self.cluster
        return list(cluster.run(cluster.client.cluster.members(timeout=cluster.timeout_s)).members)

    def remove_member(self, member_id: int) -> None:
        """Remove it, and record the members once the list shows that."""
        remove_member(self, member_id)
        self.cluster.until("member remove", lambda: all(member_id != member.ID for member in self.listed()) or None)
        record_progress(self.runtime.session, self.cluster)

    def decommission(self, host: MemberHost, member_id: int) -> None:
        """Stop a removed member, keep it from starting again, and move its data aside."""
        supervisor_of(host).stop()
        supervisor_of(host).disable()
        self.runtime.data_gate.set_aside(Displacement.of_member(self.cluster, host, member_id), {})

    def update_cluster_file(
        self, name: str, old: Sequence[str], new: Sequence[str], keys: Mapping[str, str] | None
    ) -> None:
        """Replace the endpoints `old` by `new`. `keys` are set for the member's host; None removes them all."""
        known = self.runtime.session.connection.cluster
        if known is None:
            return
        addresses = {address_of(url) for url in old}
        kept = [url for url in known.endpoints if address_of(url) not in addresses]
        changes: dict[str, Any] = {"endpoints": list(dict.fromkeys([*kept, *new])) or list(self.endpoints)}
        hosts: Mapping[str, Any] = known.settings.get("hosts", {})
        if keys:
            changes["hosts"] = {name: keys}
        elif keys is None and name in hosts:
            changes["hosts"] = {name: None}
        if changes != {"endpoints": known.endpoints}:
            try:
                config.update_cluster(known.path, known.name, changes)
            except Problem as problem:  # the membership has changed, so the remaining steps must still run
                output = self.runtime.output
                output.find(
                    "cluster-file-outdated", about=name, reason=output.text(f"problem.{problem.id}", **problem.facts)
                )

    def is_listed_endpoint(self, urls: Sequence[str]) -> bool:
        """Whether the cluster file names one of these URLs, rather than a load balancer or a tunnel."""
        known = self.runtime.session.connection.cluster
        listed = {address_of(url) for url in known.endpoints} if known else set()
        return any(address_of(url) in listed for url in urls)
