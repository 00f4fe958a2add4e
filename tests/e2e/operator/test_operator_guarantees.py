"""The guarantees of operations on systemd hosts in namespaces. The scenarios are in scenario_guarantees.py."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.hosts.tls_cluster import play, server_command

pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.mark.parametrize(
    "scenarios",
    [
        "quota_is_raised_when_full+stopped_and_full+pending_ca_restart+rejected_certificates_are_undone"
        "+missing_address_is_added",
        pytest.param("closed_peer_port+masked_unit+former_member_is_cleared", marks=pytest.mark.soak),
        pytest.param("held_member_loses_its_data", marks=pytest.mark.soak),
        pytest.param("self_signed+late_crash", marks=pytest.mark.soak),
        pytest.param("member_does_not_come_back", marks=pytest.mark.soak),
        pytest.param("v2_keys_are_deleted", marks=pytest.mark.soak),
        pytest.param("trial_is_not_copied", marks=pytest.mark.soak),
        pytest.param("abandoned_upgrade_is_rolled_back+releases_must_fit", marks=pytest.mark.soak),
    ],
)
def test_scenario(scenarios: str, tmp_path: Path) -> None:
    server_command("3.6")  # skips the test without that release
    play("tests.e2e.operator.scenario_guarantees", scenarios, tmp_path)
