"""The commands and the program in README.md run as written."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from balsad.testing import Member
from tests.kit.balsadm.demo import running_demo

ROOT = Path(__file__).resolve().parents[3]
PAGES = ("README.md", "README.zh.md")
RANGE = r"(?: \([\d,.]+–[\d,.]+\))?"


def _blocks(page: str, kind: str) -> list[str]:
    return re.findall(rf"```{kind}\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)


def test_both_languages_show_the_same_commands_and_sections() -> None:
    english, chinese = ((ROOT / page).read_text() for page in PAGES)

    assert _blocks("README.md", "python") == _blocks("README.zh.md", "python")
    assert _blocks("README.md", "console")[1:] == _blocks("README.zh.md", "console")[1:]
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
            assert re.match(".*".join(map(re.escape, shown.split("..."))), printed, re.DOTALL), printed


@pytest.mark.slow
def test_the_program_prints_the_value() -> None:
    (program,) = _blocks("README.md", "python")
    with Member() as etcd:
        own = program.replace("http://127.0.0.1:2379", etcd.url)
        done = subprocess.run([sys.executable, "-c", own], capture_output=True, text=True)

    assert (done.returncode, done.stdout) == (0, "b'hello'\n"), done.stderr


def test_the_figures_are_those_of_the_performance_page() -> None:
    english, chinese = (
        re.findall(rf"^\| (.+) \| ([\d.]+x){RANGE} \| ([\d.]+x){RANGE} \|$", _text(page), re.MULTILINE)
        for page in PAGES
    )
    performance = _text("docs/PERFORMANCE.md")

    assert english
    assert [row[1:] for row in english] == [row[1:] for row in chinese]
    for load, uncompiled, compiled in english:
        assert re.search(rf"^\| {load} \| {uncompiled}, \S+ \| {compiled}, \S+ \|$", performance, re.MULTILINE), load


def test_the_kubernetes_figures_are_those_of_the_performance_page() -> None:
    english, chinese = (
        re.findall(rf"^(\| .+ )(\| [\d,.]+{RANGE} \| [\d,.]+{RANGE} \|)$", _text(page), re.MULTILINE) for page in PAGES
    )

    assert english
    assert [values for _, values in english] == [values for _, values in chinese]
    for label, values in english:
        assert label + values in _text("docs/PERFORMANCE.md")


def _text(page: str) -> str:
    return (ROOT / page).read_text()
