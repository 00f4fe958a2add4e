"""Finds a member's own data in another directory than its settings name, as after a mistyped `data-dir`.

Whether that data is current or an old copy, only the operator knows. Directories such as `/var/lib/etcd.bak` are not
searched: a member must not be started on an old copy.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.hosts.evidence import PermissionMissing, member_id_in_wal
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.model.settings import PARSE_ERRORS
from balsad.balsadm.hosts.transport.interface import FilesInUse, HostFailed
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.output.terminal import printable
from balsad.balsadm.survey.host_visits.data_check import DataCheck
from balsad.balsadm.survey.host_visits.obstacles import nearby_data_dirs
from balsad.balsadm.survey.logs.named_settings import describe_places
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.readings.cluster import Server
from balsad.balsadm.survey.readings.host import DataState, HostEvidence, MisplacedData

_PACKAGE_DIRS: Final = ("/var/lib/etcd/default", "/var/lib/etcd/default.etcd")
"""Where the packages of Linux distributions keep the data."""


def find_misplaced_data(
    check: DataCheck, member: Server, installation: Installation, evidence: HostEvidence
) -> MisplacedData | None:
    """Look for the member's data in other directories, if its own data directory has no keys. Raises Problem."""
    host, server = installation.host, installation.next_start
    has_no_keys = evidence.revision is None or evidence.has_empty_store  # a failed start leaves an empty db file
    # In an empty directory, a member that was once replaced starts with its first ID, and exits as a removed one.
    was_rejected = evidence.data is DataState.OUTDATED and evidence.has_empty_store and not evidence.is_running
    is_unusable = was_rejected or evidence.data in (DataState.MISSING, DataState.DAMAGED)
    if not (is_unusable and has_no_keys):
        return None
    if host.pod or server is None or server.settings is None:
        return None
    try:
        values = server.settings.values
    except PARSE_ERRORS:
        return None

    # A misspelled variable still has the right path.
    paths_by_setting = {
        name: value.rstrip("/") for name, value in values.items() if value.startswith("/") and name != "wal-dir"
    }
    for path in nearby_data_dirs(host, *paths_by_setting.values(), *_PACKAGE_DIRS):
        if not _has_own_data(check, member, replace(host, data_dir=path, wal_dir="")):
            continue
        # Say why the member looks elsewhere: `data-dir` is "set" to another path, or a "misspelled" setting has this
        # path. `places` says where those settings are written. Without any, the cause is "unlocated".
        if values.get("data-dir"):
            cause, names = "set", ["data-dir"]
        else:
            cause, names = "misspelled", [name for name, value in paths_by_setting.items() if value == path]
        places = printable(describe_places(check.output.text, server.settings, names, server.source), keep="")
        return MisplacedData(path=path, cause=cause if places else "unlocated", places=places)
    return None


def _has_own_data(check: DataCheck, member: Server, host: MemberHost) -> bool:
    """Whether the WAL has this member's ID, and nothing that was read shows damage."""
    # The server is a stand-in, which only passes the directory.
    if member_id_in_wal(machine_of(host), EtcdServer(name="", endpoints=(), data_dir=host.data_dir)) != member.id:
        return False
    if check.depth.is_thorough:
        with suppress(HostFailed, PermissionMissing, FilesInUse, OSError):  # unread data may be intact
            (position,) = read_positions([host])
            judged = check.judge_files(HostEvidence(), member, position)
            return judged.data is DataState.PRESENT and not judged.has_only_bootstrap_data
    return True
