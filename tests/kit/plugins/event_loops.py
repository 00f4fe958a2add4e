"""Fail the test during which an event loop logs an exception that no caller can catch.

asyncio and uvloop log such an exception and continue. A failed assertion always fails the test: in a callback, in a
protocol method, or in a task that is never awaited. Any other exception fails the test only if it was raised in a
callback and the test is not marked `real` or `slow`. Elsewhere a closed connection or a killed process can cause one.

A test that expects an exception in a callback calls `loop.set_exception_handler`, and checks what the handler receives.
"""

import logging
import traceback

import pytest

from tests.kit.plugins.verdicts import contains_verdict

_errors = []  # (text, whether it is a failed assertion)


def _record_error(record):
    """A logging filter that accepts every record. Unlike a handler, it does not change where records are written."""
    error = record.exc_info[1] if record.exc_info else None
    message = record.getMessage()
    # Not CancelledError: on Python 3.11, asyncio's own callback raises it when a stream server's handler is cancelled.
    in_callback = message.startswith("Exception in callback") and isinstance(error, Exception)
    is_verdict = contains_verdict(error)
    if in_callback or is_verdict:
        _errors.append(("".join([message, "\n", *traceback.format_exception(error)]), is_verdict))
    return True


def pytest_configure():
    logging.getLogger("asyncio").addFilter(_record_error)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    # The teardown has collected the garbage by now, which is when a task that was never awaited logs its exception.
    report = yield
    if call.when != "teardown" or not _errors:
        return report
    verdicts_only = item.get_closest_marker("real") or item.get_closest_marker("slow")
    failures = [text for text, is_verdict in _errors if is_verdict or not verdicts_only]
    _errors.clear()
    if failures:
        text = "uncaught exception in an event loop:\n" + "\n".join(failures)
        report.longrepr = f"{report.longreprtext}\n{text}".lstrip()
        report.outcome = "failed"
    return report
