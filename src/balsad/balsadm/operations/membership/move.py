"""`member move`: gives one member another address on the same host, with the same data.

    reissue its certificates -> restart it with the new URLs -> another member connects to it -> `member update`

etcd's `member update` checks nothing, so it comes last, when the new peer URL is known to work. If it does not, the
old settings are restored. The member may be down at the start, because its host has lost the old address.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.backup.members.member_snapshot import save_snapshot
from balsad.balsadm.base.addresses import SshAddress
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.urls import host_of, is_host_specific, split_urls, with_host
from balsad.balsadm.cluster.cluster_client import WaitExpired
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import quorum_of
from balsad.balsadm.hosts.detection import configured_host, supervisor_of
from balsad.balsadm.hosts.installed_program import check_installed_program
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.hosts.transport.ssh import ssh_to
from balsad.balsadm.operations.certs.defects import require_startable
from balsad.balsadm.operations.certs.inventory import take_inventory
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.balsadm.operations.engine.gate import Disruption, probe_after_election, require_healthy
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.engine.intent import Intent, MemberChange
from balsad.balsadm.operations.engine.member_exchange import update_peer_urls
from balsad.balsadm.operations.engine.observation import await_healthy
from balsad.balsadm.operations.engine.rolling import BACKUP, announce, transfer_leadership
from balsad.balsadm.operations.engine.steps import Outcome, Step
from balsad.balsadm.operations.membership import addresses
from balsad.balsadm.operations.membership.certificates import (
    CertificateOrder,
    NewUrls,
    order_for_addresses,
    reissue_steps,
)
from balsad.balsadm.operations.membership.change import MembershipChange, require_unused, working_endpoints
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_search.member_hosts import (
    has_data,
    inspect_member,
    refuse_host_of_another,
    select_member,
)
from balsad.balsadm.texts import Note

_RESTARTED = "has_restarted"
"""The journal fact that the member may have been stopped."""
_SETTLE_S: Final = 3.0
"""etcd opens its peer port first, so a member that fails during its start accepts connections for a moment."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MovePlan:
    change: MemberChange
    """Its host has the old URLs."""
    member_id: int
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    orders: tuple[CertificateOrder, ...]
    witness: MemberHost | None
    """The host of another member, from which the new peer URL is tried."""
    endpoints: tuple[str, ...]
    new_ssh: str = ""
    """Replaces the member's `ssh` in the cluster file, where that has the old address."""
    old_source: str = ""
    """The old address, if the host still connects to the other members from it."""


def plan_move(
    session: ClusterSession, output: Reporter, name: str, address: str, ca_keys: Sequence[KeyFile], timeout_s: float
) -> MovePlan | None:
    """Plan the settings and certificates that give the member `name` this address; None if it is healthy there.

    Changes nothing. Raises Problem.
    """
    members = probe_after_election(session)
    member = select_member(members, name)
    others = [other for other in members if other is not member]
    old_host = host_of(member.member.peerURLs[0])
    if old_host == address and member.is_healthy:
        return None
    _require_movable(member, others)
    if old_host == address:
        raise Problem("same-address", code=REFUSED, name=member.name, address=address)
    urls = (with_host(url, address) if host_of(url) == old_host else url for url in member.member.peerURLs)
    peer_urls = tuple(dict.fromkeys(urls))
    require_unused(others, member.name, peer_urls)
    moved, new_ssh = _inspect_moved(session, member, address)
    host = moved.require_control(Task.MOVE_MEMBER)
    refuse_host_of_another(host, member, others)
    check_installed_program(output, host, member.status.version if member.status else "")
    settings = moved.require_stored()
    changes = addresses.readdressed(settings.values, peer_urls, machine_of(host))
    addresses.require_free(machine_of(host), addresses.listen_urls(changes), own=addresses.listen_urls(settings.values))
    if "initial-cluster" in settings.values:
        everyone = {other.name: peer_urls if other is member else other.member.peerURLs for other in members}
        changes["initial-cluster"] = addresses.initial_cluster(everyone)
    client_urls = tuple(split_urls({**settings.values, **changes}.get(addresses.CLIENT_URLS) or ""))
    change = MemberChange(host=host, files=settings.edit(changes), timeout_s=timeout_s)
    rest = on_all(others, lambda other: inspect_member(session, other.known))
    reachable = [other.host for other in rest if other.server is not None]
    # The new peer URL must be tried from another member's host. This raises the reason why none is usable.
    if rest and not reachable:
        rest[0].require_control(Task.MOVE_MEMBER)
    peers = [url for other in others for url in other.member.peerURLs]
    inventory = take_inventory([moved, *rest], session.connection)
    require_startable(inventory, [member.name])
    orders = order_for_addresses(inventory, {member.name: NewUrls(peer=peer_urls, client=client_urls)}, peers, ca_keys)
    if moved.installer.reverts_settings:
        output.find("installer-reverts", about=member.name, installer=moved.installer.value)
    announce(output, members, [change])
    return MovePlan(
        change=replace(change, host=replace(host, client_urls=tuple(member.member.clientURLs))),
        member_id=member.member.ID,
        peer_urls=peer_urls,
        client_urls=client_urls,
        orders=tuple(orders),
        witness=next(iter(reachable), None),
        endpoints=working_endpoints(others) or (member.endpoint, *client_urls),
        new_ssh=new_ssh,
        old_source=old_host if old_host in addresses.source_addresses(machine_of(host), peers) else "",
    )


def _require_movable(member: MemberStatus, others: Sequence[MemberStatus]) -> None:
    """An unhealthy member may move if the others have a quorum without it. Otherwise all must be healthy."""
    if member.is_healthy or not member.member.name or member.member.isLearner:
        require_healthy([member, *others], "membership-unhealthy")
    elif len(working_endpoints(others)) < quorum_of(1 + sum(not other.member.isLearner for other in others)):
        raise Problem("move-no-quorum", code=REFUSED, name=member.name)


def _inspect_moved(session: ClusterSession, member: MemberStatus, address: str) -> tuple[Installation, str]:
    """The member's host, reached at the new address, and its new `ssh` setting. Raises Problem."""
    settings = session.connection.host_settings(member.name)
    old_ssh = SshAddress.parse(settings.get("ssh", ""))
    new_ssh = old_ssh.with_host(address) if old_ssh.host == host_of(member.member.peerURLs[0]) else ""
    if member.is_healthy:
        # Ask the old address first, so that a mistyped address is never contacted.
        old = configured_host(member.name, member.member.peerURLs, settings)
        if _listens_on_address(inspect_member(session, member.known)):
            addresses.listen_address_for(machine_of(old), address)
    ssh = new_ssh or settings.get("ssh", ssh_to(address))
    moved = inspect_member(session, member.known, ssh=ssh)
    host = moved.require_control(Task.MOVE_MEMBER)
    if not has_data(host) or (member.is_alive and not supervisor_of(host).pid()):
        raise Problem("move-other-host", code=REFUSED, name=member.name, host=host.place)
    return moved, new_ssh


def _listens_on_address(member: Installation) -> bool:
    """False for a member that listens on all addresses: it may be behind address translation."""
    listed = member.server.flags.get("listen-peer-urls", "") if member.server else ""
    return any(map(is_host_specific, split_urls(listed)))


@dataclass(frozen=True, slots=True, kw_only=True)
class MoveGoal(Goal[MovePlan]):
    """The member is healthy, and both the member list and its process have the new address."""

    member: str
    """Its name or its ID."""
    address: str

    def require(self, survey: FinalState, plan: MovePlan | None) -> None:
        member = survey.healthy(select_member(survey.members, self.member).name)
        process = supervisor_of(survey.host_of(member)).running()
        for urls in (member.member.peerURLs, process.peer_urls if process else ()):
            if self.address not in map(host_of, urls):
                raise Problem("goal-other-address", member=member.name, address=self.address)


class MoveMember(MembershipChange[MovePlan]):
    """The operation. `Operation` in engine/steps.py describes the public methods, which the runner calls."""

    KIND = "member-move"
    PLAN = MovePlan
    GOAL = MoveGoal

    def implied_goal(self) -> MoveGoal:
        return MoveGoal(member=f"{self.plan.member_id:x}", address=host_of(self.plan.peer_urls[0]))

    @property
    def endpoints(self) -> Sequence[str]:
        return self.plan.endpoints

    def intent(self) -> Intent:
        plan = self.plan
        moved = KnownMember(name=plan.change.host.name, peer_urls=plan.peer_urls)
        return Intent(hosts=(plan.change.host,), removed=(plan.member_id,), joined=(moved,), restarted=(plan.change,))

    def steps(self) -> list[Step]:
        plan = self.plan
        places = {"member": plan.change.host.name, "url": ", ".join(plan.peer_urls)}
        host = plan.change.host
        disruption = Disruption(name=host.name, member_id=plan.member_id, may_pause=True, host=host)
        return [
            Step(
                "member-backup",
                self._save_snapshot,
                {"path": self.journal.path(BACKUP)},
                saves=self.journal.path(BACKUP),
            ),
            *reissue_steps(plan.orders, self.journal.stamp),
            Step("move-restart", self._restart, places, disruption),
            Step("move-update", self._update, places),
            Step("member-verify", self._verify, places),
        ]

    def outcome(self) -> Outcome:
        plan, name = self.plan, self.plan.change.host.name
        result = {"member": name, "id": f"{plan.member_id:x}"}
        urls = {"peer_urls": list(plan.peer_urls), "client_urls": list(plan.client_urls)}
        done = Note("membership.moved", {"member": name, "urls": ", ".join(plan.client_urls)})
        # etcd notices only after minutes that the source address of its connections is gone.
        facts, remedy = {"address": plan.old_source}, supervisor_of(plan.change.host).restart_command()
        old_source = Finding(id="move-old-source", about=name, remedy=remedy, facts=facts)
        return Outcome(
            result={**result, **urls},
            sentences=(done, Note("roll.files-kept", {"stamp": self.journal.stamp})),
            findings=(old_source,) if plan.old_source else (),
        )

    def _save_snapshot(self) -> None:
        save_snapshot(self.cluster, self.cluster.leader(), self.journal.path(BACKUP))

    def _restart(self) -> None:
        """Restart the member with the new URLs and check them. A failure restores the old settings and ends the
        operation.
        """
        plan = self.plan
        if not self.journal.facts.get(_RESTARTED):
            self._prepare_restart()
            self.journal.write("move-restart", "begun", **{_RESTARTED: True})

        try:
            self._reconfigure(plan.change)
            self._await_reachable()
            self._require_own_address()
        except Problem as problem:
            if isinstance(problem, HostUnreachable):
                raise
            self._recover_from(plan.change)
            raise self.fail(problem) from None

    def _prepare_restart(self) -> None:
        """Announce the restart, and move the leadership away. A cluster of one or two loses its quorum meanwhile."""
        change, is_outage = self.plan.change, len(self.runtime.baseline.members) < 3
        self.runtime.claim.restarting(change.host.name, duration_s=2 * change.timeout_s + 300, outage=is_outage)
        transfer_leadership(self.cluster, change.host.name)

    def _await_reachable(self) -> None:
        """Wait until the witness can connect to the new peer URL, and still can after _SETTLE_S without a restart."""
        plan, url = self.plan, self.plan.peer_urls[0]
        source = plan.witness or plan.change.host

        def stays_reachable() -> bool | None:
            if not machine_of(source).can_connect(url) or not (pid := supervisor_of(plan.change.host).pid()):
                return None
            time.sleep(_SETTLE_S)
            return (machine_of(source).can_connect(url) and supervisor_of(plan.change.host).pid() == pid) or None

        try:
            self.cluster.until("peer url", stays_reachable, plan.change.timeout_s, member=plan.change.host.name)
        except WaitExpired as problem:
            failure = Problem("peer-url-unreachable", url=url, host=source.place, member=plan.change.host.name)
            self.explain_failure(failure, [plan.change.host])
            raise failure from problem

    def _require_own_address(self) -> None:
        """Require that the new address leads to this member: its port must close while the member is stopped.

        An address that the host does not have may be translated to it, or be a typo for another server.
        """
        plan, host, url = self.plan, self.plan.change.host, self.plan.peer_urls[0]
        if addresses.is_assigned(machine_of(host), host_of(url)):
            return
        self.cluster.disconnect()
        supervisor_of(host).stop()
        is_open = machine_of(plan.witness or host).can_connect(url)
        supervisor_of(host).start()
        self._await_reachable()
        # A proxy accepts connections even while the member is stopped.
        if is_open and not self._responds_at(host_of(url)):
            raise Problem("address-of-other-server", member=host.name, url=url)

    def _responds_at(self, address: str) -> bool:
        """Whether the member itself responds at one of its client ports on this address."""
        responses = self.cluster.memberships([with_host(url, address) for url in self.plan.client_urls])
        return any(response.responder_id == f"{self.plan.member_id:x}" for response in responses)

    def _update(self) -> None:
        """Write the new peer URLs to the member list, and the new addresses to the cluster file."""
        plan, cluster, host = self.plan, self.cluster, self.plan.change.host
        update_peer_urls(cluster, plan.member_id, plan.peer_urls)
        keys = {"ssh": plan.new_ssh} if plan.new_ssh else {}
        is_listed = self.is_listed_endpoint(host.client_urls)
        self.update_cluster_file(host.name, host.client_urls, plan.client_urls[:1] if is_listed else (), keys)

    def _verify(self) -> None:
        plan = self.plan

        def has_new_urls() -> bool | None:
            wanted = (plan.member_id, set(plan.peer_urls), set(plan.client_urls))
            listed = [(member.ID, set(member.peerURLs), set(member.clientURLs)) for member in self.listed()]
            return True if wanted in listed else None

        try:
            await_healthy(self.cluster, plan.change)
            self.cluster.until("members", has_new_urls)
        except Problem as problem:
            raise self.fail(problem) from None  # an open journal would block `recover member`
