"""`make soak`: its contents, its output, and that it includes every soak test."""

from __future__ import annotations

import fnmatch
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SOAK = [sys.executable, str(ROOT / "tools" / "soak.py")]

sys.path.insert(0, str(ROOT / "tools"))
import soak  # noqa: E402


def test_every_test_of_the_full_soak_belongs_to_a_part() -> None:
    """A file that has a variant for the full soak must be in some part."""
    # Exclude the tests of the test setup itself.
    long = [
        path.relative_to(ROOT)
        for path in sorted((ROOT / "tests").rglob("test_*.py"))
        if re.search(r"FULL_SOAK|\bsized\(.*full=|release=False", path.read_text())
        and path.name not in ("test_soak.py", "test_examples.py", "test_suite_rules.py")
    ]
    # A part that selects by marker runs only some tests of a file.
    part_paths = [Path(test) for part in soak.PARTS if "-m" not in part.options for test in part.tests]

    assert all((ROOT / part_path).exists() for part_path in part_paths)
    assert [path for path in long if not any(path.is_relative_to(part_path) for part_path in part_paths)] == []
    assert len(long) >= 9


def test_the_release_parts_contain_each_test_file_once() -> None:
    def files(paths):
        return {file for path in paths for file in [ROOT / path, *(ROOT / path).rglob("test_*.py")] if file.is_file()}

    selected = []
    for part in (part for part in soak.PARTS if part.tier == soak.RELEASE):
        ignored = [option.removeprefix("--ignore=") for option in part.options if option.startswith("--ignore=")]
        assert all((ROOT / path).exists() for path in part.tests)
        selected += files(part.tests) - files(ignored)

    assert sorted(selected) == sorted(files(["tests"]))


def test_pytest_enters_every_directory_that_has_tests(pytestconfig: pytest.Config) -> None:
    names = {name for path in (ROOT / "tests").rglob("test_*.py") for name in path.relative_to(ROOT).parent.parts}

    assert [name for pattern in pytestconfig.getini("norecursedirs") for name in fnmatch.filter(names, pattern)] == []


def test_the_tests_that_contributing_names_for_the_promises_exist() -> None:
    named = set(re.findall(r"\| `(test_\w+)` \|", (ROOT / "CONTRIBUTING.md").read_text()))
    sources = "".join(path.read_text() for path in (ROOT / "tests").rglob("test_*.py"))

    assert named
    assert [name for name in named if f"def {name}(" not in sources] == []


def test_parts_are_listed_and_chosen() -> None:
    output = subprocess.run([*SOAK, "--list", "fuzz", "kills"], capture_output=True, text=True, check=True).stdout
    assert [line.split()[0] for line in output.splitlines()] == ["kills", "fuzz"]

    wrong = subprocess.run([*SOAK, "fuz"], capture_output=True, text=True, check=False)
    assert wrong.returncode == 2
    assert "unknown part fuz; choose from release, " in wrong.stderr


@pytest.mark.slow
@pytest.mark.long
def test_failures_are_listed_with_their_rerun_commands(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The remaining parts still run, and the tests see BALSAD_SOAK=1."""
    (tmp_path / "test_one.py").write_text("def test_bad():\n    assert 1 == 2, 'seed 17'\n")
    (tmp_path / "test_two.py").write_text("import os\ndef test_good():\n    assert os.environ['BALSAD_SOAK'] == '1'\n")
    bad = soak.Part("bad", "one that fails", 1, (str(tmp_path / "test_one.py"),))
    good = soak.Part("good", "one that passes", 1, (str(tmp_path / "test_two.py"),), workers=1)
    monkeypatch.setattr(soak, "PARTS", (bad, good))
    assert soak.main(["--", f"--rootdir={tmp_path}", "-p", "no:cacheprovider", "-c", "/dev/null"]) == 1

    output = capfd.readouterr().out
    assert "=== part 1 of 2: bad: one that fails; about 1 minutes" in output
    assert "seed 17" in output
    assert re.search(r"\nbad +FAILED in ", output)
    assert re.search(r"\ngood +passed in ", output)
    rerun = r"^    BALSAD_SOAK=1 \S+ -m pytest --timeout=7200 --hypothesis-seed=\d+ \S*test_one.py::test_bad$"
    assert re.search(rerun, output, re.MULTILINE)


@pytest.mark.slow
@pytest.mark.long
def test_a_release_part_with_a_skipped_test_has_not_passed(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "test_one.py").write_text("import pytest\ndef test_it():\n    pytest.skip('needs Docker')\n")
    monkeypatch.setattr(soak, "PARTS", (soak.Part("one", "", 1, (str(tmp_path),), workers=1, tier=soak.RELEASE),))

    assert soak.main(["--", f"--rootdir={tmp_path}", "-p", "no:cacheprovider", "-c", "/dev/null"]) == 1
    assert re.search(r"\none +INCOMPLETE in .*\n +SKIPPED .*needs Docker\n", capfd.readouterr().out)
