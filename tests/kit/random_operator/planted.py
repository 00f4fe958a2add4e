"""Faults that balsadm must not have. Each disables a safeguard; the oracle must then report a violation."""

import re
from typing import NamedTuple

from balsad.balsadm.operations.engine.steps import Action, Step
from balsad.client.maintenance import Maintenance

ACTION = "action"
"""Stands for the one step of a change without a journal."""


class Planted(NamedTuple):
    task: str
    fault: str
    """The task and the fault that expose it. The seed still chooses the members and the moment."""
    violation: str
    """A regular expression."""
    replacements: dict
    """By their names below `balsad.balsadm.operations`."""
    first_seed: int = 4


def _skip(*arguments, **options):
    return None


def skip_step(pattern, address=""):
    """Make the steps whose IDs match do nothing and succeed. With an `address`, only that member's defragmentation."""
    create_step, create_action, defragment = Step.__init__, Action.__init__, Maintenance.defragment

    def create_skipped_step(step, id, do, *arguments, **options):
        create_step(step, id, _skip if re.fullmatch(pattern, id) else do, *arguments, **options)

    def create_skipped_action(action, *, do, **options):
        create_action(action, do=_skip if pattern == ACTION else do, **options)

    async def defragment_others(maintenance, **options):
        if not any(f"//{address}:" in endpoint for endpoint in maintenance._channel.endpoints):
            await defragment(maintenance, **options)

    if address:
        Maintenance.defragment = defragment_others
    else:
        Step.__init__, Action.__init__ = create_skipped_step, create_skipped_action


PLANTED = {
    "no-second-plan": Planted(
        "lose_majority",
        "hosts_return",
        "two clusters accept writes",
        {
            "engine.runner.plan_again": lambda output, confirmed, plan: confirmed,
            "engine.data_gate.DataGate.require_unchanged": _skip,
            "engine.verification.require_silent": _skip,
        },
    ),
    "no-lock": Planted(
        "restart",
        "second_operator",
        "a second operator was not refused",
        {"engine.lock.acquire": _skip, "engine.lock.ClusterLock.take_hosts": _skip},
    ),
    "no-gate": Planted(
        "fill_with_history", "host_lost", "the quorum was lost", {"engine.gate.require_quorum": _skip}, 11
    ),
    "no-verification": Planted(
        "fill_with_keys", "none", "database space exceeded", {"engine.verification.verify": _skip}
    ),
    "no-observation": Planted(
        "set_fatal_value", "none", "got the fatal setting|the quorum was lost", {"engine.observation.observe": _skip}
    ),
    "no-peer-check": Planted("add_member", "port_closed", "is closed", {"engine.links.require_peer_ports": _skip}),
    "no-announcement": Planted(
        "restore",
        "killed_before_reboot",
        "no statement announced",
        {"engine.data_gate.DataGate._report": _skip},
    ),
    "no-abandon": Planted("upgrade", "host_destroyed", "dead end", {"engine.runner.Journal.abandon": _skip}),
}
