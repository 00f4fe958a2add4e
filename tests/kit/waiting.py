"""Helpers that wait for a condition. For a cluster, use tests/kit/clusters/settling.py."""

import asyncio
import inspect
import resource
import time

TIMEOUT_S = 120.0
"""The deadline that guards against hangs. It suits a heavily loaded machine, and a passing test never reaches it.

A literal deadline belongs only where it is expected to expire, as a test's subject or in a quick probe.
"""
ATTEMPT_S = 20.0
"""The deadline of one attempt of several, for a call that may never be answered.

etcd has no timeout for a membership change or a leader transfer that Raft dropped. An attempt that timed out may
still have taken effect, so its repeat must tolerate that.
"""
_PAUSE_MAX_S = 1.0


class WaitTimeout(Exception):
    """A condition did not become true in time."""


def wait_until(condition, what="", *, timeout_s=TIMEOUT_S, interval_s=0.05, ignoring=(), process=None):
    """Call `condition` until it returns a true value, and return that value.

    `what` describes the condition for the error message; it may be a function, which is called on failure.
    Exceptions of the types in `ignoring` count as false. If `process` (a Popen) exits first, the test fails at once.
    Raises WaitTimeout.
    """
    deadline = time.monotonic() + timeout_s
    while True:
        cpu_before_s = _cpu_time_s()
        try:
            if value := condition():
                return value
        except ignoring:
            _check_can_wait(condition, what, process, deadline, timeout_s, time.monotonic)
        else:
            _check_can_wait(condition, what, process, deadline, timeout_s, time.monotonic)
        # A condition that runs a whole command would otherwise keep a core from the members that it waits for.
        cost_s = _cpu_time_s() - cpu_before_s
        time.sleep(interval_s and max(interval_s, min(3 * cost_s, _PAUSE_MAX_S)))


def _cpu_time_s():
    """The CPU time of this thread and of the child processes that have ended."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.thread_time() + children.ru_utime + children.ru_stime


async def async_wait_until(condition, what="", *, timeout_s=TIMEOUT_S, interval_s=0.01, ignoring=(), process=None):
    """`wait_until` for asyncio. `condition` may return an awaitable. The timeout follows the event loop's clock."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + timeout_s
    while True:
        try:
            value = condition()
            if inspect.isawaitable(value):
                value = await value
            if value:
                return value
        except ignoring:
            _check_can_wait(condition, what, process, deadline, timeout_s, clock)
        else:
            _check_can_wait(condition, what, process, deadline, timeout_s, clock)
        await asyncio.sleep(interval_s)


def wait_for_success(action, ignoring, what="", **options):
    """Call `action` until it raises none of the exceptions in `ignoring`, and return its result."""
    return wait_until(lambda: [action()], what or _describe(action, ""), ignoring=ignoring, **options)[0]


def assert_eventually_equal(read, expected, **options):
    """Wait until `read()` equals `expected`. A lasting difference is an assertion failure."""
    try:
        wait_until(lambda: read() == expected, **options)
    except WaitTimeout:
        assert (actual := read()) == expected, f"{actual!r} != {expected!r}"


def _check_can_wait(condition, what, process, deadline, timeout_s, clock):
    if process is not None and process.poll() is not None:
        raise AssertionError(f"the process exited with status {process.returncode}: {_describe(condition, what)}")
    if clock() >= deadline:
        raise WaitTimeout(f"not true after {timeout_s:g} s: {_describe(condition, what)}")


def _describe(condition, what):
    return what() if callable(what) else what or getattr(condition, "__qualname__", repr(condition))
