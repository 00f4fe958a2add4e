"""`member`, `cluster create` and `--members` on systemd hosts. The scenarios are in scenario_membership.py."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.kit.hosts.tls_cluster import play, server_command
from tests.kit.manual import yaml_blocks
from tests.kit.processes.variants import soak

SCENARIOS = "tests.e2e.operator.scenario_membership"
pytestmark = [pytest.mark.slow, pytest.mark.long]


def test_a_single_member_is_replaced_by_one_on_a_new_host(tmp_path: Path) -> None:
    play(SCENARIOS, "add_and_remove", tmp_path)


def test_the_second_run_of_the_manuals_playbook_changes_nothing(tmp_path: Path) -> None:
    if not Path(sys.executable).with_name("ansible-playbook").exists():
        pytest.skip("Ansible is not installed: pip install ansible-core")
    assert yaml_blocks("guides/membership.md") == yaml_blocks("guides/membership.zh.md")
    if server_command("3.5") == server_command("3.5.1"):
        pytest.skip("a second release of etcd is not built (needs Go)")
    play(SCENARIOS, "playbook", tmp_path)


def test_a_host_whose_etcd_fails_to_join_is_added(tmp_path: Path) -> None:
    play(SCENARIOS, "add_over_failed_start", tmp_path)


def test_logins_work_at_an_added_member_of_etcd_351(tmp_path: Path) -> None:
    play(SCENARIOS, "add_with_passwords", tmp_path, server="3.5.1")


def test_neither_a_replaced_program_nor_a_mistyped_address_enters_the_cluster(tmp_path: Path) -> None:
    server_command("3.7")  # skips the test without that release
    play(SCENARIOS, "replaced_program_is_not_copied+move_to_another_server_is_undone", tmp_path)


@pytest.mark.timeout(1600)
def test_a_rebuild_and_a_restore_at_new_addresses_are_killed_at_each_step(tmp_path: Path) -> None:
    play(SCENARIOS, "majority_lost_killed+restore_killed", tmp_path)


@pytest.mark.soak
@pytest.mark.parametrize("server", ["3.7", *soak("3.5", "balsad", release=False)])
@pytest.mark.parametrize(
    ("scenarios", "layout"),
    [
        ("grow_and_shrink_killed+all_restart", "guide"),
        ("majority_lost_killed+move_killed+all_addresses_change_killed", "guide"),
        ("create", "guide"),
        ("majority_lost+all_addresses_change+all_restart", "guide"),
        ("move_of_two", "guide"),
        ("wrong_members_are_refused+move_of_member_that_cannot_start+move", "guide"),
        ("enable_authentication+renewal_under_load+move", "kubeadm"),
        ("removal_that_costs_the_quorum_is_refused+move_to_blocked_address+move_after_renumbering", "guide"),
        ("failed_learner+lost_host_is_removed+restore_killed", "kubespray"),
        ("kubeadm_prints_join_steps+move+all_addresses_change+shrink_to_one", "kubeadm"),
    ],
)
def test_matrix(scenarios: str, layout: str, server: str, tmp_path: Path) -> None:
    play(SCENARIOS, scenarios, tmp_path, layout=layout, server=server)


@pytest.mark.soak
def test_no_command_restarts_a_member_as_another_release_series(tmp_path: Path) -> None:
    server_command("3.7")  # skips the test without that release
    play(SCENARIOS, "replaced_program_is_refused", tmp_path)
