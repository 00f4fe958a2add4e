"""balsadm in a child process that reports its prompt and its steps, and waits at each until it may continue.

The children are forked from a server that has balsadm loaded, because starting Python would take most of the time.
"""

import datetime
import gc
import json
import multiprocessing
import os
import signal
import socket
import sys
import tempfile
import threading
import time
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from unittest.mock import patch

from balsad.balsadm.base.journal import END, PLAN, Journal
from balsad.balsadm.cli.app import run
from balsad.balsadm.hosts import stored_copies
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.engine.steps import Action
from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.report import Brief, Detail, Headline, Indented, NextStep
from balsad.balsadm.texts import Note
from balsad.ctl.console import Console
from tests.kit.processes.preloading import modules_to_preload
from tests.kit.random_operator import clock, shortcuts
from tests.kit.random_operator.planted import ACTION, PLANTED, skip_step
from tests.kit.random_operator.platform import ThreadHosts, enter_host
from tests.kit.random_operator.statements import Message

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
    starts_at: float = 0
    """What its clock shows when balsadm starts; 0 for the real time."""
    cluster_file: str = "clusters.toml"
    """The record of the members is beside it."""
    sabotage: tuple = ()
    """The arguments of `planted.skip_step`."""
    host: str = ""
    """The thread host that it is; empty for a machine without a member."""
    environment: tuple = ()
    """Pairs of a name and a value."""

    @property
    def programs(self):
        """A directory whose programs replace those of thread hosts."""
        return f"{self.directory}/programs"


@dataclass
class Result:
    code: int
    log: str
    output: dict = field(default_factory=dict)
    messages: list = field(default_factory=list)
    """What it has printed, or would have printed without `-w json`."""
    plan: list = field(default_factory=list)
    """Those of the messages that came before the last prompt, or else before the first step."""
    printed: list = field(default_factory=list)
    """The text of each message, finding and other line."""


def preload():
    _FORKS.set_forkserver_preload([__name__, *modules_to_preload()])


def run_balsadm(workstation, arguments, on_event):
    """`on_event(kind, subject)` gets "prompt", "operation", "begun", "done" and "ended".

    On thread hosts, it also gets "start" and "stop".
    """
    (near, far), messages, printed, plan_length = _FORKS.Pipe(), [], [], None
    with near, tempfile.NamedTemporaryFile("r") as out, tempfile.NamedTemporaryFile("r") as log:
        child = _FORKS.Process(target=_main, args=(workstation, arguments, far, out.name, log.name, os.environ["PATH"]))
        child.start()
        far.close()
        try:
            with suppress(Kill):
                with suppress(EOFError):
                    while True:
                        assert near.poll(SILENCE_S), f"balsadm hangs:\n{log.read()}"
                        kind, subject = near.recv()
                        if kind == "message":
                            messages.append(subject)
                        elif kind == "text":
                            printed.append(subject)
                        else:
                            if kind == "prompt" or plan_length is None:
                                plan_length = len(messages)
                            near.send(on_event(kind, subject))
                child.join()
        finally:
            child.kill()
            child.join()
        result = Result(child.exitcode, log.read(), messages=messages, plan=messages[:plan_length], printed=printed)
        assert "Traceback" not in result.log, result.log
        if result.code != KILLED:
            result.output = json.loads(out.read() or "{}")
        return result


def _main(workstation, arguments, pipe, out_path, log_path, path):
    gc.disable()  # a collection would copy all pages of the fork server
    for descriptor, target in ((1, out_path), (2, log_path)):
        os.dup2(os.open(target, os.O_WRONLY), descriptor)
    os.environ |= {
        "BALSAD_CONFIG": f"{workstation.directory}/{workstation.cluster_file}",
        "BALSAD_STATE_DIR": f"{workstation.directory}/{workstation.name}",
        "BALSAD_TIMING": workstation.timing,
        "PATH": f"{workstation.programs}:{path}",
        **dict(workstation.environment),
    }
    if workstation.host:
        enter_host(workstation.directory, workstation.host)
    socket.gethostname = lambda: workstation.name
    os.set_inheritable(pipe.fileno(), False)
    mutex = threading.Lock()

    def report(kind, subject=""):
        with mutex:
            pipe.send((kind, subject))
            if kind not in ("message", "text"):
                pipe.recv()

    _report_progress(report)
    _report_messages(report)
    if workstation.has_thread_hosts:
        clock.follow()
        os.environ["LC_ALL"] = "C"  # or each program on a host would load a locale
        stored_copies.TEMPORARY_DIRECTORIES = ("/srv/tmp",)  # /tmp is this machine's, and may have any snapshot
        shortcuts.use_small_wal_segments()
        shortcuts.run_restore_tests_in_process()
    if workstation.clock_offset_s:
        _shift_clock(workstation.clock_offset_s)
    if workstation.starts_at:
        _shift_clock(workstation.starts_at - time.time())
    if workstation.sabotage:
        skip_step(*workstation.sabotage)
    if workstation.planted:
        for name, replacement in PLANTED[workstation.planted].replacements.items():
            patch(f"balsad.balsadm.operations.{name}", replacement).start()
    hosts = ThreadHosts(workstation.directory, report, workstation.host)
    with hosts.registered() if workstation.has_thread_hosts else nullcontext():
        console = Console(1, 2)
        code = run(console, ["-w", "json", *arguments])
        console.flush()
    os._exit(code)


def _report_progress(report):
    confirm, write, create_action = Context.confirm, Journal.write, Action.__init__

    def confirm_and_report(context, steps):
        confirm(context, steps)
        # The plan follows the question about a running pod's volume.
        if not "".join(steps).startswith(context.text("step.mount-running", members="")):
            report("prompt")

    def write_and_report(journal, step, state, **facts):
        write(journal, step, state, **facts)
        if step == PLAN:
            report("operation", facts["kind"])
        if step == END:
            report("ended")
        elif state in ("begun", "done"):
            report(str(state), step)

    def create_reporting_action(action, *, do, **options):
        def do_and_report(cluster):
            report("begun", ACTION)
            do(cluster)
            report("done", ACTION)

        create_action(action, do=do_and_report, **options)

    Context.confirm, Journal.write, Action.__init__ = confirm_and_report, write_and_report, create_reporting_action


def _report_messages(report):
    """The second plan is muted, so the user does not see what it says."""
    muted, report_findings, record, is_muted = Output.muted, Output.report, Output.record, False

    @contextmanager
    def mute(output):
        nonlocal is_muted
        was_muted, is_muted = is_muted, True
        try:
            with muted(output):
                yield
        finally:
            is_muted = was_muted

    def send(text_id, fields, text):
        if not is_muted:
            report("message", Message(text_id, json.loads(json.dumps(fields, default=str)), text))

    def reporting(method):
        def print_and_report(output, text_id, /, **fields):
            send(text_id, fields, output.text(text_id, **fields))
            method(output, text_id, **fields)

        return print_and_report

    def record_and_report(output, *findings):
        for finding in findings:
            text = output.text.finding(finding.id, finding.about, finding.facts)
            send(f"finding.{finding.id}", {**finding.facts, "remedy": output.advice(finding.remedy)}, text)
        record(output, *findings)

    def send_lines(output, items):
        for line in () if is_muted else output.renderer.lines(items):
            report("text", line)

    def print_and_report_findings(output, *findings):
        send_lines(output, map(output.as_typed, findings))
        report_findings(output, *findings)

    def show(output, shown):
        """The operator reads the brief output. The oracle also checks the statements of the verbose one."""
        steps = [*shown.next_steps, *shown.later_steps]
        items = [*shown.situation, *shown.plan, *shown.cost, *shown.result, *map(output.as_typed, steps)]
        for note in filter(None, map(_note_of, items)):
            send(note.text_id, note.facts, note.written(output.text))
        send_lines(output, items)

    def reporting_text(method):
        def print_and_report(output, text="", *style):
            if not is_muted:
                report("text", str(text))
            method(output, text, *style)

        return print_and_report

    Output.line, Output.log = reporting_text(Output.line), reporting_text(Output.log)
    Output.say, Output.note = reporting(Output.say), reporting(Output.note)
    Output.muted, Output.report = mute, print_and_report_findings
    Output.record, Output.show = record_and_report, show


def _note_of(item):
    match item:
        case Note():
            return item
        case Headline():
            return item.note
        case NextStep(condition=Note(text_id, facts)):
            return Note(text_id, {**facts, "command": str(item.command)})
        case Indented() | Detail() | Brief():
            return _note_of(item.item)
    return None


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
