"""A repair says each thing once, and prints commands as they must be typed."""

from types import SimpleNamespace

import pytest

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.cli.repair.reporting import say_evidence
from balsad.balsadm.output.columns import width
from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.steps import StepProgress
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis, say_diagnoses
from balsad.balsadm.texts import LANGUAGES, Texts


def recording(language="en", *, is_terminal=False):
    """An output, its lines, and what it draws in place."""
    lines, drawn = [], []
    console = SimpleNamespace(print=lines.append, error=lines.append, write_error=drawn.append, flush=lambda: None)
    console.is_terminal = console.is_error_terminal = is_terminal
    session = SimpleNamespace(cluster_name="", for_this_cluster=str)
    return Output(console, Texts(language), format="simple", command="recover", session=session), lines, drawn


@pytest.mark.parametrize(("is_terminal", "count"), [(True, 0), (False, 2)])
def test_a_step_adds_a_line_only_without_a_terminal(is_terminal, count, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "80")
    output, lines, drawn = recording(is_terminal=is_terminal)
    progress = StepProgress(output, 2, has_shown_plan=True)

    for number in (1, 2):
        progress.begin(number, "停止" * 50)
        progress.end()

    assert (len(lines), bool(drawn)) == (count, is_terminal)
    assert all(width(line.removeprefix("\r\x1b[K")) < 80 for line in drawn)


@pytest.mark.parametrize("language", LANGUAGES)
def test_members_with_one_cause_share_a_sentence(language):
    def finding(name, path):
        evidence = {"id": "data-missing", "host": f"host-{name}", "path": path}
        return Finding(id="member-down", about=name, remedy="", facts={"reason": "-", "evidence": evidence})

    output, lines, _ = recording(language)

    say_evidence(output, [finding("m1", "/data"), finding("m2", "/other"), finding("m3", "/data")])

    assert [[name for name in ("m1", "m2", "m3") if name in line] for line in lines] == [["m1", "m3"], ["m2"]]


@pytest.mark.parametrize(("has_way_out", "count"), [(True, 1), (False, 2)])
def test_a_cause_is_explained_once_and_without_a_second_repair(has_way_out, count):
    output, lines, _ = recording()
    diagnoses = [MemberDiagnosis(member=name, host="host", message_id="log-broken") for name in ("m1", "m2")]

    say_diagnoses(output, diagnoses, has_way_out=has_way_out)

    assert len(lines) == count


def test_the_next_repair_keeps_the_flags_that_open_the_backups():
    output, _, _ = recording()
    output.backup_flags = ["--target=/a b", "--identity=key"]

    assert (
        output.advice("balsadm restore latest --identity new")
        == "balsadm restore latest --identity new '--target=/a b'"
    )
    assert output.advice("balsadm recover resume") == "balsadm recover resume"
