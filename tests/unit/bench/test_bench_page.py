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

CONDITIONS = describe_conditions(parse_arguments(["--seconds=15"]))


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
    assert files[page.PAGE].count("| p99 of writes, ms | 770 | 880 | 100 |") == 2
    assert [files[name].count("| 7.7x | 8.8x |") for name in page.READMES] == [len(published.README)] * 2
    assert [files[name].count("| 880 | 100 |") for name in page.READMES] == [len(published.README_KUBERNETES)] * 2
    assert CONDITIONS["interpreter"] in files[page.PAGE]
    texts = [element.text for element in ElementTree.fromstring(files[page.CHART])]
    assert texts.count("8.8x") == len(published.ONE_MEMBER + published.THREE_MEMBERS)


def test_headline_figures_are_medians_with_their_range() -> None:
    group, _, name = published.KUBERNETES[0].cell.partition(": ")
    ours, theirs = ([dict.fromkeys(FIGURES, value) for value in values] for values in ((90, 40, 50), (100, 100, 100)))
    line = json_line(Row(group, name, "compiled", ours, theirs, ()), CONDITIONS)
    others = [other for other in complete_run() if json.loads(other)["cell"] != name]

    files = page.render(page.Run([*others, line]), ROOT)

    for text in (files[page.PAGE], *(files[name] for name in page.READMES)):
        assert "| 50 (40–90) | 100 |" in text
    assert "| 0.50x (0.40–0.90) |" in files[page.PAGE]
    assert "median of 3 runs" in files[page.PAGE]


def test_sizing_follows_from_the_cost_per_write() -> None:
    run = page.Run([*complete_run(), result(published.KUBERNETES[0].cell, "compiled", 40.0)])

    values = [line.split(" | ")[1] for line in page.render_parts(run)["sizing"].splitlines() if line.startswith("| ")]
    assert values[1:] == ["25,000", "5 %", "3"]


def test_leads_of_etcd_and_other_tables_show_the_range() -> None:
    group, _, name = published.RESTART.cell.partition(": ")
    ours, theirs = ([dict.fromkeys(FIGURES, value) for value in values] for values in ((90, 140, 150), (100, 100, 100)))

    parts = page.render_parts(
        page.Run([*complete_run(), json_line(Row(group, name, "compiled", ours, theirs, ()), CONDITIONS)])
    )

    assert "| 140 (90–150) | 100 |" in parts["restart"]
    assert "| 140 (90–150) | 100 |" in parts["etcd-ahead"]


def test_full_model_is_shown_beside_the_default_one_only_if_it_was_measured() -> None:
    size = describe_conditions(parse_arguments(["--control-plane=full"]))["control_plane"]
    full = result(published.KUBERNETES[0].cell, "compiled", 123.0, control_plane=size)

    without, parts = (page.render_parts(page.Run([*lines, *complete_run()])) for lines in ([], [full]))

    assert "was not measured" in without["full"]
    assert "| CPU time of the members, s | 123 | 100 | 1.23x |" in parts["full"]
    assert "| Kubernetes 1.34, 30,000 pods: CPU time of the members, s | compiled | 123 | 100 |" in parts["etcd-ahead"]
    assert parts["kubernetes"] == without["kubernetes"]


def test_another_database_size_gets_its_own_rows() -> None:
    large = result(published.RESTART.cell, "compiled", 5.0, pods=1_400_000)

    text = page.render_parts(page.Run([*complete_run(), large]))["restart"]

    assert "| 1,400,000 pods (7.8 GiB), cold page cache, s | 5 | 100 | 0.05x |" in text
    assert "| 150,000 pods (0.8 GiB), cold page cache, s | 880 | 100 | 8.80x |" in text


def test_page_lists_lower_rates_and_higher_costs_as_leads_of_etcd() -> None:
    lower = [result(row.cell, "compiled", 50.0) for row in (published.KUBERNETES[0], published.ONE_MEMBER[0])]

    lines = page.render_parts(page.Run([*complete_run(), *lower]))["etcd-ahead"].splitlines()

    [lead] = [line for line in lines if line.endswith("| compiled | 50 | 100 |")]
    assert published.ONE_MEMBER[0].label in lead
    assert "| Kubernetes 1.38: p99 of writes, ms | compiled | 880 | 100 |" in lines
    assert "| One member: put, 100 clients, anonymous memory afterwards, MiB | compiled | 880 | 100 |" in lines
    assert "| Peak anonymous memory under small writes, MiB: one member | compiled | 880 | 100 |" in lines


def test_short_rounds_are_refused() -> None:
    with pytest.raises(page.RunError, match="--seconds 15"):
        page.Run([*complete_run(), result(published.PUT.cell, "uncompiled", 1.0, seconds=1)])


def test_row_without_a_sample_is_refused() -> None:
    row = json.loads(result(published.KUBERNETES[0].cell, "compiled", 5.0))
    del row["figures"]["progress_p99_ms"]

    with pytest.raises(page.RunError, match="progress response"):
        page.render(page.Run([*complete_run(), json.dumps(row)]), ROOT)


def test_incomplete_run_is_refused() -> None:
    with pytest.raises(page.RunError, match="the leader is killed"):
        page.Run(line for line in complete_run() if "killed" not in json.loads(line)["cell"])


@pytest.mark.parametrize("condition", ["commit", "interpreter"])
def test_results_of_two_commits_or_interpreters_are_refused(condition: str) -> None:
    with pytest.raises(page.RunError, match=f"several {condition}s"):
        page.Run([*complete_run(), result(published.PUT.cell, "compiled", 1.0, **{condition: "another"})])
