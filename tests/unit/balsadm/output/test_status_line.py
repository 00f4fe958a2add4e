"""On a terminal, work that prints nothing shows its age."""

from types import SimpleNamespace

import pytest

from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.progress import CLEAR_LINE
from balsad.balsadm.output.steps import StepProgress
from balsad.balsadm.texts import Texts


class Terminal:
    is_terminal = is_error_terminal = True

    def __init__(self):
        self.written, self.now = "", 0.0
        session = SimpleNamespace(cluster_name="", for_this_cluster=str, runs_in_pods=False)
        self.output = Output(self, Texts("en"), format="simple", command="restore", session=session)
        self.output.status_line.clock = lambda: self.now
        self.output.end_progress()

    def error_from_thread(self, text, end=b""):
        self.written += text + end.decode()

    write_error = error_from_thread

    def error(self, text):
        self.written += text + "\n"

    def flush(self):
        pass

    def last_line_after(self, seconds):
        self.now += seconds
        self.output.status_line.tick()
        return self.written.rpartition(CLEAR_LINE)[2].rpartition("\n")[2]


@pytest.fixture
def terminal(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "40")
    return Terminal()


def test_silent_work_shows_its_age_from_two_seconds_on(terminal):
    with terminal.output.muted():
        lines = [terminal.last_line_after(1) for _ in range(3)]
    terminal.output.log("done")

    assert lines == ["", "Working (2 s)", "Working (3 s)"]
    assert terminal.written.endswith(f"{CLEAR_LINE}done\n")


def test_a_step_returns_after_other_output_until_it_ends(terminal):
    progress = StepProgress(terminal.output, 2)

    progress.begin(1, "stop")
    at_first = terminal.last_line_after(5)
    terminal.output.log("a note")
    after_note = terminal.last_line_after(2)
    progress.end()

    assert (at_first, after_note) == ("Step 1/2: stop (5 s)", "Step 1/2: stop (2 s)")
    assert terminal.last_line_after(2) == "Working (2 s)"


def test_a_long_step_is_shortened_before_its_age(terminal):
    StepProgress(terminal.output, 2).begin(1, "x" * 100)

    line = terminal.last_line_after(12)

    assert (len(line), line[-8:]) == (39, "x (12 s)")


def test_a_question_is_not_overwritten(terminal):
    terminal.output.clear_status_line()
    terminal.write_error("> ")

    assert terminal.last_line_after(60) == "> "
    with terminal.output.muted():
        assert terminal.last_line_after(2) == "Working (2 s)"
