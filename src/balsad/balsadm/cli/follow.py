"""`balsadm backup follow`: continuous backup."""

from __future__ import annotations

import signal
import time
from functools import partial
from typing import Final

from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.archiver import Archiver
from balsad.balsadm.base.problem import FAILED
from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.invocation.archiving import export_metrics, log_event, make_archiver
from balsad.balsadm.invocation.context import Context

_RETRY_S: Final = 2.0


def run(context: Context) -> None:
    archiver = _wait_for_archiver(context)
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: archiver.request_stop())
    export_metrics(context, archiver)
    archiver.run()
    context.output.result.update(revision=archiver.stored)
    if archiver.dropped_revision:
        context.output.say("follow.ended-dropped")
    else:
        context.output.say("follow.ended-waiting" if archiver.has_queued_segments else "follow.ended")


def _wait_for_archiver(context: Context) -> Archiver:
    """Retry while the cluster or the target is unavailable. Raises Problem for invalid settings."""
    reported = ""
    while True:
        try:
            return make_archiver(context, partial(log_event, context))
        except FAILURES as error:
            problem = context.session.problem_of(error)
            if problem.code != FAILED:
                raise
        if problem.id != reported:
            log_event(context, events.Interrupted(problem))
        reported = problem.id
        context.session.close()
        time.sleep(_RETRY_S)
