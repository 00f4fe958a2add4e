"""What the directories of a stopped member show about the cause of its failed start."""

import os

import pytest

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.survey.host_visits.cause_search import CauseSearch
from balsad.balsadm.survey.readings.host import DataState, HostAccess, HostEvidence
from balsad.balsadm.texts import Texts
from tests.unit.balsadm.doctor.test_doctor_checks import member


def obstacle_of(host, message_id="", **evidence):
    search = CauseSearch(
        texts=Texts("en"),
        member=member(1),
        installation=Installation(host=host),
        evidence=HostEvidence(access=HostAccess.EXAMINED, data=DataState.MISSING, has_failed=True, **evidence),
        message_id=message_id,
        has_quorum=True,
    )
    obstacle = search.run().obstacle
    return obstacle and obstacle.id


@pytest.mark.parametrize(("is_retired", "expected"), [(True, None), (False, "ownership")])
def test_the_owner_of_the_blocking_file_is_not_blamed(is_retired, expected, tmp_path):
    (tmp_path / "member").touch()
    host = MemberHost(name="m1", data_dir=str(tmp_path), user="nobody")

    assert obstacle_of(host, "data-dir-not-accessible", is_retired=is_retired) == expected


def test_a_wal_directory_that_is_a_mount_point_is_named(tmp_path):
    def obstacle_with(wal_dir):
        host = MemberHost(name="m1", data_dir=str(tmp_path), wal_dir=str(wal_dir))
        return obstacle_of(host, fatal_error="failed to create WAL: device or resource busy")

    (tmp_path / "wal").mkdir()

    assert obstacle_with(next(filter(os.path.ismount, tmp_path.parents))) == "wal-mount-point"
    assert obstacle_with(tmp_path / "wal") is None
