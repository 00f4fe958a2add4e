"""Fail the test that leaves a file, socket, event loop or child process unclosed.

Python reports such an object with a ResourceWarning when it is freed. For an object in a reference cycle that would
happen during some later test, so the garbage is collected at the end of each test. A full collection is
costly, so it runs only if the test left a new file descriptor or a child process that was not waited for. A leak in
a shared fixture is reported for the last test that used the fixture.

An object that is still referenced is not freed, and so is not reported. CONTRIBUTING.md lists the other limits.

To see where a leaked object was created, run the test with PYTHONTRACEMALLOC=20. A test that abandons resources on
purpose, for example to simulate a crash, is marked `@pytest.mark.filterwarnings("ignore::ResourceWarning")`.
"""

import contextlib
import gc
import multiprocessing
import os
import sys
import tracemalloc
import warnings

import pytest

from tests.kit.processes import started

_INTERRUPTED = pytest.StashKey[bool]()


def _open_resources():
    """File descriptors with their targets, and the child processes that have not been waited for."""
    resources = set(started.not_waited_for())
    with contextlib.suppress(FileNotFoundError):
        for descriptor in os.listdir("/proc/self/fd"):
            with contextlib.suppress(OSError):
                resources.add((descriptor, os.readlink(f"/proc/self/fd/{descriptor}")))
    return resources


def _describe(warning, source):
    origin = tracemalloc.get_object_traceback(source) if source is not None else None
    return "\n".join([str(warning), *(origin.format() if origin else ())])


class LeakDetector:
    def __init__(self):
        self._leaks = []
        self._reachable = set()  # survived the last full collection
        self._permanent = set()  # also outlived the shared fixtures that have ended since
        self._shared_fixture_ended = False
        self._reported_children = set()

    def pytest_collection_finish(self):
        self._reachable = self._permanent = _open_resources()

    def pytest_fixture_post_finalizer(self, fixturedef):
        if fixturedef.scope != "function":
            self._shared_fixture_ended = True

    @pytest.hookimpl(wrapper=True, trylast=True)
    def pytest_runtest_protocol(self):
        # Unlike `showwarning`, this hook receives the leaked object.
        show = warnings._showwarnmsg

        def record(message):
            if issubclass(message.category, ResourceWarning):
                self._leaks.append(_describe(message.message, message.source))
            else:
                show(message)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(warnings, "_showwarnmsg", record)
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item, call):
        report = yield
        if call.when != "teardown" and not report.passed:
            item.stash[_INTERRUPTED] = True
        return report

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_teardown(self, item):
        was_interrupted = item.stash.get(_INTERRUPTED, False)
        item.stash[_INTERRUPTED] = False
        try:
            result = yield
        finally:
            if item.funcargs:
                item.funcargs.clear()
            if was_interrupted:
                _forget_last_exception()
            self._collect()
            self._warn_about_running_children()
            leaks, self._leaks = self._leaks, []
        # A test that failed or skipped did not reach its own clean-up.
        if leaks and not was_interrupted:
            pytest.fail("resources were not closed:\n" + "\n".join(leaks), pytrace=False)
        return result

    def _warn_about_running_children(self):
        """multiprocessing keeps a reference to each running process, so Python never warns about one."""
        running = set(multiprocessing.active_children())
        for child in running - self._reported_children:
            warnings.warn(f"{child} is still running", ResourceWarning, stacklevel=1)
        self._reported_children = running

    def _collect(self):
        gc.collect(1)
        explained = self._permanent if self._shared_fixture_ended else self._reachable
        if _open_resources() - explained:
            gc.collect()
            self._reachable = _open_resources()
            if self._shared_fixture_ended:
                self._permanent = self._reachable
        self._shared_fixture_ended = False


def _forget_last_exception():
    """pytest keeps the last failure for post-mortem debugging, and with it the test's local variables."""
    for name in ("last_type", "last_value", "last_traceback", "last_exc"):
        vars(sys).pop(name, None)


def pytest_configure(config):
    config.pluginmanager.register(LeakDetector())
