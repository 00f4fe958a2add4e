"""`AlertTracker`: one alert when a problem begins, and one resolution when it ends."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from balsad.balsadm.guard.alerts import RESOLVE_AFTER_S, Alert, AlertTracker, CheckResult, alert_key
from balsad.balsadm.guard.checks import as_one_outage

SPACE = Alert(id="alarm-space", about="a", text="The database is full.")
ERROR = replace(SPACE, severity="error")


def check(tracker, now, *found, **fields):
    """Record a check, deliver its notifications, and return them as `CHANNEL KIND`."""
    due = tracker.record_check(CheckResult(now=now, found=found, **fields))
    for notification in due:
        tracker.delivered(notification)
    return [
        f"{item.channel} {'resolved' if item.is_resolved else 'escalated' if item.is_escalation else 'alert'}"
        for item in due
    ]


def opened(*channels):
    tracker = AlertTracker(channels)
    check(tracker, 0, SPACE)
    check(tracker, 20, SPACE)
    return tracker


def test_the_second_check_alerts_and_the_resolution_is_sent_once():
    tracker = AlertTracker(["pager"])
    assert check(tracker, 0, SPACE) == []
    assert check(tracker, 20, SPACE) == ["pager alert"]
    assert check(tracker, 40, SPACE) == []
    assert check(tracker, 60) == []
    assert check(tracker, 40 + RESOLVE_AFTER_S) == ["pager resolved"]
    assert check(tracker, 60 + RESOLVE_AFTER_S) == []
    assert tracker.alerts == []


def test_a_flapping_problem_is_one_alert():
    tracker = AlertTracker(["pager"])
    sent = [item for at in range(0, 3600, 120) for item in check(tracker, at, *([SPACE] if at % 240 else []))]
    assert sent == ["pager alert"]


def test_a_new_problem_asks_for_one_early_check():
    tracker = AlertTracker(["pager"])
    check(tracker, 0, SPACE)
    assert tracker.has_unconfirmed
    check(tracker, 20)
    assert not tracker.has_unconfirmed


def test_an_escalation_is_sent_once_even_if_the_severity_flaps():
    tracker = opened("pager")
    sent = [check(tracker, 40 + at, alert) for at, alert in enumerate([ERROR, ERROR, SPACE, ERROR])]
    assert sent == [["pager escalated"], [], [], []]


def test_another_example_of_a_cluster_wide_finding_is_the_same_problem():
    assert alert_key("space-forecast", "a") == alert_key("space-forecast", "b")
    assert alert_key("member-down", "a") != alert_key("member-down", "b")


@pytest.mark.parametrize(
    "hidden",
    [{"is_blind": True}, {"unchecked": {"alarm-space"}}, {"silent": {"a"}}, {"symptoms": {("alarm-space", "a")}}],
)
def test_an_alert_that_the_check_may_hide_stays_open(hidden):
    tracker = opened("pager")
    assert check(tracker, 2 * RESOLVE_AFTER_S, **hidden) == []
    assert check(tracker, 3 * RESOLVE_AFTER_S) == ["pager resolved"]


def test_a_new_channel_gets_the_open_alerts_and_a_removed_one_no_resolution():
    tracker = opened("chat")
    tracker.set_channels(["pager"])
    assert check(tracker, 40, SPACE) == ["pager alert"]
    assert check(tracker, 40 + RESOLVE_AFTER_S) == ["pager resolved"]


def test_a_restart_repeats_nothing():
    assert check(AlertTracker(["pager"], opened("pager").alerts), 40, SPACE) == []


def test_an_outage_keeps_the_id_with_which_it_began():
    later = CheckResult(now=0, found=[Alert(id="unreachable", text="new"), Alert(id="no-answer", text="other")])
    assert as_one_outage(later, [Alert(id="no-leader", text="old")]).found == [Alert(id="no-leader", text="new")]


@given(st.lists(st.tuples(st.integers(1, 400), st.booleans(), st.booleans(), st.booleans()), max_size=60))
def test_alerts_and_resolutions_alternate(steps):
    tracker, now, sent = AlertTracker(["pager"]), 0.0, []
    for pause_s, is_found, is_blind, is_delivered in steps:
        now += pause_s
        for notification in tracker.record_check(
            CheckResult(now=now, found=[SPACE] if is_found else [], is_blind=is_blind)
        ):
            if is_delivered:
                tracker.delivered(notification)
                sent.append(notification.is_resolved)
    assert sent == [bool(at % 2) for at in range(len(sent))]


@pytest.mark.parametrize(("unread", "expected"), [("a", []), ("b", ["pager resolved"])])
def test_an_unread_host_keeps_only_its_own_alert_open(unread, expected):
    tracker, unexamined = opened("pager"), frozenset({(SPACE.id, unread)})
    times = (40, 60 + RESOLVE_AFTER_S)

    assert [sent for now in times for sent in check(tracker, now, unexamined=unexamined)] == expected
