"""Faults that balsadm must not have. Each disables a safeguard; the oracle must then report a violation."""

from typing import NamedTuple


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


PLANTED = {
    "no-second-plan": Planted(
        "lose_majority",
        "hosts_return",
        "two clusters accept writes",
        {
            "engine.runner.plan_again": lambda output, confirmed, plan: confirmed,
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
    "no-peer-check": Planted("add_member", "port_closed", "is closed", {"engine.peer_ports.require_peer_ports": _skip}),
    "no-abandon": Planted("upgrade", "host_destroyed", "dead end", {"engine.journal.Journal.abandon": _skip}),
}
