"""`tools/launcher` under each program name, as pip installs it beside other Python applications."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

LAUNCHER = Path(__file__).resolve().parents[2] / "tools" / "launcher"
PROGRAMS = {
    "etcd": ("--version", "etcd Version: "),
    "etcdctl": ("version", "etcdctl version: "),
    "etcdutl": ("version", "etcdutl version: "),
    "balsadm": ("--help", "balsadm "),
}


@pytest.fixture
def programs(tmp_path: Path) -> Path:
    """A directory with the programs, and pip's own script that names the Python."""
    directory = tmp_path / "bin"
    directory.mkdir()
    for name in PROGRAMS:
        shutil.copy(LAUNCHER, directory / name)
        (directory / name).chmod(0o755)
    (directory / "balsad").write_text(f"#!{sys.executable}\n")
    return directory


def first_line(program: Path, *arguments: str, **environ: str) -> str:
    clean = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
    done = subprocess.run([program, *arguments], env={**clean, **environ}, capture_output=True, text=True, check=False)
    return (done.stdout + done.stderr).partition("\n")[0]


@pytest.mark.parametrize("name", PROGRAMS)
def test_the_environment_of_another_application_has_no_influence(programs: Path, tmp_path: Path, name: str) -> None:
    other = tmp_path / "other"
    other.mkdir()
    for module in ("yaml", "types", "signal", "json", "sitecustomize", "balsad"):
        (other / f"{module}.py").write_text("raise SystemExit('the other application')\n")
    argument, expected = PROGRAMS[name]

    line = first_line(programs / name, argument, PYTHONHOME="/nonexistent", PYTHONPATH=str(other), PYTHONOPTIMIZE="2")

    assert line.startswith(expected)


@pytest.mark.parametrize(
    "second_line", ['\'\'\'exec\' "{}" "$0" "$@"', "'''exec' {} \"$0\" \"$@\"", "'''exec' '{}' \"$0\" \"$@\""]
)
def test_a_python_path_that_is_too_long_for_a_shebang(programs: Path, second_line: str) -> None:
    """pip and uv then write a script for sh."""
    (programs / "balsad").write_text(f"#!/bin/sh\n{second_line.format(sys.executable)}\n' '''\n")

    assert first_line(programs / "etcdctl", "version").startswith("etcdctl version: ")


def test_an_interpreter_with_an_option_as_pipx_writes_it(programs: Path) -> None:
    (programs / "balsad").write_text(f"#!{sys.executable} -E\n")

    assert first_line(programs / "etcdctl", "version").startswith("etcdctl version: ")


def test_links_are_followed(programs: Path, tmp_path: Path) -> None:
    (tmp_path / "first").symlink_to("bin/etcd")
    (tmp_path / "second").symlink_to(tmp_path / "first")

    assert first_line(tmp_path / "second", "--version").startswith("etcd Version: ")


def test_the_process_has_the_programs_name(programs: Path) -> None:
    """It is what `pidof` and `killall` look for."""
    with subprocess.Popen(
        [programs / "etcdctl", "txn"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as waiting:
        assert waiting.stdin and waiting.stdout
        waiting.stdin.write(b"nonsense\n\n")
        waiting.stdin.flush()
        waiting.stdout.readline()  # the refusal: it runs
        name = Path(f"/proc/{waiting.pid}/comm").read_text()

    assert name == "etcdctl\n"


@pytest.mark.slow
@pytest.mark.parametrize("is_unit", [False, True])
def test_a_member_has_the_command_line_of_etcd(programs: Path, tmp_path: Path, is_unit: bool) -> None:
    """Scripts look for it by `pgrep -f '^etcd'`, or, where systemd started it, by its path."""
    flags = [f"--data-dir={tmp_path / 'a b'}", "--listen-client-urls=http://127.0.0.1:0"]
    flags += ["--advertise-client-urls=http://127.0.0.1:1", "--listen-peer-urls=http://127.0.0.1:0", "--name", "x y"]
    flags += ["--initial-cluster=x y=http://localhost:2380"]
    environ = {name: value for name, value in os.environ.items() if name != "INVOCATION_ID"}
    environ |= {"INVOCATION_ID": "1"} if is_unit else {}
    with subprocess.Popen([programs / "etcd", *flags], stderr=subprocess.PIPE, env=environ) as member:
        assert member.stderr
        for line in member.stderr:
            if b"ready to serve client requests" in line:
                break
        shown = Path(f"/proc/{member.pid}/cmdline").read_bytes().rstrip(b"\0").decode().split("\0")
        member.kill()

    assert shown == [str(programs / "etcd") if is_unit else "etcd", *flags]


def test_a_copy_without_balsad_says_what_to_do(programs: Path, tmp_path: Path) -> None:
    copy = shutil.copy(programs / "etcd", tmp_path / "etcd")

    line = first_line(Path(copy), "--version", PATH="/usr/bin:/bin")

    assert line == "etcd: cannot find the balsad script next to this file: use a symbolic link instead of a copy"
