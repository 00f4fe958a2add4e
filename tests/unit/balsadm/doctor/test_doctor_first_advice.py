"""The first sentence about a fault names its cause, and not a symptom whose fix would do harm."""

from dataclasses import replace

from balsad.balsadm.cluster.verdict import ClusterState, Health
from balsad.balsadm.doctor.checks import diagnose
from balsad.balsadm.survey.logs.log_ranking import rank_messages
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis
from tests.kit.balsadm.scenes import headline
from tests.kit.balsadm.surveys import survey, with_last

DENIED = '{"level":"fatal","msg":"discovery failed","error":"cannot access data directory: permission denied"}'
MOUNT = "systemd[1]: var-lib-etcd.mount: Failed with result 'exit-code'."


def ranked_ids(*lines):
    return [logged.message.id for logged in rank_messages("\n".join(lines))]


def test_a_failed_mount_precedes_the_denied_access_that_it_causes():
    assert ranked_ids(MOUNT, DENIED) == ["mount-failed", "data-dir-not-accessible"]


def test_a_mount_that_failed_before_the_member_served_is_no_cause():
    assert ranked_ids(MOUNT, "ready to serve client requests", DENIED)[0] == "data-dir-not-accessible"


def test_a_peer_that_the_member_list_lacks_is_explained():
    assert ranked_ids('{"level":"warn","msg":"failed to find remote peer in cluster"}') == ["peer-unknown"]


def test_a_silent_member_whose_log_shows_that_it_waits_for_a_quorum_is_described_so():
    diagnosis = MemberDiagnosis(member="m3", host="host", running=True, message_id="not-published")
    facts = with_last(survey("up", "up", "hung"), diagnosis=diagnosis)

    (finding,) = diagnose(facts, ["member-down"])

    assert finding.facts["variant"] == "before-quorum"


def test_the_headline_says_that_requests_time_out():
    facts = with_last(survey("up", "up", "up"), health=Health.LAGGING)

    assert headline(replace(facts, state=ClusterState.AT_RISK)).note.text_id == "status.slow"
