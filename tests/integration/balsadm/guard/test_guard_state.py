"""The guard's files. `samples/ce9d24df` was written by that release, and `samples/format_1` has the later additions."""

import os
import shutil

import pytest

from balsad.balsadm.backup.targets import open_target
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.guard import state
from balsad.balsadm.guard.action_log import ActionLog
from balsad.balsadm.guard.alerts import Alert, AlertTracker, CheckResult
from balsad.balsadm.guard.claims import Claim, ClaimStore
from balsad.balsadm.guard.formats import body_of, object_of
from balsad.balsadm.guard.state import ActionState, AlertState, QueueState
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.samples import FORMAT_SAMPLES

SAMPLES = FORMAT_SAMPLES / "guard"
RELEASED_DEDUP_KEY = "balsad-5eb9c4d3ab71703ccaf68d46e108ec26"


def test_status_reads_the_state_and_action_log_of_the_release(clusters, tmp_path):
    shutil.copytree(SAMPLES / "ce9d24df", tmp_path, dirs_exist_ok=True)
    clusters.write_text(clusters.read_text() + '[clusters.prod.guard.actions]\nmember = "always"')
    result = balsadm("-w", "json", "guard", "status").json["result"]
    assert [(alert["id"], alert["about"]) for alert in result["troubles"]] == [("member-down", "m2")]
    assert [(action["about"], action["state"]) for action in result["actions"]] == [("m2", "waits")]
    entries = [(entry["event"], entry.get("result")) for entry in result["journal"]]
    assert entries == [("pause", None), ("end", "failed"), ("begin", "")]
    (call,) = balsadm("-w", "json", "audit", "--call", "recover").json["result"]["entries"]
    assert (call["call"], call["result"]) == ("recover member", "ssh failed")


def test_an_incident_that_the_release_opened_is_resolved_and_not_repeated():
    (alert,) = state.read(AlertState, str(SAMPLES / "ce9d24df/state/guard/prod.json")).troubles
    tracker = AlertTracker(["pager"], [alert])
    assert tracker.record_check(CheckResult(now=alert.seen + 120, found=[alert])) == []
    (resolution,) = tracker.record_check(CheckResult(now=alert.seen + 1000, found=[]))
    assert body_of("pagerduty", object_of("prod", resolution, "text"))["dedup_key"] == RELEASED_DEDUP_KEY


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("ce9d24df/state/guard/actions/prod.json", ({}, 0, 0)),
        ("format_1/slow-leader.json", ({"m2": 1766500000}, 1766500120, 1766499880)),
    ],
)
def test_the_stored_history_of_the_leaders_disk_opens(name, expected):
    history = state.read(ActionState, str(SAMPLES / name)).history
    assert history.looked == 1766500120
    assert (history.slow_leader, history.fast_since, history.fast_at) == expected


def test_the_stored_queue_claims_and_window_open():
    (queued,) = state.read(QueueState, str(SAMPLES / "format_1/queue.json")).messages
    assert body_of("pagerduty", queued.message)["payload"]["class"] == "member-down"
    target = open_target(str(SAMPLES / "format_1/target"), {}, {})
    assert ClaimStore(target, "c1", "b", 300).of_others(1766500000) == {Claim("f0", "member-down", "m2", "error")}
    assert ActionLog(target, "c1").read().maintenance.members == {"m2": 1766500600}


def test_status_lists_only_what_the_last_check_found(clusters):
    alerts = [Alert(id="open", text="x", seen=9.0), Alert(id="resolving", text="y", seen=8.0)]
    state.write(state.path_of(AlertState, "prod"), AlertState(looked=9.0, troubles=alerts))
    result = balsadm("-w", "json", "guard", "status")
    assert (result.code, [alert["id"] for alert in result.json["result"]["troubles"]]) == (1, ["open"])


def test_a_truncated_file_is_reported_and_reads_as_empty(tmp_path):
    (tmp_path / "prod.json").write_text('{"format": 1, "loo')
    problems = []
    assert state.read(AlertState, str(tmp_path / "prod.json"), problems.append) == AlertState()
    assert state.read(AlertState, str(tmp_path / "missing.json"), problems.append) == AlertState()
    assert [problem.id for problem in problems] == ["guard-state-damaged"]


def test_only_one_guard_of_a_cluster_runs_on_a_machine(tmp_path):
    path = str(tmp_path / "prod.json")
    assert not state.is_locked(path)
    lock = state.lock(path)
    assert state.is_locked(path)
    with pytest.raises(Problem, match="guard-runs"):
        state.lock(path)
    os.close(lock)
