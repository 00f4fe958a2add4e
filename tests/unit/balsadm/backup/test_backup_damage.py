"""Records of damaged files."""

import pytest

from balsad.balsadm.backup.catalog.segment_store import ChangeStore, SegmentDamagedError
from balsad.balsadm.backup.formats.damage import DamageRecords
from balsad.balsadm.backup.formats.segment import Segment
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.base.problem import Problem
from tests.kit.balsadm.model.store import MemoryTarget
from tests.kit.samples import FORMAT_SAMPLES

SEGMENT = Segment(2, 3, 0)
FILE = f"changes/c/{SEGMENT.name}"


@pytest.fixture(autouse=True)
def own_state_dir(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))


def recorded(target):
    records = DamageRecords(target)
    records.refresh(target.list())
    return records.files


def test_a_stored_record_is_read():
    assert recorded(DirectoryTarget(str(FORMAT_SAMPLES / "backup" / "damaged"))) == {"20261230T060000Z/part-0001"}


@pytest.mark.parametrize("is_read_only", [False, True])
def test_damage_is_recorded_even_if_the_target_is_read_only(is_read_only):
    target = MemoryTarget({FILE: b"\x1f\x8b broken"})
    target.is_read_only = is_read_only

    with pytest.raises(SegmentDamagedError):
        ChangeStore(target, "c").read(SEGMENT)
    assert recorded(target) == {FILE}


def test_a_failed_read_is_not_damage():
    target = MemoryTarget({FILE: b""})
    target.is_down = True

    with pytest.raises(Problem):
        ChangeStore(target, "c").check(SEGMENT)
    target.repair()
    assert recorded(target) == set()


def test_a_segment_of_a_newer_release_is_not_damage():
    target = MemoryTarget({FILE: b"\xa0\x06\x02"})

    with pytest.raises(SegmentDamagedError, match="newer"):
        ChangeStore(target, "c").check(SEGMENT)
    assert recorded(target) == set()
