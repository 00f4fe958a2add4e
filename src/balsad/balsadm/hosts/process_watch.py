"""`ProcessWatch`: follows a member's process over time, to tell a slow start from a crash loop."""

from __future__ import annotations

import time

from balsad.balsadm.base.liveness import Liveness, classify_process
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost


class ProcessWatch:
    def __init__(self, host: MemberHost, pid: str | None = None) -> None:
        """`pid` is a process that the caller has just seen. Does not contact the host."""
        self._supervisor = supervisor_of(host)
        self._pid = pid
        self._first_seen_at = time.monotonic()
        self._has_crashed = False

    def poll(self) -> Liveness:
        """Ask the host once. Raises Problem."""
        pid = self._supervisor.pid() or None
        if pid != self._pid:
            if self._pid is not None:
                self._has_crashed = True
            self._pid, self._first_seen_at = pid, time.monotonic()
        if pid is None:
            return self._supervisor.liveness_without_process()
        return classify_process(time.monotonic() - self._first_seen_at, has_crashed=self._has_crashed)

    def poll_or_unknown(self) -> Liveness:
        """`poll` for a wait that has its own deadline, and that a broken connection to the host must not end."""
        try:
            return self.poll()
        except Problem:
            return Liveness.UNKNOWN

    def crashes_soon(self) -> bool:
        """Wait until the given process has ended or has outlasted its start, and say which. Raises Problem."""
        assert self._pid is not None or self._has_crashed, "there is a process to wait for"
        while self.poll() is not Liveness.RUNNING and not self._has_crashed:
            time.sleep(TIMING.poll_s)
        return self._has_crashed
