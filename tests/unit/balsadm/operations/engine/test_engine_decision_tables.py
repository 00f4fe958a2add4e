"""One case for each row of the tables in histories.py, write_loss/ and sampled_writes.py."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.operations.engine.loss_report import describe_lost_writes
from balsad.balsadm.survey.member_files.auth_and_leases import LOCK_ID, MANY, ROWS_MAX, StateMark, StoredState
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Match, compare_logs
from balsad.balsadm.survey.member_files.sampled_writes import Sample, look_up_in_file
from balsad.balsadm.survey.write_loss.kept_cluster import KeptCluster
from balsad.balsadm.survey.write_loss.kept_log import KeptLog
from balsad.balsadm.survey.write_loss.kept_snapshot import KeptSnapshot
from balsad.balsadm.survey.write_loss.lost_writes import KeyList, KeyLoss, LostWrites
from balsad.balsadm.survey.write_loss.snapshot_mark import (
    SnapshotMark,
    compare_auth,
    compare_leases,
)
from balsad.balsadm.texts import Note
from balsad.server.env.real import UnsyncedDisk
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend

SAME, DIFFERENT, UNKNOWN = Match.SAME, Match.DIFFERENT, Match.UNKNOWN
MEMBERS = tuple(KnownMember(id=str(number), name=f"m{number}") for number in (1, 2, 3))
STATE = StateMark(auth_revision=5, auth_digest="a", lease_digest="l")


def row(revision: int) -> bytes:
    return revision.to_bytes(8) + b"_" + bytes(8)


MARK = SnapshotMark(revision=17, member_ids=("1", "2", "3"), state=STATE)


def log(index: int = 20, **fields) -> DataPosition:
    """Of m2. Each entry after the fourth makes a revision."""
    position = DataPosition(
        name="m2",
        cluster_id=0xA,
        member_id=2,
        term=2,
        index=index,
        commit=index,
        terms=((0, 0), (1, 1), (4, 2)),
        writes=tuple(range(5, index + 1)),
        db_revision=index - 3,
        revision=index - 3,
        members=MEMBERS,
        state=STATE,
    )
    return replace(position, **fields)


def late_log(**fields) -> DataPosition:
    return log(90, begins=50, terms=((50, 2),), writes=tuple(range(51, 91)), **fields)


def db_only(revision: int) -> DataPosition:
    return DataPosition(name="m2", reason="no log", db_revision=revision, revision=revision)


def describe(loss) -> tuple | None:
    if loss is None:
        return None
    if loss.kind == "revisions":
        return loss.bound, loss.first_revision, loss.last_revision
    return loss.kind, loss.count


def cases(table: dict):
    return pytest.mark.parametrize("case", table.values(), ids=table.keys())


SOURCE = log(name="m1", member_id=1, checksums={10: 1})


@cases(
    {
        "other cluster": (log(cluster_id=0xB), DIFFERENT),
        "reported": (log(in_use_on="pod", term=9), UNKNOWN),
        "commit beyond the end": (log(30, term=1), DIFFERENT),
        "removed voter": (log(9, removed=frozenset("1")), DIFFERENT),
        "other request": (log(checksums={10: 2}), DIFFERENT),
        "other request of a replaced term": (log(10, commit=3, term=1, terms=((1, 1),), checksums={10: 2}), UNKNOWN),
        "change of members": (log(25, changed=15), DIFFERENT),
        "other term": (log(25, term=3, terms=((1, 1), (4, 3))), DIFFERENT),
        "same request": (log(25, checksums={10: 1}), SAME),
        "no overlap": (late_log(), UNKNOWN),
    }
)
def test_two_logs_are_compared(case: tuple) -> None:
    other, verdict = case

    assert compare_logs(SOURCE, other) is compare_logs(other, SOURCE) is verdict


@cases(
    {
        "other samples": (log(9), DIFFERENT, DIFFERENT, ("history", 5)),
        "no log": (db_only(30), SAME, SAME, ("at-least", 18, 30)),
        "no log, behind": (db_only(10), UNKNOWN, UNKNOWN, None),
        "other log": (log(9, cluster_id=0xB), None, DIFFERENT, ("history", 5)),
        "behind": (log(9), UNKNOWN, UNKNOWN, None),
        "reported": (log(25, in_use_on="pod"), UNKNOWN, UNKNOWN, ("at-least", 18, 22)),
        "truncated log": (log(9, db_index=30, db_revision=27, revision=27), UNKNOWN, UNKNOWN, ("exact", 18, 27)),
        "overlap": (log(25, checksums={10: 1}), None, SAME, ("entries", 5)),
        "no db": (late_log(db_revision=0, revision=0), None, SAME, ("entries", 90)),
        "far ahead": (late_log(), SAME, SAME, ("exact", 18, 87)),
        "far ahead, unapplied": (late_log(db_revision=80), SAME, SAME, ("at-most", 18, 87)),
    }
)
def test_a_member_is_compared_with_a_log(case: tuple) -> None:
    position, samples, history, loss = case
    kept = KeptLog(SOURCE, samples={"m2": samples} if samples else {})

    assert (kept.history(position), describe(kept.lacks(position))) == (history, loss)


def test_a_range_is_a_bound_if_the_source_has_unapplied_writes() -> None:
    kept = KeptLog(replace(SOURCE, db_revision=15))

    assert describe(kept.lacks(late_log())) == ("at-most", 16, 87)
    assert kept.covers_only_keys(late_log())
    assert not kept.covers_only_keys(log(25))


SALVAGED = replace(MARK, salvaged_from="files")


@cases(
    {
        "salvaged": (SALVAGED, log(fingerprint="files", revision=30), SAME, None),
        "changed since": (SALVAGED, log(25, fingerprint="later"), UNKNOWN, ("exact", 18, 22)),
        "salvaged in part": (
            *(replace(SALVAGED, is_partial=True), log(fingerprint="files", revision=30)),
            *(UNKNOWN, ("at-most", 18, 30)),
        ),
        "no writes": (MARK, log(4), SAME, None),
        "behind": (MARK, log(9), UNKNOWN, None),
        "same revision": (MARK, log(), UNKNOWN, None),
        "restored from it": (MARK, log(revision=10**9 + 17, db_revision=10**9 + 17), UNKNOWN, None),
        "written since that restore": (
            *(MARK, log(revision=10**9 + 21, db_revision=10**9 + 21)),
            *(UNKNOWN, ("at-most", 10**9 + 18, 10**9 + 21)),
        ),
        "empty snapshot": (replace(MARK, revision=1), log(), UNKNOWN, ("exact", 2, 17)),
        "reported": (MARK, log(25, in_use_on="pod"), UNKNOWN, ("at-least", 18, 22)),
        "unapplied writes": (MARK, log(25, db_revision=10), UNKNOWN, ("at-most", 18, 22)),
    }
)
def test_a_member_is_compared_with_a_snapshot(case: tuple) -> None:
    mark, position, history, loss = case
    kept = KeptSnapshot(mark, [position])

    assert (kept.history(position), describe(kept.lacks(position))) == (history, loss)


@cases(
    {
        "unknown": (20, {"auth_digest": ""}, UNKNOWN),
        "pending": (20, {"has_pending_auth": True}, DIFFERENT),
        "equal": (20, {"auth_revision": 7}, SAME),
        "never changed": (20, {"auth_revision": 1, "auth_digest": "b"}, SAME),
        "older": (20, {"auth_revision": 4, "auth_digest": "b"}, UNKNOWN),
        "changed": (20, {"auth_revision": 6, "auth_digest": "b"}, DIFFERENT),
    }
)
def test_users_and_roles_are_compared_with_a_snapshot(case: tuple) -> None:
    index, fields, verdict = case

    assert compare_auth(MARK, log(index, state=replace(STATE, **fields))) is verdict


@pytest.mark.parametrize(
    ("kept", "own", "verdict"),
    [("", "l", UNKNOWN), ("l", "", UNKNOWN), (MANY, MANY, UNKNOWN), ("l", "l", SAME), ("l", MANY, DIFFERENT)],
)
def test_leases_are_compared_with_a_snapshot(kept: str, own: str, verdict: Match) -> None:
    mark = replace(MARK, state=StateMark(lease_digest=kept))

    assert compare_leases(mark, log(state=StateMark(lease_digest=own))) is verdict


def test_the_mark_of_leases_includes_the_log_and_omits_the_lock() -> None:
    stored = StoredState(lease_ids=frozenset({1, 2, LOCK_ID}))

    assert stored.mark([(2, False), (3, True), (1, True)]) == StoredState(lease_ids=frozenset({1, 3})).mark()
    assert stored.mark([(2, False)]) != stored.mark()
    assert stored.mark((number, True) for number in range(1, ROWS_MAX + 2)).lease_digest == MANY


def test_a_lost_lease_must_be_announced_although_no_key_is_lost() -> None:
    position = log(state=replace(STATE, lease_digest="other"))
    lost = LostWrites(members=(KeptSnapshot(MARK, [position]).lacks(position),))

    assert lost.as_result()["state"] == "some"
    assert lost.beyond(LostWrites()) == ["m2"]
    assert lost.beyond(of_plain(LostWrites, to_plain(lost))) == lost.beyond(LostWrites(keys_only=("m2",))) == []


def test_lost_keys_are_not_said_to_remain_on_a_member_that_never_had_them() -> None:
    ahead, none = log(25), KeyList.of([])
    keys = KeyLoss(
        members=("m2", "m3"),
        write_marks=(),
        own=KeyList.of([b"/new"]),
        conflicts=none,
        deleted=none,
        is_other_history=False,
        may_be_earlier_state=False,
        can_be_merged=True,
    )

    items = describe_lost_writes(LostWrites(members=(KeptSnapshot(MARK, [ahead]).lacks(ahead),), keys=(keys,)))

    assert Note("key-loss.proven", {"members": "m2"}) in items


def test_a_statement_that_covers_only_keys_does_not_rule_out_a_loss() -> None:
    position = log(state=StateMark())

    assert KeptSnapshot(MARK, [position]).covers_only_keys(position)
    assert LostWrites(keys_only=("m2",)).as_result()["state"] == "unknown"


@cases(
    {
        "no data": (DataPosition(name="m2", reason="no log"), UNKNOWN, SAME),
        "files in use": (DataPosition(name="m2", reason="in use", in_use_on="pod"), UNKNOWN, UNKNOWN),
        "other cluster": (log(cluster_id=0xB), SAME, DIFFERENT),
        "has committed more": (log(commit=31), SAME, DIFFERENT),
        "has applied more": (db_only(28), SAME, DIFFERENT),
        "has removed a member": (log(removed=frozenset("3")), SAME, DIFFERENT),
        "no keys": (log(4), UNKNOWN, SAME),
        **{f"samples: {samples}": (log(), samples, samples) for samples in Match},
    }
)
def test_a_member_is_compared_with_the_running_cluster(case: tuple) -> None:
    position, samples, history = case
    kept = KeptCluster(cluster_id=0xA, index=30, revision=27, member_ids=frozenset("13"), samples=samples)

    assert kept.history(position) is history
    assert (kept.lacks(position) is not None) == (history is DIFFERENT)


@cases(
    {
        "equal": ({8: b"v"}, SAME),
        "other": ({8: b"other"}, DIFFERENT),
        "absent": ({7: b"v"}, DIFFERENT),
        "compacted": ({3: b"v"}, UNKNOWN),
        "not reached": ({9: b"v"}, UNKNOWN),
        "one agrees": ({3: b"v", 8: b"v"}, SAME),
        "one differs": ({7: b"v", 8: b"v"}, DIFFERENT),
    }
)
def test_sampled_writes_are_looked_up_in_a_db_file(case: tuple, tmp_path: Path) -> None:
    values, verdict = case
    (tmp_path / "member/snap").mkdir(parents=True)
    with closing(Backend.open(UnsyncedDisk(), str(tmp_path / "member/snap/db"))) as backend:
        for bucket in (schema.KEY, schema.META):
            backend.create_bucket(bucket)
        backend.put(schema.KEY, row(8), KeyValue(key=b"k", value=b"v", mod_revision=8, version=1).SerializeToString())
        for mark in (b"scheduledCompactRev", b"finishedCompactRev"):
            backend.put(schema.META, mark, row(5))
        backend.commit()
    sample = {
        row(revision): KeyValue(key=b"k", value=value, mod_revision=revision, version=1)
        for revision, value in values.items()
    }

    assert look_up_in_file(Sample(sample), str(tmp_path / "member/snap/db")).match is verdict
