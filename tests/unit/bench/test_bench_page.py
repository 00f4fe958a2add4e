"""The performance page, its chart and the READMEs are written from one complete run."""

from __future__ import annotations

import json
from xml.etree import ElementTree

import pytest

from bench import page, published
from bench.contenders import ROOT
from bench.figures import FIGURES, Row
from bench.report import json_line
from bench.run import describe_conditions, parse_arguments, select_cells

CONDITIONS = describe_conditions(parse_arguments([]))


def result(cell: str, build: str, ours: float, **conditions: object) -> str:
    """A line of a run in which each of etcd's figures is 100."""
    group, _, name = cell.partition(": ")
    row = Row(group, name, build, [dict.fromkeys(FIGURES, ours)], [dict.fromkeys(FIGURES, 100.0)], ())
    return json_line(row, CONDITIONS | conditions)


def complete_run() -> list[str]:
    builds = (("uncompiled", 770.0), ("compiled", 880.0))
    return [result(cell, build, ours) for cell in sorted(published.CELLS) for build, ours in builds]


def test_every_published_cell_can_be_measured() -> None:
    assert {f"{cell.group}: {cell.name}" for cell in select_cells(parse_arguments(["--published"]))} == published.CELLS


def test_page_chart_and_readmes_show_the_run() -> None:
    files = page.render(page.Run(complete_run()), ROOT)

    assert files[page.PAGE].count("| put, 100 clients | 7.7x, 7.70x | 8.8x, 8.80x |") == 2
    assert files[page.PAGE].count("| restart after kill -9, s | 770 | 880 | 100 |") == 2
    assert [files[name].count("| 7.7x | 8.8x |") for name in page.READMES] == [len(published.README)] * 2
    texts = [element.text for element in ElementTree.fromstring(files[page.CHART])]
    assert texts.count("8.8x") == len(published.ONE_MEMBER + published.THREE_MEMBERS)


def test_another_database_size_gets_its_own_table() -> None:
    large = result(published.KUBERNETES[0].cell, "compiled", 5.0, pods=1_400_000)

    text = page.render(page.Run([*complete_run(), large]), ROOT)[page.PAGE]

    assert "| restart after kill -9, s | 5 | 100 |" in text
    assert text.count("| restart after kill -9, s | 770 | 880 | 100 |") == 2


def test_incomplete_run_is_refused() -> None:
    with pytest.raises(page.RunError, match="the leader is killed"):
        page.Run(line for line in complete_run() if "killed" not in json.loads(line)["cell"])


def test_results_of_two_commits_are_refused() -> None:
    with pytest.raises(page.RunError, match="several commits"):
        page.Run([*complete_run(), result(published.PUT.cell, "compiled", 1.0, commit="another")])
