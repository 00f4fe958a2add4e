"""`balsadm top`: why the cluster is slow, now or at an earlier time."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.base.problem import FAILED, USAGE, Problem
from balsad.balsadm.base.times import format_local_time, parse_duration, parse_past_time
from balsad.balsadm.cli import top_view
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.performance.sampler import STEP_S, WINDOW_S, Sampler, reachable_members
from balsad.balsadm.performance.samples import INTERVAL_S, ClusterSample, merge
from balsad.balsadm.performance.store import open_store, store_path

_NEARBY_S: Final = 12 * 3600
_EPISODES_MAX: Final = 5


def run(context: Context) -> None:
    window_s = parse_duration(context.flag("window")) if context.flag("window") else 0.0
    limit = int(context.flags.flags["limit"].text())
    if limit < 0 or 0 < window_s < 1:
        raise Problem("top-flags", code=USAGE)
    if context.given("at"):
        _show_past(context, window_s, limit)
        return
    session, output = context.session, context.output
    session.needs_login = False
    members = session.probe()
    session.check_cluster(f"{members[0].cluster_id:x}")
    sampler = Sampler(session.client, session.connection, context.text, uses_ssh=not context.flags.on("skip-hosts"))
    try:
        session.call(sampler.start(reachable_members(members)))
        if output.console.is_terminal and output.format == "simple" and not context.flags.on("once"):
            with suppress(KeyboardInterrupt):
                _refresh(context, sampler, window_s or INTERVAL_S, limit)
        else:
            sample = session.call(sampler.observe(window_s or WINDOW_S))
            top_view.report(output, session.connection.title, sample, limit)
    finally:
        session.call(sampler.close())


def _refresh(context: Context, sampler: Sampler, window_s: float, limit: int) -> None:
    context.output.say("top.measuring")
    recent: list[ClusterSample] = []
    while True:
        latest = context.session.call(sampler.next(STEP_S))
        recent = [*(sample for sample in recent if sample.start > latest.end - window_s - 1), latest]
        top_view.draw(context.output, context.session.connection.title, merge(recent), limit)


def _show_past(context: Context, window_s: float, limit: int) -> None:
    at = parse_past_time(context.flag("at"), datetime.now(UTC)).timestamp()
    name = context.session.connection.title
    path = store_path(name)
    missing = Problem("top-no-history", code=FAILED, name=name, path=path)
    if not os.path.exists(path):
        raise missing
    with open_store(path) as store:
        span = store.span()
        if span is None:
            raise missing
        if time.time() - span[1] < 2 * INTERVAL_S:
            at = min(at, span[1])  # the guard is still taking the next sample
        samples = store.between(at - max(window_s, 1.0), at)
        episodes = store.episodes(at - _NEARBY_S, at + _NEARBY_S)
    if not samples:
        first, last = map(format_local_time, span)
        raise Problem("top-no-sample", code=FAILED, time=format_local_time(at), first=first, last=last)
    top_view.report(context.output, name, merge(samples), limit)
    nearest = sorted(episodes, key=lambda episode: max(episode.start - at, at - episode.end))[:_EPISODES_MAX]
    top_view.report_episodes(context.output, [episode for episode in episodes if episode in nearest])
