"""`--reports=PREFIX`: results that can be read while a long run is still in progress.

PREFIX.failures.txt    the report of each failure; the terminal shows the test's name at once
PREFIX.durations.tsv   for each test that ran: its duration and its start in seconds, its outcome and its name
"""

import time
from pathlib import Path


class Reports:
    def __init__(self, config, prefix):
        self._config = config
        self._began = time.time()
        self._phases = {}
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

    def _write_failure(self, report):
        with self._failures.open("a", errors="replace") as file:
            file.write(f"===== {report.nodeid}\n{report.longreprtext}\n{report.capstdout}{report.capstderr}\n")
        terminal = self._config.pluginmanager.get_plugin("terminalreporter")
        terminal.write(f"\nFailure in {report.nodeid}: see {self._failures}\n", flush=True)

    def _write_duration(self, name, phases):
        outcome = next((phase.outcome for phase in phases if not phase.passed), "passed")
        if outcome != "skipped":
            seconds, start = sum(phase.duration for phase in phases), phases[0].start - self._began
            with self._durations.open("a") as file:
                print(f"{seconds:.2f}\t{start:.0f}\t{outcome}\t{name}", file=file)


def pytest_addoption(parser):
    parser.addoption("--reports", metavar="PREFIX", help="write failures and durations to files during the run")


def pytest_configure(config):
    if (prefix := config.getoption("reports")) and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Reports(config, prefix))
