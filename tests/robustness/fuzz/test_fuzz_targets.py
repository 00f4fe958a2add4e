"""Every fuzz target either parses its input or rejects it with its own error type.

Each target runs briefly from a fixed seed. With BALSAD_SOAK=1 each runs for FUZZ_SECONDS of CPU (120) from FUZZ_SEED.
"""

from __future__ import annotations

import os
import random

import pytest

from tests.kit.tiers import FULL_SOAK
from tests.robustness.fuzz.engine import Target, run
from tests.robustness.fuzz.targets import TARGETS

SECONDS = float(os.environ.get("FUZZ_SECONDS", "120"))
SEED = int(os.environ.get("FUZZ_SEED", "0"))
INPUTS = 500


@pytest.mark.parametrize("target", [pytest.param(target, id=target.name) for target in TARGETS])
def test_any_bytes(target: Target) -> None:
    if FULL_SOAK:
        seed = SEED or random.SystemRandom().randrange(1 << 32)
        report = run(target, seed, cpu_s=SECONDS)
        print(f"{target.name}: FUZZ_SEED={seed}, {report.inputs} inputs, {len(report.outcomes)} outcomes")
    else:
        report = run(target, 1, cpu_s=2.0, inputs_max=INPUTS)
    # Only if some are let in and some turned away the target tells anything.
    assert any(outcome.startswith("refused") for outcome in report.outcomes)
    assert any(not outcome.startswith("refused") for outcome in report.outcomes)
