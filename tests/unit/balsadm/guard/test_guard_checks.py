"""What the guard makes of the findings of the commands that it runs."""

import socket

import pytest

from balsad.balsadm.doctor.checks import diagnose
from balsad.balsadm.guard import actions, checks
from balsad.balsadm.guard.history import Timings
from balsad.balsadm.guard.journal import Result
from tests.kit.balsadm.guard_process import guard_context
from tests.kit.balsadm.scenes import site


@pytest.fixture
def context(tmp_path, monkeypatch):
    (tmp_path / "clusters.toml").write_text('[clusters.prod]\nendpoints = ["http://127.0.0.1:1"]\n')
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path))
    return guard_context()


def test_a_guard_that_may_be_cut_off_does_not_declare_hosts_lost(context, monkeypatch):
    finding = {
        "id": "no-leader",
        "about": "",
        "severity": "error",
        "remedy": "balsadm recover quorum --gone m1,m2",
        "facts": {
            "state": "unknown",
            "alive": 1,
            "count": 3,
            "situation": {"id": "majority-absent", "members": "m1, m2"},
        },
    }
    monkeypatch.setattr(checks, "run_balsadm", lambda *_, **__: {"findings": [finding], "result": {}})

    (alert,) = checks.run_check(context).found

    assert alert.remedy == "balsadm -C prod recover"


@pytest.mark.parametrize(("command", "expected"), [("member m3", Result.CANCELLED), ("resume", Result.FAILED)])
def test_a_possible_loss_cancels_only_a_repair_that_has_not_begun(context, monkeypatch, command, expected):
    refusal = {"id": "loss-not-chosen", "about": "", "severity": "error", "facts": {}}
    monkeypatch.setattr(actions, "run_balsadm", lambda *_, **__: {"code": 3, "findings": [refusal]})
    guard = actions.Actions(context, None, "host:1", print, Timings())

    with socket.socket() as lock:
        assert guard._run_command(("recover", *command.split()), lock).result is expected


def test_an_alert_describes_the_members_as_the_commands_do(context, monkeypatch):
    context.output.record(*diagnose(site("up", "empty", "empty"), ("no-leader", "member-down")))
    monkeypatch.setattr(checks, "run_balsadm", lambda *_, **__: {"findings": context.output.findings, "result": {}})

    (alert,) = checks.run_check(context).found

    assert alert.key == ("no-leader", "")
    assert alert.details[-1].startswith("m2 and m3 are stopped.")
