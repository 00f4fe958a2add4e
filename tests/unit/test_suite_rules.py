"""The plugins in tests/kit/plugins, checked by running pytest on a sample file, and the files that ruff checks."""

import os
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

ROOT = Path(__file__).parents[2]
pytestmark = pytest.mark.slow

SAMPLE = """
import _thread, asyncio, collections, gc, multiprocessing, signal, socket, subprocess, threading
import pytest, uvloop
from tests.kit.waiting import async_wait_until, wait_for_success, wait_until

attempts = collections.Counter()

def passes_the_second_time(name):
    attempts[name] += 1
    return attempts[name] > 1

def test_timeout_with_process():
    subprocess.run(["true"])
    wait_until(lambda: passes_the_second_time("process"), timeout_s=0)

def test_timeout_twice():
    subprocess.run(["true"])
    wait_until(lambda: False, timeout_s=0)

def test_timeout_without_process():
    wait_until(lambda: passes_the_second_time("no process"), timeout_s=0)

def test_assertion_with_process():
    subprocess.run(["true"])
    assert passes_the_second_time("assertion")

@pytest.fixture(scope="module")
def shared():
    subprocess.run(["true"])
    wait_until(lambda: passes_the_second_time("fixture"), timeout_s=0)

def test_timeout_in_shared_fixture(shared):
    pass

def time_out():
    wait_until(lambda: False, timeout_s=0)

def throw(error):
    raise error

@pytest.fixture
def first_attempt(request):
    subprocess.run(["true"])
    return not passes_the_second_time(request.node.name)

@pytest.mark.parametrize("error", [AssertionError, KeyError])
def test_timeout_masks(first_attempt, error):
    if first_attempt:
        try:
            raise error
        finally:
            wait_for_success(lambda: throw(OSError), OSError, timeout_s=0)

def test_async_timeout_masks(first_attempt):
    async def main():
        try:
            raise KeyError
        finally:
            await async_wait_until(lambda: False, timeout_s=0)
    if first_attempt:
        asyncio.run(main())

def test_timeout_masks_timeout(first_attempt):
    if first_attempt:
        try:
            time_out()
        finally:
            time_out()

IGNORED = {
    "assertion": AssertionError(),
    "fail": pytest.fail.Exception(),
    "group": ExceptionGroup("", [AssertionError()]),
    "refused": ConnectionRefusedError(),
}

@pytest.mark.parametrize("name", IGNORED)
def test_wait_ignores(first_attempt, name):
    if first_attempt:
        wait_for_success(lambda: throw(IGNORED[name]), type(IGNORED[name]), timeout_s=0)

def test_leak_then_timeout(first_attempt):
    if first_attempt:
        socket.socket()
        time_out()

def test_exception_in_thread_then_timeout(first_attempt):
    if first_attempt:
        test_exception_in_thread()
        time_out()

def run_callback(error, new_loop=asyncio.new_event_loop, handler=None):
    loop = new_loop()
    loop.set_exception_handler(handler)
    loop.call_soon(throw, error)
    loop.run_until_complete(asyncio.sleep(0))
    loop.close()

def test_exception_in_callback_then_timeout(first_attempt):
    if first_attempt:
        run_callback(KeyError)
        time_out()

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

def test_expected_skip():
    pytest.skip("BALSAD_SOAK=1")

def test_unexpected_skip():
    pytest.skip("a program is not installed")
"""


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """The outcome of each sample test, and pytest's output."""
    directory = tmp_path_factory.mktemp("sample")
    (directory / "test_sample.py").write_text(SAMPLE)
    environ = {name: value for name, value in os.environ.items() if not name.startswith(("BALSAD", "PYTEST"))}
    command = [sys.executable, "-m", "pytest", "-c", "pyproject.toml", "-p", "tests.conftest", "-p", "no:cacheprovider"]
    command += [f"--junitxml={directory}/results.xml", f"--basetemp={directory}/tmp", f"--rootdir={directory}"]
    output = subprocess.run(
        [*command, directory], cwd=ROOT, env={**environ, "BALSAD_STRICT_SKIPS": "1"}, capture_output=True, text=True
    ).stdout
    outcomes = {}
    # A test that fails and then has an error at teardown is listed twice.
    for case in ElementTree.parse(directory / "results.xml").iter("testcase"):
        outcomes.setdefault(case.get("name"), []).extend(part.tag for part in case if part.tag != "properties")
    return outcomes, output


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("timeout_with_process", []),
        ("timeout_twice", ["failure"]),
        ("timeout_without_process", ["failure"]),
        ("assertion_with_process", ["failure"]),
        ("timeout_in_shared_fixture", []),
        ("timeout_masks[AssertionError]", ["failure"]),
        ("timeout_masks[KeyError]", ["failure"]),
        ("async_timeout_masks", ["failure"]),
        ("timeout_masks_timeout", []),
        ("wait_ignores[assertion]", ["failure"]),
        ("wait_ignores[fail]", ["failure"]),
        ("wait_ignores[group]", ["failure"]),
        ("wait_ignores[refused]", []),
        ("leak_then_timeout", ["failure"]),
        ("exception_in_thread_then_timeout", ["failure", "error"]),
        ("exception_in_callback_then_timeout", ["failure", "error"]),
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
        ("expected_skip", ["skipped"]),
        ("unexpected_skip", ["failure"]),
    ],
)
def test_outcome(run, name, expected):
    outcomes, output = run
    assert outcomes[f"test_{name}"] == expected, output


def test_summary_names_the_retried_tests(run):
    lines = [line for line in run[1].splitlines() if line.startswith("RETRIED ")]
    assert [line.split()[1].partition("::")[2] for line in lines] == [
        "test_timeout_in_shared_fixture",
        "test_timeout_masks_timeout",
        "test_timeout_twice",
        "test_timeout_with_process",
        "test_wait_ignores[refused]",
    ]


def test_ruff_checks_all_sources_and_tests():
    command = [sys.executable, "-m", "ruff", "check", "--show-files", "--no-cache"]
    listed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    checked = {Path(line) for line in listed.splitlines()}
    files = {path for directory in ("src", "tests", "bench") for path in (ROOT / directory).resolve().rglob("*.py")}
    assert {path for path in files - checked if not path.name.endswith("_pb2.py")} == set()
