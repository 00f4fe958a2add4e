"""Charts place samples by their time, and leave gaps where there are none."""

from __future__ import annotations

import asyncio
import re
import time
from types import SimpleNamespace

import pytest

from balsad.balsadm.performance.points import Point
from balsad.balsadm.texts import Texts
from balsad.balsadm.ui import charts


def first_chart(size: int = 1000, **ages_s: list[int]) -> str:
    """The size chart for members with samples of these ages. The oldest, 3000 s, is at the left edge."""
    now = time.time()
    samples = {
        name: [Point(0, 0, None, None, None, 0, size=size, taken=now - age) for age in ages]
        for name, ages in ages_s.items()
    }
    page = asyncio.run(charts.page(SimpleNamespace(texts=Texts("en"), samples=samples, recorded=None)))
    return re.search(r"<section.*?</section>", page.body)[0]


def line_ends(chart: str) -> list[float]:
    """The x of the last point of each line."""
    return [float(points.split()[-1].split(",")[0]) for points in re.findall(r'<polyline points="(.*?)"', chart)]


def test_the_line_of_a_dead_member_ends_when_it_died() -> None:
    chart = first_chart(running=list(range(3000, -1, -10)), dead=list(range(3000, 1499, -10)))

    assert line_ends(chart) == pytest.approx([600, 300], abs=10)


def test_an_outage_is_a_gap() -> None:
    assert line_ends(first_chart(m1=[3000, 2990, 10, 0])) == pytest.approx([2, 600], abs=10)


def test_an_old_sample_is_not_the_current_value() -> None:
    assert "<strong>-</strong>" in first_chart(m1=[3000, 2990])


def test_both_axes_are_labeled() -> None:
    chart = first_chart(size=33_000_000, m1=[10, 0])

    assert re.findall(r"<span>(.*?)</span>", chart) == ["40 MB", "20 MB", "0 B"]
    assert len(re.findall(r"<time ", chart)) == 3
