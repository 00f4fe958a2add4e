"""The tables of a run show what it measured."""

from __future__ import annotations

import json

from bench.tables import tables


def figure(ours: float, etcd: float) -> dict[str, float]:
    return {"ours": ours, "etcd": etcd, "ratio": ours / etcd}


def test_a_load_is_a_line_with_both_builds_and_etcd() -> None:
    load = {"per_s": figure(6000, 3000), "p50_ms": figure(0.17, 0.2), "p99_ms": figure(0.4, 0.8)}
    rows = [{"group": "single", "cell": "put", "form": build, "figures": load} for build in ("uncompiled", "compiled")]

    assert (
        list(tables(map(json.dumps, rows)))[2] == "| put | 2.00x, 0.17, 0.4 | 2.00x, 0.17, 0.4 | 3,000/s, 0.20, 0.8 |"
    )


def test_other_figures_have_a_line_each_and_may_lack_a_build() -> None:
    row = {"group": "large", "cell": "start", "form": "uncompiled", "figures": {"seconds": figure(1.15, 2.9)}}

    assert list(tables([json.dumps(row)]))[2] == "| start: time, s | 1.15 |  | 2.90 |"
