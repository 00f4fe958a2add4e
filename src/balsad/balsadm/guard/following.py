"""The thread that follows the cluster to a new ID or new addresses, without waiting for the next check.

It only saves them in the cluster file, which the guard reloads like any other change.
"""

from __future__ import annotations

import threading
from contextlib import closing
from typing import Final

from balsad.balsadm.guard.outage_probe import OutageProbe
from balsad.balsadm.invocation.context import Context, SilentContext
from balsad.balsadm.invocation.following import follow_cluster, follow_to_tls

_INTERVAL_S: Final = 5.0
_INTERVAL_S_MAX: Final = 30.0
"""A search may read hosts and the backup target, so it slows down during a long outage."""


def keep_following(context: Context, probe: OutageProbe, stop: threading.Event) -> None:
    """Search for the cluster whenever the probe has not found it. Returns after `stop` is set."""
    interval_s = _INTERVAL_S
    while not stop.wait(interval_s):
        if probe.misses_cluster:
            with closing(SilentContext(context)) as silent:
                follow_cluster(silent, silent.session.connection)
            interval_s = min(interval_s + 1, _INTERVAL_S_MAX)
        elif probe.has_unused_tls:
            with closing(SilentContext(context)) as silent:
                follow_to_tls(silent, silent.session.connection)
            interval_s = min(interval_s + 1, _INTERVAL_S_MAX)
        else:
            interval_s = _INTERVAL_S
