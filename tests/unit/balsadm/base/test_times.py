"""Times and durations as people type and paste them."""

import time
from datetime import UTC, datetime

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.times import format_local_time, parse_duration, parse_past_time

NOW = datetime(2026, 12, 18, 16, 0, tzinfo=UTC)


@pytest.fixture(autouse=True)
def berlin():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("90s", 90),
        ("1d2h", 93600),
        ("1.5h", 5400),
        ("200ms", 0.2),
        ("2w", 1209600),
        ("10 minutes", 600),
        ("2 hours, 30 min", 9000),
        ("1 hour and 5 seconds", 3605),
        ("an hour", 3600),
        ("2H", 7200),
        ("３ 天", 259200),
    ],
)
def test_durations(text, seconds):
    assert parse_duration(text) == pytest.approx(seconds)


@pytest.mark.parametrize("text", ["", "10", "0s", "-1h", "1M", "1 month", "h", "1h x", "nand", "9" * 99 + "d"])
def test_invalid_durations_are_rejected(text):
    with pytest.raises(Problem) as raised:
        parse_duration(text)
    assert raised.value.id == "time"


@pytest.mark.parametrize(
    ("text", "utc"),
    [
        ("now", "2026-12-18T16:00"),
        ("2h", "2026-12-18T14:00"),
        ("-2h", "2026-12-18T14:00"),
        ("10 minutes ago", "2026-12-18T15:50"),
        ("3 min ago", "2026-12-18T15:57"),
        ("3 分钟前", "2026-12-18T15:57"),
        ("9:05", "2026-12-18T08:05"),
        ("9：05", "2026-12-18T08:05"),
        ("23:00", "2026-12-17T22:00"),
        ("3pm", "2026-12-18T14:00"),
        ("12:30 AM", "2026-12-17T23:30"),
        ("15:00Z", "2026-12-18T15:00"),
        ("yesterday", "2026-12-16T23:00"),
        ("yesterday at 15:00", "2026-12-17T14:00"),
        ("15:00 yesterday", "2026-12-17T14:00"),
        ("昨天 15:00", "2026-12-17T14:00"),
        ("2026-12-18", "2026-12-17T23:00"),
        ("2026-12-18T15", "2026-12-18T14:00"),
        ("2026-07-01 15:00", "2026-07-01T13:00"),
        ("2026/12/18 15:00:07", "2026-12-18T14:00:07"),
        ("2026年12月18日 15:00", "2026-12-18T14:00"),
        ("2026-12-18 15:00:00 UTC", "2026-12-18T15:00"),
        ("2026-12-18 15:00 UTC+8", "2026-12-18T07:00"),
        ('"2026-12-18T15:00:00.123+0800"', "2026-12-18T07:00:00.123"),
        ("2026-12-18T10:00:00-05:00", "2026-12-18T15:00"),
        ("2026-12-18T15:00:00.123456789Z", "2026-12-18T15:00:00.123456"),
        ("2026-12-18 15:00:00.5 +0800 CST", "2026-12-18T07:00:00.5"),
        ("20261218T150000Z", "2026-12-18T15:00"),
        ("2026-12-18T150000Z", "2026-12-18T15:00"),
        ("Dec 18 15:00:00", "2026-12-18T14:00"),
        ("12月 18 15:00:00", "2026-12-18T14:00"),
        ("Fri 2026-12-18 15:00:00 CET", "2026-12-18T14:00"),
        ("Fri Dec 18 15:00:00 UTC 2026", "2026-12-18T15:00"),
        ("Fri, 18 Dec 2026 15:00:00 GMT", "2026-12-18T15:00"),
        ("@1797606000", "2026-12-18T15:00"),
        ("1797606000.25", "2026-12-18T15:00:00.25"),
    ],
)
def test_times(text, utc):
    assert parse_past_time(text, NOW) == datetime.fromisoformat(utc).replace(tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("", "when"),
        ("01/02/2026", "when"),
        ("25:00", "when"),
        ("13pm", "when"),
        ("2026-02-30", "when"),
        ("2026-12-18 15:00 CST", "when-ambiguous"),
        ("2026-10-25 02:30", "when-ambiguous"),
        ("2026-12-19", "when-future"),
        ("Dec 19 10:00:00", "when-future"),
        ("today 23:00", "when-future"),
    ],
)
def test_invalid_times_are_rejected(text, problem):
    with pytest.raises(Problem) as raised:
        parse_past_time(text, NOW)
    assert raised.value.id == problem


def test_a_december_log_line_read_in_january_is_from_last_year():
    assert parse_past_time("Dec 31 23:00:00", datetime(2027, 1, 2, tzinfo=UTC)).year == 2026


@pytest.mark.parametrize("utc", ["2026-12-18T15:00", "2026-10-25T00:30", "2026-10-25T01:30"])
def test_a_printed_time_parses_to_the_same_instant(utc):
    at = datetime.fromisoformat(utc).replace(tzinfo=UTC)
    assert parse_past_time(format_local_time(at.timestamp()), NOW) == at
