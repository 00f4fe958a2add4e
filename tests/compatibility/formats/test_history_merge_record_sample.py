"""The record of an unfinished merge."""

import shutil

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.comparison import KeySet, pack_entry
from balsad.balsadm.history.merge_record import MergeRecord
from tests.kit.samples import FORMAT_SAMPLES


def test_a_record_identifies_its_entries_and_a_damaged_one_is_an_error(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path))
    shutil.copytree(FORMAT_SAMPLES / "history/merges", tmp_path / "merges")
    (tmp_path / "merges/c2.json").write_text("{")
    keys = KeySet(5, dict.fromkeys((b"/order", b"/other"), pack_entry(5, 5, 1, 0, b"lost")))

    assert list(MergeRecord(0xC1).find_in(keys)) == [b"/order"]
    with pytest.raises(Problem):
        MergeRecord(0xC2).find_in(keys)
