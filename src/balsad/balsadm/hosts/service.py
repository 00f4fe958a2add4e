"""Stopping and starting a member: a systemd unit, a static pod, or the commands of a container or the cluster file.

All functions raise Problem, and may be repeated after an interruption.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable
from typing import Final

from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.hosts.host_script import STOP_WAIT_S
from balsad.balsadm.hosts.servers import all_of_member, stopped_manifest

# A zombie has an empty command line.
_AWAIT_EXIT: Final = """left=$(({wait_s} * 5))
while grep -qs . /proc/{pid}/cmdline; do
    left=$((left - 1))
    if [ "$left" = 0 ]; then echo "process {pid} is still running" >&2; exit 1; fi
    sleep 0.2
done"""


def running_pid(host: MemberHost) -> str:
    """The ID of the member's process; empty if it is not running."""
    running = [server for server in host.machine.servers(host.service, lambda found: True) if server.pid]
    own = [server for server in running if server.data_dir.rstrip("/") == host.data_dir]
    return next((server.pid for server in all_of_member(running, host.name, host.peer_urls) or own), "")


def stop(host: MemberHost) -> None:
    """Returns when the process has ended."""
    host.machine.run(_stop_script(host))


def start(host: MemberHost) -> None:
    """Does not wait until the member is ready, which may need other members to start first."""
    host.machine.run(_start_script(host))


def restart(host: MemberHost, change_files: Callable[[str], None] | None = None) -> None:
    """Restart a member, optionally with other files. `change_files` receives the current path of its manifest."""
    if change_files is not None and host.manifest:
        # kubelet would restart the pod as soon as the manifest changes, and then a second time.
        stop(host)
        change_files(stopped_manifest(host.manifest))
        start(host)
        return
    if change_files is not None:
        change_files("")
    # One script: if balsadm is killed meanwhile, the host still starts the member.
    host.machine.run(f"{_stop_script(host)}\n{_start_script(host)}")


def _stop_script(host: MemberHost) -> str:
    if host.stop:
        command = f"(cd /\n{host.stop}\n)"
    elif host.manifest:
        command = _move_if_present(host.manifest, stopped_manifest(host.manifest))
    else:
        command = f"systemctl stop {shlex.quote(host.service)}"
    pid = running_pid(host)
    return "\n".join(["set -e", command, _AWAIT_EXIT.format(pid=pid, wait_s=STOP_WAIT_S) if pid else ""])


def _start_script(host: MemberHost) -> str:
    if host.start:
        return f"(cd /\n{host.start}\n)"
    if host.manifest:
        return _move_if_present(stopped_manifest(host.manifest), host.manifest)
    service = shlex.quote(host.service)
    # A unit that crashed repeatedly refuses to start until its failures are reset.
    reset = f"{{ systemctl reset-failed {service} 2> /dev/null || true; }}"
    return f"systemctl daemon-reload && {reset} && systemctl start --no-block {service}"


def _move_if_present(source: str, target: str) -> str:
    return f"if [ -e {shlex.quote(source)} ]; then mv {shlex.join([source, target])}; fi"
