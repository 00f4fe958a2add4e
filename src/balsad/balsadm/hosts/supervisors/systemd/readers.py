"""Finds the other units that read a file, so that an edit changes only one member."""

from __future__ import annotations

import os
from typing import Final

from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = load_script(__name__, "readers.sh")


def other_readers(machine: Machine, service: str, path: str) -> list[str]:
    """List the units other than `service` that read a file, whether they run or not. Raises Problem."""
    return sorted(set(machine.read(_SCRIPT.call("other_readers", service, path)).split()))


def is_template_file(service: str, path: str) -> bool:
    """Whether one of a unit's files applies to a whole family of units, of which more may be started at any time."""
    directory, name = os.path.split(path)
    owner = os.path.basename(directory).removesuffix(".d") if name.endswith(".conf") else name
    # `service.d` applies to all services, `NAME@.service` to a template's instances, `NAME-.service` to a prefix.
    return owner != service and (owner == "service" or owner.endswith(("@.service", "-.service")))
