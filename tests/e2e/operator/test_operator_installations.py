"""Every operation on every installation. The checks are in scenario_installations.py."""

import pytest

from tests.kit.installations.catalog import INSTALLATIONS, OPERATIONS, REFUSED
from tests.kit.installations.cluster import run_in_sandbox
from tests.kit.processes.sandbox import ROOT
from tests.kit.processes.variants import soak

IN_CI = "restart --set+certs renew+upgrade+member move"
"""CI runs the other operations on other layouts. Only this test upgrades a package, and etcd 3.4."""


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(2500)
@pytest.mark.parametrize("name", soak(*INSTALLATIONS))
def test_each_operation_works_or_is_refused_before_any_change(name, tmp_path):
    run_in_sandbox("tests.e2e.operator.scenario_installations", name, "+".join(OPERATIONS), tmp_path)


@pytest.mark.slow
@pytest.mark.long
def test_the_operations_that_rewrite_files_work_on_debians_package(tmp_path):
    run_in_sandbox("tests.e2e.operator.scenario_installations", "debian", IN_CI, tmp_path)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.soak  # CI has the recorded outage `kubeadm-damaged-member`
def test_a_member_under_a_real_kubelet_is_repaired(tmp_path):
    run_in_sandbox("tests.e2e.operator.scenario_installations", "kubeadm", "recover member", tmp_path)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.soak
def test_membership_changes_on_a_hardened_host(tmp_path):
    run_in_sandbox("tests.e2e.operator.scenario_single_member", "hardened", "add_and_remove", tmp_path)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.soak
def test_membership_changes_with_all_settings_in_the_unit(tmp_path):
    run_in_sandbox("tests.e2e.operator.scenario_single_member", "contrib", "add_without_drop_in", tmp_path)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(1500)
@pytest.mark.soak
def test_with_a_real_kubelet(tmp_path):
    names = "external_etcd_steps+missing_image+stray_manifest+restore_in_crash_loop"
    names += "+restart_without_api_server+stand_in_behaves_like_the_kubelet"
    run_in_sandbox("tests.e2e.operator.scenario_single_member", "kubeadm", names, tmp_path)


def test_the_manual_shows_the_tested_matrix():
    table = (
        (ROOT / "docs/reference/installations.md").read_text().partition("## Operations\n\n")[2].partition("\n\n")[0]
    )
    header, _, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in table.splitlines())

    assert header[1:] == [f"`{operation}`" for operation in OPERATIONS]
    assert rows == [
        [installation.title, *("refused" if operation in REFUSED.get(name, ()) else "yes" for operation in OPERATIONS)]
        for name, installation in INSTALLATIONS.items()
    ]
