"""Notices a lost quorum or a full database between two checks, with one Status request every few seconds.

    serving --a probe fails--> suspect --a third of `outage_s`--> `doctor` runs early --`outage_s`--> confirmed
       ^----------------------- a probe succeeds -------------------------'

The probe raises no alert. It only starts a check early, and stands in for the second check that confirms a new problem.
"""

from __future__ import annotations

import threading
import time
from contextlib import suppress
from typing import Final

from balsad.balsadm.cluster.members import call_endpoint, run_concurrently
from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.guard.history import Timings
from balsad.balsadm.invocation.context import Context, SilentContext
from balsad.client import Client
from balsad.client.messages import StatusResponse
from balsad.errors import PermissionDeniedError, RequestError

_TIMEOUT_S: Final = 1.5
_SUSPECT_INTERVAL_S: Final = 1.0


class OutageProbe:
    def __init__(self, context: Context, timings: Timings) -> None:
        self._context, self._timings = context, timings
        self._silent: SilentContext | None = None
        self._failing_since: float | None = None
        self._has_started_check = False
        self.misses_cluster = False
        """Whether the last probe has failed, or was answered by another cluster than the recorded one."""
        self.has_unused_tls = False
        """Whether the members serve TLS, and the guard has no files for it."""

    @property
    def interval_s(self) -> float:
        """The time until the next probe."""
        is_suspect = self._failing_since is not None and not self._has_started_check
        return _SUSPECT_INTERVAL_S if is_suspect else self._timings.probe_s

    def wants_check(self) -> bool:
        """Probe the cluster. Returns True once for each outage."""
        duration_s = self._probe()
        if duration_s is None or duration_s < self._timings.outage_s / 3 or self._has_started_check:
            return False
        self._has_started_check = True
        return True

    def confirms(self, stop: threading.Event) -> bool:
        """Wait until an outage has ended or has lasted for `outage_s`, unless the second check would come sooner."""
        while (duration_s := self._probe()) is not None:
            self._has_started_check = True
            left_s = self._timings.outage_s - duration_s
            if left_s <= 0:
                return True
            if left_s > self._timings.recheck_s or stop.wait(min(left_s, _SUSPECT_INTERVAL_S)):
                break
        return False

    def close(self) -> None:
        if self._silent is not None:
            self._silent.close()
            self._silent = None

    def _probe(self) -> float | None:
        """For how long the cluster has refused writes; None if it accepts them."""
        began = time.monotonic()
        if self._silent is not None and self._silent.session.connection is not self._context.session.connection:
            self.close()  # The cluster file has changed.
        self._silent = self._silent or SilentContext(self._context)
        with suppress(*FAILURES):
            session = self._silent.session
            if (cluster_id := session.call(_writable_cluster(session.client))) is not None:
                self._failing_since, self._has_started_check = None, False
                self.misses_cluster = bool(cluster_id) and session.recorded_id not in ("", cluster_id)
                self.has_unused_tls = not session.client.has_tls and session.call(_serves_tls(session.client))
                return None
        self.misses_cluster = True
        self.close()  # A new session also reloads the certificates.
        if self._failing_since is None:
            self._failing_since = began
        return time.monotonic() - self._failing_since


async def _writable_cluster(client: Client) -> str | None:
    """Return the ID of the cluster, or None if it refuses writes. The ID is empty if it is unknown.

    The connected member is asked, and the others only if that one does not respond or has no leader.
    """
    try:
        status = await _status_with_leader(client)
        if status is None:
            calls = [call_endpoint(client, endpoint, _status_with_leader) for endpoint in client.endpoints]
            status = next(filter(None, await run_concurrently(client, calls)), None)
    except PermissionDeniedError:
        return ""  # This user may not see the status, so only the regular checks apply.
    if status is None or any("NOSPACE" in error for error in status.errors):
        return None
    return f"{status.header.cluster_id:x}"


async def _serves_tls(client: Client) -> bool:
    with suppress(RequestError):
        listed = await client.cluster.members(linearizable=False, timeout=_TIMEOUT_S)
        return all(any(url.startswith("https://") for url in member.clientURLs) for member in listed.members)
    return False


async def _status_with_leader(client: Client) -> StatusResponse | None:
    """Raises PermissionDeniedError."""
    try:
        status = await client.maintenance.status(timeout=_TIMEOUT_S)
    except PermissionDeniedError:
        raise
    except RequestError:
        return None
    return status if status.leader else None
