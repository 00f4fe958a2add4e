"""`upgrade` on systemd hosts in namespaces. The scenarios are in scenario_upgrade.py."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.hosts.tls_cluster import play, server_command

pytestmark = [pytest.mark.slow, pytest.mark.long]


def run(scenario: str, layout: str, directory: Path, server: str = "3.5") -> None:
    for series in ("3.6", "3.7"):
        server_command(series)  # skips the test without that release
    play("tests.e2e.operator.scenario_upgrade", scenario, directory, layout=layout, server=server)


def test_an_upgrade_is_held_finalized_and_rolled_back_under_load(tmp_path: Path) -> None:
    run("up_and_down", "guide", tmp_path)


@pytest.mark.soak
@pytest.mark.parametrize(
    ("scenario", "layout"),
    [
        ("round_trip", "guide"),
        ("balsad_and_back", "guide"),
        ("check_findings+check_remedies", "guide"),
        ("crashing_program", "guide"),
        ("unreachable_host", "guide"),
        ("killed_and_resumed", "guide"),
        ("killed_and_rolled_back", "guide"),
        ("later_edit_survives_rollback", "guide"),
        ("balsad_levels", "guide"),
        ("other_installations", "guide"),
        ("guard_sends_no_alert", "guide"),
        ("static_pods", "kubeadm"),
    ],
)
def test_scenario(scenario: str, layout: str, tmp_path: Path) -> None:
    run(scenario, layout, tmp_path)


@pytest.mark.soak
def test_an_upgrade_from_3_4_cannot_be_rolled_back_after_finalizing(tmp_path: Path) -> None:
    run("from_3_4", "guide", tmp_path, server="3.4")
