"""The Backups page shows every gap in point-in-time recovery, however short."""

import asyncio
import re
from datetime import UTC, datetime
from types import SimpleNamespace

from balsad.balsadm.backup.catalog.chain import Span
from balsad.balsadm.texts import Texts
from balsad.balsadm.ui.backups import MARK_PERCENT_MIN, page
from balsad.balsadm.ui.layout import exact_time
from balsad.balsadm.ui.markup import Query
from balsad.balsadm.ui.visit import BackupListing

DAY_MS = 86_400_000


def test_a_gap_of_seconds_is_drawn_and_listed_on_an_axis_of_a_week() -> None:
    now = datetime.now(UTC)
    end_ms = int(now.timestamp()) * 1000
    gap_ms = end_ms - 3 * DAY_MS
    periods = (Span(1, 10, end_ms - 7 * DAY_MS, gap_ms), Span(20, 30, gap_ms + 4000, end_ms))
    timeline = SimpleNamespace(label="1", is_current=True, reason="first", times=periods)

    async def backups(*, prefers_fresh: bool) -> BackupListing:
        return BackupListing(
            target="/backups", backups=(), expiring=frozenset(), listed_at=now, timelines=[timeline], periods=periods
        )

    visit = SimpleNamespace(texts=Texts("en"), query=Query(""), source=SimpleNamespace(backups=backups))
    body = asyncio.run(page(visit)).body

    marks = re.findall(r'width="([\d.]+)%" height="100%" class="(range|gap)"', body)
    assert marks[2:] == [(f"{2 * MARK_PERCENT_MIN:.2f}", "gap")], "it is drawn last, over the ranges"
    assert re.findall(r"<td>(.*?)</td>", body) == [exact_time(gap_ms / 1000), exact_time(gap_ms / 1000 + 4), "4s"]
