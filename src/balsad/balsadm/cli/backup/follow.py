"""`balsadm backup follow`: continuous backup."""

from __future__ import annotations

import signal
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from typing import Final

from balsad.balsadm.invocation.archiving import log_event
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.continuous import ContinuousBackup

_RETRY_S: Final = 2.0
_SIGNAL_CHECK_S: Final = 1.0


def run(context: Context) -> None:
    """Invalid settings of the first target end the command. The second target never does."""
    first, *copies = (ContinuousBackup(own, partial(log_event, own), _RETRY_S) for own in context.each_target())

    def stop(*_: object) -> None:
        for backup in (first, *copies):
            backup.stop()

    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, stop)
    with ThreadPoolExecutor(2) as pool:
        others = [pool.submit(backup.run) for backup in copies]
        for other in others:
            other.add_done_callback(stop)
        try:
            running = pool.submit(first.run, retries_all=False)
            # A signal that reaches another thread does not wake this one, which alone runs the handlers.
            while not running.done():
                wait([running], _SIGNAL_CHECK_S)
            archiver = running.result()
        finally:
            stop()
    archivers = list(filter(None, [archiver, *(other.result() for other in others)]))
    context.output.result.update(revision=archiver.stored if archiver else 0)
    if archiver is None:
        context.output.say("follow.ended-early")
    elif any(own.dropped_revision for own in archivers):
        context.output.say("follow.ended-dropped")
    else:
        is_waiting = any(own.has_queued_segments for own in archivers)
        context.output.say("follow.ended-waiting" if is_waiting else "follow.ended")
