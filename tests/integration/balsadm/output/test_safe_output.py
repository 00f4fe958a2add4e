"""Users' text stays text, and secrets stay out of the output."""

import json
import os
import pty
import stat
import subprocess
from types import SimpleNamespace

import pytest

from balsad.balsadm.base.files import create_private, replace_file
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.redaction import origin, redact
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.progress import ProgressMeter
from balsad.balsadm.output.terminal import Color, Colored
from balsad.balsadm.texts import Texts
from balsad.ctl.console import Console

HOSTILE = "a\x1b]0;title\x07\x9b2J\u202eb"


def output_to(descriptor, format="simple"):
    session = SimpleNamespace(cluster_name="", for_this_cluster=str)
    return Output(Console(descriptor, descriptor), Texts("en"), format=format, command="test", session=session)


def printed(tmp_path, write, format="simple"):
    with open(tmp_path / "out", "wb") as file:
        output = output_to(file.fileno(), format)
        write(output)
        output.finish()
        output.console.flush()
    return (tmp_path / "out").read_text()


def test_control_characters_are_escaped_in_lines_tables_and_errors(tmp_path):
    def write(output):
        output.line(HOSTILE)
        output.table(("name",), [(HOSTILE,)])
        output.fail(Problem("tool", text=HOSTILE))

    assert printed(tmp_path, write).split() == [r"a\x1b]0;title\x07\u009b2J\u202eb"] * 3


def test_json_is_printable_and_keeps_the_value(tmp_path):
    text = printed(tmp_path, lambda output: output.result.update(name=HOSTILE), "json")
    assert text.strip().isprintable()
    assert json.loads(text)["result"] == {"name": HOSTILE}


def test_an_error_is_redacted_in_the_message_and_in_json(tmp_path):
    text = printed(tmp_path, lambda output: output.fail(Problem("tool", text="http://me:pw@host")), "json")
    message, whole = text.splitlines()
    assert message == json.loads(whole)["findings"][0]["facts"]["text"] == "http://me:***@host"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("via http://me:p@ss@proxy:3128/ failed", "via http://me:***@proxy:3128/ failed"),
        ("https://host/hook?token=abc failed", "https://host/hook?*** failed"),
        ("balsadm --user=root:pw --password=pw", "balsadm --user=root:*** --password=***"),
        (
            "sftp://me@host:22/dir, https://a:2379,https://b:2379",
            "sftp://me@host:22/dir, https://a:2379,https://b:2379",
        ),
    ],
)
def test_redaction(text, expected):
    assert redact(text) == expected


def test_the_origin_of_a_webhook_has_no_secret():
    assert origin("https://me:pw@host:8443?token=abc") == "https://host:8443"


@pytest.mark.parametrize("key", [b"a;touch x;", b"it's $HOME `id`", b"t\tx%s\\n", b"\xff\x1b'\"!", b"-a\nb\n\n", b""])
def test_a_suggested_command_passes_the_exact_key(key):
    line = command_line("printf", "%s", key)
    assert subprocess.run(["sh", "-c", line], capture_output=True, check=True).stdout == key


def test_no_command_is_suggested_for_a_key_with_a_nul_byte():
    assert command_line("balsadm", "get", b"a\0b") == ""


@pytest.mark.parametrize(("no_color", "expected"), [("", b"  \x1b[32mup\x1b[0m\r\n"), ("1", b"  up\r\n")])
def test_a_terminal_gets_colour_unless_no_color_is_set(monkeypatch, no_color, expected):
    monkeypatch.setenv("NO_COLOR", no_color)
    monkeypatch.setenv("TERM", "xterm")
    reader, writer = pty.openpty()
    with open(reader, "rb") as screen, open(writer, "wb"):
        output_to(writer).table(("state",), [(Colored("up", Color.GOOD),)])
        assert screen.readline() == expected


def test_progress_shows_rate_and_remaining_time():
    lines, times = [], iter([0.0, 0.5, 2.0])
    meter = ProgressMeter("Uploading", 200_000_000, Texts("en"), lines.append, lambda: next(times))
    meter.advance(1_000_000)
    meter.advance(3_000_000)
    assert lines == ["\r\x1b[KUploading: 4.0 MB of 200 MB, 2.0 MB/s, 1:38 left"]


def test_files_are_private_even_if_they_existed(tmp_path):
    paths = [tmp_path / "replaced", tmp_path / "created"]
    for path in paths:
        path.touch(0o644)
    replace_file(str(paths[0]), b"secret")
    create_private(str(paths[1])).close()
    assert [stat.S_IMODE(os.stat(path).st_mode) for path in paths] == [0o600, 0o600]
