"""How much of the suite runs. Each tier includes those above it.

| Tier | Selected by | Adds |
|---|---|---|
| `make test` | | the tests without one of these marks |
| CI | `BALSAD_LONG=1` | `@pytest.mark.long` |
| release soak | `BALSAD_SOAK=release` | `@pytest.mark.soak` |
| full soak | `BALSAD_SOAK=1` | `@pytest.mark.soak(release=False)`, the full sizes of `sized`, and new random examples |
"""

import os


def _setting(name, *values):
    """The value of an environment variable; empty if it is unset or 0."""
    value = os.environ.get(name) or "0"
    if value not in ("0", *values):
        raise ValueError(f"{name} is {value!r}; set it to 0 or {' or '.join(values)}")
    return value if value in values else ""


_SOAK_TIER = _setting("BALSAD_SOAK", "release", "1")
SOAK = bool(_SOAK_TIER)
FULL_SOAK = _SOAK_TIER == "1"
LONG = SOAK or bool(_setting("BALSAD_LONG", "1"))


def sized(usual, *, full):
    """A size, duration or number of rounds that is larger in the full soak."""
    return full if FULL_SOAK else usual


def examples(count):
    """The number of examples of a property test: a quarter in a plain `make test`, which has to stay short."""
    return count if LONG else max(min(count, 10), count // 4)


def skip_reason(item):
    """Why this run leaves out a test, or None."""
    soak_marks = list(item.iter_markers("soak"))
    if any(mark.args or mark.kwargs.keys() - {"release"} for mark in soak_marks):
        raise ValueError(f"{item.nodeid}: the only argument of the mark `soak` is release=False")
    if not FULL_SOAK and not all(mark.kwargs.get("release", True) for mark in soak_marks):
        return "test of the full soak: set BALSAD_SOAK=1 to run it"
    if not SOAK and soak_marks:
        return "soak test: set BALSAD_SOAK=release to run it"
    if not LONG and item.get_closest_marker("long"):
        return "long test: set BALSAD_LONG=1 to run it, as CI does"
    return None
