"""What runs at an address, and which repair follows from that."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.identity import ServerId
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.server_reports import ServerReport, likely_client_urls
from balsad.balsadm.cluster.verdict import Contact, Health, Probe, Progress, Read, classify
from balsad.balsadm.doctor.checks import diagnose, with_way_out_first
from balsad.balsadm.survey.host_visits.data_check import DataCheck
from balsad.balsadm.survey.inputs import Depth
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_search.installation_search import possible_new_hosts
from balsad.balsadm.survey.member_search.revision_gaps import judge_gap
from balsad.balsadm.survey.member_search.second_cluster_reports import with_reports
from balsad.balsadm.survey.readings.host import DataState
from balsad.balsadm.survey.situations import situations
from balsad.balsadm.survey.table.actions import RecoverMember, Reset
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.balsadm.texts import Texts
from tests.kit.balsadm.surveys import AHEAD, RUNS, STATES, THREE, survey, with_last

DEFAULT_URL, FIRST_URL, THIRD_URL = "http://localhost:2380", "https://10.0.0.1:2380", "https://10.0.0.3:2380"
ENDPOINT = "https://10.0.0.3:2379"
FIRST, THIRD = KnownMember(name="m1", peer_urls=(FIRST_URL,)), KnownMember(name="n3", peer_urls=(THIRD_URL,))
PACKAGED = with_last(survey("up", installed=(FIRST, THIRD)), peer_urls=(DEFAULT_URL,))
REUNION = Reset("m1", members=(f"m1={FIRST_URL}", f"n3={THIRD_URL}"))


def single(cluster_id, peer_url, revision):
    """The server n3, as the only member of its cluster."""
    entry = KnownMember(id="1", name="n3", peer_urls=(peer_url,), client_urls=(ENDPOINT,))
    return ServerReport(endpoint=ENDPOINT, id=ServerId(cluster_id, 1), leader_id=1, revision=revision, members=[entry])


@pytest.mark.parametrize("revision", [1, 50])
def test_servers_that_a_package_has_started_alone_are_rebuilt_at_their_configured_urls(revision):
    facts = with_reports(PACKAGED, [single(0xC1, DEFAULT_URL, revision)])

    assert situations(facts)[0].id == "two-histories"
    assert situations(facts, Answers(source="m1"))[0].action == REUNION


def test_only_a_running_server_that_cannot_join_is_a_fault():
    running = replace(PACKAGED, installed=(FIRST, replace(THIRD, client_urls=(ENDPOINT,))))

    assert situations(PACKAGED)[0].id == "healthy"
    assert situations(running)[0].offer == REUNION


def test_a_neighbour_is_no_rival():
    assert with_reports(survey("up", "up"), [single(0xC2, THIRD_URL, 50)]) == survey("up", "up")


def test_an_empty_server_that_is_set_up_for_the_cluster_joins_it_without_a_rebuild():
    facts = with_reports(survey("up", "up", installed=(THIRD,)), [single(0xC2, THIRD_URL, 1)], related=[ENDPOINT])

    assert situations(facts, Answers(source="m1"))[0].action == RecoverMember("n3", THIRD_URL)


@pytest.mark.parametrize("revision", [1, 50])
def test_a_nameless_member_that_serves_its_own_cluster_is_joined_and_not_removed(revision):
    facts = with_reports(survey("up", "up", "unstarted"), [single(0xC2, THIRD_URL, revision)])

    (finding,) = diagnose(facts, ["cluster-mismatch"])
    assert finding.facts["found"] == "c2"
    assert situations(facts, Answers(source="m1"))[0].action == RecoverMember("n3", THIRD_URL)


def test_a_nameless_leader_has_started():
    progress = Progress(leader_id=2, committed=1, applied=1)
    follower = Probe(member_id=1, contact=Contact.CONNECTED, read=Read.SERVED, progress=progress)

    assert classify([follower, Probe(member_id=2, contact=Contact.NO_URL)]).members[2] is Health.UNREACHABLE
    assert likely_client_urls([THIRD_URL], ["https://10.0.0.1:2379"]) == [ENDPOINT]


def test_a_running_member_on_a_torn_copy_of_another_is_a_clone():
    check = DataCheck(output=SimpleNamespace(text=Texts("en")), depth=Depth.REPAIR, cluster_id=0xC1, has_quorum=True)
    torn = DataPosition(name="m3", cluster_id=0xC1, member_id=2, index=8, db_index=9, db_revision=5, fingerprint="f")

    evidence = check.judge_files(RUNS, THREE.members[2], torn)

    assert (evidence.data, evidence.data_of) == (DataState.OUTDATED, "2")


def test_a_member_that_lacks_the_revisions_of_a_quorum_is_the_only_one_to_be_repaired():
    facts = judge_gap(with_last(THREE, revision=94), "m3", 94)

    assert [situation.action for situation in situations(facts)] == [RecoverMember("m3")]


@pytest.mark.parametrize(("url", "blamed"), [(THIRD_URL, "client-url-shared"), (ENDPOINT, "peer-url")])
def test_of_two_equal_urls_the_one_on_the_wrong_port_is_blamed(url, blamed):
    facts = with_last(THREE, client_urls=(url,), peer_urls=(url,))

    assert [finding.id for finding in diagnose(facts, ["peer-url", "client-url-shared"])] == [blamed]


def test_doctor_begins_with_the_command_of_the_first_situation():
    facts = survey("up", "up", "up", "empty", "stopped")

    findings = with_way_out_first(diagnose(facts, ["member-down"]), situations(facts)[0])

    assert [finding.about for finding in findings] == ["m5", "m4"]


def test_a_member_on_which_the_quorum_depends_is_not_replaced_alone():
    facts = survey("up", "up", "empty", second_clusters=AHEAD[:1])

    assert situations(facts, Answers(source="m2"))[0].action == Reset("m2")


@pytest.mark.parametrize(("cluster_id", "expected"), [(0xC1, "two-histories"), (0xC2, "healthy")])
def test_a_removed_member_that_serves_alone_is_recognized_by_its_cluster_id(cluster_id, expected):
    entry = KnownMember(id="3", name="n3", peer_urls=(THIRD_URL,), client_urls=(ENDPOINT,))
    report = ServerReport(endpoint=ENDPOINT, id=ServerId(cluster_id, 3), leader_id=3, revision=50, members=[entry])

    facts = with_reports(with_last(survey("up", "up"), leader_id=1), [report])

    assert situations(facts)[0].id == expected


def test_a_nameless_member_behind_a_closed_ssh_port_is_examined_before_its_removal():
    first = situations(with_last(survey("up", "up", "unstarted"), host=STATES["denied"][1]))[0]

    assert (first.id, first.command) == ("no-access", "ssh host true")


def test_a_member_whose_address_another_has_taken_is_looked_for_at_the_silent_addresses():
    facts = survey("up", "stopped", "stopped")

    assert possible_new_hosts(facts.members[1], Problem("data-of-others"), facts) == ["127.0.0.1", "10.0.0.3"]
    assert possible_new_hosts(facts.members[1], Problem("two-etcds"), facts) == []


@pytest.mark.parametrize(("installed", "expected"), [((), "no-access"), ((THIRD,), "two-histories")])
def test_no_rebuild_leaves_out_the_rival_that_it_should_end(installed, expected):
    facts = with_reports(survey("up", "up", installed=installed), [single(0xC2, THIRD_URL, 50)], related=[ENDPOINT])

    assert situations(facts, Answers(source="m1"))[0].id == expected
