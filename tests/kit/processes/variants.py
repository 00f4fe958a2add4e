"""For parametrize: variants of a test (seeds, releases, mixtures of members) that run in different tiers.

A variant that is a tuple holds the values of several arguments. tests/kit/tiers.py describes the marks.
"""

import pytest


def long(*variants):
    """These variants, marked `long`."""
    return _marked(pytest.mark.long, variants)


def soak(*variants, release=True):
    """These variants, marked `soak`."""
    return _marked(pytest.mark.soak(release=release), variants)


def long_except(usual, variants):
    """All variants, each but `usual` marked `long`."""
    return [variant if variant == usual else long(variant)[0] for variant in variants]


def soak_except(usual, variants, *, release=True):
    """All variants, each but `usual` marked `soak`."""
    return [variant if variant == usual else soak(variant, release=release)[0] for variant in variants]


def _marked(mark, variants):
    return [pytest.param(*(variant if isinstance(variant, tuple) else (variant,)), marks=mark) for variant in variants]
