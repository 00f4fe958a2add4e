"""Property tests: the same examples in each run of `make test`, new ones in `make soak`."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.tiers import examples as example_count

ROOT = Path(__file__).resolve().parents[2]
SHOW = """
import sys
import tests.conftest
from hypothesis import given, strategies as st

for module in sys.argv[1:]:
    __import__(module)

@given(st.lists(st.integers(), min_size=9), st.text(), st.sampled_from([b"a", b"b"]))
def show(numbers, text, letter):
    print(ascii((numbers, text, letter)))

show()
"""


def examples(*modules: str, hash_seed: int, soak: str = "") -> str:
    """What a new process draws that has imported some modules."""
    environment = {**os.environ, "PYTHONPATH": f"{ROOT}:{ROOT / 'src'}", "PYTHONHASHSEED": str(hash_seed)}
    command = [sys.executable, "-c", SHOW, *modules]
    return subprocess.run(
        command, env={**environment, "BALSAD_SOAK": soak}, capture_output=True, text=True, check=True
    ).stdout


@pytest.mark.long
@pytest.mark.slow
def test_examples_depend_on_nothing_that_ran_before() -> None:
    first = examples(hash_seed=1)
    second = examples("balsad.errors", "balsad.base.wire", "balsad.server.lease", hash_seed=2)

    assert first.count("\n") == example_count(100)
    assert first == second


@pytest.mark.long
@pytest.mark.slow
def test_soak_draws_new_examples() -> None:
    assert examples(hash_seed=1, soak="1") != examples(hash_seed=1, soak="1")
