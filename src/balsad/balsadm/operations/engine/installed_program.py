"""Checks the program that a running member would start, before a command restarts it.

A package update replaces the program while the member keeps running. The next restart would then be an upgrade that
nobody has checked, and that the cluster cannot undo once all members have restarted.
"""

from __future__ import annotations

import os
import shlex
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem, ignored
from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.hosts.release import Release, release_of_image, release_of_program, series_of
from balsad.balsadm.hosts.settings import read_settings
from balsad.balsadm.invocation.context import Context

# /proc/PID/exe still leads to a program that has been deleted or renamed. It will be run as root, so it must be an etcd
# that belongs to root or to the owner of the installed program.
_RUNNING_PROGRAM: Final = """exe=/proc/$(systemctl show -p MainPID --value {service} 2> /dev/null)/exe
name=$(readlink "$exe") || exit 0
case "${{name##*/}}" in etcd*) ;; *) exit 0 ;; esac
case "$(stat -L -c %u "$exe")" in 0 | "$(stat -L -c %u {program})") echo "$exe" ;; esac"""


def check_installed_program(context: Context, host: MemberHost, running: str = "") -> Release | None:
    """The etcd release that the member will be after a restart; None for balsad and for an unknown program.

    `running` is the version that the member reports. For one that does not respond, its process's program is asked.
    Raises Problem if the program is missing or belongs to another release series.
    """
    installed, path = _installed_release(host)
    if installed is None or installed.balsad:
        return None
    if not running and path:
        running = _version_of_process(host, path)
    if not running:
        return installed
    if series_of(installed.version) != series_of(running):
        raise Problem("restart-other-series", code=REFUSED, member=host.name, running=running, found=installed.version)
    if installed.image:  # a tag need not name the exact version
        return replace(installed, version=running)
    if installed.version != running:
        context.output.find("restart-other-patch", about=host.name, running=running, found=installed.version)
    return installed


def _installed_release(host: MemberHost) -> tuple[Release | None, str]:
    """What the member's unit or manifest starts, if that is known, and the path of the unit's program."""
    if host.start and not host.manifest:
        return None, ""
    with ignored("settings-unreadable"):
        settings = read_settings(host)
        if settings.manifest:
            return release_of_image(settings.image), ""
        program = settings.command[0]
        # A start script may ignore --version and start a second server.
        if os.path.basename(program) != "etcd" or not os.path.isabs(program):
            return None, ""
        magic = host.machine.run(f"head -c 4 {shlex.quote(program)} 2> /dev/null || :")
        if not magic:
            raise Problem("restart-program-missing", code=REFUSED, member=host.name, path=program)
        if magic == "\x7fELF":
            return release_of_program(host.machine, program), program
    return None, ""


def _version_of_process(host: MemberHost, program: str) -> str:
    """Empty unless the member's unit is running an etcd."""
    path = host.machine.run(_RUNNING_PROGRAM.format(service=shlex.quote(host.service), program=shlex.quote(program)))
    release = release_of_program(host.machine, path) if path else None
    return release.version if release else ""
