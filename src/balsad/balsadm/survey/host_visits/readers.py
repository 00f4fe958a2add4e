"""What a visit asks its host in advance, in rounds (hosts/rounds.py). The checks then find their answers."""

from __future__ import annotations

from functools import partial

from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.data_origin import read_origin
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.mounts import check_mounts
from balsad.balsadm.hosts.retirement import read_records
from balsad.balsadm.hosts.rounds import Reader, start_readers
from balsad.balsadm.hosts.stored_copies import list_copies
from balsad.balsadm.hosts.wrong_keys import read_wrong_keys
from balsad.balsadm.survey.host_visits import obstacles
from balsad.balsadm.survey.host_visits.rejected_clients import find_rejected_clients
from balsad.balsadm.survey.host_visits.restarts import find_restarts
from balsad.balsadm.survey.inputs import Depth
from balsad.balsadm.survey.member_files.positions import position_readers
from balsad.balsadm.survey.member_files.remote_db import applied_index, read_db
from balsad.balsadm.survey.member_search.installation_search import addresses_if_moved


def serving_readers(member: Installation, depth: Depth, *, searches_copies: bool) -> list[Reader]:
    host = member.host
    if not depth.is_thorough:
        return [partial(check_mounts, host)]
    return [
        *_common_readers(member, depth, searches_copies=searches_copies),
        partial(find_restarts, host),
        partial(find_rejected_clients, member),
        partial(obstacles.deleted_file, member),
        partial(read_db, host, applied_index),
    ]


def failing_readers(member: Installation, health: Health, depth: Depth, *, searches_copies: bool) -> list[Reader]:
    host, supervisor = member.host, supervisor_of(member.host)
    # The check of a hung member reads the fingerprint of its files twice, and the second must not be the newer part.
    reads_files = depth.is_thorough and health is not Health.HUNG
    return [
        *_common_readers(member, depth, searches_copies=searches_copies),
        supervisor.state,
        supervisor.diagnosis_log,
        partial(addresses_if_moved, member),
        partial(obstacles.data_nearby, host),
        *(start_readers(member) if member.running is None or depth is Depth.REPAIR else ()),
        *(position_readers(host) if reads_files else ()),
    ]


def _common_readers(member: Installation, depth: Depth, *, searches_copies: bool) -> list[Reader]:
    host = member.host
    readers: list[Reader] = [partial(check, host) for check in (check_mounts, read_records, read_wrong_keys)]
    readers.append(partial(obstacles.full_disk, host, 0))
    if depth.is_thorough:
        readers.append(partial(read_origin, host))
    # The search may wait for a hung directory, and only a repair has the time for that within a visit.
    return [*readers, partial(list_copies, host)] if searches_copies and depth is Depth.REPAIR else readers
