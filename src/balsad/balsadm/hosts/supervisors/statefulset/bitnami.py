"""The files of the start script and the pre-stop hook in Bitnami's chart. All functions raise Problem.

Before chart 11, the hook removes the member and logs that beside the data dir. If the start script finds that log, it
deletes the contents of the data dir. It fails if `member_id` is not the member's ID.
"""

from __future__ import annotations

import os
from typing import Final

from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.evidence import member_id_in_wal
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.kubectl.api import Resource

VOLUME: Final = "/bitnami/etcd"
_LOG: Final = 'set -e; log="${data%/*}/member_removal.log"'
# The hook cannot redirect its output to a directory, so its shell does not run `member remove`.
_DISARM: Final = 'if [ -f "$log" ]; then mv "$log" "$log.old"; fi; mkdir -p "$log"'
_REARM: Final = 'if [ -d "$log" ]; then rmdir "$log"; fi'
_ADOPT: Final = """for file in "$log" "$data/new_member_envs"; do
    if [ -f "$file" ]; then mv "$file" "$side/member.$stamp"; fi
done
test -n "$id"
echo "$id" > "$data/member_id"
"""


def is_chart(host: MemberHost) -> bool:
    return host.side_dir.startswith(VOLUME)


def has_hook(host: MemberHost, container: Resource) -> bool:
    command = container.get("lifecycle", {}).get("preStop", {}).get("exec", {}).get("command", ())
    return is_chart(host) and len(command) == 1 and os.path.basename(command[0]).startswith("prestop")


def disarm_hook(host: MemberHost) -> None:
    _run(host, _DISARM)


def rearm_hook(host: MemberHost) -> None:
    _run(host, _REARM)


def adopt_data(host: MemberHost, stamp: str) -> None:
    """Make the start script accept the data that was just put in place."""
    server = EtcdServer(name=host.name, endpoints=(), data_dir=host.data_dir, wal_dir=host.wal_dir)
    _run(host, _ADOPT, stamp=stamp, id=member_id_in_wal(machine_of(host), server))


def _run(host: MemberHost, script: str, **variables: str) -> None:
    machine_of(host).run("\n".join([placement.variables(host, **variables).text, _LOG, script]))
