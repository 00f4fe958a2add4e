"""A repair says each thing once, and prints commands as they must be typed."""

from queue import SimpleQueue
from types import SimpleNamespace

import pytest

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import (
    NextCommand,
    ReleaseChange,
    balsadm,
    of_cluster,
    restart_with,
)
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.stored_command import decode_advice
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.output.columns import width
from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.render import Renderer
from balsad.balsadm.output.report import Faults, NextStep, Report
from balsad.balsadm.output.steps import StepProgress
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis, describe_diagnoses
from balsad.balsadm.survey.table.actions import AddOnHost, RenewCertificates
from balsad.balsadm.texts import LANGUAGES, Note, Texts
from balsad.balsadm.texts.commands import commands_of
from tests.kit.waiting import TIMEOUT_S


def recording(language="en", *, is_terminal=False, runs_in_pods=False):
    """An output, its lines, and what it draws in place."""
    lines, drawn = [], []
    console = SimpleNamespace(print=lines.append, error=lines.append, write_error=drawn.append, flush=lambda: None)
    console.error_from_thread = lines.append
    console.is_terminal = console.is_error_terminal = is_terminal
    session = SimpleNamespace(cluster_name="", for_this_cluster=str, runs_in_pods=runs_in_pods)
    return Output(console, Texts(language), format="simple", command="recover", session=session), lines, drawn


@pytest.mark.parametrize("is_terminal", [True, False])
@pytest.mark.parametrize(("is_verbose", "count"), [(False, 0), (True, 2)])
def test_a_short_step_adds_a_line_only_with_verbose(is_terminal, is_verbose, count, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "80")
    output, lines, drawn = recording(is_terminal=is_terminal)
    output.is_verbose = is_verbose
    progress = StepProgress(output, 2)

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

    output.show(Report(situation=[Faults([finding("m1", "/data"), finding("m2", "/other"), finding("m3", "/data")])]))

    assert [[name for name in ("m1", "m2", "m3") if name in line] for line in lines] == [["m1", "m3"], ["m2"]]


def test_a_path_with_one_members_name_is_not_stated_for_the_others():
    def finding(name):
        evidence = {"id": "data-missing", "host": "localhost", "path": f"/data/{name}.etcd"}
        return Finding(id="member-down", about=name, remedy="", facts={"reason": "-", "evidence": evidence})

    output, lines, _ = recording()

    output.show(Report(situation=[Faults([finding("m1"), finding("m2")])]))

    (line,) = lines
    assert line.index("/data/m1.etcd") < line.index("m2")


@pytest.mark.parametrize(("has_way_out", "count"), [(True, 1), (False, 2)])
@pytest.mark.parametrize("message_id", ["log-broken", "peer-lost"])
def test_a_cause_is_explained_once_and_without_a_second_repair(message_id, has_way_out, count):
    output, lines, _ = recording()
    diagnoses = [MemberDiagnosis(member=name, host="host", message_id=message_id) for name in ("m1", "m2")]

    output.show(Report(situation=describe_diagnoses(diagnoses, has_way_out=has_way_out)))

    assert len(lines) == count


def test_a_log_gets_a_wait_that_lasts(monkeypatch):
    monkeypatch.setattr(TIMING, "log_quiet_s", 0)
    output, _, _ = recording()
    logged = SimpleQueue()
    output.console.error_from_thread = logged.put

    output.status("copy.compares", name="m2")

    assert logged.get(timeout=TIMEOUT_S) == output.text("copy.compares", name="m2")


@pytest.mark.parametrize("language", LANGUAGES)
@pytest.mark.parametrize("text_id", ["member.reinstall", "problem.second-member-silent"])
def test_a_terminal_never_breaks_a_command_within_a_sentence(language, text_id):
    command = "balsadm -C prod member add a-member-with-a-long-name --host a-host-with-a-long-name"
    note = Note(text_id, {"name": "m1", "other": "m2", "other_id": "2", "version": "3.4", "command": command})

    lines = Renderer(Texts(language), cells=40).lines([note])

    assert len(lines) > 1 and any(command in line for line in lines)


def test_the_next_steps_of_all_repairs_come_last_unless_the_run_has_done_them():
    (output, lines, _), (repair, _, _) = recording(), recording()
    repair.continue_report(output)

    repair.show(Report(next_steps=[NextStep(None, "merge", can_wait=True), NextStep(None, "repair m3", can_wait=True)]))
    output.withdraw("repair m3")
    output.show(Report(result=["done"], next_steps=[NextStep(None, "start m2")]))
    output.finish()

    assert lines == ["done", "", "    start m2", "", output.text("next.later"), "    merge"]


def test_the_next_repair_keeps_the_flags_that_open_the_backups():
    output, _, _ = recording()
    output.backup_flags = ["--target=/a b", "--identity=key"]

    assert (
        output.advice(balsadm("restore", "latest", "--identity", "new"))
        == "balsadm restore latest --identity new '--target=/a b'"
    )
    assert output.advice(balsadm("recover resume")) == "balsadm recover resume"


@pytest.mark.parametrize(
    ("command", "mentioned"),
    [
        (RenewCertificates(includes_ca=True).line, "Secret"),
        (commands_of(Problem("certificate-ended"))[0], "Secret"),
        (Problem("still-full").suggest(restart_with({"a": 1, "b": 2})).next_commands[0], "--a=1 --b=2"),
        (ReleaseChange.of("upgrade", "--to", "PATH"), "image"),
        (AddOnHost("NAME", "HOST").line, "replicas"),
    ],
)
def test_a_command_that_pods_refuse_is_replaced_by_a_comment(command, mentioned):
    advice = recording(runs_in_pods=True)[0].advice(command)

    assert advice.startswith("# ") and mentioned in advice
    assert recording()[0].advice(command) == str(command)


@pytest.mark.parametrize("command", ["balsadm certs", "balsadm upgrade --check --to 3.6", "balsadm get 'a --set b'"])
def test_other_commands_are_suggested_for_pods_too(command):
    assert recording(runs_in_pods=True)[0].advice(decode_advice(command)) == command


@pytest.mark.parametrize(
    ("command", "selected"),
    [
        ("balsadm get 'balsadm -C'", "balsadm -C prod get 'balsadm -C'"),
        ("balsadm status; balsadm cluster list", "balsadm -C prod status; balsadm cluster list"),
        ('balsadm get "$(printf a)"', 'balsadm -C prod get "$(printf a)"'),
        ("mount /data && balsadm recover", "mount /data && balsadm -C prod recover"),
        ("chown balsadm /srv/backups", "chown balsadm /srv/backups"),
        ("balsadm -C other status", "balsadm -C other status"),
    ],
)
def test_the_cluster_is_selected_only_where_balsadm_is_the_program(command, selected):
    assert str(of_cluster(decode_advice(command), "prod")) == selected


def test_the_cluster_is_selected_after_sudo_and_the_program():
    command = NextCommand("recover", sudo="sudo A=b /opt/balsadm/bin/balsadm")

    assert str(of_cluster(command, "prod")) == "sudo A=b /opt/balsadm/bin/balsadm -C prod recover"


@pytest.mark.parametrize("is_refused", [False, True])
def test_the_note_of_a_planner_follows_the_cost_and_survives_a_refusal(is_refused):
    output, lines, _ = recording()
    with output.findings_as("cost"):
        output.add_note("problem.tool", text="note")
        output.add_cost("cost")
        output.add_plan("plan")
    assert lines == []

    if is_refused:
        output.show_failure(["refusal"])
    output.finish()

    assert list(filter(None, lines)) == (["cost", "note", "refusal"] if is_refused else ["plan", "cost", "note"])
