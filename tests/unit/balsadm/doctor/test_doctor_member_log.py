"""The log line that explains why a member does not come back. The lines are etcd's and systemd's."""

import json

import pytest

from balsad.balsadm.doctor.checks import diagnose
from balsad.balsadm.invocation.launcher import wait_for_cause
from balsad.balsadm.output.faults import without_time
from balsad.balsadm.output.render import Renderer
from balsad.balsadm.survey.host_visits.logged_errors import is_about_client_certificate, with_logged_error
from balsad.balsadm.survey.logs.log_ranking import find_repeated_stop, has_failed_repeatedly
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis, describe_diagnoses, with_log
from balsad.balsadm.survey.logs.messages import find_messages, quote
from balsad.balsadm.survey.readings.host import HostAccess, HostEvidence
from balsad.balsadm.texts import LANGUAGES, Texts
from tests.unit.balsadm.doctor.test_doctor_checks import SILENT, with_member


def entry(level, message, **fields):
    return json.dumps({"level": level, "ts": "2026-12-18T15:00:04Z", "msg": message, **fields}, separators=(",", ":"))


STARTING = entry("info", "Running: ", args=["etcd"])
SERVING = entry("info", "ready to serve client requests")
IN_USE = entry("fatal", "discovery failed", error="listen tcp 10.0.0.33:2380: bind: address already in use")
NO_PEER = entry("warn", "prober detected unhealthy status", error="dial tcp 10.0.0.31:2380: i/o timeout")
PLAIN = entry("warn", "rejected connection", error="tls: first record does not look like a TLS handshake")
PROXY = entry("warn", "prober detected unhealthy status", error="proxyconnect tcp: dial tcp 127.0.0.1:3128: refused")
EXITED = "etcd.service: Main process exited, code=exited, status=1/FAILURE"
DENIED = entry("panic", "failed to open database", error="open /d/member/snap/db: permission denied")
BAD_VALUE = 'invalid value "many" for flag -snapshot-count: parse error'


def diagnosis(*lines, running=False):
    return with_log(MemberDiagnosis(member="etcd03", host="10.0.0.33", state="failed", running=running), lines)


@pytest.mark.parametrize(
    ("lines", "running", "message_id", "is_fatal"),
    [
        ([SERVING, STARTING, IN_USE, EXITED], False, "address-in-use", True),
        ([STARTING, IN_USE, EXITED, BAD_VALUE, "Usage:", EXITED], False, "flag-invalid", True),
        ([SERVING, "panic: something new", "goroutine 1 [running]:", EXITED], False, "", True),
        ([STARTING, DENIED, "panic: failed to open database", EXITED], False, "data-dir-not-accessible", True),
        ([SERVING, EXITED.replace("1/FAILURE", "203/EXEC")], False, "unit-not-started", True),
        ([STARTING, IN_USE, EXITED, STARTING, NO_PEER], True, "peer-lost", False),
        ([STARTING, NO_PEER, PLAIN], True, "peer-lost", False),
        ([STARTING, NO_PEER, *[PLAIN] * 30], True, "plain-for-tls", False),
        ([STARTING, PROXY, NO_PEER], True, "proxy-in-the-way", False),
    ],
)
def test_the_line_with_the_cause_is_selected(lines, running, message_id, is_fatal):
    found = diagnosis(*lines, running=running)

    assert (bool(found.log_line), found.message_id, found.is_fatal) == (True, message_id, is_fatal)
    for texts in map(Texts, LANGUAGES):
        lines = Renderer(texts).lines(describe_diagnoses([found], has_way_out=False))
        assert any(without_time(found.log_line) in line for line in lines)


@pytest.mark.parametrize("lines", [[], [IN_USE, STARTING, SERVING], [SERVING, NO_PEER, "Stopped etcd.service."]])
def test_a_member_that_was_only_stopped_has_no_cause(lines):
    assert diagnosis(*lines).log_line == ""


@pytest.mark.parametrize(
    "line",
    [
        entry("fatal", "failed", args=["--discovery-password", "hunter2"]),
        entry("fatal", "failed", error="Get https://user:hunter2@10.0.0.31/: EOF"),
        entry("fatal", "failed", error='request header:<ID:1 > authenticate:<name:"a" password:"x hunter2" >'),
        "panic: ETCD_ROOT_PASSWORD=hunter2 is unusable",
        'invalid value "hunter2" for flag -auth-token: parse error',
        "panic: " + "x" * 480 + " https://user:hunter2" + "y" * 100 + "@host",
    ],
)
def test_secrets_are_masked(line):
    shown = diagnosis(line).log_line

    assert shown and "hunter2" not in shown


def test_a_member_that_rejects_a_removed_one_has_not_exited():
    rejected = entry("warn", "rejected stream from remote peer because it was removed")

    assert not diagnosis(SERVING, rejected).is_fatal


def test_control_characters_are_escaped():
    line = "\x1b[31m" + entry("fatal", "a\x1b]0;title\x07\nNext: rm") + "\x1b[0m"

    assert diagnosis(line).log_line == r"2026-12-18T15:00:04Z a\x1b]0;title\x07\nNext: rm"


@pytest.mark.parametrize(("found", "variant"), [(diagnosis(IN_USE), "exited"), (diagnosis(running=True), "running")])
def test_a_member_that_fails_or_runs_is_not_called_stopped(found, variant):
    host = HostEvidence(access=HostAccess.EXAMINED, is_running=found.running, has_failed=found.is_fatal)

    (finding,) = diagnose(with_member(3, **SILENT, host=host, diagnosis=found), ["member-down"])

    assert finding.facts["variant"] == variant


@pytest.mark.parametrize(
    ("message", "error", "is_other"),
    [
        ("rejected connection on peer endpoint", "x509: certificate is valid for 10.0.0.31, not 10.0.0.254", True),
        ("rejected connection on peer endpoint", "x509: certificate is valid for 10.0.0.31, not 10.0.0.32", False),
        ("rejected connection on client endpoint", "x509: certificate has expired or is not yet valid", True),
        ("prober detected unhealthy status", "x509: certificate has expired or is not yet valid", False),
    ],
)
def test_the_rejection_of_a_client_does_not_blame_the_certificates_of_members(message, error, is_other):
    found = diagnosis(entry("warn", message, error=error), running=True)

    assert found.message_id.startswith("certificate-")
    assert is_about_client_certificate(found, frozenset({"10.0.0.31", "10.0.0.32"})) == is_other


def test_only_stops_in_quick_succession_are_blamed_on_another_program():
    run = [STARTING, SERVING, entry("info", "received signal; shutting down", signal="terminated")]
    yesterday = [line.replace("12-18", "12-17") for line in run]

    assert find_repeated_stop([*run, *run]).message_id == "stopped-by-signal"
    assert find_repeated_stop([*yesterday, *run]) is None
    assert find_repeated_stop([*run, *run, STARTING]) is None


@pytest.mark.parametrize(
    ("field", "value"),
    [("environment-variable", "ETCD_NAME"), ("determined-cluster-version", "3.6"), ("snapshot-file-path", "/d/1.db")],
)
def test_a_line_keeps_the_fields_that_name_its_subject(field, value):
    line = entry("fatal", "failed", stacktrace="main.main", **{field: value})

    assert diagnosis(line).log_line.endswith(f" failed ({field}={value})")


def test_a_member_that_is_about_to_fail_again_is_explained_by_its_last_exit():
    run = [STARTING, entry("info", "closing etcd server"), NO_PEER]
    running = MemberDiagnosis(member="m3", host="10.0.0.33", running=True)

    assert with_log(running, [*run, IN_USE, *run]).message_id == "address-in-use"
    assert with_log(running, [*run, IN_USE, STARTING, SERVING, *run[1:]]).log_line == ""


def test_an_operation_waits_for_the_error_of_a_run_that_has_just_begun():
    running = MemberDiagnosis(member="m3", host="10.0.0.33", running=True)
    logs = iter([[STARTING], [STARTING, IN_USE]])

    assert wait_for_cause(lambda: with_log(running, next(logs))).message_id == "address-in-use"


@pytest.mark.parametrize(
    "error",
    [
        "x509: certificate is valid for 10.0.0.31, 127.0.0.1, not 10.0.0.101",
        'tls: "10.0.0.101" does not match any of DNSNames ["etcd01"]',
    ],
)
@pytest.mark.parametrize(("count", "source"), [(3, ""), (40, "10.0.0.101")])
def test_only_a_frequently_rejected_address_is_that_of_a_peer(error, count, source):
    rejected = entry("warn", "rejected connection on peer endpoint", error=error)

    found = diagnosis(STARTING, *[rejected] * count, running=True)

    assert with_logged_error(HostEvidence(), found, {"10.0.0.31"}).rejected_source == source


def test_a_kill_before_a_run_that_has_ended_cleanly_is_no_cause():
    killed = ["Starting etcd.service...", "etcd.service: Failed with result 'oom-kill'."]
    stopped = ["Starting etcd.service...", "etcd.service: Deactivated successfully."]

    assert diagnosis(*stopped, *killed).message_id == "out-of-memory"
    assert diagnosis(*killed, *stopped).message_id == ""


@pytest.mark.parametrize(
    ("lines", "has_failed"),
    [
        ([STARTING, IN_USE, EXITED, STARTING, IN_USE, EXITED, STARTING], True),
        ([SERVING, STARTING, IN_USE, IN_USE, EXITED, STARTING], False),
        ([STARTING, IN_USE, EXITED, STARTING, IN_USE, EXITED, STARTING, SERVING], False),
    ],
)
def test_a_start_after_two_failed_runs_is_suspect_until_it_serves(lines, has_failed):
    assert has_failed_repeatedly(lines) == has_failed


@pytest.mark.parametrize(
    ("line", "message_id", "quoted"),
    [
        ("error reading server preface: remote error: tls: bad certificate", "certificate-refused", "bad certificate"),
        ("error reading server preface: EOF", "plain-for-tls", "error reading server preface"),
        (
            entry("warn", "rejected connection", error="x509: certificate specifies an incompatible key usage"),
            "certificate-usage",
            "certificate specifies an incompatible key usage",
        ),
        ("member 8e has already been bootstrapped", "already-bootstrapped", "member 8e has already been bootstrapped"),
        (
            "panic: unmarshal should never fail (proto:\u00a0cannot parse invalid wire-format data)",
            "old-log-undecodable",
            "unmarshal should never fail (proto: cannot parse invalid wire-format data)",
        ),
    ],
)
def test_the_innermost_cause_is_explained_in_the_words_of_the_log(line, message_id, quoted):
    assert [(message.id, quote(message, line)) for message in find_messages(line)] == [(message_id, quoted)]
