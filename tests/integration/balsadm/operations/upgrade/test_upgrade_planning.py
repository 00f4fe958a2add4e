"""Plans of `upgrade --rollback` and `--finalize` for members that were changed manually after the upgrade."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from balsad.balsadm.base.journal import END, Journal
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.release import Release
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.supervisors.systemd.unit_settings import UnitSettings
from balsad.balsadm.operations.upgrade import planner, rollback
from balsad.balsadm.operations.upgrade.plan import LAST_STEP, Action, Setup, UpgradePlan, plan_switch
from balsad.balsadm.operations.upgrade.records import Record
from balsad.balsadm.operations.upgrade.survey import SurveyedMember

pytestmark = pytest.mark.slow
OLD, NEW = "3.5.36", "3.6.17"


@pytest.fixture(autouse=True)
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Programs that only report their version, in a cluster that is ready for a restart."""
    for version in (OLD, NEW):
        (tmp_path / f"etcd-{version}").write_text(f"#!/bin/sh\necho 'etcd Version: {version}'\n")
        (tmp_path / f"etcd-{version}").chmod(0o755)
    monkeypatch.setattr(rollback, "check_ready", lambda cluster: [Mock()] * 3)


def member(name: str, version: str, directory: Path, flags: str = "") -> SurveyedMember:
    files = {
        f"{directory}/etcd-{name}.service": f"[Service]\nExecStart={directory}/etcd-{version} --name={name} {flags}\n"
    }
    status = Mock(is_healthy=True, status=Mock(version=version, storageVersion=version, downgradeInfo=None))
    return SurveyedMember(
        inspected=Installation(host=MemberHost(name=name)),
        status=status,
        settings=UnitSettings(member=name, files=files, service=f"{name}.service", unit_paths=tuple(files)),
        installed=Release(version=version),
    )


def upgrade_of(name: str, directory: Path) -> Record:
    """The journal of an upgrade that switched only this member."""
    before, new = member(name, OLD, directory), Setup(release=Release(version=NEW), program=f"{directory}/etcd-{NEW}")
    switch = plan_switch(before.inspected.host, before.settings, before.release, new, 1)
    journal = Journal("20261226-093000-prod")
    journal.done = {END, LAST_STEP}
    return Record(journal, UpgradePlan(action=Action.UPGRADE, release=new.release, switches=(switch,), timeout_s=1))


def rollback_findings(members: list[SurveyedMember], directory: Path, only: tuple[str, ...] = ()) -> dict[str, dict]:
    output = Mock(result={})
    rollback.plan_rollback(output, Mock(), members, [upgrade_of("a", directory)], only, 1)
    return {call.args[0]: call.kwargs for call in output.find.call_args_list}


def test_a_rollback_that_cannot_complete_the_downgrade_is_refused(tmp_path: Path) -> None:
    with pytest.raises(Problem, match="upgrade-rollback-incomplete") as raised:
        rollback_findings([member(name, NEW, tmp_path) for name in "abc"], tmp_path)

    assert (raised.value.code, raised.value.facts["members"]) == (REFUSED, "b, c")


def test_a_partial_rollback_reports_the_open_downgrade(tmp_path: Path) -> None:
    found = rollback_findings([member(name, NEW, tmp_path) for name in "abc"], tmp_path, only=("a",))

    assert found == {"upgrade-downgrade-open": {"members": "b, c", "version": "3.5"}}


def test_a_rollback_reports_a_member_that_was_upgraded_manually(tmp_path: Path) -> None:
    members = [member("a", NEW, tmp_path), member("b", NEW, tmp_path), member("c", OLD, tmp_path)]

    assert rollback_findings(members, tmp_path) == {"upgrade-members-remain": {"members": "b", "version": "3.5"}}


def test_a_rollback_reports_a_later_setting_that_the_old_release_lacks(tmp_path: Path) -> None:
    members = [member("a", NEW, tmp_path, "--max-learners=2"), *(member(name, OLD, tmp_path) for name in "bc")]

    assert rollback_findings(members, tmp_path)["upgrade-setting-lost"]["names"] == "max-learners"


def test_finalizing_is_refused_if_the_new_program_is_gone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (held,) = upgrade_of("c", tmp_path).plan.switches
    monkeypatch.setattr(planner, "pending_switch", lambda session, members: held)
    members = [member("a", NEW, tmp_path), member("b", NEW, tmp_path), replace(member("c", OLD, tmp_path), status=None)]
    (tmp_path / f"etcd-{NEW}").unlink()

    with pytest.raises(Problem, match="upgrade-new-missing") as raised:
        planner.plan_finalize(Mock(), Mock(), Mock(), members, Journal(str(tmp_path)), 1, Mock())

    assert (raised.value.code, raised.value.facts["path"]) == (REFUSED, f"{tmp_path}/etcd-{NEW}")


def test_a_container_under_a_unit_is_refused() -> None:
    process = EtcdServer(name="a", endpoints=(), pid="1", unit="etcd.service", container="etcd")
    with pytest.raises(Problem, match="upgrade-container") as raised:
        SurveyedMember(inspected=Installation(host=MemberHost(name="a"), running=process)).require_settings()
    assert raised.value.code == REFUSED
