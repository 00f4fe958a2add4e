"""The guard's thread that samples the cluster, and stores the samples for `top --at` and the web UI."""

from __future__ import annotations

import os
import threading
from contextlib import closing
from typing import Final

from balsad.balsadm.base.files import persist
from balsad.balsadm.base.problem import os_errors_as
from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.guard.messages import Log, problem_text
from balsad.balsadm.invocation.context import Context, SilentContext
from balsad.balsadm.performance.sampler import Sampler, reachable_members
from balsad.balsadm.performance.samples import INTERVAL_S
from balsad.balsadm.performance.store import SampleStore, StoreDamaged, open_store, store_path

_RECONNECT_S: Final = 60.0


def record_samples(context: Context, stop: threading.Event) -> None:
    """Returns after `stop` is set. A failure is logged once, and affects nothing else that the guard does."""
    logged = ""
    while not stop.is_set():
        try:
            _record(context, stop)
            logged = ""
        except FAILURES as error:
            text = problem_text(context.text, context.session.problem_of(error))
            if text != logged and not stop.is_set():
                Log(context).say("guard.samples-failed", reason=text)
            logged = text
            stop.wait(INTERVAL_S)


def _record(context: Context, stop: threading.Event) -> None:
    path = store_path(context.session.connection.title)
    try:
        with open_store(path) as store:
            _sample_into(store, context, stop)
    except StoreDamaged:
        with os_errors_as("system", path=path):
            os.replace(path, f"{path}.damaged")
            persist(path)
        Log(context).say("guard.samples-damaged", path=f"{path}.damaged")


def _sample_into(store: SampleStore, context: Context, stop: threading.Event) -> None:
    """Returns when the cluster file has changed, or no member responds: a new session also reloads certificates."""
    with closing(SilentContext(context)) as silent:
        session = silent.session
        members = reachable_members(session.probe())
        sampler = Sampler(
            session.client, session.connection, context.text, uses_ssh=session.connection.cluster is not None
        )
        try:
            session.call(sampler.start(members))
            silent_s = 0.0
            while not stop.is_set() and session.connection is context.session.connection and silent_s < _RECONNECT_S:
                sample = session.call(sampler.next(INTERVAL_S))
                store.add(sample)
                has_data = any(member.seconds or member.stalled_s for member in sample.members)
                silent_s = 0.0 if has_data else silent_s + sample.seconds
        finally:
            session.call(sampler.close())
