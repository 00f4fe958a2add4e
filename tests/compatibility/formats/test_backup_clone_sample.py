"""A target in which a clone has started a timeline, and an election that names its machine and its queue."""

import shutil

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from tests.kit.samples import FORMAT_SAMPLES


def test_the_clones_timeline_is_not_in_the_clusters_history(tmp_path):
    target = DirectoryTarget(str(shutil.copytree(FORMAT_SAMPLES / "backup" / "clone", tmp_path / "target")))

    catalog = load_catalog(Archive(target))

    assert [(history.name, history.current.label) for history in catalog.clusters()] == [("prod", "1")]
    assert [history.current.label for history in catalog.clones()] == ["2"]
    candidate = ChangeStore(target, "a1").turn().candidate
    assert (candidate.machine, candidate.queue) == ("0123456789abcdef", "/var/lib/balsad/spool/5c1f-changes")
