"""Checks that a member's user can reach its directories and read its certificates."""

from __future__ import annotations

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.files import is_directory
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import machine_of


def require_path_access(member: Installation) -> None:
    """Raises Problem. The data directory itself is not tested, because a repair sets its owner."""
    host, server = member.host, member.next_start
    if server is None or not server.user or server.container:
        return
    paths = [host.data_dir, host.wal_dir]
    for prefix, urls in (("", "listen-client-urls"), ("peer-", "listen-peer-urls")):
        if "https:" in server.flags.get(urls, ""):
            paths += [server.path(f"{prefix}{name}") for name in ("cert-file", "key-file", "trusted-ca-file")]
    path = supervisor_of(host).denied_path([path for path in dict.fromkeys(paths) if path])
    if path is None:
        return
    if is_directory(machine_of(host), path):
        problem_id, words = "parent-denied", ("chmod", "a+x", path)
    else:
        problem_id, words = "file-denied", ("chown", server.user, path)
    command = host.command_from_here(command_line(*words))
    raise Problem(problem_id, code=REFUSED, host=host.place, user=server.user, path=path, command=command)
