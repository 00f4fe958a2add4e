"""How much of the suite runs. Each tier includes those above it.

| Tier | Selected by | Adds |
|---|---|---|
| `make test` | | the tests without one of these marks |
| CI | `BALSAD_LONG=1` | `@pytest.mark.long` |
| release soak | `BALSAD_SOAK=release` | `@pytest.mark.soak` |
| full soak | `BALSAD_SOAK=1` | `@pytest.mark.soak(release=False)`, the full sizes of `sized`, and new random examples |
"""

import os

SOAK = bool(os.environ.get("BALSAD_SOAK"))
FULL_SOAK = SOAK and os.environ["BALSAD_SOAK"] != "release"
LONG = SOAK or bool(os.environ.get("BALSAD_LONG"))


def sized(usual, *, full):
    """A size, duration or number of rounds that is larger in the full soak."""
    return full if FULL_SOAK else usual


def examples(count):
    """The number of examples of a property test: a quarter in a plain `make test`, which has to stay short."""
    return count if LONG else max(min(count, 10), count // 4)


def skip_reason(item):
    """Why this run leaves out a test, or None."""
    soak_marks = list(item.iter_markers("soak"))
    if not FULL_SOAK and not all(mark.kwargs.get("release", True) for mark in soak_marks):
        return "test of the full soak: set BALSAD_SOAK=1 to run it"
    if not SOAK and soak_marks:
        return "soak test: set BALSAD_SOAK=release to run it"
    if not LONG and item.get_closest_marker("long"):
        return "long test: set BALSAD_LONG=1 to run it, as CI does"
    return None
