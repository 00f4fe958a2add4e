"""Operators' input to a running member: unusual text and environments, and scripts that close standard streams."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.kit.clients.v3 import connect
from tests.kit.processes.servers import Member, balsad, clean_environment, etcdutl, program, start

TOOL = "import sys; from balsad.ctl.etcdctl import main; main()"


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    with start(balsad(), tmp_path_factory.mktemp("operators") / "member") as started:
        yield started


def etcdctl(
    member: Member, *arguments: str, typed: bytes = b"", env: dict[str, str] | None = None, close: str = ""
) -> subprocess.CompletedProcess[bytes]:
    """Our etcdctl; `close` is what a script closes, such as `2>&-`."""
    environ = clean_environment() | ({"ETCDCTL_ENDPOINTS": member.client_url} if env is None else env)
    command = ["sh", "-c", f'exec "$@" {close}', "sh", sys.executable, "-c", TOOL, *arguments]
    return subprocess.run(command, input=typed, env=environ, capture_output=True, timeout=60, check=False)


TXN = 'ver("city") = "0"\n\nput city 東京\u00a0都\nput "two words" "a b"\n\n\n'


@pytest.mark.parametrize(
    "encode",
    [
        str.encode,
        lambda text: text.encode("utf-8-sig"),
        lambda text: text.replace("\n", "\r\n").encode(),
    ],
    ids=["as it is", "UTF-8 with a mark", "line ends of Windows"],
)
def test_a_txn_stores_the_same_data_from_every_input_format(member: Member, encode: Callable[[str], bytes]) -> None:
    done = etcdctl(member, "txn", typed=encode(TXN))

    assert done.stdout == b"SUCCESS\n\nOK\n\nOK\n", done.stderr
    with connect(member.address) as v3:
        assert v3.range(b"city").kvs[0].value.decode() == "東京\u00a0都"
        assert v3.range(b"two words").kvs[0].value == b"a b"
        v3.delete(b"\0", range_end=b"\0")


def test_a_txn_in_utf_16_is_refused(member: Member) -> None:
    done = etcdctl(member, "txn", typed=TXN.encode("utf-16"))

    assert done.returncode != 0
    assert done.stderr == b"Error: standard input is not UTF-8: save its file as UTF-8\n"


@pytest.mark.parametrize(
    ("text", "missing"),
    [
        ("\nput a b\n", b"success requests"),
        ("\nput a b\n\n", b"failure requests"),
        ("\nput a b\n\nput a c", b"failure requests"),
    ],
)
def test_a_truncated_txn_reports_what_is_missing(member: Member, text: str, missing: bytes) -> None:
    done = etcdctl(member, "txn", typed=text.encode())

    assert done.returncode == 3
    assert done.stderr == b"Error: EOF: the " + missing + b" end with a blank line, which is missing\n"


def test_the_environment_of_a_script_from_windows(member: Member) -> None:
    env = {
        "ETCDCTL_API": "3\r",
        "ETCDCTL_ENDPOINTS": f'"{member.client_url.upper()}"\r',
        "ETCDCTL_WRITE_OUT": "json\r",
        "ETCDCTL_DIAL_TIMEOUT": " 3s\r",
    }

    done = etcdctl(member, "get", "nothing", env=env)

    assert done.stdout.startswith(b'{"header":'), done.stderr
    assert done.stderr == b""


@pytest.mark.parametrize("close", ["2>&-", ">&-", "<&- >&- 2>&-"])
def test_a_backup_without_standard_streams(member: Member, tmp_path: Path, close: str) -> None:
    done = etcdctl(member, "snapshot", "save", str(tmp_path / "x.db"), close=close)

    assert done.returncode == 0
    assert etcdutl("snapshot", "status", str(tmp_path / "x.db"))


def test_a_full_disk_under_standard_output_gives_one_error(member: Member) -> None:
    done = etcdctl(member, "get", "", "--from-key", "--write-out=json", close=">/dev/full")

    assert (done.returncode, done.stderr) == (1, b"Error: write /dev/stdout: no space left on device\n")


def test_a_new_users_password_is_the_whole_line(member: Member) -> None:
    added = etcdctl(member, "user", "add", "ann", "--interactive=false", typed=b"correct horse\r\n")

    assert added.stdout == b"User ann created\n", added.stderr
    etcdctl(member, "user", "add", "root:r")
    etcdctl(member, "user", "grant-role", "root", "root")
    etcdctl(member, "auth", "enable")
    try:
        result = etcdctl(member, "--user", "ann:correct horse", "get", "a")
        assert b"permission denied" in result.stderr  # and no "invalid user ID or password"
    finally:
        etcdctl(member, "--user", "root:r", "auth", "disable")


@pytest.mark.real
@pytest.mark.parametrize("name", ["balsad", "real"])
def test_signals_have_the_same_effect_as_on_go_programs(tmp_path: Path, name: str) -> None:
    with start(program(name), tmp_path / "data") as running:
        for number in (signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM, signal.SIGPWR):
            running.process.send_signal(number)
        with connect(running.address) as v3:
            v3.put(b"a", b"1")

        running.process.send_signal(signal.SIGQUIT)

        assert running.process.wait(120) == 2
        assert "SIGQUIT: quit" in running.log_path.read_text()


def test_a_backup_into_a_pipe(member: Member, tmp_path: Path) -> None:
    """As for `gzip`; the real etcdctl puts a file in its place, also where that is /dev/stdout."""
    os.mkfifo(tmp_path / "pipe")
    with open(tmp_path / "x.db", "wb") as copy, subprocess.Popen(["cat", str(tmp_path / "pipe")], stdout=copy) as cat:
        done = etcdctl(member, "snapshot", "save", str(tmp_path / "pipe"))
        assert (done.returncode, done.stdout, cat.wait(120)) == (0, b"", 0)

    assert (tmp_path / "pipe").is_fifo()
    assert etcdutl("snapshot", "status", str(tmp_path / "x.db"))


def test_a_backup_to_standard_output_contains_nothing_else(member: Member, tmp_path: Path) -> None:
    done = etcdctl(member, "snapshot", "save", "/dev/stdout")

    (tmp_path / "x.db").write_bytes(done.stdout)
    assert etcdutl("snapshot", "status", str(tmp_path / "x.db"))


@pytest.mark.parametrize(
    ("tool", "refusal"),
    [
        (("etcdctl", "version"), b""),
        (("etcdctl", "get", "a"), b""),
        (("etcdutl", "snapshot", "restore", "x.db", "--data-dir=r"), b"Error: getwd: no such file or directory\n"),
    ],
)
def test_a_deleted_working_directory(member: Member, tmp_path: Path, tool: tuple[str, ...], refusal: bytes) -> None:
    code = f"from balsad.ctl.{tool[0]} import main; main()"
    script = 'mkdir gone && cd gone && rmdir ../gone && exec "$@"'
    done = subprocess.run(
        ["sh", "-c", script, "sh", sys.executable, "-c", code, *tool[1:]],
        cwd=tmp_path,
        env=clean_environment() | {"ETCDCTL_ENDPOINTS": member.client_url},
        capture_output=True,
        timeout=60,
        check=False,
    )

    assert done.returncode == (1 if refusal else 0)
    assert done.stderr.endswith(refusal)
    assert b"Traceback" not in done.stderr


@pytest.mark.parametrize(
    ("api", "line", "refusal"),
    [
        (
            "3",
            "put a hello world",
            'Error: put command takes no "world" after the value: quote a value that contains spaces',
        ),
        ("2", "set a hello world", 'Error:  "world" is unexpected: quote a value that contains spaces'),
        ("3", "watch a b c", "Error: bad number of arguments"),
    ],
)
def test_an_extra_argument_is_refused(member: Member, api: str, line: str, refusal: str) -> None:
    """The real etcdctl drops it, and of a value the rest, with an OK."""
    env = {"ETCDCTL_API": api, "ETCDCTL_ENDPOINTS": member.client_url}
    env |= {"ETCDCTL_ENDPOINT": member.client_url} if api == "2" else {}

    done = etcdctl(member, *line.split(" "), env=env)

    assert (done.returncode, done.stderr.decode()) == (128, refusal + "\n")
