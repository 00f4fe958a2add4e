"""Times and durations as people type them, and as balsadm, etcd, journalctl and `date` print them.

    durations   90s   1d2h   1.5h   10 minutes   2 hours 30 min   an hour   3 天
    relative    2h   -2h   10 minutes ago   3 分钟前   now   yesterday   yesterday 15:00
    absolute    9:05   9:05pm   2026-12-18 15:00   2026-12-18T15:00:00.123+0800   20261218T150000Z
                Dec 18 15:00:00   Fri 2026-12-18 15:00:00 UTC   Fri Dec 18 15:00:00 UTC 2026   @1797606000

A time without a zone is in this machine's zone. A day without a time means 00:00, as for journalctl. A missing day or
year means the most recent match. Input that has two meanings (`01/02/2026`, a foreign `CST`, the hour that repeats when
daylight saving time ends) is rejected.
"""

from __future__ import annotations

import re
import time as clock
import unicodedata
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from typing import Final

from balsad.balsadm.base.problem import USAGE, Problem

_DAY_S: Final = 86400
_DURATION_S_MAX: Final = 1000 * 365 * _DAY_S
_TEXT_CHARS_MAX: Final = 100
_UNITS_S: Final = {
    name: seconds
    for seconds, names in (
        (1e-9, "ns"),
        (1e-6, "us μs"),
        (1e-3, "ms 毫秒"),
        (1, "s sec secs second seconds 秒 秒钟"),
        (60, "m min mins minute minutes 分 分钟"),
        (3600, "h hr hrs hour hours 小时 个小时"),
        (_DAY_S, "d day days 天"),
        (7 * _DAY_S, "w week weeks 周"),
    )
    for name in names.split()
}
_MONTHS: Final = "january february march april may june july august september october november december"
_DAYS_BEFORE: Final = {"today": 0, "今天": 0, "yesterday": 1, "昨天": 1, "前天": 2}

# Patterns are compiled on first use; most commands parse no time.
_DURATION_PART: Final = r"(\d+\.?\d*|\.\d+|an?(?= )) ?([^\W\d]+)(?:,? and |,? )?"
_WEEKDAY: Final = r"^(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*,? "
# It matches an hour, then minutes and seconds or am/pm (`half`), then an optional offset or name of a zone.
_TIME_OF_DAY: Final = (
    r"(?:(?<=\d)[t_]|(?<![\d:]))(?:at )?(?P<hour>\d\d?)(?::(?P<minute>\d\d)(?::(?P<second>\d\d)(?P<fraction>[.,]\d+)?)?"
    r"|(?= ?[ap]m\b))(?: ?(?P<half>[ap])m\b)?"
    r"(?: ?(?:utc|gmt)?(?P<offset>[+-]\d\d?(?::?\d\d)?)(?: [a-z]{2,5}| [+-]\d+)?| ?(?P<zone>[a-z]{1,5})\b)?"
)


def parse_duration(text: str) -> float:
    """Parse a positive duration. Raises Problem."""
    seconds = _duration_or_none(_normalize(text))
    if seconds is None:
        raise Problem("time", code=USAGE, text=text)
    return seconds


def format_local_time(at: float) -> str:
    """Format a Unix time in this machine's zone, to the second. An hour that repeats gets its offset."""
    local = datetime.fromtimestamp(at)
    if _is_ambiguous(local):
        return local.astimezone().strftime("%Y-%m-%d %H:%M:%S %z")
    return local.strftime("%Y-%m-%d %H:%M:%S")


def parse_past_time(when: str, now: datetime) -> datetime:
    """Parse a time that is not after `now`; a duration means that long ago. Returns UTC. Raises Problem."""
    try:
        at = _parse_time(_normalize(when), now).astimezone(UTC)
    except _AmbiguousTimeError as error:
        raise Problem("when-ambiguous", code=USAGE, text=when) from error
    except (ValueError, OverflowError, OSError) as error:
        raise Problem("when", code=USAGE, text=when) from error
    if at > now:
        raise Problem("when-future", code=USAGE, text=when)
    return at


class _AmbiguousTimeError(Exception):
    """The time needs an offset from UTC to have one meaning."""


def _normalize(text: str) -> str:
    """Unify full-width characters, case and whitespace, and strip quotes or brackets that were copied along.

    A text that is too long becomes empty, which no parser accepts.
    """
    if len(text) > _TEXT_CHARS_MAX:
        return ""
    # An upper-case M is a month for systemd, and must not become minutes.
    text = re.sub(r"(?<=\d) ?M\b", "month", unicodedata.normalize("NFKC", text))
    return " ".join(text.lower().split()).strip("\"'`[](),")


def _duration_or_none(text: str) -> float | None:
    text = text.removeprefix("+")
    seconds, position = 0.0, 0
    while position < len(text):
        part = re.compile(_DURATION_PART).match(text, position)
        if part is None or part[2] not in _UNITS_S:
            return None
        count = 1.0 if part[1] in ("a", "an") else float(part[1])
        seconds += count * _UNITS_S[part[2]]
        position = part.end()
    return seconds if 0 < seconds < _DURATION_S_MAX else None


def _parse_time(text: str, now: datetime) -> datetime:
    """Parse normalized text as a relative time, a Unix time, or a day and a time of day. Raises ValueError."""
    if text in ("now", "现在"):
        return now
    if ago_s := _duration_or_none(re.sub(r"^(?:now)?-| ago$| ?以?前$", "", text)):
        return now - timedelta(seconds=ago_s)
    if re.fullmatch(r"@\d+(\.\d+)?|\d{10}\.\d+", text):
        return datetime.fromtimestamp(float(text.removeprefix("@")), UTC)
    # ISO 8601 without separators, as in the names of backups, or with hours only.
    text = re.sub(r"^(\d{4})-?(\d\d)-?(\d\d)t(\d\d)(\d\d)(\d\d)?", _with_separators, text)
    text = re.sub(r"^(\d{4}-\d\d-\d\d[t ]\d\d)(?=$|[z+-])", r"\1:00", text)
    text = re.sub(_WEEKDAY, "", text)
    match = re.search(_TIME_OF_DAY, text)
    if match is None:
        return _most_recent(text, time(), None, now)
    day = f"{text[: match.start()]} {text[match.end() :]}".strip(" ,")
    return _most_recent(day or None, _parse_time_of_day(match), _parse_zone(match), now)


def _with_separators(match: re.Match[str]) -> str:
    return "{}-{}-{}t{}:{}:{}".format(*match.groups("00"))


def _parse_time_of_day(match: re.Match[str]) -> time:
    hour = int(match["hour"])
    if match["half"]:
        if not 1 <= hour <= 12:
            raise ValueError(hour)
        hour = hour % 12 + (12 if match["half"] == "p" else 0)
    microseconds = int((match["fraction"] or ".")[1:7].ljust(6, "0"))
    return time(hour, int(match["minute"] or 0), int(match["second"] or 0), microseconds)


def _parse_zone(match: re.Match[str]) -> tzinfo | None:
    """None for this machine's zone. Abbreviations are not unique, so only this machine's own are known."""
    if offset := match["offset"]:
        digits = offset[1:].replace(":", "")
        hours, minutes = (digits, "0") if len(digits) <= 2 else (digits[:-2], digits[-2:])
        sign = -1 if offset[0] == "-" else 1
        return timezone(sign * timedelta(hours=int(hours), minutes=int(minutes)))
    name = match["zone"]
    if name is None:
        return None
    if name in ("z", "utc", "gmt"):
        return UTC
    for local_name, west_s in zip(clock.tzname, (clock.timezone, clock.altzone), strict=True):
        if name == local_name.lower():
            return timezone(timedelta(seconds=-west_s))
    raise _AmbiguousTimeError


def _most_recent(day: str | None, time_of_day: time, zone: tzinfo | None, now: datetime) -> datetime:
    """The latest match that is not after `now`; otherwise the earliest, which the caller rejects."""
    today = now.astimezone(zone).date()
    days = [today, today - timedelta(days=1)] if day is None else _parse_day(day, today)
    candidates = [datetime.combine(candidate, time_of_day, zone) for candidate in days]
    at = next((candidate for candidate in candidates if candidate.astimezone(UTC) <= now), candidates[-1])
    if zone is None and _is_ambiguous(at):
        raise _AmbiguousTimeError
    return at


def _parse_day(text: str, today: date) -> list[date]:
    """The days that the text can mean, latest first. Raises ValueError."""
    if text in _DAYS_BEFORE:
        return [today - timedelta(days=_DAYS_BEFORE[text])]
    if match := re.fullmatch(r"(\d{4}) ?[-/.年] ?(\d\d?) ?[-/.月] ?(\d\d?) ?日?", text):
        return [date(*map(int, match.groups()))]
    match = re.fullmatch(
        r"(?P<month>[a-z]{3,}|\d\d?月)\.? ?(?P<day>\d\d?)日?(?:,? +(?P<year>\d{4}))?", text
    ) or re.fullmatch(r"(?P<day>\d\d?)\.? (?P<month>[a-z]{3,})(?:,? +(?P<year>\d{4}))?", text)
    if match is None:
        raise ValueError(text)
    month, day = _parse_month(match["month"]), int(match["day"])
    if match["year"]:
        return [date(int(match["year"]), month, day)]
    # A date that has not come yet is last year's only around New Year. Otherwise it is a mistake.
    if month - today.month > 6:
        return [date(today.year - 1, month, day)]
    return [date(today.year, month, day)]


def _parse_month(name: str) -> int:
    if name.endswith("月"):
        return int(name[:-1])
    for number, month in enumerate(_MONTHS.split(), 1):
        if month.startswith(name):
            return number
    raise ValueError(name)


def _is_ambiguous(local: datetime) -> bool:
    """Whether a local time occurs twice, or not at all, because the clocks were changed."""
    return local.replace(fold=0).timestamp() != local.replace(fold=1).timestamp()
