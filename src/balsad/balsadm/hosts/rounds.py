"""Which facts are asked together, so that a distant host costs one round trip for each stage instead of dozens.

    visiting_facts   a survey examines a member whose installation is known
    file_facts       the position of its files is read
    gate_facts       the data gate decides whether they may be moved aside
    start_facts      a plan checks that it can get new data, and start again

A fact that is missing here is still read, with a call of its own. `hosts/survey_cache.py` keeps the answers.
"""

from __future__ import annotations

from typing import Any

from balsad.balsadm.hosts import data_origin, directories, files, last_segment, mounts, network, placement
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import has_program_on_host
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.processes import sockets_fact
from balsad.balsadm.hosts.programs import program_facts
from balsad.balsadm.hosts.rejoining import deleted_files_fact
from balsad.balsadm.hosts.retirement import records_fact
from balsad.balsadm.hosts.transport.fact import Fact
from balsad.balsadm.hosts.wrong_keys import wrong_keys_fact


def visiting_facts(member: Installation, *, is_serving: bool, is_thorough: bool) -> list[Fact[Any]]:
    host, supervisor = member.host, supervisor_of(member.host)
    if not host.data_dir:
        return []
    facts: list[Fact[Any]] = [mounts.mounts_fact(host)]
    if is_serving and not is_thorough:
        return facts
    facts += [records_fact(host), wrong_keys_fact(host), directories.free_space_fact(host.data_dir)]
    if is_thorough:
        facts.append(data_origin.origin_fact(host))
    if not is_serving:
        facts += [*supervisor.diagnosis_facts(), *supervisor.start_facts(), network.addresses_fact()]
        return [*facts, *_program_facts(member), *(file_facts(host) if is_thorough else ())]
    if member.running is not None:
        facts += [sockets_fact(member.running.pid), deleted_files_fact(host, member.running.pid)]
    return [*facts, *supervisor.restart_facts()]


def file_facts(host: MemberHost) -> list[Fact[Any]]:
    if not host.data_dir:
        return []
    denied = files.denied_data_fact(host.data_dir, host.log_dir)
    return [placement.fingerprint_fact(host), denied, last_segment.segments_fact(host.log_dir)]


def gate_facts(host: MemberHost, stamp: str) -> list[Fact[Any]]:
    return [placement.placed_fact(host, stamp), *file_facts(host)] if host.data_dir else []


def start_facts(member: Installation) -> list[Fact[Any]]:
    host = member.host
    facts = [*supervisor_of(host).start_facts(), *_program_facts(member)]
    return [*facts, placement.unmovable_fact(host), placement.obstacle_fact(host)] if host.data_dir else facts


def _program_facts(member: Installation) -> list[Fact[Any]]:
    if member.stored is None or not has_program_on_host(member):
        return []
    return program_facts(member.stored.program, "" if member.running is None else member.running.pid)
