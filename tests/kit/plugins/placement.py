"""Fail a test in tests/unit that starts a member or a child process, also through a fixture."""

import functools
import os

import pytest

from balsad.server.config.build_info import is_compiled
from balsad.server.core.member import Member
from tests.kit.processes import started

_started = []


def _record_every_member():
    original = Member.__init__

    @functools.wraps(original)
    def record_and_start(self, *args, **kwargs):
        _started.append("a member")
        original(self, *args, **kwargs)

    Member.__init__ = record_and_start


def pytest_configure():
    os.register_at_fork(after_in_parent=lambda: _started.append("a forked process"))
    if not is_compiled():  # A compiled class cannot be patched.
        _record_every_member()


def pytest_runtest_logstart():
    started.take_commands()
    _started.clear()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item):
    result = yield
    violations = [*started.take_commands(), *_started]
    if violations and item.nodeid.startswith("tests/unit/"):
        pytest.fail(f"a unit test started {violations[0]}; move it to tests/integration", pytrace=False)
    return result
