"""The reference pages of the manual agree with the code."""

import re
from datetime import UTC, datetime

from balsad.balsadm.base.times import parse_past_time
from tools import reference


def test_generated_pages_are_current():
    stale = [path.name for path, text in reference.pages().items() if path.read_text() != text]
    assert not stale, "run `make reference`"


def test_every_variable_is_documented():
    page = (reference.DIRECTORY / "environment.md").read_text()
    used = {name for path in reference.SOURCE.rglob("*.py") for name in re.findall(r'"(BALSAD_\w+)"', path.read_text())}
    assert used
    assert {name for name in used if f"`{name}`" not in page} == set()


def test_every_example_of_a_time_is_accepted():
    table = (reference.DIRECTORY / "times.md").read_text().partition("\n- ")[0]
    examples = [text for text in re.findall(r"`(.+?)`", table) if text != "date"]
    now = datetime(2026, 12, 24, tzinfo=UTC)
    assert len(examples) > 20
    assert all(parse_past_time(text, now) < now for text in examples)
