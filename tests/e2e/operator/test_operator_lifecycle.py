"""`certs` and `restart` on systemd hosts in namespaces. The scenarios are in scenario_lifecycle.py."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.hosts.tls_cluster import play
from tests.kit.processes.variants import soak

SCENARIOS = "tests.e2e.operator.scenario_lifecycle"
pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.mark.parametrize(
    ("scenario", "layout", "server", "key_type"),
    [
        ("renewal_under_load+unrecorded_member_is_renewed+all_expired", "guide", "3.5", "ecdsa"),
        ("ca_expires_tomorrow", "kubeadm", "balsad", "rsa"),
    ],
)
def test_scenario(scenario: str, layout: str, server: str, key_type: str, tmp_path: Path) -> None:
    play(SCENARIOS, scenario, tmp_path, layout=layout, server=server, key_type=key_type)


@pytest.mark.soak
@pytest.mark.parametrize("server", ["3.7", *soak("3.5", "balsad", release=False)])
@pytest.mark.parametrize("layout", ["kubespray", *soak("guide", "kubeadm", release=False)])
@pytest.mark.parametrize(
    "scenarios",
    [
        "renewal_under_load+all_expired+ca_expired",
        "ca_expires_tomorrow+ca_renewal_killed",
        "restart_killed+failed_member_is_undone",
        "ca_key_replaced",
    ],
)
def test_matrix(scenarios: str, layout: str, server: str, tmp_path: Path) -> None:
    play(SCENARIOS, scenarios, tmp_path, layout=layout, server=server, key_type="rsa" if layout == "guide" else "ecdsa")


@pytest.mark.soak
def test_restart_is_refused_until_all_members_are_healthy(tmp_path: Path) -> None:
    play(SCENARIOS, "restart_refused_while_degraded+restart_with_setting", tmp_path)


@pytest.mark.soak
@pytest.mark.parametrize("server", ["3.5", *soak("balsad", release=False)])
def test_restart_refuses_a_broken_manual_edit(server: str, tmp_path: Path) -> None:
    play(SCENARIOS, "broken_edit_is_refused", tmp_path, server=server)
