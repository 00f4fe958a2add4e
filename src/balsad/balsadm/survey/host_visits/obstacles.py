"""Tests a member's disks, files and settings for what keeps it from working, although its data may be intact.

The tests are independent; `examiner.py`, `data_check.py` and `cause_search.py` select them. Each returns the cause with
a command for the operator (an `Obstacle`), or None if it proves no fault. It raises Problem if it cannot read the host.
An `Installation` is the member's unit, container or pod: `running` is its process, `next_start` its stored settings.
"""

from __future__ import annotations

import posixpath
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.next_command import Advice, chain
from balsad.balsadm.base.problem import FilesDeleted, Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cluster.identity import shares_peer_url
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.directories import (
    free_bytes,
    has_foreign_files,
    is_mount_point,
    nonempty_directories,
    usual_data_dirs,
)
from balsad.balsadm.hosts.evidence import member_id_in_wal
from balsad.balsadm.hosts.inspection import has_program_on_host
from balsad.balsadm.hosts.installed_program import require_program
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.mounts import check_mounts
from balsad.balsadm.hosts.path_access import require_path_access, require_tls_files
from balsad.balsadm.hosts.placement import denied_file
from balsad.balsadm.hosts.programs import program_error, unknown_flags
from balsad.balsadm.hosts.rejoining import require_intact_files, require_rejoins
from balsad.balsadm.hosts.supervisors.statefulset.ownership import chown_command
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.output.terminal import printable
from balsad.balsadm.survey.logs.named_settings import describe_places
from balsad.balsadm.survey.member_files.member_list import stored_members
from balsad.balsadm.survey.member_files.remote_db import read_db
from balsad.balsadm.survey.readings.cluster import Server
from balsad.balsadm.survey.readings.host import Obstacle
from balsad.balsadm.texts import Texts
from balsad.balsadm.texts.commands import commands_of
from balsad.balsadm.texts.message import statement_of
from balsad.base.go.sizes import humanize_bytes

# The free space below which a disk counts as full.
START_BYTES: Final = 1 << 20
"""For a stopped member."""
GROWTH_BYTES: Final = 16 << 20
"""For a serving member: the step by which its db file grows."""
WAL_BYTES: Final = 2 * 64_000_000
"""For a member that has logged a full disk: a WAL segment, and the next one, which etcd preallocates."""


def unmounted(installation: Installation) -> Obstacle | None:
    """Find a disk that should hold the member's data, and is not mounted."""
    host = installation.host
    check = check_mounts(host)
    if not check.missing:
        return None
    first = check.missing[0]
    facts = {"path": first.point, "source": first.source, "origin": first.origin}
    if installation.running is None:
        return Obstacle(id="unmounted", command=check.command, facts=facts)
    # It has started on the empty mount point, and must stop before the disk hides its files.
    command = " && ".join(filter(None, [supervisor_of(host).stop_command(), check.command]))
    return Obstacle(id="unmounted-running", command=command, facts=facts)


def deleted_file(installation: Installation) -> str:
    """Return the path of the db file or WAL that was deleted under a running member; empty if both exist."""
    try:
        require_intact_files(installation)
    except FilesDeleted as problem:
        return str(problem.facts["path"])
    return ""


def full_disk(host: MemberHost, needed_bytes: int) -> Obstacle | None:
    """Find a disk of the member that has less than this free."""
    for path in _directories(host):
        free = free_bytes(machine_of(host), path)
        if free is not None and free < needed_bytes:
            command = host.command_from_here(command_line("df", "-h", path))
            return Obstacle(id="disk-full", command=command, facts={"path": path, "free": humanize_bytes(free)})
    return None


def _directories(host: MemberHost) -> list[str]:
    return [path for path in (host.data_dir, host.wal_dir) if path]


def foreign_owner(host: MemberHost, message_id: str) -> Obstacle | None:
    """Find files of another user, if the member has logged that it cannot open one."""
    if message_id not in ("data-dir-not-accessible", "file-not-accessible") or not host.user:
        return None
    paths = [path for path in _directories(host) if has_foreign_files(machine_of(host), path, host.user)]
    if not paths:
        return None
    owner = host.user if ":" in host.user else f"{host.user}:"  # the colon selects the user's group
    command = host.command_from_here(command_line("chown", "-R", owner, *paths))
    return Obstacle(id="ownership", command=command, facts={"path": ", ".join(paths), "user": host.user})


def denied_access(
    installation: Installation, message_id: str, texts: Texts, *, is_retired: bool = False
) -> Obstacle | None:
    """Find all that the member's user cannot open, in its data and among its other files, with one command for both."""
    files = unreadable_files(installation, texts)
    if is_retired:  # the blocking file belongs to root on purpose
        return files
    # etcd exits at the first file, so its log says nothing about the data.
    data = foreign_owner(installation.host, message_id if files is None else "file-not-accessible")
    if data is None or files is None:
        return data or files
    facts = {**data.facts, **files.facts, "variant": "and-files"}
    return replace(data, command=chain(data.command, files.command), facts=facts)


def unreadable_files(installation: Installation, texts: Texts) -> Obstacle | None:
    """Find the certificates and other files that the member's user cannot read."""
    return _refusal_of(installation, texts, require_path_access)


def missing_files(installation: Installation, texts: Texts) -> Obstacle | None:
    """Find the certificates and keys that do not exist. Call it only after an exit: a start script may create them."""
    return _refusal_of(installation, texts, require_tls_files)


def denied_in_pod(host: MemberHost) -> Obstacle | None:
    """Find a file that a pod's user cannot read. A helper pod runs as that user, so the file would seem missing."""
    if (denied := denied_file(host)) is None:
        return None
    user, path = denied
    return Obstacle(id="pod-ownership", command=chown_command(host, user), facts={"path": path, "user": user})


def broken_program(installation: Installation) -> Obstacle | None:
    """Test whether the program that the member's unit would start can be run."""
    host, server = installation.host, installation.next_start
    if server is None or not server.unit or not supervisor_of(host).runs_on_host(server):
        return None
    if reason := program_error(machine_of(host), server.program):
        command = host.command_from_here(command_line("ls", "-lL", server.program))
        return Obstacle(id="program-broken", command=command, facts={"program": server.program, "reason": reason})
    return None


def removed_flags(installation: Installation, texts: Texts) -> Obstacle | None:
    """Find all flags that the member's program does not have, as after an upgrade. A single one is in its log."""
    host, server = installation.host, installation.next_start
    if server is None or server.settings is None or not server.settings.is_direct:
        return None
    if not has_program_on_host(installation):
        return None
    names = unknown_flags(machine_of(host), server.program, server.settings.flags)
    if len(names) < 2:
        return None
    places = printable(describe_places(texts, server.settings, names, server.source), keep="")
    facts = {"flags": ", ".join(f"--{name}" for name in names), "places": places}
    command = host.command_from_here(command_line(server.program, "--help"))
    return Obstacle(id="flags-unknown", command=command, facts=facts)


def wrong_setting(installation: Installation, texts: Texts) -> Obstacle | None:
    """Run the checks that the repairs, too, require of a member before they start it."""
    return _refusal_of(installation, texts, _require_startable)


def _require_startable(installation: Installation) -> None:
    supervisor_of(installation.host).require_startable()
    require_rejoins(installation, {}, ())
    require_program(installation)


def _refusal_of(installation: Installation, texts: Texts, check: Callable[[Installation], None]) -> Obstacle | None:
    """Run a check, and return its refusal as an obstacle."""
    try:
        check(installation)
    except HostUnreachable:
        raise
    except Problem as problem:
        commands = commands_of(problem)
        command = commands[0] if commands else supervisor_of(installation.host).log_command()
        reason = texts(f"problem.{problem.id}", **problem.facts)
        return setting_obstacle(reason, command)
    return None


def setting_obstacle(refusal: str, command: Advice) -> Obstacle:
    """Turn the text of a refusal into an obstacle, whose command is printed separately."""
    return Obstacle(id="setting", command=command, facts={"reason": statement_of(refusal)})


def data_nearby(host: MemberHost) -> str:
    """Find data where an edited `data-dir` setting, or that of a package, would have left it; else empty."""
    return next(iter(nearby_data_dirs(host)), "")


def nearby_data_dirs(host: MemberHost, *further: str) -> list[str]:
    """List the directories with a WAL among `further`, those above and below the member's own, and /var/lib/etcd."""
    own = host.data_dir.rstrip("/")
    candidates = [*further, posixpath.dirname(own), f"{own}/default", f"{own}/default.etcd", "/var/lib/etcd"]
    wal_dirs = [f"{directory}/member/wal" for directory in dict.fromkeys(candidates) if directory != own]
    return [path.removesuffix("/member/wal") for path in nonempty_directories(machine_of(host), wal_dirs)]


def log_elsewhere(host: MemberHost) -> Obstacle | None:
    """Find a missing WAL in its default place: `wal-dir` may have been set without moving the files."""
    default = f"{host.data_dir}/member/wal"
    if host.wal_dir.rstrip("/") in ("", default) or not nonempty_directories(machine_of(host), [default]):
        return None
    command = host.command_from_here(command_line("ls", "-l", default))
    return Obstacle(id="log-elsewhere", command=command, facts={"path": host.wal_dir, "other": default})


def wal_dir_is_mount_point(host: MemberHost) -> Obstacle | None:
    """Test whether `wal-dir` is itself a mount point.

    etcd creates its WAL directory by renaming another one, which cannot replace a mount point.
    """
    if not host.wal_dir or not is_mount_point(machine_of(host), host.wal_dir):
        return None
    command = host.command_from_here(command_line("findmnt", host.wal_dir))
    return Obstacle(id="wal-mount-point", command=command, facts={"path": host.wal_dir.rstrip("/")})


def data_without_settings(member: Server, host: MemberHost) -> Obstacle | None:
    """Find the member's data in the usual directories of a host on which no server has its settings."""
    for path in usual_data_dirs(machine_of(host)):
        if _is_data_of(member, host, path):
            facts = {"path": path, "member": member.name, "url": ",".join(member.peer_urls)}
            command = host.command_from_here(command_line("systemctl", "cat", host.service))
            return Obstacle(id="settings-lost", command=command, facts=facts)
    return None


def _is_data_of(member: Server, host: MemberHost, path: str) -> bool:
    """Whether a directory has the data of this member, and not that of another one on the same host."""
    owner_id = member_id_in_wal(machine_of(host), EtcdServer(name="", endpoints=(), data_dir=path))
    if not owner_id:
        return False
    if owner_id == member.id:
        return True
    # A new cluster at the same peer URL gives the member another ID.
    stored = read_db(replace(host, data_dir=path), stored_members)
    if stored is None:
        return False
    for listed in stored.members:
        if listed.id == owner_id:
            return shares_peer_url(listed, member)
    return False
