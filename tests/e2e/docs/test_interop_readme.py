"""The commands and the program in README.md run as written."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from balsad.testing import Member
from bench.recovery_page import LABELS
from bench.reports.documents import Documents
from bench.reports.published import RECOVERY_HEADLINE_GIB, RECOVERY_HEADLINES
from tests.kit.balsadm.demo import running_demo

ROOT = Path(__file__).resolve().parents[3]
PAGES = ("README.md", "README.zh.md")


def _blocks(page: str, kind: str) -> list[str]:
    return re.findall(rf"```{kind}\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)


def test_both_languages_show_the_same_commands_and_sections() -> None:
    english, chinese = ((ROOT / page).read_text() for page in PAGES)

    assert _blocks("README.md", "python") == _blocks("README.zh.md", "python")
    commands = [re.sub(r" +# .*", "", "".join(_blocks(page, "console"))) for page in PAGES]
    assert commands[0] == commands[1]
    assert english.count("\n## ") == chinese.count("\n## ")
    assert english.count("\n|") == chinese.count("\n|")


@pytest.mark.slow
def test_the_first_put_prints_the_documented_output() -> None:
    (block,) = (block for block in _blocks("README.md", "console") if "etcdctl put" in block)
    with Member() as etcd:
        for part in block.split("$ ")[1:]:
            command, _, shown = part.partition("\n")
            program, *arguments = shlex.split(command)
            tool = Path(sys.executable).with_name(Path(program).name)
            done = subprocess.run([tool, f"--endpoints={etcd.endpoint}", *arguments], capture_output=True, text=True)
            assert done.stdout == shown, done.stderr


@pytest.mark.slow
@pytest.mark.long
def test_the_repair_prints_the_documented_output(tmp_path: Path) -> None:
    (block,) = (block for block in _blocks("README.md", "console") if "demo break" in block)
    with running_demo(tmp_path) as demo:
        for part in block.split("$ ")[1:]:
            command, _, shown = part.partition("\n")
            printed = demo.shell(f"{command} 2>&1").stdout
            expected = _stable_lines(shown)
            assert [line for line in _stable_lines(printed) if line in expected] == expected, printed


def _stable_lines(output: str) -> list[str]:
    """Without what differs between runs: paths, member IDs, and the guard's last report."""
    lines = re.sub(r"/\S+|\b[0-9a-f]{12,16}\b", "", output).splitlines()
    return [line for line in lines if line and not line.startswith("Backups ")]


@pytest.mark.slow
def test_the_program_prints_the_value() -> None:
    (program,) = _blocks("README.md", "python")
    with Member() as etcd:
        own = program.replace("http://127.0.0.1:2379", etcd.url)
        done = subprocess.run([sys.executable, "-c", own], capture_output=True, text=True)

    assert (done.returncode, done.stdout) == (0, "b'hello'\n"), done.stderr


def test_the_headline_figures_are_those_of_the_performance_page() -> None:
    documents = Documents()
    english, chinese = (re.findall(r"\| ([\d.]+)x( \S+)? \|", documents.part("headlines", page)) for page in PAGES)
    cpu, puts, memory = (float(median) for median, _ in english)
    repairs, translated = (
        [line.split(" | ")[1:3] for line in documents.part("repairs", page).splitlines()[2:]] for page in PAGES
    )

    def cells_of(part: str, label: str) -> dict[str, str]:
        """The first row with this label, by the headings of the columns; the first column with a heading counts."""
        rows = [line.strip("| ").split(" | ") for line in documents.part(part).splitlines() if line.startswith("| ")]
        cells = zip(rows[0][1:], next(row for row in rows if row[0].startswith(label))[1:], strict=True)
        return dict(reversed(list(cells)))

    def numbers(cell: str) -> list[float]:
        return [float(number) for number in re.findall(r"\d+\.?\d*", cell)]

    def first_row(part: str, label: str) -> dict[str, float]:
        return {heading: numbers(cell)[0] for heading, cell in cells_of(part, label).items()}

    assert (english, repairs) == (chinese, translated)
    assert cpu == first_row("kubernetes", "CPU time")["Ratio"]
    assert puts == pytest.approx(first_row("puts", "puts per second")["Ratio, compiled"], abs=0.05)
    used = first_row("memory", "one member")
    assert memory == pytest.approx(used["Compiled"] / used["etcd"], rel=0.1)
    for headline, (name, figure) in zip(repairs, RECOVERY_HEADLINES, strict=True):
        cells = cells_of("recovery", f"{RECOVERY_HEADLINE_GIB:g} GiB: {LABELS[name]}")
        seconds = numbers(cells[{"first_write_s": "First write, s", "service_s": "Until service, s"}[figure]])
        assert [numbers(cell)[0] for cell in headline] == seconds
