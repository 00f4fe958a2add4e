"""Selects the scenario files: those in `cases`, and the test data of etcd's raft library if available.

That is in the directory that BALSAD_RAFT_CASES names, or else in `../shared/raft-cases` beside the checkout.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

CASES = Path(__file__).parent / "cases"
RAFT_CASES = Path(os.environ.get("BALSAD_RAFT_CASES") or Path(__file__).parents[4] / "shared" / "raft-cases")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    directories = {"own_scenario": CASES, "raft_scenario": RAFT_CASES}
    for name in set(directories) & set(metafunc.fixturenames):
        paths = sorted(directories[name].rglob("*.txt"))
        cases = [pytest.param(path, id=str(path.relative_to(directories[name]).with_suffix(""))) for path in paths]
        missing = pytest.mark.skip(
            f"no scenario files in {directories[name]}: BALSAD_RAFT_CASES names another directory"
        )
        metafunc.parametrize(name, cases or [pytest.param(None, id="missing", marks=missing)])
