"""The suite's only retry: a test that started real processes and failed only with WaitTimeout runs once more.

On an overloaded machine a process can stall for longer than any timeout. Nothing else is retried: a failed assertion
or a checker's verdict is a bug. A timeout is therefore not retried if it masks another exception, if the wait ignored
a failed assertion, or if the attempt also leaked a resource or had an uncaught exception in a thread or an event loop.
The summary names every retried test. With BALSAD_SOAK=1 nothing is retried.
"""

import os

import pytest
from _pytest.runner import runtestprotocol

from tests.kit.plugins.verdicts import contains_verdict, exception_chain
from tests.kit.processes import started
from tests.kit.waiting import WaitTimeout

RETRIED = "retried after"
"""Name of the report property that holds the timeout of the first attempt."""

_TIMEOUTS = pytest.StashKey[dict]()
_FORBIDDEN = pytest.StashKey[str]()
_fixtures_with_processes = set()


def forbid_retry(item, reason):
    """Make the current attempt of the test its last. `reason` is added to the report of a timeout."""
    item.stash[_FORBIDDEN] = reason


def _hides_another_failure(timeout):
    masked = [error.masked for error in exception_chain(timeout) if isinstance(error, WaitTimeout)]
    return contains_verdict(timeout) or not all(isinstance(error, WaitTimeout | None) for error in masked)


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef):
    """Record the fixtures that start processes: a shared one starts them before most of its tests run."""
    before = started.count()
    try:
        return (yield)
    finally:
        if started.count() > before:
            _fixtures_with_processes.add(fixturedef)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    if call.excinfo is not None and call.excinfo.errisinstance(WaitTimeout):
        item.stash.setdefault(_TIMEOUTS, {})[call.when] = str(call.excinfo.value).partition("\n")[0]
        if _hides_another_failure(call.excinfo.value):
            forbid_retry(item, "the timeout followed a failed assertion or another exception")
    return (yield)


def pytest_runtest_protocol(item, nextitem):
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    before = started.count()
    reports = runtestprotocol(item, nextitem=nextitem, log=False)
    timeouts = item.stash.get(_TIMEOUTS, {})
    only_timed_out = timeouts and all(report.when in timeouts for report in reports if report.failed)
    has_processes = started.count() > before or _uses_fixture_with_processes(item)
    if only_timed_out and _FORBIDDEN in item.stash:
        for report in reports:
            if report.failed:
                report.sections.append(("not retried", item.stash[_FORBIDDEN]))
    elif only_timed_out and has_processes and not os.environ.get("BALSAD_SOAK"):
        # Shared fixtures are set up again too: one of them may hold the stalled process, or have cached the timeout.
        teardown = pytest.CallInfo.from_call(lambda: item.session._setupstate.teardown_exact(None), "teardown")
        if teardown.excinfo is None:
            item.user_properties.append((RETRIED, "; ".join(timeouts.values())))
            reports = runtestprotocol(item, nextitem=nextitem, log=False)
    for report in reports:
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


def _uses_fixture_with_processes(item):
    definitions = item._fixtureinfo.name2fixturedefs.values()
    return any(fixture in _fixtures_with_processes for fixtures in definitions for fixture in fixtures)


def pytest_terminal_summary(terminalreporter):
    retried = {
        report.nodeid: timeout
        for reports in terminalreporter.stats.values()
        for report in reports
        for name, timeout in getattr(report, "user_properties", ())
        if name == RETRIED
    }
    if retried:
        terminalreporter.section(f"retried after a timeout: {len(retried)}", yellow=True)
        for nodeid, timeout in sorted(retried.items()):
            terminalreporter.line(f"RETRIED {nodeid} - {timeout}")
