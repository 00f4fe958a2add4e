"""A step that is repeated after an interruption does not forget what its first run has changed."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine.steps import Operation, facts_of, perform
from balsad.balsadm.operations.rebuild.plan import ClusterPlan, RebuildStep
from balsad.balsadm.operations.rebuild.steps import operation as new_cluster
from balsad.balsadm.operations.replacement import operation as replace_member
from balsad.balsadm.operations.replacement.plan import MemberPlan
from balsad.balsadm.operations.space.operation import FreeSpace
from balsad.balsadm.operations.space.plan import SpacePlan
from balsad.client.messages import Member, StatusResponse


def begin(tmp_path: Path, plan: object, *done: str) -> Path:
    directory = tmp_path / "repair"
    directory.mkdir()
    with closing(Journal(str(directory))) as journal:
        journal.begin(cluster="prod", **facts_of(plan))
        for step_id in done:
            journal.write(step_id, "done")
    return directory


def run_step(kind: type[Operation[Any]], step_id: str, directory: Path, cluster: Mock, **runtime: object) -> Any:
    """Run one step as a new process would, and return the operation."""
    with closing(Journal(str(directory))) as journal:
        journal.resume()
        operation = kind(cluster, journal)
        operation.runtime = Mock(**runtime)
        perform(journal, [step for step in operation.steps() if step.id == step_id], lambda *_: None)
    return operation


@pytest.mark.parametrize("is_corrupt", [True, False])
def test_a_corrupt_source_is_reported_although_an_interrupted_run_has_cleared_its_alarm(
    is_corrupt: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(new_cluster, "await_new_cluster", lambda *_: [Mock(cluster_id=1)])
    directory = begin(tmp_path, ClusterPlan(hosts=(), members=(), stamp="s", token="t"))
    interrupted = Mock(has_alarm=lambda _: is_corrupt, clear_alarm=Mock(side_effect=KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt):
        run_step(new_cluster.NewCluster, RebuildStep.COMPARE, directory, interrupted)

    resumed = run_step(new_cluster.NewCluster, RebuildStep.COMPARE, directory, Mock(has_alarm=lambda _: False))

    assert [finding.id for finding in resumed.outcome().findings] == (["source-was-corrupt"] if is_corrupt else [])


def test_the_space_of_a_pod_is_checked_although_an_interrupted_run_has_stopped_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stopped_pod = Mock(is_data_reachable_while_running=False, has_files_in_use=lambda: False)
    full_host = Mock(require_space=Mock(side_effect=Problem("disk-space")))
    monkeypatch.setattr(replace_member, "supervisor_of", lambda _: stopped_pod)
    monkeypatch.setattr(replace_member, "HostWork", lambda *_: full_host)
    directory = begin(tmp_path, MemberPlan(member="m", old_id=1, is_learner=False, host=MemberHost(name="m"), stamp=""))

    with pytest.raises(Problem, match="disk-space"):
        run_step(replace_member.ReplaceMember, replace_member.MemberStep.STOP, directory, Mock())


def test_the_former_size_is_reported_although_an_interrupted_run_has_defragmented(tmp_path: Path) -> None:
    directory = begin(tmp_path, SpacePlan(source="", backup="", revision=0), "defragment:1")
    cluster = Mock(probe=lambda: [MemberStatus(Member(ID=1, name="m1"), status=StatusResponse(dbSize=100))])

    resumed = run_step(FreeSpace, "defragment", directory, cluster, baseline=Mock(db_bytes={"m1": 900}))

    assert resumed.outcome().result == {"size_before": 900, "size_after": 100}
