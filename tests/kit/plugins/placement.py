"""Fail a test in tests/unit that starts a server process or a sandbox.

Members that run in the test's own process are allowed. Processes that a child process starts are not seen.
"""

import re

import pytest

from tests.kit.processes import started

_STARTS_SERVER = re.compile(
    r"--listen-peer-urls\b|\.control start$|^unshare --net .* -m tests\."
    r"|^(\S*/)?(etcd|balsad|python\S* -m balsad)($| --config-file)"
)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item):
    servers = list(filter(_STARTS_SERVER.search, started.take_commands()))
    result = yield
    if servers and item.nodeid.startswith("tests/unit/"):
        pytest.fail(f"a unit test started a server; move it to tests/integration: {servers[0]}", pytrace=False)
    return result
