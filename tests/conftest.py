"""Its place lets plain `pytest` import `tests.real` and what the tests share: the root goes on the path."""

import contextlib
import gc
import os
import signal
import sys

import hypothesis
import pytest
from hypothesis.internal.conjecture import providers

# Property tests try the same examples in each run. `make soak` draws new ones: from --hypothesis-seed, which it prints.
# No deadline and no check for slowness: the machine may be busy.
hypothesis.settings.register_profile(
    "balsad",
    deadline=None,
    suppress_health_check=[hypothesis.HealthCheck.too_slow],
    derandomize=not os.environ.get("BALSAD_SOAK"),
    database=None,
)
hypothesis.settings.load_profile("balsad")
# By default hypothesis also draws constants of the modules that are imported: which ones, depends on the tests before.
providers._get_local_constants = lambda: providers._local_constants

# Compiled files are kept, as an installed program's are: the members that tests start then need half the CPU to start.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    # As for what a shell starts in the background. Tools that the tests start shall end by Ctrl-C all the same.
    signal.signal(signal.SIGINT, signal.default_int_handler)

# Rarer than by default: a full collection looks at all modules and tests, for half a second.
GC_THRESHOLDS = (20_000, 10, 10)
# To find thousands of tests makes no garbage, and to look for it takes as long as to find them.
gc.disable()

BEGUN_FIRST = (
    "tests/nemesis/",
    "tests/operator/",
    "tests/simulation/",
    "tests/interop/test_interop_etcdctl",
    "tests/interop/test_interop_recover",
    "tests/unit/test_layout.py",
)
"""Tests that take tens of seconds are begun first, so that in the end no worker is left alone with one."""


def pytest_collection(session: pytest.Session) -> None:
    """In a run of all tests, each worker first compiles a share of their files: else each would compile them all."""
    worker = getattr(session.config, "workerinput", None)
    if worker is None or session.config.args_source != pytest.Config.ArgsSource.TESTPATHS:
        return
    files = sorted(session.config.rootpath.glob("tests/**/test_*.py"))
    for path in files[int(worker["workerid"].removeprefix("gw")) :: worker["workercount"]]:
        # A file that is broken, or skips itself, does so again when it is collected.
        with contextlib.suppress(Exception, pytest.skip.Exception):
            _ = pytest.Module.from_parent(session, path=path).obj


def pytest_collection_finish() -> None:
    gc.enable()


def pytest_runtest_teardown() -> None:
    """A member sets the garbage collector for a process of its own. Here it would keep all that later tests leave."""
    gc.unfreeze()
    gc.set_threshold(*GC_THRESHOLDS)
    gc.enable()


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Long tests come first. One that fails has a second try, which the summary names (RERUN).

    Most run on real time, beside other work: what a loaded machine does once in a thousand runs is no fault of the
    change at hand. `make soak` is after the one in a thousand, and gives one try.
    """
    items.sort(key=lambda item: not item.nodeid.startswith(BEGUN_FIRST))
    if not (os.environ.get("BALSAD_LONG") or os.environ.get("BALSAD_SOAK")):
        for item in items:
            if item.get_closest_marker("long"):
                item.add_marker(pytest.mark.skip(reason="takes long, and runs in CI: BALSAD_LONG=1"))
    if os.environ.get("BALSAD_SOAK") or not config.pluginmanager.hasplugin("rerunfailures"):
        return
    for item in items:
        item.add_marker(pytest.mark.flaky(reruns=1))
