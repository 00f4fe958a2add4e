"""Finds a member whose config file was modified after it started.

The arguments and the environment of a process show what it runs with, but its config file shows only the next start.
"""

from __future__ import annotations

from typing import Final

from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = load_script(__name__, "config_age.sh")


def newer_config_file(member: Installation) -> str:
    """The path of a config file that the member's process may not have read, or else empty. Raises Problem."""
    server = member.running
    if server is None or server.settings is None or not server.pid.isdecimal():
        return ""
    path = server.settings.config_path
    return path if path and machine_of(member.host).read(_SCRIPT.call("compare_config_age", server.pid, path)) else ""
