"""Looks for the cause outside its data (an `Obstacle`) that keeps a member from serving.

`examiner.py` calls it after `data_check.py` has set `evidence.data`. The first cause that is observed is reported:

    any member       a full disk; a WAL in another directory; a new address that only the member list lacks
    a stopped one    a lost address, a taken port, a wrong owner, a setting, a broken program
    a running one    unreadable certificates, the limit of connections

A pod is not tested, and a member of a distribution such as k3s only for a full disk.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.survey.host_visits import listeners, obstacles
from balsad.balsadm.survey.member_search.installation_search import addresses_if_moved, configured_address
from balsad.balsadm.survey.readings.cluster import (
    Server,
)
from balsad.balsadm.survey.readings.host import (
    DataState,
    HostEvidence,
    Obstacle,
)
from balsad.balsadm.texts import Texts


@dataclass(frozen=True, slots=True, kw_only=True)
class CauseSearch:
    """One search. `installation` is the member's unit, container or pod, and `evidence` is what its host has shown.

    A cause is returned as the evidence's `obstacle`, or as `addresses_after_move` if the host's address has changed.
    """

    texts: Texts
    member: Server
    installation: Installation
    evidence: HostEvidence
    message_id: str
    """The last error that the member has logged, as an ID from `logs/etcd_messages.py`; empty if none is known."""
    has_quorum: bool

    def run(self) -> HostEvidence:
        """Return the evidence with the cause, if one is found. Raises Problem."""
        evidence, host = self.evidence, self.installation.host
        if host.pod:  # its settings and its network are Kubernetes' matter
            return evidence
        if obstacle := self._full_disk():
            return replace(evidence, obstacle=obstacle)
        if self.installation.distribution_service is not None:  # a distribution writes the settings at each start
            return evidence
        # With a quorum, a member without a WAL is simply replaced.
        if evidence.lacks_log and not self.has_quorum and (obstacle := obstacles.log_elsewhere(host)):
            return replace(evidence, obstacle=obstacle)

        # The member has a WAL, and its data is not that of another member or cluster (`data_of`).
        has_own_data = evidence.position is not None and evidence.position.has_log and not evidence.data_of
        # The host and the member's settings both have a new address, and only the member list has the old one.
        if has_own_data and (address := configured_address(self.member, self.installation)):
            return replace(evidence, addresses_after_move=(address,), configured_address=address)

        if evidence.is_running:
            return replace(evidence, obstacle=self._obstacle_to_clients())
        # The host lacks an address at which the stopped member is set to listen. `addresses` are those that it has.
        if addresses := addresses_if_moved(self.installation):
            return self._with_lost_address(addresses)
        return replace(evidence, obstacle=self._obstacle_to_start())

    def _full_disk(self) -> Obstacle | None:
        """Find a full disk. More free space is required if the member has logged that the disk is full."""
        if self.evidence.data in (DataState.DAMAGED, DataState.OUTDATED):
            return None  # moving that data aside may free the disk
        is_logged = self.message_id == "disk-full"
        return obstacles.full_disk(self.installation.host, obstacles.WAL_BYTES if is_logged else obstacles.START_BYTES)

    def _with_lost_address(self, addresses: tuple[str, ...]) -> HostEvidence:
        """Record that the host has moved to these addresses, unless one of them is in the member's peer URLs.

        In that case only a listen setting is wrong. The check of the URLs (wiring.py) reports that.
        """
        has_listed_address = any(hostname_of(url) in addresses for url in self.member.peer_urls)
        return self.evidence if has_listed_address else replace(self.evidence, addresses_after_move=addresses)

    def _obstacle_to_start(self) -> Obstacle | None:
        """Find what keeps a stopped member from starting. Some tests run only if its last error points to them."""
        installation = self.installation
        obstacle = (
            listeners.taken_port(installation, self.message_id)
            or obstacles.denied_access(installation, self.message_id, self.texts, is_retired=self.evidence.is_retired)
            or obstacles.wrong_setting(installation, self.texts)
        )
        if obstacle is None and "no such file" in self.evidence.fatal_error.lower():
            obstacle = obstacles.missing_files(installation, self.texts)
        if obstacle is None and self.message_id in ("flag-unknown", "other-api"):
            obstacle = obstacles.removed_flags(installation, self.texts)
        has_failed_on_wal = self.evidence.has_failed and "wal" in self.evidence.fatal_error.lower()
        # It has failed on its WAL without having any entry, so it may have been unable to create the directory.
        if obstacle is None and has_failed_on_wal and not self.evidence.log_index:
            obstacle = obstacles.wal_dir_is_mount_point(installation.host)
        if obstacle is not None:
            return obstacle
        if self.evidence.data is DataState.PRESENT:
            return obstacles.broken_program(installation)
        return None

    def _obstacle_to_clients(self) -> Obstacle | None:
        """Find what keeps a running member from accepting connections."""
        # etcd reads its certificates again for each connection.
        is_tls_failing = self.member.health is Health.TLS_REJECTED
        if is_tls_failing and (obstacle := obstacles.unreadable_files(self.installation, self.texts)):
            return obstacle
        # A member at its limit leaves connections waiting. One that refuses them (STOPPED) has another problem.
        if not self.member.responds and self.member.health is not Health.STOPPED:
            return listeners.connection_limit(self.installation)
        return None
