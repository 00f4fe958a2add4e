"""Several guards, maintenance windows and the heartbeat, with real files and webhooks but simulated checks."""

from __future__ import annotations

import socket
import time
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace

import pytest

from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.guard.action_log import open_action_log
from balsad.balsadm.guard.alerts import Alert, CheckResult
from balsad.balsadm.guard.channels import Channel
from balsad.balsadm.guard.claims import Claim, ClaimStore
from balsad.balsadm.guard.history import Timings
from balsad.balsadm.guard.journal import ActionRecord, Entry, Event, Reason
from balsad.balsadm.guard.maintenance import GuardBusyError, Window
from balsad.balsadm.guard.notifier import Notifier
from balsad.balsadm.operations.engine.host_lock import Owner
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.guard_process import guard_context
from tests.kit.fakes.shared_target import SharedTarget
from tests.kit.fakes.webhook import Webhook
from tests.kit.waiting import wait_until

M2 = Alert(id="member-down", about="m2", severity="error", text="m2 is down.")
M3 = replace(M2, about="m3")


class Guard:
    def __init__(self, name, timings, hooks):
        channels = {channel: Channel(webhook=hook.url) for channel, hook in hooks.items()}
        self.notifier = Notifier(guard_context(), channels, [], name, timings)
        self._now = 0.0

    def check(self, *found, count=2):
        """Checks that are far enough apart to resolve an alert."""
        for _ in range(count):
            self._now += 1000
            self.notifier.process(CheckResult(now=self._now, found=found))


@pytest.fixture
def start(clusters, hook, tmp_path, monkeypatch):
    def start(name="a", timings=Timings(), **hooks):
        monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / name))
        guard = Guard(name, timings, hooks or {"hook": hook})
        stack.enter_context(closing(guard.notifier))
        return guard

    with ExitStack() as stack:
        yield start


def flush(*guards):
    for guard in guards:
        guard.notifier.close()


def test_two_guards_send_one_alert_and_one_resolution(start, hook, tmp_path):
    a, b = start("a"), start("b")
    for alerts in ([M2], []):
        a.check(*alerts)
        b.check(*alerts)
    flush(a, b)
    assert hook.events() == [("member-down", "m2", "found"), ("member-down", "m2", "over")]
    assert [path for path in (tmp_path / "target").rglob("*") if path.is_file()] == []


def test_a_guard_reports_what_another_has_resolved_too_early(start, hook):
    a, b = start("a"), start("b")
    a.check(M2)
    b.check(M2)
    a.check()
    b.check(M2)
    flush(a, b)
    states = {message["incident"]: message["state"] for message in hook.accepted}
    assert sorted(states.values()) == ["found", "over"]


def test_a_guard_with_other_channels_does_not_silence_this_one(start, hook):
    with Webhook() as other:
        a, b = start("a", hook=other), start("b")
        a.check(M2)
        b.check(M2)
        flush(a, b)
    assert hook.events() == [("member-down", "m2", "found")]


def test_a_claim_expires_when_its_guard_stops_renewing_it():
    target, claim = SharedTarget(), Claim("channel", "member-down", "m2", "error")
    a, b = (ClaimStore(target, "c1", name, lifetime_s=300) for name in "ab")
    for now in (800, 900, 1000):
        a.publish({claim}, now)
    assert [b.of_others(now) for now in (1299, 1301, 600)] == [{claim}, set(), set()]
    assert a.of_others(1000) == set()
    assert len(target.files) == 2


def test_alerts_are_sent_when_the_target_is_unreachable(start, hook, tmp_path):
    (tmp_path / "target").rmdir()
    guard = start()
    guard.check(M2)
    flush(guard)
    assert hook.events() == [("member-down", "m2", "found")]


def test_an_alert_that_resolves_during_an_outage_is_delivered_with_the_result_of_the_action(start, hook):
    hook.response = (503, b"")
    guard = start()
    guard.check(M2)
    guard.notifier.announce(Alert(id="guard-acted", about="m2", severity="info", text="Replaced."))
    guard.check()
    hook.response = (200, b"")
    wait_until(lambda: len(hook.accepted) == 3)
    assert hook.events() == [
        ("member-down", "m2", "found"),
        ("guard-acted", "m2", "found"),
        ("member-down", "m2", "over"),
    ]


def test_a_failing_channel_is_reported_on_the_others(start, hook):
    with Webhook() as broken:
        broken.response = (404, b"")
        guard = start(timings=Timings(behind_s=0), hook=hook, broken=broken)
        wait_until(lambda: guard.check(M2) or ("guard-channel", "broken", "found") in hook.events())


def test_the_heartbeat_stops_while_no_channel_works(start, hook):
    with Webhook() as switch:
        guard = start(timings=Timings(behind_s=0))
        guard.notifier.heartbeat(switch.url)
        wait_until(lambda: switch.requests)
        hook.response = (503, b"")
        guard.check(M2)
        wait_until(lambda: len(hook.requests) >= 2)
        guard.notifier.heartbeat(switch.url)
        hook.response = (200, b"")
        wait_until(lambda: hook.accepted)
        assert len(switch.requests) == 1


# ---- maintenance windows


@contextmanager
def maintenance(context, operation):
    window, has_succeeded = Window(context, operation, [Owner.unique()]), False
    window.open()
    try:
        yield window
        has_succeeded = True
    finally:
        window.close(has_succeeded=has_succeeded)


def test_a_window_silences_only_the_planned_restart(start, hook):
    guard = start()
    with maintenance(guard_context(), "upgrade") as window:
        window.restarting("m2")
        guard.check(M2, M3, Alert(id="version-mixed", about="m1", text="x"))
    flush(guard)
    assert hook.events() == [("member-down", "m3", "found")]


def test_a_member_that_a_failed_operation_leaves_down_is_reported(start, hook):
    guard = start()
    with pytest.raises(TimeoutError), maintenance(guard_context(), "upgrade") as window:
        window.restarting("m2")
        guard.check(M2)
        raise TimeoutError
    guard.check(M2, count=1)
    flush(guard)
    assert hook.events() == [("member-down", "m2", "found")]


def test_a_window_leaves_the_pause_of_an_operator_alone(clusters):
    assert balsadm("guard", "pause", "1h").code == 0
    with maintenance(guard_context(), "upgrade"):
        assert open_action_log(guard_context()).read().maintenance.until > time.time()
    journal = open_action_log(guard_context()).read()
    assert journal.maintenance.until <= time.time() < journal.paused_until


def test_a_window_excludes_other_operations_until_it_is_closed_by_resume(clusters):
    with maintenance(guard_context(), "upgrade"):
        with pytest.raises(GuardBusyError), maintenance(guard_context(), "restart"):
            pass
        assert balsadm("guard", "resume").code == 3
        assert balsadm("guard", "resume", "--yes").code == 0
        with maintenance(guard_context(), "restart"):
            pass


def test_a_closed_window_excludes_no_machine_whose_clock_is_behind(clusters, monkeypatch):
    with maintenance(guard_context(), "upgrade"):
        pass
    earlier = time.time() - 10
    monkeypatch.setattr(time, "time", lambda: earlier)

    with maintenance(guard_context(), "restart"):
        assert open_action_log(guard_context()).read().maintenance.operation == "restart"


def test_a_running_action_excludes_every_window_but_its_own(clusters):
    log = open_action_log(guard_context())
    action = ActionRecord(action="space", runner=f"{socket.gethostname()}:1", at=time.time(), why=Reason("full"))
    log.append(log.read(), Entry(event=Event.BEGIN, at=1.0, by=action.runner, act=action))
    with pytest.raises(GuardBusyError), maintenance(guard_context(), "upgrade"):
        pass
    with maintenance(guard_context(), "space"):
        assert log.read().open == action


def test_the_claims_of_dead_holders_expire(clusters, monkeypatch):
    log = open_action_log(guard_context())
    Window(guard_context(), "upgrade", [Owner.unique()]).open()
    action = ActionRecord(action="space", runner="elsewhere:1", at=time.time(), why=Reason("full"))
    log.append(log.read(), Entry(event=Event.BEGIN, at=action.at, by=action.runner, act=action))
    monkeypatch.setattr(TIMING, "lock_ttl_s", 0)
    with maintenance(guard_context(), "member"):
        assert log.read().maintenance.operation == "member"


def test_an_unreachable_target_does_not_prevent_an_operation(clusters, tmp_path, capfd):
    (tmp_path / "target").rmdir()
    with maintenance(guard_context(), "upgrade") as window:
        window.restarting("m2")
    assert capfd.readouterr().err.count(str(tmp_path / "target")) == 1
