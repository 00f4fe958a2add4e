"""Copies the changes that a guard has queued on its host, because its backup target has not accepted them."""

from __future__ import annotations

import os
from typing import Final

from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = load_script(__name__, "queued_changes.sh")


def find_queue(machine: Machine, directory: str, timeline_id: str, runner_number: str) -> str:
    """The path of a timeline's outbox; empty if the guard with this number is not on the machine. Raises Problem."""
    return machine.run(_SCRIPT.call("find_queue", directory, timeline_id, runner_number))


def fetch_queue(machine: Machine, outbox: str, directory: str) -> None:
    """Copy an outbox into a new local directory. Raises Problem, OSError."""
    os.makedirs(directory, mode=0o700)
    machine.fetch(_SCRIPT.call("pack_queue", outbox), directory, is_trusted=False)
