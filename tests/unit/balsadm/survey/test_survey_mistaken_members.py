"""Names and addresses are hints: none of them makes one server pass for another."""

from dataclasses import replace

import pytest

from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.doctor.checks import diagnose
from balsad.balsadm.survey.situations import situations
from balsad.balsadm.survey.table.actions import RecoverMember
from balsad.balsadm.survey.table.situation import SituationId
from tests.kit.balsadm.surveys import RUNS, THREE, survey, with_last

LOOPBACK = ("http://localhost:2380",)


@pytest.mark.parametrize("state", ["readded", "unjoined"])
def test_a_newcomer_with_the_name_of_a_member_leads_to_no_repair(state):
    facts = survey("up", "up", state)

    (situation,) = situations(with_last(facts, name="3", host=replace(facts.members[-1].host, installed_name="m2")))

    assert (situation.action, situation.offer) == (None, None)
    assert (situation.facts["variant"], situation.facts["name"]) == ("namesake", "m2")
    assert str(situation.otherwise) == "balsadm member remove 3 --gone"


def test_a_newcomer_whose_start_has_left_a_blank_db_is_repaired():
    facts = survey("up", "up", "unjoined")

    (situation,) = situations(with_last(facts, name="3", host=replace(facts.members[-1].host, lacks_log=True)))

    assert situation.action == RecoverMember("n3", "https://10.0.0.3:2380")


@pytest.mark.parametrize(
    ("facts", "is_reported"),
    [
        (with_last(THREE, peer_urls=LOOPBACK), True),
        (with_last(survey("up"), peer_urls=LOOPBACK, host=replace(RUNS, peer_listen_urls=("http://h:2380",))), True),
        (with_last(survey("up"), peer_urls=LOOPBACK, host=replace(RUNS, peer_listen_urls=LOOPBACK)), False),
    ],
)
def test_a_loopback_peer_url_is_reported_only_if_other_hosts_are_involved(facts, is_reported):
    states = [finding.facts["state"] for finding in diagnose(facts, ["peer-url"])]

    assert states == ["loopback"] * is_reported


def test_a_member_that_waits_on_an_empty_directory_is_described_so():
    facts = with_last(survey("up", "up", "hung"), host=replace(RUNS, waits_without_data=True))

    (finding,) = diagnose(facts, ["member-down"])

    assert finding.facts["variant"] == "empty"


def test_a_member_that_rejects_all_tokens_is_restarted():
    facts = with_last(THREE, rejects_tokens=True)

    (finding,) = diagnose(facts, ["member-down"])

    assert (finding.severity, str(finding.remedy)) == ("error", "balsadm restart m3")


def test_the_source_address_that_peers_reject_is_named():
    rejecting = replace(RUNS, rejected_source="10.0.0.101")
    facts = with_last(survey("cut-off", "cut-off"), health=Health.NO_QUORUM, host=rejecting)

    situation = situations(facts)[0]

    assert (situation.id, situation.facts["addresses"]) == (SituationId.REJECTED, "10.0.0.101")
