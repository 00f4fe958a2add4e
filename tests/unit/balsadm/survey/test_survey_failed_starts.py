"""Clusters that have never formed, members that keep dying, and the errors of their supervisors."""

from dataclasses import replace

import pytest

from balsad.balsadm.hosts.supervisors.interface import RestartRecord
from balsad.balsadm.survey.host_visits.restarts import judge_restarts
from balsad.balsadm.survey.logs.log_ranking import rank_messages
from balsad.balsadm.survey.situations import situations
from tests.kit.balsadm.surveys import BOOTSTRAP, FIRST_LOG, FIRST_SETTINGS, SNAPSHOT, UNMOUNTED, survey, with_last

STARTS, SERVES = "configuring peer listeners", "ready to serve client requests"
FATAL = '{"level":"fatal","msg":"failed to commit tx","error":"no space left on device"}'
TIMEOUT = "etcd.service: start operation timed out. Terminating."


def forming(last, **fields):
    facts = survey("forming", "forming", last)
    return with_last(facts, host=replace(facts.members[-1].host, **fields))


def setting(name, value):
    return replace(BOOTSTRAP, values={**FIRST_SETTINGS, name: value})


@pytest.mark.parametrize(
    ("facts", "cause"),
    [
        (forming("new"), "unstarted"),
        (forming("forming", is_running=False), "unstarted"),
        (forming("new", has_failed=True), "error"),
        (forming("new", has_failed=True, bootstrap=setting("initial-cluster-state", "existing")), "existing"),
        (forming("forming", bootstrap=setting("initial-cluster-token", "other")), "differ"),
        (forming("forming", bootstrap=setting("initial-cluster", "other")), "differ"),
        (forming("forming", position=replace(FIRST_LOG, cluster_id=2)), "outdated"),
        (forming("forming", logs_rejection=True), "rejected"),
        (forming("forming"), "apart"),
    ],
)
def test_an_unformed_cluster_gets_its_cause_and_both_ways_but_no_action(facts, cause):
    (situation,) = situations(facts)
    assert (situation.id, situation.facts["variant"], situation.action) == ("unformed", cause, None)
    assert str(situation.otherwise) == "balsadm recover --from FILE"
    assert "s3cret" not in repr(situation)


@pytest.mark.parametrize("is_running", [True, False])
def test_a_member_that_runs_with_the_wrong_state_is_stopped_before_its_start(is_running):
    existing = setting("initial-cluster-state", "existing")

    (situation,) = situations(forming("new", has_failed=True, is_running=is_running, bootstrap=existing))

    assert ("systemctl stop etcd && systemctl start" in str(situation.command)) == is_running


@pytest.mark.parametrize("facts", [survey("new", "new", "new"), replace(forming("new"), has_record=True)])
def test_a_cluster_that_may_have_been_wiped_is_asked_for_its_data_first(facts):
    (situation,) = situations(facts)
    assert (situation.id, situation.action, situation.facts["empty_start"]) == (
        "no-data",
        None,
        BOOTSTRAP.start_command,
    )


@pytest.mark.parametrize(
    "facts",
    [
        forming("off"),
        forming("stopped", bootstrap=BOOTSTRAP),
        forming("forming", position=replace(FIRST_LOG, term=2)),
        forming("forming", position=replace(FIRST_LOG, begins=3)),
        forming("unmounted", obstacle=UNMOUNTED, bootstrap=BOOTSTRAP),
        replace(forming("new"), copies=(SNAPSHOT,)),
    ],
)
def test_a_sign_of_data_or_an_unexamined_host_rules_out_a_new_cluster(facts):
    assert not facts.has_no_data


@pytest.mark.parametrize(
    ("ending", "cause"),
    [
        ("", "killed"),
        (FATAL, "fatal"),
        ("etcd.service: Failed with result 'oom-kill'.", "out-of-memory"),
        ("received signal; shutting down", "signal"),
    ],
)
def test_repeated_deaths_are_reported_with_the_last_cause(ending, cause):
    restarts = judge_restarts(RestartRecord(count=2, lines=[STARTS, SERVES, STARTS, SERVES, ending, STARTS, SERVES]))
    assert (restarts.count, restarts.cause) == (2, cause)


def test_a_pod_that_is_stopped_repeatedly_points_to_its_probe():
    record = RestartRecord(count=5, lines=[STARTS, SERVES, "received signal; shutting down"], has_only_last_run=True)
    assert judge_restarts(record).cause == "probe"


@pytest.mark.parametrize(
    "record",
    [
        RestartRecord(count=1, lines=[STARTS, SERVES] * 4),
        RestartRecord(count=9, lines=[STARTS, SERVES, *[STARTS, FATAL] * 8, STARTS, SERVES]),
        RestartRecord(count=9, lines=[STARTS, FATAL], has_only_last_run=True),
        RestartRecord(count=9),
    ],
    ids=["by hand", "failed starts", "failed starts of a pod", "long ago"],
)
def test_other_restarts_stay_quiet(record):
    assert judge_restarts(record) is None


@pytest.mark.parametrize(
    ("text", "message_id"),
    [
        ("Job for etcd.service failed because the control process exited with error code.", "service-failed"),
        ("Job for etcd.service failed because a timeout was exceeded.", "unit-timeout"),
        ("etcd.service: Failed with result 'timeout'.", "unit-timeout"),
        ('fatal: [n1]: FAILED! => {"msg": "Unable to start service etcd: ..."}', "service-failed"),
        (
            "--initial-cluster must include a=http://a:2380 given --initial-advertise-peer-urls",
            "advertised-urls-differ",
        ),
        ("error #0: client: endpoint http://a:2379 exceeded header timeout", "cluster-unavailable"),
        (f"{FATAL}\netcd.service: Failed with result 'exit-code'.", "disk-full"),
        (f"{STARTS}\n{TIMEOUT}", "unit-timeout"),
        (f"{STARTS}\n{SERVES}\n{TIMEOUT}", "readiness-unreported"),
    ],
)
def test_explain_knows_what_people_paste_first(text, message_id):
    assert [entry.message.id for entry in rank_messages(text)] == [message_id]
