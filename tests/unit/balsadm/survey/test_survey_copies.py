"""How a copy relates to the current data, which files are read, and the record of the operator's choice."""

from contextlib import closing
from dataclasses import replace

import pytest

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.stored_copies import HostListing, StoredFile
from balsad.balsadm.survey.copies.choices import declined_until, is_exported
from balsad.balsadm.survey.copies.model import REVISIONS_AHEAD, CopyKind, DataCopy, Relation, ranked
from balsad.balsadm.survey.copies.reading import is_from_repair, is_placed_by_repair, worth_reading
from balsad.balsadm.survey.copies.relations import (
    CopyEvidence,
    CurrentData,
    count_discarded,
    is_declined,
    lacks_replaced_data,
    relate,
    unapplied_writes,
)
from balsad.balsadm.survey.data.histories import Match
from balsad.balsadm.survey.data.positions import DataPosition, read_log_end
from balsad.server.env.real import real_env
from balsad.server.proto.raft_internal_pb2 import InternalRaftRequest
from balsad.server.raft.messages import Entry, EntryType, HardState
from balsad.server.storage.wal import INLINE, Wal, WalOptions

SAME, DIFFERENT, UNKNOWN = Match.SAME, Match.DIFFERENT, Match.UNKNOWN
CURRENT = CurrentData(revision=100, now=3000, began_at=2000)
OLD = DataCopy(kind=CopyKind.SNAPSHOT, name="/old.db", revision=50, written_at=1000)


@pytest.mark.parametrize(
    ("copy", "samples", "current", "relation"),
    [
        (OLD, {SAME, UNKNOWN}, CURRENT, Relation.CONTAINED),
        (OLD, {UNKNOWN}, CURRENT, Relation.CONTAINED),
        (replace(OLD, revision=101), {SAME}, CURRENT, Relation.AHEAD),
        (OLD, {SAME, DIFFERENT}, CURRENT, Relation.DIVERGED),
        (OLD, {DIFFERENT}, CURRENT, Relation.PREDECESSOR),
        (OLD, {DIFFERENT}, replace(CURRENT, now=1e8), Relation.DIVERGED),
        (OLD, {DIFFERENT}, replace(CURRENT, began_at=0), Relation.DIVERGED),
        (replace(OLD, written_at=2500), {DIFFERENT}, CURRENT, Relation.FOREIGN),
        (replace(OLD, written_at=2500, kind=CopyKind.MEMBER), {DIFFERENT}, CURRENT, Relation.DIVERGED),
    ],
)
def test_a_copy_is_related_by_its_content(copy, samples, current, relation):
    assert relate(copy, CopyEvidence(applied=copy.revision, samples=samples), current) is relation


@pytest.mark.parametrize(("began_at", "revision", "first"), [(2400, 500, "m1"), (1000, 50, "m3")])
def test_the_side_that_has_started_empty_is_advised_last(began_at, revision, first):
    other = DataCopy(kind=CopyKind.MEMBER, name="m3", revision=revision, written_at=2900)
    relation = relate(other, CopyEvidence(applied=revision, samples={DIFFERENT}, began_at=began_at), CURRENT)
    own = DataCopy(kind=CopyKind.MEMBER, name="m1", revision=CURRENT.revision, relation=Relation.CURRENT)

    assert ranked([own, replace(other, relation=relation)])[0].name == first


def test_a_raised_revision_explains_an_old_directory_only_after_a_repair_by_balsadm():
    raised, directory = replace(CURRENT, revision=REVISIONS_AHEAD + 20), replace(OLD, kind=CopyKind.DIRECTORY)

    assert not is_declined(directory, raised)
    assert not is_declined(directory, replace(raised, now=1e8, is_exported=True))
    assert is_declined(directory, replace(raised, is_rebuilt=True))


@pytest.mark.parametrize("reason", [{"is_rebuilt": True}, {"is_exported": True}, {"now": 1e8}, {"began_at": 0}])
def test_a_raised_revision_explains_a_newer_snapshot_unless_it_was_recently_raised_by_hand(reason):
    raised = replace(CURRENT, revision=REVISIONS_AHEAD + 20)

    assert not is_declined(OLD, raised)
    assert is_declined(OLD, replace(raised, **reason))


def test_a_member_with_the_lost_writes_is_the_data_that_a_restore_replaced():
    restored = replace(CURRENT, is_restored=True)

    assert lacks_replaced_data([OLD], restored)
    assert not lacks_replaced_data([DataCopy(kind=CopyKind.MEMBER, name="m3", relation=Relation.AHEAD)], restored)


def test_an_earlier_repair_does_not_account_for_data_that_was_created_after_it():
    moved = (StoredFile("/data/member.20261218-151200_042a1b2c", 1000, 0),)

    assert is_placed_by_repair(HostListing(began_at=1000, moved=moved))
    assert not is_placed_by_repair(HostListing(began_at=1001, moved=moved))


def test_an_entry_above_the_commit_index_counts_only_if_a_quorum_has_it():
    members = tuple(KnownMember(name=id, id=id) for id in "123")
    log = DataPosition(name="1", member_id=1, members=members, commit=5, writes=(5, 6, 7), checksums={5: 1, 6: 2, 7: 3})

    assert unapplied_writes(log, [log]) == [5]
    assert unapplied_writes(log, [log, replace(log, member_id=2, checksums={5: 1, 6: 2})]) == [5, 6]


@pytest.mark.parametrize(("replacement", "lost"), [(EntryType.CONF_CHANGE, [1, 2]), (EntryType.NORMAL, [])])
def test_writes_that_a_forced_start_cuts_off_count_unlike_those_of_a_deposed_leader(replacement, lost, tmp_path):
    disk, path, put = real_env().disk, str(tmp_path / "wal"), InternalRaftRequest(put={"key": b"k"}).SerializeToString()
    with closing(Wal.create(disk, path, b"", WalOptions(sync=INLINE, segment_bytes=65536))) as wal:
        wal.save(HardState(2, 0, 0), [Entry(EntryType.NORMAL, 2, index, put) for index in (1, 2)])
        before = read_log_end(disk, "m2", path)
        wal.save(HardState(3, 0, 1), [Entry(replacement, 3, 1, b"")])
    after = read_log_end(disk, "m1", path)

    assert unapplied_writes(before, [before, after]) == lost
    assert (count_discarded(after, [after]), count_discarded(after, [before, after])) == (len(lost), 0)


def test_the_last_snapshot_before_a_loss_is_read_however_many_follow_it():
    files = tuple(StoredFile(f"/backup/{time}.db", time, 20512) for time in range(9000, 0, -1))

    assert [file.written_at for file in worth_reading(HostListing(40, (), files))] == [9000, 8999, 40, 39]


def test_only_balsadms_own_stamp_marks_a_directory_as_confirmed():
    assert is_from_repair(StoredFile("/data/member.20261218-151200_042a1b2c", 0, 0))
    assert not is_from_repair(StoredFile("/data/member.20261218-151200", 0, 0))


def test_a_stored_choice_holds_until_the_cluster_is_emptied_or_restored(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path))
    (tmp_path / "choices").mkdir()
    (tmp_path / "choices/c1.json").write_text('{"format": 1, "at": 2500.5, "revision": 41, "until": 1000.0}')
    current = DataCopy(kind=CopyKind.MEMBER, name="m1", cluster_id="c1", revision=50)

    assert declined_until(current, began_at=2000) == 1000
    assert declined_until(current, began_at=2600) == 0
    assert declined_until(replace(current, revision=40), began_at=2000) == 0


def test_a_stored_export_accounts_only_for_the_restore_that_follows_it(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path))
    (tmp_path / "choices").mkdir()
    (tmp_path / "choices/exported.json").write_text('{"format": 1, "at": 2500.5, "revision": 1000000041}')
    current = DataCopy(kind=CopyKind.MEMBER, name="m1", revision=REVISIONS_AHEAD + 50)

    assert [is_exported(current, began_at) for began_at in (2499, 2500, 1e6)] == [False, True, False]
    assert not is_exported(replace(current, revision=2 * REVISIONS_AHEAD), 2500)
