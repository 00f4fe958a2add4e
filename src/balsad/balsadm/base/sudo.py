"""balsadm's own name in a command that the operator types with sudo."""

from __future__ import annotations

import os
import shutil
import sys
from typing import Final

from balsad.balsadm.base.shell import quote

_SECURE_PATH: Final = "/usr/sbin:/usr/bin:/sbin:/bin"
"""What sudo searches on every distribution. Red Hat's leaves out /usr/local/bin."""


def program_for_sudo() -> str:
    """`balsadm` if sudo finds this installation by that name, and otherwise its path."""
    own = os.path.realpath(shutil.which(sys.argv[0]) or sys.argv[0])
    if os.path.basename(own) != "balsadm":
        own = os.path.join(os.path.dirname(sys.executable), "balsadm")

    def link_in(path: str | None) -> str:
        found = shutil.which("balsadm", path=path)
        return os.path.abspath(found) if found and os.path.realpath(found) == os.path.realpath(own) else ""

    return "balsadm" if link_in(_SECURE_PATH) else quote(link_in(None) or own)


def typed_sudo() -> str:
    """Such as `sudo balsadm`, if that has started this process; empty otherwise, also in a shell of `sudo -i`."""
    program = os.environ.get("SUDO_COMMAND", "").partition(" ")[0]
    if os.geteuid() != 0 or os.path.basename(program) != "balsadm":
        return ""
    return f"sudo {'balsadm' if shutil.which('balsadm') == program else quote(program)}"
