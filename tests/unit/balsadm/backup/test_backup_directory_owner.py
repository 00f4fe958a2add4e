"""A backup by root does not lock a user out of their own directory."""

import os

import pytest

from balsad.balsadm.backup.targets.directory import DirectoryTarget

USER = 4321


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_what_root_writes_belongs_to_the_owner_of_its_directory(tmp_path):
    own, of_root = tmp_path / "own", tmp_path / "of-root"
    own.mkdir()
    of_root.mkdir()
    os.chown(own, USER, USER)
    (own / "link").symlink_to(of_root)
    for name in ("a/b/file", "link/b/file"):
        DirectoryTarget(str(own)).put_new(name, b"")

    assert {(own / name).stat().st_uid for name in ("a", "a/b", "a/b/file")} == {USER}
    assert {path.stat().st_uid for path in of_root.rglob("*")} == {0}
