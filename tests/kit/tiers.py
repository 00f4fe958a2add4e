"""How much of the suite runs. Each tier includes those above it.

| Tier | Selected by | Adds |
|---|---|---|
| `make test` | | the tests in `MAKE_TEST_PATHS` without one of these marks |
| CI | `BALSAD_LONG=1` | all other files, and `@pytest.mark.long` |
| release soak | `BALSAD_SOAK=release` | `@pytest.mark.soak` |
| full soak | `BALSAD_SOAK=1` | `@pytest.mark.soak(release=False)`, the full sizes of `sized`, and new random examples |

Paths on pytest's command line replace `MAKE_TEST_PATHS`.
"""

import os

MAKE_TEST_PATHS = (
    "tests/unit",
    "tests/compatibility",
    # One real run of each main job: serving, a cluster with real etcd, backup and restore, `recover`, the client.
    "tests/integration/smoke",
    "tests/integration/server/config/test_interop_lifecycle.py",
    "tests/integration/server/peer/test_interop_mixed_cluster.py",
    "tests/integration/balsadm/backup/test_interop_balsadm_backup.py",
    "tests/integration/balsadm/operations/test_interop_recover_quorum.py",
    "tests/integration/client/test_interop_client.py",
    # The cheap integration tests: on average, at most 0.1 s of CPU time each.
    "tests/integration/balsadm/guard",
    "tests/integration/balsadm/hosts",
    "tests/integration/balsadm/operations/engine",
    "tests/integration/balsadm/operations/membership",
    "tests/integration/balsadm/operations/upgrade",
    "tests/integration/balsadm/outages",
    "tests/integration/balsadm/output",
    "tests/integration/etcd3",
    "tests/integration/server/api/test_api_v3_kv.py",
    "tests/integration/server/api/test_api_v3_streams.py",
    "tests/integration/server/api/test_api_v3_users.py",
    "tests/integration/server/config/test_config_flag_table.py",
    "tests/integration/server/core/test_server_dispatch.py",
    "tests/integration/server/observe",
    "tests/integration/server/storage/test_storage_wal.py",
    # The rules of the source tree.
    "tests/integration/test_layout.py",
)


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


def is_selected(item):
    """Whether a test's marks belong to this run's tier."""
    soak_marks = list(item.iter_markers("soak"))
    if any(mark.args or mark.kwargs.keys() - {"release"} for mark in soak_marks):
        raise ValueError(f"{item.nodeid}: the only argument of the mark `soak` is release=False")
    if not FULL_SOAK and not all(mark.kwargs.get("release", True) for mark in soak_marks):
        return False
    if soak_marks:
        return SOAK
    return LONG or not item.get_closest_marker("long")


def describe_deselected():
    """The line that says which tiers this run leaves out, or None if it has them all."""
    if FULL_SOAK:
        return None
    if SOAK:
        return "Deselected: the tests of the full soak (BALSAD_SOAK=1)."
    if LONG:
        return "Deselected: the soak tests (make soak)."
    return "Deselected: the longer tests of CI (BALSAD_LONG=1 make test) and the soak tests (make soak)."
