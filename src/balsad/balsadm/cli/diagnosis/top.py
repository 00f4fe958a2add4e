"""`balsadm top`: why the cluster is slow, now or at an earlier time."""

from __future__ import annotations

import os
import shutil
import time
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.base.problem import FAILED, USAGE, Problem
from balsad.balsadm.base.times import format_local_time, parse_duration, parse_past_time
from balsad.balsadm.cli.diagnosis import top_view
from balsad.balsadm.cli.diagnosis.top_screen import Screen
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.output.full_screen import FullScreen, full_screen
from balsad.balsadm.output.terminal import paint, wants_color
from balsad.balsadm.performance.sampler import STEP_S, TAIL_PROBES, WINDOW_S, Sampler, reachable_members
from balsad.balsadm.performance.samples import INTERVAL_S, ClusterSample, merge
from balsad.balsadm.performance.store import open_store, store_path
from balsad.client.loops import sleep

_NEARBY_S: Final = 12 * 3600
_EPISODES_MAX: Final = 5
_KEY_POLL_S: Final = 0.04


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
    uses_ssh = not context.flags.on("skip-hosts")
    sampler = Sampler(
        session.client, session.connection, context.text, uses_ssh=uses_ssh, lists_clients=True, probes=TAIL_PROBES
    )
    try:
        session.call(sampler.start(reachable_members(members)))
        is_screen = output.console.is_terminal and os.environ.get("TERM") != "dumb"
        if is_screen and output.format == "simple" and not context.flags.on("once"):
            _run_screen(context, sampler, window_s or INTERVAL_S)
        else:
            sample = session.call(sampler.observe(window_s or WINDOW_S))
            top_view.report(output, session.connection.title, sample, limit)
    finally:
        session.call(sampler.close())


def _run_screen(context: Context, sampler: Sampler, window_s: float) -> None:
    """Keys and a resized terminal take effect while the next sample is taken."""
    session, screen = context.session, Screen(context.text)
    has_color = wants_color(True, os.environ)
    recent: list[ClusterSample] = []

    async def run_until_closed(terminal: FullScreen) -> None:
        sampling = session.loop.create_task(sampler.next(STEP_S))
        drawn_size = None
        try:
            while not screen.is_closed:
                keys, size = terminal.read_keys(), shutil.get_terminal_size()
                for key in keys:
                    screen.press(key)
                if has_sample := sampling.done():
                    latest = sampling.result()
                    recent[:] = [*(sample for sample in recent if sample.start > latest.end - window_s - 1), latest]
                    sampling = session.loop.create_task(sampler.next(STEP_S))
                if keys or has_sample or size != drawn_size:
                    title, drawn_size = session.connection.title, size
                    view = top_view.View(context.text, title, merge(recent), size.columns) if recent else None
                    lines = screen.render(view, size.columns, size.lines)
                    terminal.draw([paint(line.text, line.color if has_color else None) for line in lines])
                await sleep(session.loop, _KEY_POLL_S)
        finally:
            sampling.cancel()

    with suppress(KeyboardInterrupt), full_screen(context.output.console) as terminal:
        session.call(run_until_closed(terminal))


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
        _, newest = span
        if time.time() - newest < 2 * INTERVAL_S:
            at = min(at, newest)  # the guard is still taking the next sample
        samples = store.between(at - max(window_s, 1.0), at)
        episodes = store.episodes(at - _NEARBY_S, at + _NEARBY_S)
    if not samples:
        first, last = map(format_local_time, span)
        raise Problem("top-no-sample", code=FAILED, time=format_local_time(at), first=first, last=last)
    top_view.report(context.output, name, merge(samples), limit)
    nearest = sorted(episodes, key=lambda episode: max(episode.start - at, at - episode.end))[:_EPISODES_MAX]
    top_view.report_episodes(context.output, [episode for episode in episodes if episode in nearest])
