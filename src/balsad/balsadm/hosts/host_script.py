"""The script of `--print`, which an operator copies to a member's host: `sh NAME.sh stop`, `sh NAME.sh start`.

It needs a POSIX `sh` and BusyBox's tools. Every external value is quoted. If the host was not inspected beforehand,
the script itself finds which etcd is the member, and leaves all others alone.
"""

from __future__ import annotations

import os
from hashlib import sha256
from typing import Final
from urllib.parse import quote

from balsad.balsadm.hosts import commands, placement, script_detection
from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.hosts.linux import LinuxPlatform
from balsad.balsadm.hosts.supervisor import AWAIT_EXIT, STOP_WAIT_S

_NAME_MAX: Final = 100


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
    """NAME.sh, beside the host's archive. Raises OSError."""
    path = os.path.join(directory, script_name(host.name))
    with open(path, "w") as file:
        file.write(script(host, stamp))
    os.chmod(path, 0o755)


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
    if host.is_certain:
        control = [LinuxPlatform().supervisor(host).functions()]
    else:
        control = [script_detection.functions(host.peer_urls), commands.own_functions(host)]
    data = [placement.IS_OPEN, AWAIT_EXIT, placement.FUNCTIONS]
    return "\n".join([_HEAD, placement.variables(host, **values), *control, *data, _SUBCOMMANDS])


_HEAD: Final = """#!/bin/sh
# Restores one member of an etcd cluster. Run it as root on the member's host, with its archive beside it:
#   sh NAME.sh stop      on every host; then, when all of them have stopped,
#   sh NAME.sh start     on every host
# Nothing is deleted: the old data is moved aside. It may be run again, wherever it was interrupted.
set -eu
umask 022
cd "$(dirname "$0")"
"""

# A second detector besides `inventory.servers`: this one runs where balsadm does not reach, often without any Python.
_SUBCOMMANDS: Final = """
# A probe for the lock could take it away from the starting member.
has_opened() {
    for open in /proc/[0-9]*/fd/*; do
        if [ "$open" -ef "$db" ]; then return 0; fi
    done
    return 1
}

case "${1:-}" in
stop)
    require_movable
    stop_etcd
    echo "$name has stopped"
    ;;
start)
    place_data
    start_etcd
    if [ -e "$db" ] && ! wait_for has_opened "$wait_s"; then
        echo "no etcd has opened $db within $wait_s s; check its log, and that $data is its data directory" >&2
        exit 1
    fi
    echo "$name is starting; its old data is in $aside"
    ;;
retire)
    retire_data
    ;;
*)
    echo "usage: sh $0 stop | start" >&2
    exit 2
    ;;
esac
"""
