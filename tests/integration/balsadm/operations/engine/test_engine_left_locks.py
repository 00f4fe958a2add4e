"""A machine without the journal learns from the hosts' locks that an operation has ended before it replaced data."""

import pytest

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine.host_lock import HostLock, Owner, find_interrupted


@pytest.mark.parametrize(
    ("is_locked", "is_moved", "is_found"), [(False, False, False), (True, False, True), (True, True, False)]
)
def test_a_lock_counts_unless_its_operation_has_moved_the_data(is_locked, is_moved, is_found, tmp_path):
    host, owner = MemberHost(name="m1", data_dir=str(tmp_path)), Owner.unique()
    (tmp_path / "member.20200101-000000_00000000").mkdir()
    if is_locked:
        HostLock(host, owner).take()
    if is_moved:
        (tmp_path / f"member.{owner.stamp}").mkdir()

    found = find_interrupted([host])

    assert (found is not None and owner.origin.endswith(found[1])) == is_found
