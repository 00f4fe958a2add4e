"""Reads the sources that checks need beyond the survey, in the order in which they depend on each other.

`health.gather` calls it. The *survey* has already read each member's status into the `Facts`. A *source* is a further
kind of reading that a check declares, such as METRICS. The argument `sources` has the session, the output and the
backup settings with which they are read.
"""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import replace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.doctor import gather
from balsad.balsadm.doctor.backups import with_backups
from balsad.balsadm.doctor.checks import (
    BACKUPS,
    CERTIFICATES,
    ELECTIONS,
    HASHES,
    MACHINE,
    METRICS,
    PEER_PORTS,
    USERS,
)
from balsad.balsadm.survey.inputs import SurveyInputs
from balsad.balsadm.survey.readings.cluster import Facts, address


def collect(
    sources: SurveyInputs,
    facts: Facts,
    wanted: frozenset[str],
    *,
    root: str,
    uses_ssh: bool,
    hashes_large_stores: bool,
) -> Facts:
    """Add the `wanted` sources to the facts. This machine's files are read below `root`, which tests change."""
    session, texts = sources.session, sources.output.text
    connection, client = session.connection, session.client
    if CERTIFICATES in wanted:
        is_own = connection.cert and not connection.borrowed_from  # not taken from a member's settings
        facts = gather.with_certificates(facts, connection, [connection.cert] if is_own else [])
        if connection.cacert:
            facts = gather.with_ca_file(facts, connection.cacert)
    if facts.responding:
        if METRICS in wanted:
            facts = gather.with_metrics(facts, connection, texts, uses_ssh=uses_ssh)
        if PEER_PORTS in wanted:  # after the certificates, whose connections need not be repeated
            facts = gather.with_peer_ports(facts)
        if USERS in wanted:
            facts = gather.with_auth_status(facts, client, session.loop)
        if ELECTIONS in wanted and facts.has_quorum:
            facts = gather.with_elections(facts, session)
        if HASHES in wanted:
            if gather.is_hashing_costly(facts) and not hashes_large_stores:
                facts = gather.with_skipped_hashes(facts, texts("doctor.too-large"))
            else:
                facts = gather.with_hashes(facts, client, session.loop)
    has_mixed_versions = len({member.minor_version for member in facts.responding}) > 1
    if has_mixed_versions:
        facts = _with_held_member(facts, connection.title)
    is_cluster_known = bool(facts.members) or connection.cluster is not None
    if BACKUPS in wanted and is_cluster_known:
        facts = with_backups(sources, facts)
    if MACHINE in wanted:  # after the backups, because it checks the disk of their target
        facts = _with_machine(facts, root)
    return facts


def _with_held_member(facts: Facts, cluster: str) -> Facts:
    """Add the member that an upgrade holds back. Without a readable journal, mixed versions remain a warning."""
    from balsad.balsadm.operations.upgrade.records import held_switch, read_records

    with suppress(Problem, OSError):
        if held := held_switch(read_records(cluster), {member.name: member.version for member in facts.responding}):
            return replace(facts, held_member=held.name)
    return facts


def _with_machine(facts: Facts, root: str) -> Facts:
    """Add the facts about this machine, and about the member of the cluster that runs on it, if one does."""
    from balsad.balsadm.doctor.machine import inspect_machine
    from balsad.balsadm.hosts.local_clusters import find_installed, port_conflicts
    from balsad.balsadm.hosts.transport.interface import SshMissing

    client_addresses = {address(url) for member in facts.members for url in member.client_urls}
    installed = []
    with suppress(SshMissing):  # balsad's container image has no shell, and no member to find
        installed = find_installed(proc=os.path.join(root, "proc"), with_containers=False)
    # A static pod counts even while it is down: its manifest has its flags.
    servers = (member for member in installed if member.is_running or member.manifest)
    local_member = next(
        (server for server in servers if client_addresses & {address(url) for url in server.endpoints}), None
    )

    # Find the servers of other clusters whose port the local member holds.
    # A member of this cluster that lacks its port is reported by another check.
    peer_urls = {url for member in facts.members for url in member.peer_urls}
    conflicts = [
        candidate for candidate in port_conflicts(installed) if peer_urls.isdisjoint(candidate.member.peer_urls)
    ]

    flags, data_dir = ({}, "") if local_member is None else (local_member.flags, local_member.data_dir)
    if data_dir and not data_dir.startswith(root):
        data_dir = os.path.join(root, data_dir.lstrip("/"))
    machine = inspect_machine(root, flags, data_dir, facts.backup_target)
    port_findings = tuple(conflict.finding for conflict in conflicts if conflict.holder is local_member)
    return replace(facts, machine=replace(machine, port_findings=port_findings))
