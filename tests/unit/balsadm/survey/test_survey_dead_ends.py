"""A diagnosis names what it knows: the fatal line, the new addresses, the rejected clients and a possible loss."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.doctor.checks import diagnose
from balsad.balsadm.hosts.files import HostClock
from balsad.balsadm.survey.host_visits.rejected_clients import parse_rejections, still_rejected
from balsad.balsadm.survey.logs.log_ranking import find_last_words, rank_messages
from balsad.balsadm.survey.readings.cluster import CertificateFacts
from balsad.balsadm.survey.readings.copies import CopyKind, with_distinct_keys
from balsad.balsadm.survey.situations import situations
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.balsadm.survey.table.moved_hosts import with_implied_addresses
from balsad.balsadm.texts import Texts
from tests.kit.balsadm.compared_copies import own_keys
from tests.kit.balsadm.surveys import BOOTSTRAP, copy, survey, with_last

NOW = 1_800_000_000
EXPIRED = (
    "tls: failed to verify certificate: x509: certificate has expired or is not yet valid: current time A is after B"
)


def rejection(age_s, error=EXPIRED, endpoint="client", client="10.0.0.7"):
    time = f"{datetime.fromtimestamp(NOW - age_s, UTC):%Y-%m-%dT%H:%M:%S}.25Z"
    message = f"rejected connection on {endpoint} endpoint"
    return f'{{"level":"warn","ts":"{time}","msg":"{message}","remote-addr":"{client}:4711","error":"{error}"}}'


def rejected(lines, changed_at=None, zone="+0000"):
    clock = HostClock(NOW, zone, changed_at)
    return [item.client for item in still_rejected(parse_rejections(lines, clock), clock)]


@pytest.mark.parametrize(
    ("ages_s", "is_reported"),
    [((2, 1, 0), True), ((300, 180, 60), True), ((62, 61, 60), False), ((5, 5, 5), False), ((9000, 4000, 1), False)],
)
def test_only_a_client_that_is_still_trying_is_reported(ages_s, is_reported):
    assert rejected(map(rejection, ages_s)) == ["10.0.0.7"] * is_reported


@pytest.mark.parametrize(
    "fields", [{"error": "EOF"}, {"error": "remote error: tls: expired certificate"}, {"endpoint": "peer"}]
)
def test_a_scanner_and_a_peer_are_no_rejected_clients(fields):
    assert rejected(rejection(age_s, **fields) for age_s in (2, 1, 0)) == []


def test_rejections_from_before_a_renewal_are_not_reported():
    assert rejected(map(rejection, (4, 3, 2)), changed_at=NOW - 1) == []


def test_a_plain_log_has_the_time_zone_of_its_host():
    times = (f"{datetime.fromtimestamp(NOW + 8 * 3600 - age_s, UTC):%Y-%m-%d %H:%M:%S}" for age_s in (2, 1, 0))
    lines = [f'{time}.1 I | embed: rejected connection from "[fd00::7]:4711" (error "{EXPIRED}")' for time in times]
    assert rejected(lines, zone="+0800") == ["fd00::7"]


def with_hosts(facts, *changes):
    pairs = zip(facts.members, changes, strict=True)
    return replace(facts, members=tuple(replace(member, host=replace(member.host, **new)) for member, new in pairs))


def test_addresses_in_the_settings_are_not_asked_for():
    moves = [{"addresses_after_move": (f"10.1.0.{at}",), "configured_address": f"10.1.0.{at}"} for at in (1, 2, 3)]
    facts = with_hosts(survey("moved", "moved", "moved"), *moves)

    advice = situations(facts, with_implied_addresses(facts, Answers()))[0]
    action = situations(facts, with_implied_addresses(facts, Answers(addresses={"m2": "10.1.0.2"})))[0].action

    assert (str(advice.command), advice.action) == (
        "balsadm recover --address m1=10.1.0.1,m2=10.1.0.2,m3=10.1.0.3",
        None,
    )
    assert action.members == tuple(f"m{at}=https://10.1.0.{at}:2380" for at in (1, 2, 3))


@pytest.mark.parametrize(("suggested", "offered"), [("10.1.0.2", "10.1.0.2"), ("10.1.0.77", "ADDRESS")])
def test_a_retry_has_no_address_that_has_just_failed(suggested, offered):
    facts = with_hosts(survey("moved", "off", "off"), {}, {"suggested_address": suggested}, {})

    situation = situations(facts, Answers(addresses={"m2": "10.1.0.77"}))[0]

    assert str(situation.command) == f"balsadm recover --address m1=10.1.0.9,m2={offered},m3=ADDRESS"


@pytest.mark.parametrize("has_failed_to_join", [False, True])
def test_an_error_at_the_first_start_is_the_diagnosis_unless_new_data_prevents_it(has_failed_to_join):
    death = {"has_failed": True, "has_failed_to_join": has_failed_to_join, "fatal_error": "no such name"}
    facts = with_hosts(survey("up", "up", "unjoined"), {}, {}, {"bootstrap": BOOTSTRAP, **death})

    (finding,) = diagnose(facts, ["member-down"])

    assert (finding.facts["evidence"]["reason"] == "no such name") != has_failed_to_join
    assert (finding.remedy == BOOTSTRAP.start_command) != has_failed_to_join


def test_a_certificate_that_is_not_valid_yet_is_renewed_only_if_the_clocks_are_right():
    early = CertificateFacts(about="m3", starts_at=5000.0, expires_at=1e9)
    facts = with_last(survey("up", "up", "cut-off", certificates=(early,)), health=Health.TLS_REJECTED)

    situation = situations(facts)[0]

    assert (situation.facts["variant"], situation.action, situation.question) == ("early", None, "agree")
    assert [finding.facts["state"] for finding in diagnose(facts, ["cert-expiry"])] == ["early"]


def test_copies_with_the_same_keys_get_one_advice():
    copies = [
        copy(CopyKind.DIRECTORY, f"/{at}", at, comparison=own_keys(0, count)) for at, count in enumerate((4, 5, 5))
    ]
    assert [item.name for item in with_distinct_keys(copies)] == ["/2"]


@pytest.mark.parametrize(
    "line", ["80% of the file descriptor limit is used [used = 9]", "80% of file descriptors are used"]
)
def test_explain_knows_the_warning_about_descriptors(line):
    assert [entry.message.id for entry in rank_messages(line)] == ["many-files"]


@pytest.mark.parametrize("language", ["en", "zh"])
def test_a_message_with_advice_quotes_another_without_its_advice(language):
    texts = Texts(language)
    reason = texts("problem.no-voting-member", next="balsadm status")

    text = texts("finding.guard-failing", about="n1", reason=reason)

    assert text == texts("finding.guard-failing", about="n1", reason=reason.statement)


@pytest.mark.parametrize(
    ("line", "is_cause"),
    [
        ("/usr/local/bin/start-etcd: 7: ETCD_OPTS: parameter not set", True),
        ("etcd: /lib64/libc.so.6: version `GLIBC_2.34' not found", True),
        ('{"level":"info","msg":"closed etcd server"}', False),
        ('{"level":"warn","msg":"lost TCP streaming connection with remote peer"}', False),
        ("\truntime/proc.go:250 +0x1c9", False),
    ],
)
def test_the_last_line_of_a_failed_run_is_its_cause_unless_it_is_routine(line, is_cause):
    error = find_last_words([line, "etcd.service: Failed with result 'exit-code'.", "Failed to start etcd."])
    assert (error and error.line) == (line if is_cause else None)


def test_a_fatal_error_of_etcd_3_4_is_found_although_its_line_has_no_level():
    line = "cluster cannot be downgraded (current version: 3.4.23 is lower than determined cluster version: 3.5)."

    error = find_last_words([line, "etcd.service: Main process exited, code=exited, status=1/FAILURE"])

    assert (error.message_id, error.is_fatal) == ("version-incompatible", True)
