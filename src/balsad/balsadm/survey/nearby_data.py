"""Finds a member's data where its settings do not point: they may have been edited or lost. Changes nothing."""

from __future__ import annotations

import posixpath
from contextlib import suppress
from dataclasses import replace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.hosts.directories import nonempty_directories, usual_data_dirs
from balsad.balsadm.hosts.evidence import member_id_in_wal
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.survey.data.positions import stored_members
from balsad.balsadm.survey.data.remote_db import plausible_revision, read_db
from balsad.balsadm.survey.evidence import HostEvidence, Obstacle
from balsad.balsadm.survey.facts import MemberFacts


def data_nearby(host: MemberHost) -> str:
    """Another data directory where an edited `data-dir` setting, or that of a package, would have left it.

    Raises Problem.
    """
    own = host.data_dir.rstrip("/")
    places = [posixpath.dirname(own), f"{own}/default", f"{own}/default.etcd", "/var/lib/etcd"]
    logs = [f"{place}/member/wal" for place in dict.fromkeys(places) if place != own]
    return "".join(nonempty_directories(machine_of(host), logs)[:1]).removesuffix("/member/wal")


def with_later_data(evidence: HostEvidence, member: MemberFacts, host: MemberHost) -> HostEvidence:
    """If all members are pointed at empty directories, they found a healthy cluster without keys."""
    with suppress(Problem):  # the directory is no part of the member
        if member.revision and (other := data_nearby(host)) and _is_data_of(member, host, other):
            revision = read_db(replace(host, data_dir=other), plausible_revision) or 0
            if revision > member.revision:
                files = (f"{path}/member/snap/db" for path in (host.data_dir, other))
                command = host.command_from_here(command_line("ls", "-l", *files))
                return replace(evidence, other_data_dir=other, other_revision=revision, command=command)
    return evidence


def data_without_settings(member: MemberFacts, host: MemberHost) -> Obstacle | None:
    """On a host where no server has the member's settings. Raises Problem."""
    for path in usual_data_dirs(machine_of(host)):
        if _is_data_of(member, host, path):
            facts = {"path": path, "member": member.name, "url": ",".join(member.peer_urls)}
            command = host.command_from_here(command_line("systemctl", "cat", host.service))
            return Obstacle(id="settings-lost", command=command, facts=facts)
    return None


def _is_data_of(member: MemberFacts, host: MemberHost, path: str) -> bool:
    """A host may have other members too. A new cluster at the same peer URL gives the member another ID."""
    owner_id = member_id_in_wal(machine_of(host), EtcdServer(name="", endpoints=(), data_dir=path))
    if owner_id in ("", member.id):
        return bool(owner_id)
    listed = read_db(replace(host, data_dir=path), stored_members)
    owners = [known for known in listed.members if known.id == owner_id] if listed else []
    return any(not set(owner.peer_urls).isdisjoint(member.peer_urls) for owner in owners)
