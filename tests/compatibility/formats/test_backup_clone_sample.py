"""A target in which a clone has started a timeline, and an election that names its machine and its queue.

`clone_state` has the local records that tell a clone from the original.
"""

import os
import shutil

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.coordination.runner import may_be_copy, record_machine
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.cluster.served_record import last_served_s
from tests.kit.samples import FORMAT_SAMPLES


def test_the_clones_timeline_is_not_in_the_clusters_history(tmp_path):
    target = DirectoryTarget(str(shutil.copytree(FORMAT_SAMPLES / "backup" / "clone", tmp_path / "target")))

    catalog = load_catalog(Archive(target))

    assert [(history.name, history.current.label) for history in catalog.clusters()] == [("prod", "1")]
    assert [history.current.label for history in catalog.clones()] == ["2"]
    candidate = ChangeStore(target, "a1").turn().candidate
    assert (candidate.machine, candidate.queue) == ("0123456789abcdef", "/var/lib/balsad/spool/5c1f-changes")


def test_the_time_of_a_served_record_is_read(tmp_path, monkeypatch):
    state = shutil.copytree(FORMAT_SAMPLES / "backup" / "clone_state", tmp_path / "state")
    os.utime(state / "served" / "cdf818194e3a8c32", (1799400000, 1799400000))  # git stores no times
    monkeypatch.setenv("BALSAD_STATE_DIR", str(state))

    assert (last_served_s("cdf818194e3a8c32"), last_served_s("abc")) == (1799400000, None)


def test_a_directory_with_the_record_of_another_machine_may_be_a_copy(tmp_path):
    directory = str(shutil.copytree(FORMAT_SAMPLES / "backup" / "clone_state", tmp_path / "state"))
    assert may_be_copy(directory)

    record_machine(directory)
    assert not may_be_copy(directory)
