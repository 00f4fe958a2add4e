"""`balsadm backup follow`: continuous backup.

A policy has a first target and may have a second, the *copy*. Each gets a `ContinuousBackup` in its own thread, which
keeps an *archiver* running: that reads the cluster's changes, queues them on the local disk as segments, and uploads
them.
"""

from __future__ import annotations

import signal
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from typing import Final

from balsad.balsadm.base.change_tracking import mark_changed
from balsad.balsadm.invocation.archiving import log_event
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.continuous import ContinuousBackup

_RETRY_S: Final = 2.0
_SIGNAL_CHECK_S: Final = 1.0


def run(context: Context) -> None:
    """Store changes until SIGTERM or SIGINT, and then say whether all that were received are in the targets.

    Invalid settings of the first target end the command. Those of the second are retried like any other failure.
    """
    # `each_target` gives each target a context of its own.
    first, *copies = (ContinuousBackup(own, partial(log_event, own), _RETRY_S) for own in context.each_target())

    def stop(*_: object) -> None:
        for backup in (first, *copies):
            backup.stop()

    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, stop)
    mark_changed()
    with ThreadPoolExecutor(2) as pool:
        copy_runs = [pool.submit(backup.run) for backup in copies]
        # Until it is stopped, a copy ends only by an unexpected exception. `result()` raises that below.
        for copy_run in copy_runs:
            copy_run.add_done_callback(stop)
        try:
            first_run = pool.submit(first.run, retries_all=False)
            # A signal that reaches another thread does not wake this one, which alone runs the handlers.
            while not first_run.done():
                wait([first_run], _SIGNAL_CHECK_S)
            archiver = first_run.result()
        finally:
            stop()
    # Each run returns its last archiver; None if it never got as far as making one.
    archivers = list(filter(None, [archiver, *(copy_run.result() for copy_run in copy_runs)]))
    context.output.result.update(revision=archiver.stored if archiver else 0)  # the last stored revision
    if archiver is None:
        context.output.say("follow.ended-early")
    elif any(own.dropped_revision for own in archivers):
        # Changes were received, but could not be written to the local disk.
        context.output.say("follow.ended-dropped")
    else:
        is_waiting = any(own.has_queued_segments for own in archivers)
        context.output.say("follow.ended-waiting" if is_waiting else "follow.ended")
