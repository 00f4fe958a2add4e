"""balsadm in a child process that reports its prompt and its steps, and waits at each until it may continue.

The children are forked from a server that has balsadm loaded, because starting Python would take most of the time.
"""

import datetime
import gc
import json
import multiprocessing
import os
import pkgutil
import signal
import socket
import sys
import tempfile
import threading
import time
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from unittest.mock import patch

import balsad.balsadm
from balsad.balsadm.cli.app import run
from balsad.balsadm.hosts.platform import use_platform
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.engine.journal import END, Journal
from balsad.ctl.console import Console
from tests.kit.random_operator import shortcuts
from tests.kit.random_operator.planted import PLANTED
from tests.kit.random_operator.platform import ThreadPlatform

KILLED = -signal.SIGKILL
SILENCE_S = 400
_FORKS = multiprocessing.get_context("forkserver")


class Kill(Exception):
    """Raised by an event handler to kill balsadm."""


@dataclass(frozen=True)
class Workstation:
    """A machine that runs balsadm."""

    name: str
    directory: str
    has_thread_hosts: bool
    timing: str
    planted: str = ""
    clock_offset_s: float = 0


@dataclass
class Result:
    code: int
    log: str
    output: dict = field(default_factory=dict)


def preload():
    modules = [module.name for module in pkgutil.walk_packages(balsad.balsadm.__path__, "balsad.balsadm.")]
    unused = (".ui", ".demo", ".zh", ".sftp", ".objects", ".s3_listing")
    needed = [name for name in modules if not any(part in name for part in unused)]
    needed += [f"balsad.client.{name}" for name in ("cluster", "continuity", "lease", "maintenance", "watch")]
    needed += [f"balsad.server.{name}" for name in ("embed", "offline.restore", "offline.new_member")]
    _FORKS.set_forkserver_preload([__name__, "balsad.base.tls.client", "encodings.idna", "_strptime", *needed])


def run_balsadm(workstation, arguments, on_event):
    """`on_event(kind, subject)` gets "prompt", "begun" and "done", and for thread hosts "start" and "stop"."""
    near, far = _FORKS.Pipe()
    with near, tempfile.NamedTemporaryFile("r") as out, tempfile.NamedTemporaryFile("r") as log:
        child = _FORKS.Process(target=_main, args=(workstation, arguments, far, out.name, log.name, os.environ["PATH"]))
        child.start()
        far.close()
        try:
            with suppress(Kill):
                with suppress(EOFError):
                    while True:
                        assert near.poll(SILENCE_S), f"balsadm hangs:\n{log.read()}"
                        near.send(on_event(*near.recv()))
                child.join()
        finally:
            child.kill()
            child.join()
        result = Result(child.exitcode, log.read())
        assert "Traceback" not in result.log, result.log
        if result.code != KILLED:
            result.output = json.loads(out.read() or "{}")
        return result


def _main(workstation, arguments, pipe, out_path, log_path, path):
    gc.disable()  # a collection would copy all pages of the fork server
    for descriptor, target in ((1, out_path), (2, log_path)):
        os.dup2(os.open(target, os.O_WRONLY), descriptor)
    os.environ |= {
        "BALSAD_CONFIG": f"{workstation.directory}/clusters.toml",
        "BALSAD_STATE_DIR": f"{workstation.directory}/{workstation.name}",
        "BALSAD_TIMING": workstation.timing,
        "PATH": path,
    }
    socket.gethostname = lambda: workstation.name
    os.set_inheritable(pipe.fileno(), False)
    mutex = threading.Lock()

    def report(kind, subject=""):
        with mutex:
            pipe.send((kind, subject))
            pipe.recv()

    _report_progress(report)
    if workstation.has_thread_hosts:
        os.environ["LC_ALL"] = "C"  # or each program on a host would load a locale
        shortcuts.use_small_wal_segments()
        shortcuts.run_restore_tests_in_process()
    if workstation.clock_offset_s:
        _shift_clock(workstation.clock_offset_s)
    if workstation.planted:
        for name, replacement in PLANTED[workstation.planted].replacements.items():
            patch(f"balsad.balsadm.operations.{name}", replacement).start()
    platform = ThreadPlatform(workstation.directory, report)
    with use_platform(platform) if workstation.has_thread_hosts else nullcontext():
        console = Console(1, 2)
        code = run(console, ["-w", "json", *arguments])
        console.flush()
    os._exit(code)


def _report_progress(report):
    confirm, write = Context.confirm, Journal.write

    def confirm_and_report(context, *arguments, **options):
        confirm(context, *arguments, **options)
        report("prompt")

    def write_and_report(journal, step, state, **facts):
        write(journal, step, state, **facts)
        if step != END and state in ("begun", "done"):
            report(str(state), step)

    Context.confirm, Journal.write = confirm_and_report, write_and_report


def _shift_clock(offset_s):
    real_time = time.time

    class ShiftedDatetime(datetime.datetime):
        @classmethod
        def now(cls, tz=None):
            return datetime.datetime.fromtimestamp(time.time(), tz)

    time.time = lambda: real_time() + offset_s
    for name, module in list(sys.modules.items()):
        if name.startswith("balsad.balsadm") and vars(module).get("datetime") is datetime.datetime:
            module.datetime = ShiftedDatetime
