"""The guard's main loop, with a real action thread and action log but a simulated cluster."""

import socket
import threading
import time
from dataclasses import replace

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.guard import actions, checks, daemon
from balsad.balsadm.guard.action_log import open_action_log
from balsad.balsadm.guard.alerts import Alert, CheckResult
from balsad.balsadm.guard.backups import Backups
from balsad.balsadm.guard.channels import Channel
from balsad.balsadm.guard.history import ClusterView, Member, Timings
from balsad.balsadm.guard.rules import Policy, parse_hours
from balsad.balsadm.guard.settings import load_settings
from tests.kit.balsadm.guard_process import guard_context
from tests.kit.waiting import wait_until

NOSPACE = Alert(id="alarm-space", severity="error", text="The cluster rejects writes.")
DISK = Alert(id="backup-same-disk", text="The backups are stored on this machine.")


@pytest.mark.parametrize(
    ("ends_in_check", "expected"),
    [(2, ["guard-acted", DISK.id]), (3, [NOSPACE.id, DISK.id, "guard-acted"])],
    ids=["before-the-alert", "after-the-alert"],
)
def test_no_alert_follows_the_repair_that_fixed_it(clusters, hook, monkeypatch, ends_in_check, expected):
    context, check_count = guard_context(), 0
    has_repair_started, is_repaired = threading.Event(), threading.Event()

    def sent_ids():
        return [id for id, _about, state in hook.events() if state == "found"]

    def run_check(_context):
        nonlocal check_count
        check_count += 1
        result = CheckResult(now=time.time(), found=[DISK] if is_repaired.is_set() else [NOSPACE, DISK])
        if check_count == ends_in_check:
            # The action thread assesses the cluster again, and would not repair a healthy one.
            wait_until(has_repair_started.is_set, "the start of the repair")
            is_repaired.set()
            wait_until(lambda: open_action_log(context).read().number == 2, "the end of the action")
        if check_count == 5:
            wait_until(lambda: len(sent_ids()) >= len(expected), sent_ids)
            guard.stop()
        return result

    def assess(*_args, **_options):
        return ClusterView(cluster_id="c1", members=(Member(name="m1", id="1"),), is_full=not is_repaired.is_set())

    def run_repair(*_args, **_options):
        has_repair_started.set()
        wait_until(is_repaired.is_set, "the check during which the repair ends")
        return {"code": 0}

    monkeypatch.setattr(checks, "run_check", run_check)
    monkeypatch.setattr(actions, "assess", assess)
    monkeypatch.setattr(actions, "run_balsadm", run_repair)
    monkeypatch.setattr(actions, "lock_machine", lambda _cluster: socket.socket())  # other tests use this cluster ID
    monkeypatch.setattr(daemon, "with_prefixes", lambda _context, result, _known: result)
    monkeypatch.setattr(Backups, "start", lambda _self: None)
    monkeypatch.setattr(Backups, "stop", lambda _self: None)
    policy = Policy(actions={"space": parse_hours("always")})
    settings = replace(load_settings(context), policy=policy, channels={"hook": Channel(webhook=hook.url)})
    guard = daemon.Guard(context, settings, Timings(check_interval_s=0.01, recheck_s=0.01))

    guard.run()

    assert sent_ids() == expected


@pytest.mark.parametrize(
    ("is_writable", "expected"), [(True, "recovery-sheet-rewritten"), (False, "recovery-sheet-stale")]
)
def test_a_stale_sheet_is_a_warning_only_if_it_cannot_be_rewritten(clusters, hook, monkeypatch, is_writable, expected):
    context, rewritten = guard_context(), ["prod-recovery.txt"]

    def run_check(_context):
        if any(id == DISK.id for id, *_ in hook.events()) and len(hook.events()) > 1:
            guard.stop()
        return CheckResult(now=time.time(), found=[Alert(id="recovery-sheet-stale", text="stale"), DISK])

    def refresh_sheet(_session):
        if not is_writable:
            raise Problem("system", path="prod-recovery.txt", reason="read-only file system")
        return rewritten.pop() if rewritten else ""

    monkeypatch.setattr(checks, "run_check", run_check)
    monkeypatch.setattr(daemon, "refresh_sheet", refresh_sheet)
    monkeypatch.setattr(Backups, "start", lambda _self: None)
    monkeypatch.setattr(Backups, "stop", lambda _self: None)
    settings = replace(load_settings(context), channels={"hook": Channel(webhook=hook.url)})
    guard = daemon.Guard(context, settings, Timings(check_interval_s=0.01, recheck_s=0.01))

    guard.run()

    assert {id for id, *_ in hook.events()} == {expected, DISK.id}
