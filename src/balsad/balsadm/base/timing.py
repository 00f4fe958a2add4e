"""How long operations wait. Tests set the fields of `TIMING`, or BALSAD_TIMING="observe_s=0,lock_ttl_s=6"."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Final

from balsad.balsadm.base.problem import USAGE, Problem


@dataclass(slots=True, kw_only=True)
class Timing:
    observe_s: float = 45.0
    """How long the first changed member must keep running; the default of --observe."""
    lock_ttl_s: float = 30.0
    """How long a lock outlives its holder."""
    poll_s: float = 0.25
    quiet_s: float = 3.0
    """How long a wait lasts before it is announced."""
    log_quiet_s: float = 10.0
    """How long a step or a wait lasts before it gets a line in a log."""
    settle_s: float = 15.0
    """How long a check waits for an election or a reconnect to finish."""
    crash_s: float = 5.0
    """How long a process that does not respond must run before a plan assumes that it may serve other clients."""
    wait_s: float = 120.0
    """How long a step waits for the cluster, unless the command has --timeout."""
    election_ttls: float = 2.0
    """How long a command waits for Patroni's nodes, in its TTLs: one for a primary to shut down, and one to start."""

    small_data_mib: float = 8.0
    """Below this size, a rebuild starts all members at once, because that is as quick as adding them one by one."""

    @property
    def renew_s(self) -> float:
        """The interval at which a lock is renewed."""
        return self.lock_ttl_s / 6

    def load(self, environ: Mapping[str, str]) -> None:
        """Apply BALSAD_TIMING. Raises Problem."""
        names = [item.name for item in fields(self)]
        for item in filter(None, environ.get("BALSAD_TIMING", "").split(",")):
            name, _, value = item.partition("=")
            if name not in names or not re.fullmatch(r"\d+(\.\d+)?", value):
                raise Problem("timing-variable", code=USAGE, text=item, known=", ".join(names))
            setattr(self, name, float(value))


TIMING: Final = Timing()
