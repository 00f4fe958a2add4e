"""Results replace their own tables in the performance page, and their rows in the READMEs."""

from __future__ import annotations

import json

import pytest

from bench import page
from bench.reports import published
from bench.reports.documents import READMES, Documents, RunError, publish
from bench.reports.figures import FIGURES, Row
from bench.reports.report import json_line
from bench.run import describe_conditions, parse_arguments, select_cells

CONDITIONS = describe_conditions(parse_arguments(["--seconds=15"]))


def result(cell: str, *ours: float, build: str = "compiled", **conditions: object) -> dict:
    """A cell with one run for each of `ours`, in which each of etcd's figures is 100."""
    group, _, name = cell.partition(": ")
    samples = [dict.fromkeys(FIGURES, value) for value in ours]
    row = Row(group, name, build, samples, [dict.fromkeys(FIGURES, 100.0)] * len(ours), ())
    return json.loads(json_line(row, CONDITIONS | conditions))


def complete_run() -> list[dict]:
    builds = (("uncompiled", 770.0), ("compiled", 880.0))
    return [result(cell, ours, build=build) for cell in sorted(published.CELLS) for build, ours in builds]


def test_every_published_cell_can_be_measured_and_has_a_table() -> None:
    assert {f"{cell.group}: {cell.name}" for cell in select_cells(parse_arguments(["--published"]))} == published.CELLS
    assert {part.line.cell for part in page.PARTS} == published.CELLS


def test_a_complete_run_replaces_every_row_in_place() -> None:
    before, after = Documents(), page.render(complete_run())

    assert "| puts per second | 770 | 880 | 100 |" in after.part("puts")
    assert "| p99 of writes, ms | **770** | **880** | 100 |" in after.part("kubernetes")
    assert after.part("sources").count("\n") == before.part("sources").count("\n")
    for path in READMES:
        headlines = after.part("headlines", path)
        assert (headlines.count("| 8.8x | etcd |"), headlines.count("| 8.8x | balsad |")) == (2, 1)
        assert headlines.count("\n") == before.part("headlines", path).count("\n")


def test_a_partial_run_replaces_only_its_table_and_its_source() -> None:
    source = {"version": "9.9", "commit": "abc", "interpreter": "CPython 4"}

    before, after = Documents(), page.render([result(published.MEMORY.cell, 7, 7, **source)])

    assert [part.name for part in page.PARTS if before.part(part.name) != after.part(part.name)] == ["memory"]
    sources = zip(before.part("sources").splitlines(), after.part("sources").splitlines(), strict=True)
    assert [new for old, new in sources if old != new] == ["| Memory | 2 | 9.9 | CPython 4 |"]


@pytest.mark.parametrize(
    ("highest", "row", "headline"),
    [
        (90, "| 50 (40–90) | 100 | 0.50x (0.40–0.90) |", "| 0.50x (0.40–0.90) | balsad |"),
        (100, "| 50 (40–100) | 100 | 0.50x (0.40–1.00) |", "| 0.50x (0.40–1.00) | balsad |"),
    ],
)
def test_one_slow_run_makes_no_tie_of_a_factor_of_two(highest: float, row: str, headline: str) -> None:
    documents = page.render([result(published.KUBERNETES.cell, highest, 40, 50)])

    assert row in documents.part("kubernetes")
    assert headline in documents.part("headlines", "README.md")


def test_a_lower_rate_is_marked_as_a_loss_and_a_lower_cost_is_not() -> None:
    rows = [result(published.PUT.cell, 50, build=build) for build in page.BUILDS]
    lines = page.render(rows).part("puts").splitlines()

    assert [line for line in lines if "**" in line] == ["| puts per second | **50** | **50** | 100 | **0.50x** |"]


@pytest.mark.parametrize(
    ("conditions", "reason"),
    [
        ({"seconds": 1}, "--seconds 15"),
        ({"commit": "another"}, "several commits"),
        ({"interpreter": "another"}, "several interpreters"),
    ],
)
def test_a_table_with_a_result_of_other_conditions_is_refused(conditions: dict, reason: str) -> None:
    with pytest.raises(RunError, match=reason):
        page.render([*complete_run(), result(published.PUT.cell, 1, **conditions)])


def test_a_row_without_a_sample_is_refused() -> None:
    row = result(published.KUBERNETES.cell, 5)
    del row["figures"]["progress_p99_ms"]

    with pytest.raises(RunError, match="progress response"):
        page.render([*complete_run(), row])


@pytest.mark.parametrize("content", ["", "{}", "{"])
def test_a_file_without_results_is_an_error(content: str, tmp_path) -> None:
    (tmp_path / "run.ndjson").write_text(content)

    assert publish("bench.page", [str(tmp_path / "run.ndjson")], page.render) == 1
