"""`--reports=PREFIX`: results that can be read while a long run is still in progress.

PREFIX.failures.txt    the report of each failure; the terminal shows the test's name at once
PREFIX.durations.tsv   for each test that ran: its CPU time, duration and start in seconds, its outcome and its name

The CPU time includes the test's fixtures and all its processes. The run ends with the most expensive files.
"""

import collections
import time
from pathlib import Path

import pytest

from tests.kit.processes import cpu_clock

FILES_SHOWN = 15


class CpuMeter:
    """Adds `cpu_s` to each report of a worker: the CPU time since the previous phase, or since the test began."""

    def __init__(self, clock):
        self._clock = clock
        self._previous = clock()

    def pytest_runtest_logstart(self):
        self._previous = self._clock()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self):
        report = yield
        now = self._clock()
        report.cpu_s, self._previous = now - self._previous, now
        return report


class Reports:
    def __init__(self, config, prefix):
        self._config = config
        self._began = time.time()
        self._phases = {}
        self._cpu_by_file = collections.Counter()
        self._failures, self._durations = Path(f"{prefix}.failures.txt"), Path(f"{prefix}.durations.tsv")
        self._failures.parent.mkdir(parents=True, exist_ok=True)
        self._failures.write_text("")
        self._durations.write_text("")

    def pytest_collectreport(self, report):
        if report.failed:
            self._write_failure(report)

    def pytest_runtest_logreport(self, report):
        if report.failed:
            self._write_failure(report)
        self._phases.setdefault(report.nodeid, []).append(report)
        if report.when == "teardown":
            self._write_duration(report.nodeid, self._phases.pop(report.nodeid))

    def pytest_terminal_summary(self, terminalreporter):
        if self._cpu_by_file:
            terminalreporter.section(f"the most expensive files, of {self._cpu_by_file.total():.0f} s of CPU time")
            for path, seconds in self._cpu_by_file.most_common(FILES_SHOWN):
                terminalreporter.line(f"{seconds:6.1f} s {path}")

    def _write_failure(self, report):
        with self._failures.open("a", errors="replace") as file:
            file.write(f"===== {report.nodeid}\n{report.longreprtext}\n{report.capstdout}{report.capstderr}\n")
        terminal = self._config.pluginmanager.get_plugin("terminalreporter")
        terminal.write(f"\nFailure in {report.nodeid}: see {self._failures}\n", flush=True)

    def _write_duration(self, name, phases):
        outcome = next((phase.outcome for phase in phases if not phase.passed), "passed")
        if outcome != "skipped":
            seconds, start = sum(phase.duration for phase in phases), phases[0].start - self._began
            cpu_text = "unknown"
            if all(hasattr(phase, "cpu_s") for phase in phases):
                cpu_s = sum(phase.cpu_s for phase in phases)
                self._cpu_by_file[name.partition("::")[0]] += cpu_s
                cpu_text = f"{cpu_s:.3f}"
            with self._durations.open("a") as file:
                print(f"{cpu_text}\t{seconds:.2f}\t{start:.0f}\t{outcome}\t{name}", file=file)


def pytest_addoption(parser):
    parser.addoption("--reports", metavar="PREFIX", help="write failures and durations to files during the run")


def pytest_configure(config):
    prefix = config.getoption("reports")
    if not prefix:
        return
    is_worker = hasattr(config, "workerinput")
    if not is_worker:
        config.pluginmanager.register(Reports(config, prefix))
    runs_tests = is_worker or not config.getoption("numprocesses")
    if runs_tests and (clock := cpu_clock.start()):
        config.pluginmanager.register(CpuMeter(clock))
