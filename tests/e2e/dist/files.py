"""The artifacts that `make dist` built; a test is skipped if they are missing."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.kit import tiers

ROOT = Path(__file__).resolve().parents[3]


def directory() -> Path:
    """BALSAD_DIST, or `dist` in this checkout."""
    return Path(os.environ.get("BALSAD_DIST") or ROOT / "dist")


def find(pattern: str) -> Path:
    if not tiers.LONG:
        pytest.skip("test of a release file: make dist dist-test")
    paths = sorted(directory().glob(pattern))
    if not paths:
        pytest.skip(f"there is no {directory()}/{pattern}: make dist")
    assert len(paths) == 1, f"one release at a time: {paths}"
    return paths[0]
