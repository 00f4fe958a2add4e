"""What follows from the hosts' records of a rebuild: who waits, the next step, and the findings."""

from dataclasses import replace

import pytest

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.doctor.checks import diagnose
from balsad.balsadm.hosts.rebuild_record import RebuildRecord, agreed_record
from balsad.balsadm.survey.readings.cluster import OpenRepair
from balsad.balsadm.survey.readings.rebuild import RetiredBecause, WaitingHost
from balsad.balsadm.survey.situations import situations
from balsad.balsadm.survey.table.actions import RecoverMember, RemoveLost, RestartControlPlanes
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.balsadm.survey.table.situation import RECOVER, SituationId
from tests.kit.balsadm.surveys import RETIRED, half_rebuilt, survey

M1, M2, M3, M4 = (KnownMember(name=f"m{number}", peer_urls=(f"URL{number}",)) for number in range(1, 5))
RECORD = RebuildRecord(
    operation="stamp", machine="m1", cluster_id="b", revision=10**9, members=(M1, M2, M3), waiting=("m2", "m3")
)
BOTH_WAIT = half_rebuilt(WaitingHost.READY, WaitingHost.READY)


@pytest.mark.parametrize(
    ("voters", "missing"),
    [
        ([M1], [M2, M3]),
        ([M1, replace(M2, name="")], [M3]),
        ([M1, replace(M3, peer_urls=("ELSEWHERE",))], [M2]),
        ([M1, M2, M4], []),
    ],
)
def test_a_member_waits_until_it_has_joined_or_was_replaced(voters, missing):
    assert RECORD.missing_from(voters) == missing


@pytest.mark.parametrize(("is_learner", "missing"), [(False, []), (True, [M3])])
def test_a_member_that_was_a_voter_is_not_awaited_after_its_removal(is_learner, missing):
    earlier_list = [replace(M3, client_urls=("CLIENT3",), is_learner=is_learner)]

    assert RECORD.after_joins(earlier_list).missing_from([M1, M2]) == missing


def test_one_record_is_enough_to_end_a_wait_and_those_of_other_clusters_do_not_count():
    records = [RECORD, None, replace(RECORD, waiting=("m3",)), replace(RECORD, cluster_id="a", waiting=())]

    assert agreed_record(records, "b").waiting == ("m3",)
    assert agreed_record(records, "c") is None


@pytest.mark.parametrize(
    ("facts", "gone", "action"),
    [
        (BOTH_WAIT, (), RecoverMember("m2", "URL2")),
        (half_rebuilt(WaitingHost.LOST, WaitingHost.READY), (), RecoverMember("m3", "URL3")),
        (half_rebuilt(WaitingHost.LOST), ("m2",), RemoveLost("m2")),
        (half_rebuilt(WaitingHost.LOST), (), None),
        (half_rebuilt(WaitingHost.UNCONFIRMED), (), None),
        (half_rebuilt(WaitingHost.NOT_VISITED), (), None),
        (half_rebuilt(control_planes=("m1",)), (), RestartControlPlanes(("m1",))),
    ],
)
def test_only_a_member_whose_host_confirms_it_is_added_unasked(facts, gone, action):
    situation = situations(facts, Answers(gone=frozenset(gone)))[0]

    assert (situation.id, situation.action) == (SituationId.UNFINISHED_REBUILD, action)


def test_a_learner_is_finished_before_another_member_is_added():
    second, third = BOTH_WAIT.unfinished_rebuild.waiting
    facts = half_rebuilt(waiting=(second, replace(third, learner="3")))

    assert situations(facts)[0].action == RecoverMember("m3", "URL3")


def test_the_doctor_names_the_waiting_members_and_advises_recover():
    (finding,) = diagnose(BOTH_WAIT, ["rebuild-unfinished"])

    assert (finding.severity, finding.facts["members"], finding.remedy) == ("error", "m2, m3", RECOVER)


def test_nothing_is_done_while_the_rebuild_runs_on_another_machine():
    (situation,) = situations(replace(BOTH_WAIT, repair=OpenRepair(id="root@m1", is_running=True)))

    assert (situation.id, situation.action) == (SituationId.OPERATION_RUNNING, None)


@pytest.mark.parametrize(
    ("reason", "severity", "situation_id"),
    [
        (RetiredBecause.UNKNOWN, "error", SituationId.REMOVED),
        (RetiredBecause.LEFT_OUT, "info", SituationId.HEALTHY),
        (RetiredBecause.REMOVED, "info", SituationId.HEALTHY),
    ],
)
def test_the_retired_member_of_this_machine_is_named_and_never_added_unasked(reason, severity, situation_id):
    facts = survey("up", retired_here=replace(RETIRED, reason=reason))

    (finding,) = diagnose(facts, ["member-retired"])
    (situation,) = situations(facts)

    assert (finding.about, finding.severity) == ("m2", severity)
    assert (situation.id, situation.action) == (situation_id, None)
