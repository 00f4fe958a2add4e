"""A small end-to-end benchmark run: real servers, one cell of each kind, and the output."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from bench.page import KUBERNETES_FIGURES
from bench.run import GROUPS, main


def test_bench_cells_have_unique_names() -> None:
    names = [(cell.group, cell.name) for group in GROUPS.values() for cell in group(False)]

    assert len(names) == len(set(names)) > 40


def test_bench_list_names_what_would_be_measured(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--list", "--group", "single", "--only", "put, 1 client"]) == 0

    assert capsys.readouterr().out == "single: put, 1 client\n"


@pytest.mark.long
@pytest.mark.real
@pytest.mark.parametrize(
    "flags", [["--only=single: put, 1 client", "--at-once"], ["--only=large: snapshot save by etcdctl"]]
)
def test_bench_measures_both_servers(tmp_path: Path, capsys: pytest.CaptureFixture[str], flags: list[str]) -> None:
    status = main(["--quick", "--seconds=2", "--keys=2000", "--json", f"--dir={tmp_path}", *flags])

    rows = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert status == 0
    assert [row["form"] for row in rows] == ["uncompiled"]
    for row in rows:
        assert all(figure["ours"] >= 0 and figure["etcd"] >= 0 for figure in row["figures"].values())
        assert row["bars"]
    assert not list(tmp_path.iterdir()), "data dirs are left behind"


@pytest.mark.real
@pytest.mark.long
@pytest.mark.soak
@pytest.mark.parametrize(
    ("group", "figures"),
    [
        ("kubernetes", {figure for _, figure in KUBERNETES_FIGURES}),
        ("memory", {"peak_anon_mib"}),
        ("restart", {"restart_s", "cold_restart_s"}),
        ("stress", {"p99_before_ms", "peak_anon_mib", "restart_s"}),
    ],
)
def test_go_generators_measure_both_servers(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], group: str, figures: set[str]
) -> None:
    status = main(["--quick", "--json", f"--dir={tmp_path}", f"--group={group}"])

    rows = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert (status, len(rows)) == (0, len(GROUPS[group](True)))
    for row in rows:
        assert figures <= row["figures"].keys()
