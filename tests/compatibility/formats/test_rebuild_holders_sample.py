"""The format of `holders.json`, with which a resumed restore compares the holders of locks."""

import json
import shutil

import pytest

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.history.writing.lease_rule import Holder
from balsad.balsadm.operations.rebuild.sources.kept_holders import HOLDERS, KeptHolders, KeptKey
from tests.kit.samples import FORMAT_SAMPLES

SAMPLE = FORMAT_SAMPLES / "history" / HOLDERS
KEPT = KeptHolders(
    1798896771.5, [KeptKey(b"/pg/leader", Holder(7587, 41), 30, True), KeptKey(b"\xff", Holder(2**62, 2), None, False)]
)


def test_the_sample_is_read_and_written(tmp_path):
    journal = Journal(str(tmp_path))
    shutil.copy(SAMPLE, tmp_path)
    assert KeptHolders.load(journal) == KEPT

    KEPT.save(journal)

    assert json.loads((tmp_path / HOLDERS).read_text()) == json.loads(SAMPLE.read_text())


@pytest.mark.parametrize(
    ("name", "kept"),
    [
        ("holders-patroni.json", KeptHolders(1798896771.5, [], {b"/pg/leader": 41, b"/pg/sync": 0})),
        ("holders-v2.json", KeptHolders(1798896771.5, [], {}, {b"/pg/leader": b"db1", b"/pg/sync": b""})),
    ],
)
def test_the_sample_with_keys_of_patroni_is_read_and_written(tmp_path, name, kept):
    journal, sample = Journal(str(tmp_path)), SAMPLE.with_name(name)
    shutil.copy(sample, tmp_path / HOLDERS)
    assert KeptHolders.load(journal) == kept

    kept.save(journal)

    assert json.loads((tmp_path / HOLDERS).read_text()) == json.loads(sample.read_text())


def test_an_earlier_release_has_no_file_and_an_empty_one_is_unknown(tmp_path):
    assert KeptHolders.load(Journal(str(tmp_path))) == KeptHolders(None, ())
    (tmp_path / HOLDERS).touch()
    assert KeptHolders.load(Journal(str(tmp_path))) is None
