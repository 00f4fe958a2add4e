"""Settings for the whole suite. Because this file exists, pytest puts the repository root on `sys.path`."""

import contextlib
import logging
import os
import signal
import sys
from pathlib import Path

import hypothesis
import pytest
from hypothesis.internal.conjecture import providers

from tests.kit import tiers
from tests.kit.processes import started

pytest_plugins = [
    "tests.kit.plugins.compiled",
    "tests.kit.plugins.event_loops",
    "tests.kit.plugins.frozen_heap",
    "tests.kit.plugins.leaks",
    "tests.kit.plugins.pid_namespaces",
    "tests.kit.plugins.placement",
    "tests.kit.plugins.reports",
    "tests.kit.plugins.skips",
]
started.record_every_popen()

# Property tests try the same examples in each run; `make soak` draws new ones and prints the seed.
# Hypothesis' deadline and slowness check are off because the machine may be busy.
hypothesis.settings.register_profile(
    "balsad",
    deadline=None,
    suppress_health_check=[hypothesis.HealthCheck.too_slow],
    derandomize=not tiers.FULL_SOAK,
    database=None,
    max_examples=tiers.examples(100),
)
hypothesis.settings.load_profile("balsad")
# By default Hypothesis also draws constants from the imported modules, which makes examples depend on the test order.
providers._get_local_constants = lambda: providers._local_constants

# Keep bytecode files, as an installed program does: this halves the CPU time that a member needs to start.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

# Operations do not observe their first member, unless a test passes --observe.
os.environ.setdefault("BALSAD_TIMING", "observe_s=0")

# `make test ARGS=...` must not pass its arguments on to tests that run make themselves.
for name in ("ARGS", "VENV", "MAKEFLAGS", "MAKEOVERRIDES"):
    os.environ.pop(name, None)

if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    # A shell ignores SIGINT in background jobs, and child processes would inherit that. Tests interrupt them.
    signal.signal(signal.SIGINT, signal.default_int_handler)

STARTED_FIRST = (
    "tests/e2e/",
    "tests/integration/balsadm/",
    "tests/integration/ctl/",
    "tests/robustness/",
)
"""Tests that take tens of seconds start first, so that the run does not end with one busy worker."""


@pytest.fixture
def no_data_is_small(monkeypatch):
    """A rebuild takes the route of real clusters: one member starts alone, and the others join."""
    monkeypatch.setattr("balsad.balsadm.base.timing.TIMING.small_data_mib", 0)
    monkeypatch.setenv("BALSAD_TIMING", os.environ["BALSAD_TIMING"] + ",small_data_mib=0")


@pytest.fixture(autouse=True)
def _restore_log_level():
    """A command that runs in the test's process sets the level, which would hide log records from later tests."""
    logger = logging.getLogger("balsad")
    level = logger.level
    yield
    if logger.level != level:
        logger.setLevel(level)


def pytest_configure(config: pytest.Config) -> None:
    if not tiers.LONG and config.args_source == pytest.Config.ArgsSource.TESTPATHS:
        # Collecting the other files only to deselect them would take a tenth of the run.
        config.args = list(tiers.MAKE_TEST_PATHS)
    if tiers.LONG and hasattr(config, "workerinput"):
        # Linux can divide the CPU by session, and each member has its own. In a shared one, the workers would starve.
        # Ctrl+C then reaches a worker only through xdist, after five seconds.
        os.setsid()


def pytest_collection(session: pytest.Session) -> None:
    """Each worker first compiles a share of the files in the selected directories. Otherwise each would compile all."""
    worker = getattr(session.config, "workerinput", None)
    if worker is None:
        return
    directories = [Path(argument).absolute() for argument in session.config.args if os.path.isdir(argument)]
    files = sorted(path for directory in directories for path in directory.rglob("test_*.py"))
    for path in files[int(worker["workerid"].removeprefix("gw")) :: worker["workercount"]]:
        # An import error or a module-level skip is reported later, when the file is collected.
        with contextlib.suppress(Exception, pytest.skip.Exception):
            _ = pytest.Module.from_parent(session, path=path).obj


def is_scenario(item: pytest.Item) -> bool:
    """These take minutes and share no fixture, so they are dealt to the workers in turn."""
    return item.nodeid.startswith(("tests/e2e/operator/", "tests/robustness/random_operator/")) and bool(
        item.get_closest_marker("long")
    )


def spread_slow_tests(items: list[pytest.Item], workers: int) -> list[pytest.Item]:
    """xdist gives each worker an equal, contiguous share of the list. Begin each share with some slow tests.

    They mostly wait, so two workers begin with the other tests, which keep the cores busy meanwhile.
    """
    scenarios = [item for item in items if is_scenario(item)]
    items = [item for item in items if not is_scenario(item)]
    slow = [item for item in items if item.nodeid.startswith(STARTED_FIRST)]
    others = [item for item in items if not item.nodeid.startswith(STARTED_FIRST)]
    ordered: list[pytest.Item] = []
    for remaining in range(workers, 0, -1):
        takers = max(remaining - 2, 1)
        first = scenarios[::takers]
        share = max((len(scenarios) + len(slow) + len(others)) // remaining - len(first), 0)
        slow_count = min(share, max(len(slow) // takers, share - len(others)))
        ordered += first + slow[:slow_count] + others[: share - slow_count]
        del scenarios[::takers], slow[:slow_count], others[: share - slow_count]
    return ordered


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect the tests of the tiers that were not requested, and start the slowest of the others first."""
    selected, deselected = [], []
    for item in items:
        (selected if tiers.is_selected(item) else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = spread_slow_tests(selected, getattr(config, "workerinput", {}).get("workercount", 1))


def pytest_terminal_summary(terminalreporter) -> None:
    if line := tiers.describe_deselected():
        terminalreporter.line(line)
