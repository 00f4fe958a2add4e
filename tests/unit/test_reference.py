"""The reference pages of the manual agree with the code."""

import re
from datetime import UTC, datetime

from balsad import __version__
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


def test_the_changelog_and_the_examples_have_the_current_version():
    changelog = (reference.ROOT / "CHANGELOG.md").read_text()
    assert re.findall(r"^## (\S+)", changelog, re.MULTILINE)[0] == __version__
    files = [reference.ROOT / "packaging/compose/compose.yaml", *reference.ROOT.glob("docs/guides/*.md")]
    examples = re.findall(r"(?:balsad[-:]|imageTag: )(\d+\.\d+\.\d+)", "".join(path.read_text() for path in files))
    assert set(examples) == {__version__}
