"""A full backup with keys of the v2 API."""

import shutil

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.catalog.v2_copies import read_v2_copy
from balsad.balsadm.backup.formats.manifest import v2_part_name
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.history.opening.stored_snapshots import list_snapshots
from balsad.balsadm.history.opening.v2_keys import V2State
from tests.kit.samples import FORMAT_SAMPLES

DAY_NS = 86400 * 10**9


def test_its_keys_are_restored_until_they_expire(tmp_path):
    archive = Archive(DirectoryTarget(str(shutil.copytree(FORMAT_SAMPLES / "backup" / "v2_keys", tmp_path / "target"))))
    (backup,) = archive.backups()

    def keys_at(time_ns):
        return V2State(archive.read_v2(backup, (), time_ns).saved).client_values()

    taken_ns = backup.manifest.time_ms * 10**6
    assert backup.is_complete
    assert keys_at(taken_ns) == {b"/net/config": b"10.244.0.0/16", b"/net/subnets/a": b"host-a"}
    assert keys_at(taken_ns + DAY_NS) == {b"/net/config": b"10.244.0.0/16"}


def test_its_timeline_has_the_index_of_the_keys(tmp_path):
    def index_of(sample):
        target = DirectoryTarget(str(shutil.copytree(FORMAT_SAMPLES / "backup" / sample, tmp_path / sample)))
        (stored,) = load_catalog(Archive(target)).timelines
        return stored.v2_index

    assert (index_of("v2_index"), index_of("v2_keys")) == (5, 0)


def test_its_keys_are_not_taken_for_a_snapshot_or_for_a_piece_of_one(tmp_path):
    directory = shutil.copytree(FORMAT_SAMPLES / "backup" / "v2_keys", tmp_path / "target")
    target = DirectoryTarget(str(directory))
    (backup,) = Archive(target).backups()
    with (directory / v2_part_name(backup.name)).open("ab") as file:
        file.write(bytes(4096))  # smaller files are not examined

    assert list_snapshots(target, target.list()) == []
    assert [path.name for path in directory.glob("*/part-*")] == ["part-0001"], "the manual joins these"


def test_a_whole_store_and_a_guards_copies_are_read(tmp_path):
    archive = Archive(
        DirectoryTarget(str(shutil.copytree(FORMAT_SAMPLES / "backup" / "v2_copies", tmp_path / "target")))
    )
    (stored,) = load_catalog(archive).timelines

    keys = [set(V2State(read_v2_copy(archive, stored, copy, ()).saved).client_values()) for copy in stored.v2_copies]

    assert keys == [{b"/_first", b"/second"}, {b"/_first"}]
    assert (stored.last_v2.extent, stored.last_v2.revision) == ("whole", 3)


def test_a_full_backup_says_what_it_has_of_the_store(tmp_path):
    def read(sample):
        archive = Archive(DirectoryTarget(str(shutil.copytree(FORMAT_SAMPLES / "backup" / sample, tmp_path / sample))))
        (backup,) = archive.backups()
        tree = archive.read_v2(backup, ())
        return backup.manifest.v2_lacks, tree.is_auth_known, set(V2State(tree.saved).client_values())

    assert read("v2_whole") == ((), True, {b"/a", b"/_hidden", b"/2/enabled", b"/2/users/root", b"/2/roles/guest"})
    assert read("v2_listed") == (("hidden-keys", "users"), True, {b"/a", b"/2/enabled"})
    assert read("v2_keys")[:2] == (None, False)
