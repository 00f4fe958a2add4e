"""With one corrupt member of three, a backup has the data of the other two."""

from pathlib import Path

import pytest

from balsad.testing import Cluster, Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.following import keys_of

pytestmark = [pytest.mark.slow, pytest.mark.long]
INTACT, CORRUPT = b"intact-0123456789", b"broken-0123456789"


def rewrite(member: Member, old: bytes, new: bytes) -> None:
    assert member.get("key") == old
    member.stop()
    db = Path(member.data_dir, "member", "snap", "db")
    db.write_bytes(db.read_bytes().replace(old, new))
    member.start()
    assert member.get("key") == new


def test_the_backup_comes_from_the_majority_and_names_the_corrupt_member(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    with Cluster() as cluster:
        cluster[0].put("key", INTACT)
        leader = cluster.leader()
        # One follower supplies the snapshot, and the other the first hash.
        for member in [member for member in cluster if member is not leader]:
            rewrite(member, INTACT, CORRUPT)
            flags = ("--endpoints", ",".join(cluster.endpoints), "--target", tmp_path / member.name, "-w", "json")
            result, restored = balsadm("backup", "run", *flags), tmp_path / f"{member.name}.db"

            assert result.code == 0, result
            assert [(own["id"], own["about"]) for own in result.json["findings"]] == [("member-outvoted", member.name)]
            assert balsadm("restore", "latest", *flags, "--to-file", restored).code == 0
            assert keys_of(restored) == {b"key": INTACT}
            rewrite(member, CORRUPT, INTACT)
