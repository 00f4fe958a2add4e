"""The remote call, with a script in the place of ssh and the login."""

import hashlib
import os
from contextlib import closing

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.transport.connection import Connection, ConnectionPool, Interrupted, Request
from balsad.balsadm.hosts.transport.interface import HostFailed, HostTimeout, reusing_shells
from balsad.balsadm.hosts.transport.machine import Machine, on_all
from balsad.balsadm.hosts.transport.script import Script

HERE = Machine("", "m1")
CONTENT = bytes(range(256)) * 9001


@pytest.fixture
def login(tmp_path, monkeypatch):
    """Its argument is what the login does. Returns the host."""

    def install(text):
        (tmp_path / "ssh").write_text(f'#!/bin/sh\n[ "$1" != -G ] || exit 1\nfor last; do :; done\n{text}\n')
        (tmp_path / "ssh").chmod(0o755)
        return Machine("far", "m1", as_root=False)

    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    return install


@pytest.fixture
def never(tmp_path):
    """A command that blocks until the test has ended."""
    os.mkfifo(tmp_path / "fifo")
    writer = os.open(tmp_path / "fifo", os.O_RDWR)
    yield f"cat {tmp_path}/fifo"
    os.unlink(tmp_path / "fifo")
    os.close(writer)


def test_the_login_shell_gets_one_word_and_its_output_is_ignored(login):
    machine = login('test "$last" = sh; printf Welcome; echo warning >&2; $last; echo Goodbye')

    assert machine.run("echo result") == "result"


@pytest.mark.parametrize("text", ["exit 0", "echo 'Illegal variable name.' >&2; exit 1"])
def test_a_login_that_runs_nothing_gives_no_result(login, text):
    with pytest.raises(Problem) as caught:
        login(text).run("true")

    assert (caught.value.id, caught.value.code) == ("host-ran-nothing", 3)


def test_a_response_without_its_end_is_an_error(login):
    with pytest.raises(Problem, match="host-unreachable"):
        login("head -n 1 | sh | head -c 30").run("echo a partial result")


def test_a_request_without_its_end_runs_nothing(login, tmp_path):
    with pytest.raises(Problem):
        login("head -n 1 | head -c -12 | sh").run(f"touch {tmp_path}/ran\n: {'padding ' * 9}")

    assert not (tmp_path / "ran").exists()


def test_an_error_has_both_streams_and_is_not_taken_for_one_of_ssh(login):
    with pytest.raises(HostFailed) as caught:
        login("echo Welcome >&2; exec sh").run("echo 'etcd: ERROR (spawn error)'; echo why >&2; exit 255")

    assert caught.value.facts["reason"] == "etcd: ERROR (spawn error); why"


@pytest.mark.parametrize("send", [None, CONTENT], ids=["without input", "with input"])
def test_a_call_that_hangs_ends_at_its_deadline(never, send):
    with pytest.raises(HostTimeout):
        HERE.run(never, send=send, timeout_s=0.2)


def test_a_call_that_keeps_printing_ends_at_its_deadline():
    with pytest.raises(HostTimeout):
        HERE.run("while echo working; do sleep 0.01; done", timeout_s=0.3)


def test_a_process_that_keeps_the_output_open_does_not_hold_the_call(never):
    assert HERE.run(f"{never} 2> /dev/null & echo started") == "started"


def test_input_and_output_are_streamed_at_the_same_time():
    received = []

    HERE.run("cat", send=iter([b"", CONTENT, CONTENT]), consume=lambda stream: received.append(stream.read()))

    assert hashlib.sha256(received[0]).digest() == hashlib.sha256(2 * CONTENT).digest()


def test_input_that_the_script_leaves_unread_is_not_run(tmp_path):
    assert HERE.run("echo done", send=f"touch {tmp_path}/ran\n".encode() * 100_000) == "done"
    assert not (tmp_path / "ran").exists()


def test_an_error_of_the_input_is_raised_after_the_script_has_finished(tmp_path):
    def blocks():
        yield b"part"
        raise OSError("the source has failed")

    with pytest.raises(OSError, match="the source has failed"):
        HERE.run(f"wc -c > {tmp_path}/count", send=blocks())

    assert (tmp_path / "count").read_text() == "4\n"


def test_arguments_arrive_unchanged():
    text = "it's \\n \\c %s $(false) `false` \"!\n\t中文 ."

    assert HERE.run(Script('show() { printf %s "$1$value"; }').call("show", text, value=text)) == 2 * text


def test_a_shell_that_stays_open_keeps_no_state_and_is_replaced_when_it_breaks():
    with closing(ConnectionPool(lambda: Connection(["sh"]))) as pool:
        done = pool.call(Request("cat; name=set; cd /; echo $$; echo why >&2; exit 7", 120))
        pid = done.output
        assert (done.code, done.errors) == (7, "why")
        assert pool.call(Request('echo "$$$name$PWD"', 120)).output == pid + os.getcwd()
        with pytest.raises(Interrupted):
            pool.call(Request("kill -9 $$", 120))
        assert pool.call(Request("cat", 120, send=[b"again"])) == (0, b"again", "")


def test_a_block_that_reuses_shells_logs_in_once_and_ends_its_shell(login, tmp_path):
    machine = login(f"echo $$ >> {tmp_path}/logins; exec sh")

    with reusing_shells():
        assert machine.run("echo first") == "first"
        with pytest.raises(HostFailed):
            machine.run("exit 1")
        assert on_all([machine], lambda host: host.run("echo second")) == ["second"]

    [pid] = (tmp_path / "logins").read_text().split()
    with pytest.raises(ProcessLookupError):
        os.kill(int(pid), 0)
    assert machine.run("echo $$") != pid


def test_a_block_that_reuses_shells_reports_a_missing_ssh(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))

    with reusing_shells(), pytest.raises(Problem, match="no-ssh"):
        Machine("far", "m1").run("true")


def test_a_call_waits_for_a_free_session_and_keeps_its_input(login, tmp_path):
    refuse_once = f"if mkdir {tmp_path}/refused; then echo 'Session open refused by peer' >&2; exit 255; fi"

    assert login(f"{refuse_once}\nexec sh").run("cat", send=iter([b"a", b"b"])) == "ab"
