"""The script of `--print`, which an operator copies to a member's host: `sh NAME.sh stop`, `sh NAME.sh start`.

It needs a POSIX `sh` and BusyBox's tools. Every external value is quoted. If the host was not inspected beforehand,
the script itself finds which etcd is the member, and leaves all others alone.
"""

from __future__ import annotations

import os
from hashlib import sha256
from typing import Final
from urllib.parse import quote

from balsad.balsadm.base.files import persist
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.supervisors.commands import own_functions
from balsad.balsadm.hosts.supervisors.container import RUNTIMES
from balsad.balsadm.hosts.supervisors.interface import STOP_WAIT_S
from balsad.balsadm.hosts.supervisors.shell import CONTROL, ShellSupervisor
from balsad.balsadm.hosts.supervisors.static_pod import supervisor as static_pod
from balsad.balsadm.hosts.supervisors.systemd import supervisor as systemd
from balsad.balsadm.hosts.transport.script import Script, assign, load_script

_NAME_MAX: Final = 100
_HEAD: Final = load_script(__name__, "print_head.sh")
_DETECTION: Final = load_script(__name__, "print_detection.sh")
_SUBCOMMANDS: Final = load_script(__name__, "print_subcommands.sh")


def file_stem(name: str) -> str:
    """A member's name as the name of a file: `/`, quotes and whatever a shell reads are escaped as in URLs."""
    escaped = quote(name, safe="")
    if escaped[:1] in ("-", "."):
        escaped = f"%{ord(escaped[0]):X}{escaped[1:]}"
    if len(escaped) > _NAME_MAX:
        escaped = f"{escaped[:_NAME_MAX]}-{sha256(name.encode()).hexdigest()[:8]}"
    return escaped


def archive_name(name: str) -> str:
    return f"{file_stem(name)}.tar.gz"


def script_name(name: str) -> str:
    return f"{file_stem(name)}.sh"


def write_script(host: MemberHost, directory: str, stamp: str) -> None:
    """Write NAME.sh beside the host's archive, and sync both. Raises OSError."""
    path = os.path.join(directory, script_name(host.name))
    with open(path, "w") as file:
        file.write(script(host, stamp))
    os.chmod(path, 0o755)
    persist(os.path.join(directory, archive_name(host.name)), path)


def script(host: MemberHost, stamp: str) -> str:
    """The script for a host; `stamp` is a part of the names of moved data."""
    # The script may run much later, so it finds the active dependents itself.
    values = {
        "archive": archive_name(host.name),
        "stamp": stamp,
        "wait_s": str(STOP_WAIT_S),
        "pid": "",
        "dependents": "",
    }
    supervisor = supervisor_of(host)
    if host.is_certain and isinstance(supervisor, ShellSupervisor):
        control = supervisor.functions()
    else:
        control = _detection(host) + own_functions(host)
    shared = placement.variables(host, **values) + CONTROL
    return (_HEAD + shared + control + placement.DATA_LOCK + placement.FUNCTIONS + _SUBCOMMANDS).text


def _detection(host: MemberHost) -> Script:
    """Sets the member's variables, and defines `stop_etcd` and `start_etcd`."""
    values = assign(
        peer_urls=" ".join(host.peer_urls), runtimes=" ".join(RUNTIMES), hides_directories=systemd.HIDES_DIRECTORIES
    )
    return values + static_pod.CONTROL + systemd.CONTROL + _DETECTION
