"""The plugins in tests/kit/plugins, checked by running pytest on a sample file, and the files that ruff checks."""

import os
import subprocess
import sys
import traceback
from pathlib import Path
from xml.etree import ElementTree

import pytest

from balsad.server.config.build_info import is_compiled
from tests.kit.plugins import skips
from tests.kit.processes.failures import cause, json_output
from tests.kit.tiers import MAKE_TEST_PATHS

ROOT = Path(__file__).parents[2]
pytestmark = pytest.mark.slow

SAMPLE = """
import _thread, asyncio, gc, multiprocessing, signal, socket, subprocess, sys, threading
import pytest, uvloop
from tests.kit.waiting import wait_until

attempts = []

def test_timeout_is_not_retried():
    attempts.append(1)
    wait_until(lambda: len(attempts) > 1, timeout_s=0)

def throw(error):
    raise error

def run_callback(error, new_loop=asyncio.new_event_loop, handler=None):
    loop = new_loop()
    loop.set_exception_handler(handler)
    loop.call_soon(throw, error)
    loop.run_until_complete(asyncio.sleep(0))
    loop.close()

@pytest.mark.parametrize("module", [asyncio, uvloop])
def test_exception_in_callback(module):
    run_callback(KeyError, module.new_event_loop)

@pytest.mark.slow
@pytest.mark.parametrize("error", [AssertionError, KeyError])
def test_callback_in_slow_test(error):
    run_callback(error)

def test_handled_exception_in_callback():
    run_callback(KeyError, handler=lambda loop, context: None)

@pytest.mark.parametrize("error", [AssertionError, ConnectionResetError])
def test_task_not_awaited(error):
    async def fail():
        raise error
    async def main():
        asyncio.create_task(fail())
        await asyncio.sleep(0)
    asyncio.run(main())

def test_exception_in_low_level_thread():
    before, running = _thread._count(), threading.Event()
    _thread.start_new_thread(lambda: (running.set(), 1 / 0), ())
    wait_until(lambda: running.is_set() and _thread._count() <= before)

def test_running_multiprocessing_child():
    multiprocessing.Process(target=signal.pause, daemon=True).start()

def test_exception_in_thread():
    thread = threading.Thread(target=lambda: 1 / 0)
    thread.start()
    thread.join()

def test_leak_in_old_cycle():
    cycle = [socket.socket()]
    cycle.append(cycle)
    gc.collect()

@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_intended_leak():
    cycle = [socket.socket()]
    cycle.append(cycle)

def test_after_leak():
    gc.collect()

def test_failure_with_open_socket():
    unclosed = socket.socket()
    assert not unclosed

def test_after_failure():
    gc.collect()

def test_cpu_of_a_child():
    subprocess.run([sys.executable, "-Sc", "import time\\nwhile time.process_time() < 0.3: pass"], check=True)

@pytest.mark.soak
def test_of_another_tier():
    assert False

def test_expected_skip():
    pytest.skip("there is no wheel: make dist")

def test_unexpected_skip():
    pytest.skip("a program is not installed")
"""
UNIT_SAMPLE = """
import subprocess
from balsad.testing import Member

def test_process_in_unit_test():
    subprocess.run(["true"])

def test_member_in_unit_test():
    with Member():
        pass

def test_plain_unit_test():
    pass
"""


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """The outcome of each sample test, pytest's output, and the directory of its reports."""
    directory = tmp_path_factory.mktemp("sample")
    (directory / "tests/unit").mkdir(parents=True)
    (directory / "tests/unit/test_unit_sample.py").write_text(UNIT_SAMPLE)
    (directory / "tests/test_sample.py").write_text(SAMPLE)
    environ = {name: value for name, value in os.environ.items() if not name.startswith(("BALSAD", "PYTEST"))}
    command = [sys.executable, "-m", "pytest", "-c", "pyproject.toml", "-p", "tests.conftest", "-p", "no:cacheprovider"]
    command += [f"--junitxml={directory}/results.xml", f"--basetemp={directory}/tmp", f"--rootdir={directory}"]
    output = subprocess.run(
        [*command, f"--reports={directory}/run", directory],
        cwd=ROOT,
        env={**environ, "BALSAD_STRICT_SKIPS": "1"},
        capture_output=True,
        text=True,
    ).stdout
    outcomes = {}
    # A test that fails and then has an error at teardown is listed twice.
    for case in ElementTree.parse(directory / "results.xml").iter("testcase"):
        outcomes.setdefault(case.get("name"), []).extend(part.tag for part in case if part.tag != "properties")
    return outcomes, output, directory


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("timeout_is_not_retried", ["failure"]),
        ("exception_in_callback[asyncio]", ["error"]),
        ("exception_in_callback[uvloop]", ["error"]),
        ("callback_in_slow_test[AssertionError]", ["error"]),
        ("callback_in_slow_test[KeyError]", []),
        ("handled_exception_in_callback", []),
        ("task_not_awaited[AssertionError]", ["error"]),
        ("task_not_awaited[ConnectionResetError]", []),
        ("exception_in_low_level_thread", ["failure"]),
        ("running_multiprocessing_child", ["error"]),
        ("exception_in_thread", ["failure"]),
        ("leak_in_old_cycle", ["error"]),
        ("intended_leak", []),
        ("after_leak", []),
        ("after_failure", []),
        ("process_in_unit_test", ["error"]),
        ("member_in_unit_test", [] if is_compiled() else ["error"]),
        ("plain_unit_test", []),
        ("expected_skip", ["skipped"]),
        ("unexpected_skip", ["failure"]),
    ],
)
def test_outcome(run, name, expected):
    outcomes, output, _ = run
    assert outcomes[f"test_{name}"] == expected, output


def test_failures_and_durations_are_written_to_files(run):
    assert "WaitTimeout" in (run[2] / "run.failures.txt").read_text()
    assert "\tpassed\ttests/test_sample.py::test_after_leak\n" in (run[2] / "run.durations.tsv").read_text()


def test_the_cpu_time_of_a_test_includes_its_child_processes(run):
    rows = (run[2] / "run.durations.tsv").read_text().splitlines()
    (cpu,) = (row.split()[0] for row in rows if row.endswith("::test_cpu_of_a_child"))
    if cpu == "unknown":
        pytest.skip("the kernel offers this user no CPU counter")
    assert float(cpu) > 0.2


def test_the_report_of_a_scenario_begins_with_its_failed_command():
    done = subprocess.run([sys.executable, "-c", "import missing"], capture_output=True, text=True)
    with pytest.raises(AssertionError) as raised:
        json_output(done)

    lines = cause("progress\n" * 100 + "".join(traceback.format_exception(raised.value))).splitlines()

    assert lines[1].endswith(" -c 'import missing'")
    assert lines[2:5] == ["exit code 1", "standard error:", "    Traceback (most recent call last):"]


def test_skips_are_summarized_with_the_way_to_enable_them(run):
    summary = run[1].partition(" skipped tests ")[2].splitlines()[1:2]
    assert summary == ["    1 tests of the release files: make dist dist-test"]


def test_other_tiers_are_deselected_and_one_line_says_so(run):
    outcomes, output, _ = run
    assert "test_of_another_tier" not in outcomes
    assert ", 1 deselected" in output
    assert output.count("BALSAD_LONG=1 make test") == 1


def test_the_paths_of_make_test_exist():
    assert [path for path in MAKE_TEST_PATHS if not (ROOT / path).exists()] == []


def test_the_skip_summary_stays_short():
    reasons = [f"program{number} is not installed" for number in range(300)] + ["there is no wheel: make dist"] * 7
    lines = skips.summarize(reasons)
    assert [int(line.split()[0]) for line in lines] == [7, 300]
    assert max(map(len, lines)) <= 120


@pytest.mark.long
@pytest.mark.skipif(is_compiled(), reason="compiled modules are accepted")
def test_a_run_for_the_compiled_build_refuses_pure_python():
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--compiled", "tests/integration/smoke"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert "balsad.base.wire" in done.stderr


def test_ruff_checks_all_sources_and_tests():
    command = [sys.executable, "-m", "ruff", "check", "--show-files", "--no-cache"]
    listed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    checked = {Path(line) for line in listed.splitlines()}
    directories = ("src", "sim", "tests", "bench")
    files = {path for directory in directories for path in (ROOT / directory).resolve().rglob("*.py")}
    assert {path for path in files - checked if not path.name.endswith("_pb2.py")} == set()
