"""After a compaction, the first keys still tell an emptied cluster from one whose clients have deleted keys."""

import pytest

from balsad.balsadm.cluster.key_sample import contradicts_after_compaction, sample_of, was_raised
from balsad.client.messages import KeyValue, RangeResponse, ResponseHeader, StatusResponse


def keys(**created):
    return [KeyValue(key=name.encode(), create_revision=revision) for name, revision in sorted(created.items())]


def status(revision=300, index=320, term=5):
    return StatusResponse(
        header=ResponseHeader(revision=revision), raftIndex=index, raftAppliedIndex=index, raftTerm=term
    )


def sample(count):
    """The keys b, c and d at revision 100, of `count` keys in all."""
    return sample_of(RangeResponse(kvs=keys(b=10, c=20, d=30), count=count), 100, 3, status(100, 310))


@pytest.mark.parametrize(
    ("count", "present", "now", "is_other"),
    [
        pytest.param(3, keys(b=10, c=20, e=250), status(), False, id="continued"),
        pytest.param(3, keys(), status(), False, id="all-deleted"),
        pytest.param(3, keys(b=150, z=101), status(), False, id="deleted-and-created-again"),
        pytest.param(900, keys(x=40), status(), False, id="sampled-keys-deleted"),
        pytest.param(3, keys(a=5), status(revision=1_000_000_090, index=9, term=2), False, id="restored"),
        pytest.param(3, keys(z=2), status(), True, id="old-key-that-never-existed"),
        pytest.param(900, keys(b=2), status(), True, id="other-create-revision"),
        pytest.param(900, keys(a=2, c=200), status(), True, id="old-key-before-a-sampled-name"),
        pytest.param(900, keys(z=2), status(term=2), True, id="lower-term"),
        pytest.param(900, keys(z=2), status(index=304), True, id="shorter-log"),
    ],
)
def test_only_what_no_client_can_cause_counts_as_another_history(count, present, now, is_other):
    assert contradicts_after_compaction(sample(count), present, now) is is_other


def test_a_restore_is_recognized_by_its_revision_also_if_it_has_raised_the_index():
    assert was_raised(sample(3), status(revision=1_000_000_050, index=2_000_000_009))
    assert was_raised(sample(3), status(revision=100_050, index=9))
    assert not was_raised(sample(3), status(revision=100_050, index=100_900))
