"""Reads the sources that checks need beyond the survey, in the order in which they depend on each other.

`health.gather` calls it. The *survey* has already read each member's status into the `Facts`. A *source* is a further
kind of reading that a check declares, such as METRICS. The argument `sources` has the session, the output and the
backup settings with which they are read.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.problem import Problem, ignored
from balsad.balsadm.cluster.connection import page_tls
from balsad.balsadm.doctor.backups import gather_backups
from balsad.balsadm.doctor.checks import (
    BACKUPS,
    CERTIFICATES,
    HASHES,
    MACHINE,
    METRICS,
    PEER_PORTS,
    USERS,
)
from balsad.balsadm.doctor.gather import Gatherer
from balsad.balsadm.survey.inputs import Sources
from balsad.balsadm.survey.readings.cluster import Facts, address

_NO_SHELL: Final = "no-ssh"
"""balsad's image has no shell, and no member to find with one. A guard there must still check the cluster."""


def collect(
    sources: Sources,
    facts: Facts,
    wanted: frozenset[str],
    *,
    root: str,
    uses_ssh: bool,
    hashes_large_stores: bool,
) -> Facts:
    """Add the `wanted` sources to the facts. This machine's files are read below `root`."""
    connection = sources.session.connection
    gatherer = Gatherer(facts, sources.session.client, sources.session.loop)
    if CERTIFICATES in wanted:
        is_own = connection.cert and not connection.borrowed_from  # not taken from a member's settings
        gather_certificates(sources, gatherer, [connection.cert] if is_own else [])
        if connection.cacert:
            gatherer.ca_file(connection.cacert)
    if facts.responding:
        if METRICS in wanted:
            gatherer.metrics(connection, sources.output.text, uses_ssh=uses_ssh)
        if PEER_PORTS in wanted:  # after the certificates, whose connections need not be repeated
            gatherer.peer_ports()
        if USERS in wanted:
            gatherer.users()
        if HASHES in wanted:
            if hashes_large_stores:
                gatherer.hashes()
            else:
                gatherer.hashes(if_large=sources.output.text("doctor.too-large"))
    is_cluster_known = bool(facts.members) or connection.cluster is not None
    if BACKUPS in wanted and is_cluster_known:
        try:
            gather_backups(sources, gatherer)
        except Problem as problem:  # an invalid target must not hide the state of the members
            gatherer.unread("backups", connection.title, sources.output.text(f"problem.{problem.id}", **problem.facts))
    if MACHINE in wanted:  # after the backups, because it checks the disk of their target
        _gather_machine(gatherer, root)
    return gatherer.facts


def gather_certificates(sources: Sources, gatherer: Gatherer, files: Sequence[str] = ()) -> None:
    """Add the certificates without verifying them, so that invalid ones can be read too."""
    tls = page_tls(replace(sources.session.connection, insecure_skip_tls_verify=True))
    if tls is not None:
        gatherer.certificates(tls, files)


def _gather_machine(gatherer: Gatherer, root: str) -> None:
    """Add the facts about this machine, and about the member of the cluster that runs on it, if one does."""
    from balsad.balsadm.doctor.machine import inspect_machine
    from balsad.balsadm.hosts.local_clusters import find_installed, port_conflicts

    facts = gatherer.facts
    client_addresses = {address(url) for member in facts.members for url in member.client_urls}
    installed = []
    with ignored(_NO_SHELL):
        installed = find_installed(proc=os.path.join(root, "proc"), with_containers=False)
    # A static pod counts even while it is down: its manifest has its flags.
    servers = (member.server for member in installed if member.is_running or member.server.manifest)
    local_member = next(
        (server for server in servers if client_addresses & {address(url) for url in server.endpoints}), None
    )

    # Find other clusters' servers whose port the local member holds. This cluster's have findings of their own.
    peer_urls = {url for member in facts.members for url in member.peer_urls}
    conflicts = [item for item in port_conflicts(installed) if peer_urls.isdisjoint(item.member.server.peer_urls)]

    flags, data_dir = ({}, "") if local_member is None else (local_member.flags, local_member.data_dir)
    if data_dir and not data_dir.startswith(root):
        data_dir = os.path.join(root, data_dir.lstrip("/"))
    machine = inspect_machine(root, flags, data_dir, facts.backup_target)
    port_findings = tuple(conflict.finding for conflict in conflicts if conflict.holder.server is local_member)
    gatherer.facts = replace(facts, machine=replace(machine, port_findings=port_findings))
