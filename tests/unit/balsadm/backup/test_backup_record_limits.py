"""Records in a backup target, and journals, are read within the limits of docs/reference/limits.md."""

import os

import pytest

from balsad.balsadm.backup.catalog.segment_store import ChangeStore, SegmentDamagedError
from balsad.balsadm.backup.formats.generations import Generation, load_generation, publish_generation
from balsad.balsadm.backup.formats.segment import Segment
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.base import journal
from balsad.base.small_files import FILE_BYTES_MAX, FileTooLargeError


def test_a_policy_beyond_the_limit_counts_as_damaged(tmp_path):
    target = DirectoryTarget(str(tmp_path))
    publish_generation(target, "prod", Generation(1, host="a"))
    assert load_generation(target, "prod").host == "a"
    (path,) = tmp_path.rglob("*.json")

    path.write_bytes(path.read_bytes() + b" " * FILE_BYTES_MAX)

    assert load_generation(target, "prod").is_damaged


ZSTD_HEADER_OF_3_GIB = b"\x28\xb5\x2f\xfd\xa0" + (3 << 30).to_bytes(4, "little") + bytes(8)


@pytest.mark.parametrize(("data", "size"), [(b"x", 3 << 30), (ZSTD_HEADER_OF_3_GIB, 17)], ids=["stored", "unpacked"])
def test_a_segment_beyond_the_limit_counts_as_damaged(tmp_path, data, size):
    store, segment = ChangeStore(DirectoryTarget(str(tmp_path)), "timeline"), Segment(2, 3, 0, size)
    store.target.put_new(store.prefix + segment.name, data)
    os.truncate(tmp_path / store.prefix / segment.name, size)

    for read in (store.check, store.read):
        with pytest.raises(SegmentDamagedError) as raised:
            read(segment)
        assert "larger than the limit" in raised.value.facts["reason"]


def test_a_journal_beyond_the_limit_is_refused_with_its_name(tmp_path, monkeypatch):
    monkeypatch.setattr(journal, "BYTES_MAX", 100)
    (tmp_path / journal.FILE).write_bytes(bytes(101))

    with pytest.raises(FileTooLargeError, match=journal.FILE):
        journal.Journal(str(tmp_path)).read()


def test_a_deeply_nested_line_of_a_journal_is_damage(tmp_path):
    (tmp_path / journal.FILE).write_text("[" * 100_000 + '\n{"step": "plan", "state": "done", "facts": {}}\n')

    assert journal.Journal(str(tmp_path)).read().is_damaged
