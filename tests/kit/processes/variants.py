"""Variants of a test (seeds, releases, mixtures of members), of which `make test` runs some and CI all."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest


def long(*variants: Any) -> list[Any]:
    """For parametrize: these variants, marked `long`. A tuple holds the values of several arguments."""
    return [
        pytest.param(*(variant if isinstance(variant, tuple) else (variant,)), marks=pytest.mark.long)
        for variant in variants
    ]


def long_except(usual: Any, variants: Iterable[Any]) -> list[Any]:
    """For parametrize: all variants, each but `usual` marked `long`."""
    return [variant if variant == usual else long(variant)[0] for variant in variants]
