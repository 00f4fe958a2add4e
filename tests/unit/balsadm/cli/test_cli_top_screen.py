"""The interactive screen of `balsadm top`, without a terminal."""

from dataclasses import replace

import pytest

from balsad.balsadm.cli.diagnosis.top_screen import Screen
from balsad.balsadm.cli.diagnosis.top_view import View
from balsad.balsadm.output.columns import width, wrap
from balsad.balsadm.performance.calls import MethodCalls
from balsad.balsadm.texts import Texts
from balsad.base.load import Load
from tests.kit.balsadm.sample_builder import SLOW

CROWDED = replace(
    SLOW["heavy-reader"],
    calls={f"Method{number:02}": MethodCalls(1000 - number, 0, number / 10) for number in range(12)},
    clients={f"app@10.0.0.9:{port}": Load(reads=100, read_bytes=100e6) for port in range(5000, 5009)},
)


def render(*keys, cells=80, height=24, language="en"):
    screen, view = Screen(Texts(language)), View(Texts(language), "prod", CROWDED, cells)
    for key in keys:
        screen.render(view, cells, height)
        screen.press(key)
    return [line.text for line in screen.render(view, cells, height)]


def methods(*keys):
    return [int(line.split()[0][-2:]) for line in render(*keys) if line.startswith("  Method")]


@pytest.mark.parametrize("language", ["en", "zh"])
@pytest.mark.parametrize(("cells", "height"), [(80, 24), (200, 60), (30, 8), (1, 1)])
@pytest.mark.parametrize("keys", [(), ("?", "end"), ("tab", "enter")])
def test_the_screen_fills_the_terminal_and_no_more(language, cells, height, keys):
    lines = render(*keys, cells=cells, height=height, language=language)

    assert len(lines) == height
    assert max(map(width, lines)) <= cells


def test_the_first_screen_has_every_table_and_marks_those_that_are_cut():
    lines = render()

    assert [line.split()[0] for line in lines if line.startswith("  etcd0")] == ["etcd01", "etcd02", "etcd03"]
    assert f"method [1-{len(methods())}/12]" in "\n".join(lines)
    assert not [line for line in lines if line.endswith(">")], "no column is cut"


def test_connections_of_one_user_and_address_are_one_client():
    assert [line.split()[:2] for line in render() if line.startswith("  app@")] == [["app@10.0.0.9", "90"]]


def test_keys_scroll_sort_and_enlarge_the_selected_table():
    assert methods("tab", "down")[0] == 1
    assert methods("tab", "end")[-1] == 11
    assert methods("tab", "end", "up")[-1] == 10
    assert methods("tab", "right", "right", "right")[0] == 11, "by the mean duration"
    assert methods("tab", "enter") == list(range(12))


def test_a_percent_sign_stays_with_its_number():
    assert wrap("CPU use: 18 %.", 12) == ["CPU use:", "18 %."]
