"""When this machine last saw a cluster serve. A rebuild from before that time has not replaced the cluster.

The record is the modification time of an empty file, `served/CLUSTER-ID` in the state directory.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import state_dir, state_root


def record_served(cluster_id: str) -> None:
    """Record that the cluster has a leader now. A machine that cannot write its state directory records nothing."""
    with suppress(OSError, Problem):
        Path(state_dir(os.environ, "served"), cluster_id).touch()


def last_served_s(cluster_id: str) -> float | None:
    """In seconds since 1970; None if there is no record."""
    try:
        return Path(state_root(os.environ), "served", cluster_id).stat().st_mtime
    except OSError:
        return None
