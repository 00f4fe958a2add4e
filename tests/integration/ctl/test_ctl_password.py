"""The prompt for a password, on a terminal."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import termios
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from balsad.ctl import password
from balsad.ctl.console import Console
from balsad.ctl.context import Context
from balsad.ctl.etcdctl_tree import make_root

ASK = """from balsad.ctl.console import Console
from balsad.ctl.password import ask
from balsad.base.go.signals import take_signals_as_go
import signal
signal.signal(signal.SIGINT, signal.default_int_handler)
take_signals_as_go()
print(ask(Console(), "Password: "))
"""


def echoes(terminal: int) -> bool:
    return bool(termios.tcgetattr(terminal)[3] & termios.ECHO)


@contextmanager
def prompting() -> Iterator[tuple[subprocess.Popen[bytes], int]]:
    """A program that waits for a password, without any other program in its PATH, and its terminal."""
    terminal, inner = os.openpty()
    environment = {**os.environ, "PATH": ""}
    with subprocess.Popen([sys.executable, "-c", ASK], stdin=inner, stdout=subprocess.PIPE, env=environment) as program:
        try:
            assert program.stdout.read(10) == b"Password: "
            yield program, terminal
        finally:
            program.kill()
            os.close(inner)
            os.close(terminal)


def test_a_password_is_not_echoed() -> None:
    with prompting() as (program, terminal):
        assert not echoes(terminal)
        os.write(terminal, b"secret\n")

        assert program.stdout.read().split() == [b"secret"]
        assert echoes(terminal)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_the_terminal_echoes_again_after_a_signal(number: int) -> None:
    with prompting() as (program, terminal):
        program.send_signal(number)

        assert program.wait() == -number
        assert echoes(terminal)


def test_typing_does_not_use_up_the_timeout_of_the_command(monkeypatch: pytest.MonkeyPatch) -> None:
    command, rest = make_root().find(["put", "--user=root", "--command-timeout=5s"])
    command.merged_flags.parse(rest)
    context = Context(command, Console())
    now = [0.0]

    def type_slowly(_console: Console, _prompt: str) -> str:
        now[0] += 60
        return "secret"

    monkeypatch.setattr(context.loop, "time", lambda: now[0])
    monkeypatch.setattr(password, "ask", type_slowly)
    context.start_timeout()

    assert context.user_and_password() == ("root", "secret")
    assert context.left == 5
