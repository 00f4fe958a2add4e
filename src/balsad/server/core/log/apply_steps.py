"""Scheduler for long writes (`core.apply.long_writes`): one slice per event-loop iteration.

A *long write* is an entry that touches so many keys that the applier handles it in *slices*, so that the member stays
responsive. The applier queues the later entries behind it. Raft continues meanwhile, and counts those as applied.
The driver calls `later` when the applier has a long write. `_step` then reschedules itself until none is left.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from balsad.server.core.apply.dispatch import Applier
    from balsad.server.core.log.propose import Pending


class ApplySteps:
    def __init__(
        self,
        applier: Applier,
        waiting: dict[int, Pending],
        *,
        applied: Callable[[], None],
        flush: Callable[[], None],
        failed: Callable[[Exception], None],
    ) -> None:
        """`waiting` has the requests of this member's clients by ID, which the applier resolves.

        `applied` is called after entries were applied, `flush` writes the responses to the connections, and `failed`
        gets an error that ends the member.
        """
        self.pause_s = 0.0  # time between two slices
        self.stopped = False  # once it is set, a scheduled slice does nothing
        self._applier = applier
        self._waiting = waiting
        self._applied = applied
        self._flush = flush
        self._failed = failed
        self._loop = asyncio.get_running_loop()
        self._is_due = False  # whether `_step` is scheduled

    def later(self) -> None:
        """Schedule a slice of the long write for the next iteration."""
        if not self._applier.only_requests_wait:
            # A change of membership is queued behind the long write. Raft must know it at once, so apply all now.
            self._applier.finish(self._waiting)
        elif not self._is_due:
            self._is_due = True
            if self.pause_s:
                self._loop.call_later(self.pause_s, self._step)
            else:
                self._loop.call_soon(self._step)

    def _step(self) -> None:
        """Apply one slice. If that completes the write, the applier also applies the entries behind it."""
        self._is_due = False
        if self.stopped:
            return
        applier = self._applier
        try:
            before = applier.applied_index
            if applier.is_long:  # it may have been finished since this step was scheduled
                applier.step(self._waiting)
            if applier.is_long:  # more slices remain, or the next long write has begun
                self.later()
            if applier.applied_index > before:
                # Send the entries' responses first, and then whatever the callback has produced.
                self._flush()
                self._applied()
                self._flush()
        except Exception as error:
            self._failed(error)
