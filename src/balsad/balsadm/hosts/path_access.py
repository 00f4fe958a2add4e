"""Checks that a member's user can reach its directories and read its files. All faults are reported at once."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.files import are_missing, existing_files
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.supervisors.interface import Denial
from balsad.balsadm.hosts.transport.machine import machine_of

_TLS_FILES: Final = ("cert-file", "key-file", "trusted-ca-file")
_CLIENT_FILES: Final = (*_TLS_FILES, "client-cert-file", "client-key-file", "client-crl-file")
_PEER_FILES: Final = tuple(f"peer-{name}" for name in (*_TLS_FILES, "client-cert-file", "client-key-file", "crl-file"))


def require_path_access(member: Installation) -> None:
    """Raise Problem if the member's user cannot reach its directories, or read its config file or TLS files.

    The data directory itself is not tested, because a repair sets its owner.
    """
    host, server = member.host, member.next_start
    if server is None or not server.user or server.container:
        return
    config_file = server.settings.config_path if server.settings else ""
    paths = [host.data_dir, host.wal_dir, config_file, *_tls_files(server)]
    denied = supervisor_of(host).denied_paths([path for path in dict.fromkeys(paths) if path])
    if not denied:
        return
    command = " && ".join(host.command_from_here(line) for line in _commands_to_allow(denied, server.user))
    only_directories = all(denial is Denial.DIRECTORY for denial in denied.values())
    facts = {"host": host.place, "user": server.user, "path": next(iter(denied)), "paths": ", ".join(denied)}
    raise Problem("parent-denied" if only_directories else "file-denied", code=REFUSED, command=command, **facts)


def require_tls_files(member: Installation) -> None:
    """Raises Problem if certificates or keys are missing. etcd names only the first."""
    host, server = member.host, member.next_start
    if server is None or not supervisor_of(host).runs_on_host(server) or not (paths := _tls_files(server)):
        return
    existing = existing_files(machine_of(host), paths)
    missing = [path for path in paths if path not in existing]
    if missing and are_missing(machine_of(host), missing):  # and not only hidden from this user
        command = host.command_from_here(command_line("ls", "-lL", *missing))
        raise Problem("files-missing", code=REFUSED, host=host.place, paths=", ".join(missing), command=command)


def _tls_files(server: EtcdServer) -> list[str]:
    """List the files that the server reads for its URLs with TLS."""
    names: list[str] = []
    if "https:" in server.flags.get("listen-client-urls", ""):
        names += _CLIENT_FILES
    if "https:" in server.flags.get("listen-peer-urls", ""):
        names += _PEER_FILES
    return [path for path in dict.fromkeys(map(server.path, names)) if path]


def _commands_to_allow(denied: Mapping[str, Denial], user: str) -> Iterator[str]:
    """Yield the commands that give the user access to the denied paths.

    A private key must not become readable for all, so a file gets another owner instead.
    """
    for words, denials in (
        (("chmod", "a+x"), (Denial.DIRECTORY,)),
        (("chown", user), (Denial.OWNER, Denial.MODE)),
        (("chmod", "u+r"), (Denial.MODE,)),
    ):
        if paths := [path for path, denial in denied.items() if denial in denials]:
            yield command_line(*words, *paths)
