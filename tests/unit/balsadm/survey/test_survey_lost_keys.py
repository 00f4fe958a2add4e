"""How a comparison of keys corrects a plan's statement about lost writes."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.history.comparing.comparison import KeySet, compare, pack_entry
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine import displaced_keys
from balsad.balsadm.survey.judgement import Judgement
from balsad.balsadm.survey.member_files.auth_and_leases import StateMark
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Match, Sampled
from balsad.balsadm.survey.member_files.sampled_writes import Sample
from balsad.balsadm.survey.write_loss import kept_evidence
from balsad.balsadm.survey.write_loss.compared_groups import groups_to_compare
from balsad.balsadm.survey.write_loss.corrected_estimate import ComparedKept
from balsad.balsadm.survey.write_loss.kept_cluster import KeptCluster
from balsad.balsadm.survey.write_loss.kept_log import KeptLog
from balsad.balsadm.survey.write_loss.kept_snapshot import KeptSnapshot
from balsad.balsadm.survey.write_loss.lost_keys import describe_loss
from balsad.balsadm.survey.write_loss.lost_writes import LossKind, LostWrites
from balsad.balsadm.survey.write_loss.snapshot_mark import SnapshotMark
from tests.kit.balsadm.key_histories import History

MEMBER = DataPosition(
    name="m1", cluster_id=1, term=2, index=60, db_index=60, revision=50, db_revision=50, writes=(60,), checksums={60: 1}
)
CLUSTER = KeptCluster(cluster_id=1, index=99, revision=90, samples=Match.SAME)


def shared():
    return History().beat(1).create("/app/", 5)


def snapshot(*members):
    return KeptSnapshot(SnapshotMark(revision=20), members)


def corrected(kept, ours, theirs, *, is_corrupt=False):
    return ComparedKept(
        kept, [describe_loss(kept, [MEMBER], compare(ours.keys(), theirs.keys()), is_corrupt=is_corrupt)]
    )


def test_the_loss_of_another_history_does_not_begin_at_the_end_of_the_snapshot():
    kept = corrected(snapshot(MEMBER), shared().beat(13), shared().create("/orders/", 1).beat(42))
    lost = LostWrites(keys=tuple(kept.losses))

    assert (kept.lacks(MEMBER).kind, lost.keys[0].own.names) == (LossKind.HISTORY, ("/orders/0",))
    assert of_plain(LostWrites, to_plain(lost)) == lost


def test_a_member_of_another_history_still_loses_its_newer_users():
    member = replace(MEMBER, state=StateMark(auth_revision=5, auth_digest="2"))
    estimate = KeptSnapshot(SnapshotMark(revision=20, state=StateMark(auth_revision=3, auth_digest="1")), [member])

    loss = corrected(estimate, shared().beat(13), shared().create("/orders/", 1).beat(42)).lacks(member)

    assert (loss.kind, loss.auth) == (LossKind.HISTORY, True)


def test_logged_writes_that_change_no_key_are_no_loss_until_the_member_accepts_more():
    later = replace(MEMBER, index=61, revision=51, writes=(60, 61))
    kept = corrected(snapshot(MEMBER, later), shared(), shared())

    assert (kept.lacks(MEMBER), kept.history(MEMBER)) == (None, Match.SAME)
    assert kept.lacks(later).last_revision == 51


def test_a_member_with_the_log_of_the_source_and_more_keys_loses_them():
    kept = KeptLog(replace(MEMBER, name="m2", revision=20, db_revision=20), samples={"m1": Match.SAME})

    assert groups_to_compare(kept, [MEMBER, kept.source], (), hashes_differ=False) == [[MEMBER]]
    assert corrected(kept, shared(), shared().create("/orders/", 30)).lacks(MEMBER).kind is LossKind.HISTORY


def test_keys_without_a_witness_make_the_loss_unknown():
    theirs = shared().create("/jobs/", 1)
    kept = corrected(CLUSTER, theirs.fork().write({b"/jobs/0": None}), theirs)

    assert (kept.lacks(MEMBER), kept.history(MEMBER)) == (None, Match.UNKNOWN)


def test_the_newest_key_of_a_snapshot_returns_if_the_member_has_deleted_it():
    ours = shared().create("/jobs/", 1)
    kept = corrected(snapshot(MEMBER), ours, ours.fork().write({b"/jobs/0": None}))

    assert kept.losses[0].deleted.names == ("/jobs/0",)


def test_keys_that_two_histories_have_rewritten_are_named_although_they_are_no_witness():
    kept = corrected(replace(CLUSTER, samples=Match.DIFFERENT), shared().beat(40), shared().beat(1))

    assert (kept.losses[0].may_be_earlier_state, kept.losses[0].conflicts.count) == (True, 1)


@pytest.mark.parametrize(
    ("is_former_member", "later_beats", "history", "conflict_count"),
    [(True, 40, Match.UNKNOWN, 1), (True, 0, Match.SAME, 0), (False, 40, Match.SAME, 0)],
)
def test_overwritten_values_are_in_doubt_only_after_a_removal(is_former_member, later_beats, history, conflict_count):
    cluster, theirs = replace(CLUSTER, is_former_member=is_former_member), shared().beat(1)
    kept = corrected(cluster, theirs.fork().beat(later_beats), theirs)

    assert (kept.history(MEMBER), kept.losses[0].conflicts.count) == (history, conflict_count)
    assert kept.lacks(MEMBER) is None


def test_writes_in_the_log_of_a_removed_member_are_compared_unless_it_has_seen_its_removal():
    cluster = replace(CLUSTER, is_former_member=True, has_last_write=True)
    with_logged_write = replace(MEMBER, member_id=7, revision=51)

    assert cluster.may_have_left_behind(with_logged_write)
    assert not cluster.may_have_left_behind(replace(with_logged_write, has_own_removal=True))
    assert not cluster.may_have_left_behind(MEMBER)


@pytest.mark.parametrize(
    ("voters", "remaining", "is_doubtful"),
    [("123", "12", False), ("123", "14", True), ("13", "1", True), ("1", "1", False)],
)
def test_a_removal_by_a_quorum_leaves_no_write_behind(voters, remaining, is_doubtful):
    member = replace(MEMBER, member_id=3, members=tuple(KnownMember(name=id, id=id) for id in voters))
    cluster = replace(CLUSTER, is_former_member=True, member_ids=frozenset(remaining))

    assert cluster.may_have_left_behind(member) is is_doubtful


def test_a_garbled_value_of_a_corrupt_member_is_no_write():
    ours, theirs = shared().create("/k", 1, b"right"), shared().create("/k", 1, b"wrong")

    assert corrected(CLUSTER, ours, theirs, is_corrupt=True).lacks(MEMBER) is None


def test_no_keys_are_read_of_a_lost_member_or_of_one_whose_log_the_cluster_has():
    with_log = replace(CLUSTER, read_log=lambda: replace(MEMBER, index=99))

    assert not groups_to_compare(KeptCluster(), [DataPosition(name="m1")], (), hashes_differ=False)
    assert not groups_to_compare(replace(with_log, has_last_write=True), [MEMBER], (), hashes_differ=False)
    assert groups_to_compare(with_log, [MEMBER], (), hashes_differ=False) == [[MEMBER]]


@pytest.mark.parametrize(
    "kept",
    [
        replace(CLUSTER, has_last_write=True),
        KeptSnapshot(SnapshotMark(revision=50), [MEMBER]),
        KeptLog(replace(MEMBER, name="m2", checksums={}), samples={"m1": Match.SAME}),
    ],
    ids=["cluster", "snapshot", "survivor"],
)
def test_a_sample_that_matches_does_not_prove_that_no_key_is_lost(kept):
    assert groups_to_compare(kept, [MEMBER], (), hashes_differ=False) == [[MEMBER]]


def test_a_member_of_another_history_without_a_key_of_its_own_loses_no_key():
    kept = corrected(replace(CLUSTER, cluster_id=2), shared().create("/new/", 3), shared())

    assert (kept.losses[0].judgement, kept.lacks(MEMBER)) == (Judgement.NOTHING, None)
    assert kept.covers_only_keys(MEMBER)


def test_keys_that_may_have_expired_are_counted_and_need_no_consent():
    kept = corrected(CLUSTER, shared().fork(10).beat(9), shared().create("/events/", 2, lease=7))

    assert (kept.history(MEMBER), kept.losses[0].own.count, kept.losses[0].own.tally.count) == (Match.SAME, 2, 0)


def test_of_the_members_of_one_history_only_the_furthest_is_compared():
    members = [MEMBER, replace(MEMBER, name="m2", index=61)]

    assert groups_to_compare(snapshot(*members), members, (), hashes_differ=False) == [members[::-1]]


def test_a_member_that_has_written_since_the_plan_and_lost_its_log_exceeds_the_announced_loss():
    kept = corrected(KeptLog(replace(MEMBER, name="m2")), shared(), shared())
    without_log = DataPosition(name="m1", reason="crc mismatch", revision=55, db_revision=55)
    loss = kept.lacks(without_log)

    assert (loss.first_revision, loss.last_revision) == (51, 55)
    assert LostWrites(members=(loss,)).beyond(LostWrites()) == ["m1"]


@pytest.mark.parametrize(
    ("sample", "db_reason", "is_compared"),
    [(Sample(), "", True), (Sample(), "invalid page", False), (Sample(revision=50), "", True)],
    ids=["unreadable", "known-damage", "compacted"],
)
def test_all_keys_are_compared_unless_the_sample_of_an_intact_file_agrees(monkeypatch, sample, db_reason, is_compared):
    monkeypatch.setattr(kept_evidence, "read_sample", lambda host: sample)
    member, by_logs = replace(MEMBER, db_reason=db_reason), KeptLog(replace(MEMBER, name="m2"))
    kept = kept_evidence.with_samples(by_logs, [MemberHost(name="m1")], [member], lambda sample: Sampled())

    assert bool(groups_to_compare(kept, [member], (), hashes_differ=False)) is is_compared


def test_a_member_that_runs_beside_a_majority_without_serving_is_compared(monkeypatch):
    ours, theirs = shared().create("/new/", 40), shared().create("/orders/", 30)
    monkeypatch.setattr(displaced_keys, "supervisor_of", Mock())
    monkeypatch.setattr(displaced_keys, "compare_hashes", lambda cluster: Match.SAME)
    monkeypatch.setattr(displaced_keys, "read_applied_keys", lambda *_: theirs.keys())
    cluster, hosts = Mock(serving=lambda urls: []), [MemberHost(name="m1")]

    (loss,), _, digests = displaced_keys.compare_displaced(
        cluster, Mock(), CLUSTER, lambda _: ours.keys(), hosts, [MEMBER], [MEMBER]
    )

    assert (loss.judgement, loss.own.count) == (Judgement.PROVEN, 30)
    assert tuple(digests) == loss.write_marks


def test_a_digest_tells_apart_data_that_differs_only_in_a_value():
    def digest(value):
        return KeySet(revision=2, entries={b"/a": pack_entry(2, 2, 1, 0, value)}).digest()

    assert digest(b"x") == digest(b"x") != digest(b"y")


@pytest.mark.parametrize("writes", [(), (60,)])
def test_a_damaged_db_file_needs_a_proof_and_a_missing_one_does_not(writes):
    missing = replace(MEMBER, revision=0, db_revision=0, db_index=0, begins=50, writes=writes)
    damaged = replace(missing, db_reason="invalid page")
    with_log = replace(CLUSTER, read_log=lambda: replace(MEMBER, index=99))

    assert groups_to_compare(CLUSTER, [damaged], (), hashes_differ=False) == [[damaged]]
    assert not groups_to_compare(with_log, [damaged], (), hashes_differ=False)
    assert not groups_to_compare(CLUSTER, [missing], (), hashes_differ=False)


@pytest.mark.parametrize(("revision", "history"), [(19, Match.SAME), (20, Match.UNKNOWN)])
def test_the_comparison_of_a_running_pod_holds_for_its_files_at_the_same_revision(revision, history):
    running, stopped = replace(MEMBER, revision=19, in_use_on="pod"), replace(MEMBER, revision=revision)
    loss = describe_loss(snapshot(running), [running], compare(shared().keys(), shared().keys()), is_corrupt=False)

    assert ComparedKept(snapshot(stopped), [loss]).history(stopped) is history
