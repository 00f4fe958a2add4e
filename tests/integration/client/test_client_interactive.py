"""The client in interactive use: Jupyter cells, whose event loop is always running, and debuggers."""

from __future__ import annotations

import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from balsad.client.sync import Client
from balsad.testing import Member
from tests.kit.waiting import TIMEOUT_S

pytestmark = [
    pytest.mark.slow,
    pytest.mark.soak,
]


INTERRUPTED = ("KeyboardInterrupt", "CancelledError")


@pytest.fixture(scope="module")
def member() -> Iterator[Member]:
    with Member() as member:
        yield member


class Notebook:
    """A kernel, and what its cells print."""

    def __init__(self) -> None:
        jupyter = pytest.importorskip("jupyter_client", reason="jupyter_client is not installed")
        pytest.importorskip("ipykernel", reason="ipykernel is not installed")
        self._manager, self._client = jupyter.manager.start_new_kernel(startup_timeout=120)

    def run(self, cell: str, *, interrupt_after: str = "") -> str:
        """What a cell prints, or the name of what it raises. `interrupt_after`: it is interrupted at this output."""
        printed: list[str] = []

        def on_output(message: dict[str, Any]) -> None:
            if message["msg_type"] == "stream" and message["content"]["name"] == "stdout":
                printed.append(message["content"]["text"])
                if interrupt_after and interrupt_after in message["content"]["text"]:
                    time.sleep(0.3)  # the call behind the line begins
                    self._manager.interrupt_kernel()

        reply = self._client.execute_interactive(cell, timeout=60, output_hook=on_output)["content"]
        return "".join(printed).strip() if reply["status"] == "ok" else reply["ename"]

    def close(self) -> None:
        self._client.stop_channels()
        self._manager.shutdown_kernel(now=True)


@pytest.fixture
def run(member: Member) -> Iterator[Callable[..., str]]:
    notebook = Notebook()
    notebook.run(f"endpoint = {member.endpoint!r}")
    yield notebook.run
    notebook.close()


def test_cells_of_jupyter(member: Member, run: Callable[..., str]) -> None:
    """Both clients; an interrupt ends a cell's call or watch, and the client stays usable."""
    run("from balsad.client.sync import Client\nclient = Client([endpoint], timeout=60)")
    run("import balsad.client as b\nother = b.Client([endpoint], timeout=60)")
    assert run("client.put('a', '1'); print(client.get('a'), await other.get('a'))") == "b'1' b'1'"

    waits = {
        "client": "for change in client.watch('never'): pass",
        "other": "async for change in other.watch('never'): pass",
    }
    for name, watch in waits.items():
        assert run(f"print('watches', flush=True)\n{watch}", interrupt_after="watches") in INTERRUPTED
        awaited = "await " * (name == "other")
        member.pause()
        call = f"print('calls', flush=True)\n{awaited}{name}.get('a')"
        assert run(call, interrupt_after="calls") in INTERRUPTED
        member.resume()
        assert run(f"print({awaited}{name}.get('a'))") == "b'1'"


def test_a_program_that_a_debugger_stops(member: Member) -> None:
    """Paused for longer than its lease and timeout, it learns that the lock is lost, and calls still work."""
    code = """
import sys, time
from balsad.client.errors import LeaseExpiredError
from balsad.client.sync import Client
with Client([sys.argv[1]], timeout=1) as client:
    try:
        with client.lock("debugged", ttl=2) as lock:
            print(lock.is_held, flush=True)
            sys.stdin.readline()
            print(lock.is_held, client.put("after", "1"), client.get("after"), flush=True)
    except LeaseExpiredError:
        print("lost")
    with client.lock("debugged", ttl=2) as lock:
        print(lock.is_held)
"""
    command = [sys.executable, "-c", code, member.endpoint]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:
        assert program.stdin is not None and program.stdout is not None
        assert program.stdout.readline() == "True\n"
        program.send_signal(signal.SIGSTOP)
        with Client([member.endpoint], timeout=TIMEOUT_S) as other, other.lock("debugged", ttl=5):
            pass  # somebody else has it meanwhile
        program.send_signal(signal.SIGCONT)
        print(file=program.stdin, flush=True)
        assert program.stdout.read() == "False None b'1'\nlost\nTrue\n"
