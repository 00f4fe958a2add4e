"""Skipped tests: a short summary of them, and which of them CI accepts.

With BALSAD_STRICT_SKIPS=1, as in CI, a skip is a failure unless its reason is listed here. Without this, a prerequisite
that is missing in CI would silently turn its tests off.
"""

import collections
import os
import re

import pytest

EXPECTED = (
    r"^the git history with the first release",  # a shallow clone or an sdist
    r"make dist",  # needs the release files: runs in `make dist-test`
    r"^root may write anywhere",  # CI runs as root
    r"^etcdctl 3\.5 is there to compare with",  # a fallback for machines without that reference binary
    r"BALSAD_RAFT_CASES",  # etcd's raft test data is not part of this repository
    r"^Kubernetes' tests are not built",  # a large Go build, made by hand: python -m tests.kit.judges kubernetes
    r"^this machine has no IPv6",
    r"^power cuts need loop devices",  # a container may have none
    r"^the kernel offers this user no CPU counter",
    r"^the name of this machine is no loopback address",
    r"^compiled modules ",  # tests that replace a part of a compiled module; they run on the pure Python build
)
EXPECTED_WITHOUT_REFERENCES = (r"\(needs Go\)",)
"""CI repeats some tests with BALSAD_JUDGES=/nonexistent, to check that they pass or skip on a machine without Go."""

GROUPS = {
    r"make dist": "tests of the release files: make dist dist-test",
    r"\(needs Go\)": "tests that need programs built with Go: make etcds",
    r"compiled modules ": "tests that cannot run on a compiled build",
    r"": "tests that need root or other programs: .ci/run installs these; make test ARGS=-rs lists each reason",
}
"""The line of the summary for each kind of reason. The first pattern that matches applies."""


def summarize(reasons):
    """One line for each group of skipped tests, with their number and the way to run them."""
    counts = collections.Counter(next(key for key in GROUPS if re.search(key, reason)) for reason in reasons)
    return [f"{counts[pattern]:5} {text}" for pattern, text in GROUPS.items() if counts[pattern]]


def pytest_terminal_summary(terminalreporter):
    if reasons := [report.longrepr[2] for report in terminalreporter.stats.get("skipped", ())]:
        terminalreporter.section("skipped tests")
        for line in summarize(reasons):
            terminalreporter.line(line)


def is_expected(reason):
    patterns = EXPECTED
    if os.environ.get("BALSAD_JUDGES") == "/nonexistent":
        patterns += EXPECTED_WITHOUT_REFERENCES
    return any(re.search(pattern, reason) for pattern in patterns)


def _fail_unexpected_skip(report):
    if os.environ.get("BALSAD_STRICT_SKIPS") and report.skipped and not hasattr(report, "wasxfail"):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if not is_expected(reason):
            report.outcome = "failed"
            report.longrepr = (
                f"unexpected skip: {reason}\n"
                "Install the prerequisite in .ci/run, or list the reason in tests/kit/plugins/skips.py."
            )
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return _fail_unexpected_skip((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    return _fail_unexpected_skip((yield))
