"""A stored election with its pulses, and a stored summary of segments."""

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.listing import _Listing
from balsad.balsadm.backup.catalog.segment_store import Candidate, ChangeStore, Pulses
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from tests.kit.samples import FORMAT_SAMPLES

TARGET = DirectoryTarget(str(FORMAT_SAMPLES / "backup" / "pulses"))


def test_the_election_and_its_pulses_are_read():
    store = ChangeStore(TARGET, "c")

    assert store.turn().candidate == Candidate("etcd01:/var/lib/balsad/spool", "20261230T060000Z", 7.0, 30.0, [])
    assert Pulses(store, 1).read_new() == 60
    assert Pulses(store, 1).find_newest()


def test_the_summary_is_read():
    listing = _Listing(Archive(TARGET))
    listing.run()

    segments, next_revision = listing._summary("c")

    assert [(segment.first, segment.last) for segment in segments] == [(1, 20), (21, 40)]
    assert next_revision == 41
