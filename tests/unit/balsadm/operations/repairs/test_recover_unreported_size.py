"""A member that does not report its used size does not count as empty."""

from types import SimpleNamespace

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.members import free_db_bytes
from balsad.balsadm.history.space.usage import FileUsage, Usage
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.space.disk import NOT_COMPACTED, require_space
from balsad.balsadm.operations.space.plan import SpaceGoal
from balsad.client.messages import Member, StatusResponse

SIZE = 1 << 30
MEMBER = SimpleNamespace(name="m1", member=Member(ID=1), status=StatusResponse(dbSize=SIZE))


def verify(defragmentations):
    metrics = SimpleNamespace(value=lambda _: defragmentations)
    baseline = SimpleNamespace(healthy=("1",), db_bytes={"m1": SIZE})
    state = SimpleNamespace(members=[MEMBER], baseline=baseline, cluster=SimpleNamespace(metrics=lambda _: metrics))
    SpaceGoal(keeps_history=True).require(state, object())


def test_its_file_is_neither_free_pages_nor_history():
    file = FileUsage(SIZE, free=free_db_bytes(MEMBER.status))

    assert (file.free, Usage(file=file).is_mostly_history()) == (None, False)


def test_its_defragmentation_needs_space_for_the_whole_file():
    with pytest.raises(Problem) as caught:
        require_space(MEMBER, MemberHost(name="m1"), SIZE // 2, NOT_COMPACTED)

    assert caught.value.id == "defrag-space"


@pytest.mark.parametrize("count", [0, None])
def test_only_its_metrics_can_show_a_defragmentation_that_has_freed_nothing(count):
    verify(1)
    with pytest.raises(Problem) as caught:
        verify(count)

    assert caught.value.id == "defragmentation-unobserved"
