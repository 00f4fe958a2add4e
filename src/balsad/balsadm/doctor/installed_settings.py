"""Adds the findings about what is installed on the members' hosts: drift, units that are off at boot, and API servers.

`health.examine` calls this after the survey has read each member's settings.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.doctor.drift import find_drift
from balsad.balsadm.hosts.api_servers import ApiServer, read_api_servers
from balsad.balsadm.hosts.config_age import newer_config_file
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.hosts.transport.ssh import without_prompts
from balsad.balsadm.survey.readings.cluster import Facts, is_loopback


def with_setting_findings(facts: Facts) -> Facts:
    """Only serving members are compared: any other has a finding of its own."""
    serving = [member.installation for member in facts.members if member.health.is_serving and member.installation]
    members = [member for member in serving if member.problem is None and not member.installer.owns_files]

    def examine_host(member: Installation) -> list[Finding]:
        found: list[Finding] = []
        with suppress(Problem):  # the check of the hosts reports one that cannot be read
            if command := supervisor_of(member.host).enable_command():
                place = {"host": member.host.place}
                found.append(Finding(id="not-enabled", about=member.name, remedy=command, facts=place))
            found += newer_config(member)
            found += outdated_api_servers(facts, member.host.place, read_api_servers(member.host))
        return found

    with without_prompts():
        on_hosts = [finding for found in on_all(members, examine_host) for finding in found]
    return replace(facts, host_findings=(*facts.host_findings, *find_drift(members), *on_hosts))


def newer_config(member: Installation) -> list[Finding]:
    """A process does not show what it has read from a config file, so an edit can only be suspected. Raises Problem."""
    if not (path := newer_config_file(member)):
        return []
    remedy = balsadm("restart", member.name)
    return [Finding(id="config-newer", severity="info", about=member.name, remedy=remedy, facts={"path": path})]


def outdated_api_servers(facts: Facts, host: str, servers: Sequence[ApiServer]) -> Iterator[Finding]:
    """Report an API server that lists former members, and so few present ones that it stops with one of them.

    One with a single URL uses its own host's member or a load balancer on purpose.
    """
    voters = {member.name: member.client_urls for member in facts.voters if member.client_urls}
    for server in servers:
        listed = set(map(address_of, server.etcd_urls))
        named = [name for name, urls in voters.items() if not listed.isdisjoint(map(address_of, urls))]
        is_judgeable = len(listed) > 1 and not any(map(is_loopback, server.etcd_urls))
        if is_judgeable and len(named) == 1 < len(voters):
            flag = "--etcd-servers=" + ",".join(urls[0] for urls in voters.values())
            yield Finding(id="apiserver-few-members", about=host, remedy=flag, facts={"member": named[0]})
