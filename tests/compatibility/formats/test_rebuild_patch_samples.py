"""The files that an interrupted rebuild has left beside its journal can still be used."""

import gzip
import json

import pytest

from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.hosts.db_patch import stage_patched
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.member_data.db_metadata import revision_of
from balsad.balsadm.survey.member_files.local_positions import DbState
from tests.kit.hosts.toolboxes import use_toolbox
from tests.kit.samples import FORMAT_SAMPLES

SAMPLES = FORMAT_SAMPLES / "patch"
DB_ID = "32768-f6713227"


def test_the_state_of_the_survivors_db_loads():
    state = of_plain(DbState, json.loads((SAMPLES / "db-state.json").read_text())["db"])

    assert [member.name for member in state.stored.members] == ["m1", "m2"]
    assert (state.state.lease_ids, state.stored.removed) == (frozenset(), frozenset())
    assert state.stored.raft_learners == frozenset()


def test_the_state_has_the_learners_of_rafts_configuration():
    stored = json.loads((SAMPLES / "db-state-learner.json").read_text())["db"]

    state = of_plain(DbState, stored)

    assert state.stored.raft_learners == {"bca52d97f3681782"}
    assert json.loads(json.dumps(to_plain(state))) == stored


@pytest.mark.parametrize("tools", ["system", "uutils"])
def test_a_patch_is_applied_only_to_a_copy_of_the_file_that_it_was_made_for(tools, tmp_path, monkeypatch):
    if tools != "system":
        use_toolbox(tools, tmp_path / "tools", monkeypatch)
    db, content = tmp_path / "member/snap/db", gzip.decompress((SAMPLES / "db.gz").read_bytes())
    db.parent.mkdir(parents=True)
    host, patch = MemberHost(name="m1", data_dir=str(tmp_path)), str(SAMPLES / "new.patch")

    db.write_bytes(content[:100] + b"changed" + content[107:])
    assert not stage_patched(host, "stamp", patch, DB_ID)
    assert not list(tmp_path.glob("repair.stamp/*"))

    db.write_bytes(content)
    assert stage_patched(host, "stamp", patch, DB_ID)
    (staged,) = tmp_path.glob(f"repair.stamp/db.{DB_ID}*")
    assert revision_of(str(staged)) > 1_000_000_000
    assert db.read_bytes() == content
