"""The guard's probe starts a check early, and confirms it, only while the whole cluster refuses writes."""

import threading
from contextlib import closing

import pytest

from balsad.balsadm.guard.alerts import Alert, AlertTracker, CheckResult
from balsad.balsadm.guard.history import Timings
from balsad.balsadm.guard.outage_probe import OutageProbe
from balsad.errors import NoSpaceError
from balsad.testing import Cluster, Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.guard_process import guard_context
from tests.kit.waiting import wait_until


@pytest.fixture
def probe_of(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))

    def probe(*members, outage_s=0.0):
        endpoints = ",".join(member.endpoint for member in members)
        assert balsadm("cluster", "add", "prod", "--endpoints", endpoints).code == 0
        return closing(OutageProbe(guard_context(), Timings(outage_s=outage_s)))

    return probe


def test_a_full_database_starts_one_check_and_confirms_it(probe_of):
    def fill():
        member.put("key", "v" * 100_000)

    with Member("--quota-backend-bytes=200000") as member, probe_of(member) as probe:
        wait_until(lambda: not probe.confirms(threading.Event()), "the probe sees a healthy member")
        with pytest.raises(NoSpaceError):
            # The quota counts a write only once the backend has committed it.
            wait_until(fill, "the database is full")

        wait_until(probe.wants_check, "the probe sees the alarm")
        assert not probe.wants_check()
        assert probe.confirms(threading.Event())


@pytest.mark.long
def test_only_a_lost_majority_is_an_outage(probe_of):
    with Cluster(3) as cluster, probe_of(*cluster.members) as probe:
        cluster.members[0].stop()
        wait_until(lambda: not probe.confirms(threading.Event()), "the probe finds a member with a leader")

        cluster.members[1].stop()
        wait_until(probe.wants_check, "the last member has no leader")


def test_an_outage_that_is_too_young_is_left_to_the_second_check(probe_of):
    with Member() as member, probe_of(member, outage_s=3600.0) as probe:
        member.stop()

        assert not probe.wants_check()
        assert not probe.confirms(threading.Event())


def test_a_confirmed_finding_is_sent_after_one_check():
    tracker = AlertTracker(["channel"])
    found = [Alert(id="no-leader", severity="error", text="down"), Alert(id="disk-slow", text="slow")]

    due = tracker.record_check(CheckResult(now=1.0, found=found, confirmed=frozenset({"no-leader"})))

    assert [notification.alert.id for notification in due] == ["no-leader"]
