"""The resolver returns the requested data or refuses. The catalogs are plain values; times are in seconds."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from balsad.balsadm.backup.catalog.archive import Backup
from balsad.balsadm.backup.catalog.chain import Gap
from balsad.balsadm.backup.catalog.model import (
    BackupEntry,
    Catalog,
    ClusterHistory,
    SegmentDirectory,
    assign_backups,
)
from balsad.balsadm.backup.changes.events import BackupCause
from balsad.balsadm.backup.changes.scheduler import backup_cause
from balsad.balsadm.backup.formats.manifest import name_of_time
from balsad.balsadm.backup.formats.observations import AuthState, Delay, Observation
from balsad.balsadm.backup.formats.segment import Moment, Segment
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, Reason, Timeline
from balsad.balsadm.backup.protection.health import assess
from balsad.balsadm.backup.protection.periods import range_note
from balsad.balsadm.backup.restore_points.outcomes import (
    Evidence,
    Refusal,
    Request,
    RestorePoint,
)
from balsad.balsadm.backup.restore_points.ranges import restorable_ranges, restorable_times
from balsad.balsadm.backup.restore_points.resolver import resolve
from balsad.balsadm.backup.restore_points.retention import Keep, expired_records, expired_segments, kept
from balsad.balsadm.base.problem import REFUSED, Problem
from tests.kit.balsadm.catalogs import EPOCH_S, backup, history, ms, segment, timeline


def ask(cluster: ClusterHistory, second: float | None = None, **request: Any) -> RestorePoint:
    time_ms = None if second is None else ms(second)
    return resolve(
        cluster, Request(time_ms=time_ms, **request), lambda _, segment: [Moment(segment.last, segment.time_ms)]
    )


def where(point: RestorePoint | None) -> tuple[str, int] | None:
    return point and (point.stored.label, point.revision)


def refusal(cluster: ClusterHistory, second: float | None = None, **request: Any) -> tuple[str, tuple[str, int] | None]:
    with pytest.raises(Refusal) as caught:
        ask(cluster, second, **request)
    assert caught.value.code == REFUSED
    return caught.value.id, where(caught.value.alternative)


def seen(second: float, revision: int, auth_revision: int = 1, *, is_enabled: bool = False) -> Observation:
    return Observation(ms(second), revision, AuthState(auth_revision, is_enabled))


SEGMENTS = [segment(11, 20, 10), segment(21, 30, 20), segment(31, 40, 30)]
RESTORED_TWICE = history(
    timeline(1, [backup(10, 0)], SEGMENTS),
    timeline(
        2,
        [backup(1_000_000_030, 100, compacted=1_000_000_030)],
        [segment(1_000_000_031, 1_000_000_050, 110)],
        Reason.CLUSTER_ID,
    ),
    timeline(
        3,
        [backup(1_000_000_010, 200, compacted=1_000_000_010)],
        [segment(1_000_000_011, 1_000_000_015, 210)],
        Reason.CLUSTER_ID,
    ),
)


def test_latest_is_the_end_of_the_current_timeline_not_the_highest_revision() -> None:
    point = ask(RESTORED_TWICE)

    assert where(point) == ("3", 1_000_000_015)
    assert where(ask(RESTORED_TWICE, timeline="2")) == ("2", 1_000_000_050)
    assert not assess(RESTORED_TWICE, 1_000_000_015, EPOCH_S + 300).is_cluster_behind


@pytest.mark.parametrize(
    ("second", "expected"), [(25, ("1", 30)), (110, ("2", 1_000_000_050)), (205, ("3", 1_000_000_010))]
)
def test_a_time_selects_the_timeline_that_was_live(second: int, expected: tuple[str, int]) -> None:
    assert where(ask(RESTORED_TWICE, second)) == expected


def test_a_revision_of_an_earlier_timeline_needs_its_number_if_revisions_were_reused() -> None:
    assert where(ask(RESTORED_TWICE, revision=25)) == ("1", 25)
    assert refusal(RESTORED_TWICE, revision=1_000_000_040) == ("revision-in-other-timeline", ("2", 1_000_000_040))


@pytest.mark.parametrize(("missing", "last"), [(0, 10), (1, 20), (2, 30)])
def test_a_missing_segment_is_refused_even_if_it_is_the_last(missing: int, last: int) -> None:
    cluster = history(timeline(1, [backup(10, 0)], SEGMENTS[:missing] + SEGMENTS[missing + 1 :], mark=40))

    assert refusal(cluster) == ("loss-segment", ("1", last))
    assert refusal(cluster, last - 1) == ("loss-segment", ("1", last))
    assert where(ask(cluster, revision=last)) == ("1", last)
    assert assess(cluster, 40, EPOCH_S + 40).findings[0].id == "latest-not-restorable"


def test_a_lost_manifest_is_refused_unless_segments_replace_it() -> None:
    entries = (BackupEntry(2, 30, 1, name_of_time(ms(25))),)

    assert refusal(history(timeline(1, [backup(10, 0)], entries=entries))) == ("loss-manifest", ("1", 10))
    assert refusal(history(timeline(1, [backup(10, 0)], entries=entries)), 26) == ("loss-manifest", ("1", 10))
    assert where(ask(history(timeline(1, [backup(10, 0)], SEGMENTS, entries=entries)))) == ("1", 40)


def test_a_lost_backup_with_other_users_is_refused() -> None:
    entries = (BackupEntry(2, 30, 5, name_of_time(ms(25))),)

    assert refusal(history(timeline(1, [backup(10, 0)], SEGMENTS, entries=entries))) == ("users-lost", ("1", 40))


def test_a_damaged_newer_manifest_or_record_of_unknown_owner_is_refused() -> None:
    stored = timeline(1, [backup(10, 0)])

    assert refusal(history(stored, unassigned_manifests=(name_of_time(ms(5)),)))[0] == "newer-manifest-damaged"
    assert refusal(history(stored, damaged_records=(2,)))[0] == "timeline-record-damaged"
    assert where(ask(history(stored, unassigned_manifests=(name_of_time(ms(-5)),)))) == ("1", 10)


def test_a_backup_that_failed_verification_is_used_only_by_name() -> None:
    good, failed = backup(10, 0), backup(30, 25, "failure")
    cluster = history(timeline(1, [good, failed], SEGMENTS))

    assert (ask(cluster).chain.base.name, ask(cluster).revision) == (good.name, 40)
    assert ask(cluster, backup=failed.name).chain.base.name == failed.name
    assert refusal(history(timeline(1, [good, failed]))) == ("loss-backup-unusable", ("1", 10))
    assert assess(cluster, 40, EPOCH_S + 40).failed_verifications == (failed.name,)


def test_segments_that_did_not_reproduce_the_next_backup_are_not_used() -> None:
    later = backup(30, 25, compacted=30)
    cluster = history(timeline(1, [backup(10, 0), later], SEGMENTS, distrusted={later.name: Gap(11, 30)}))

    assert refusal(cluster, revision=20) == ("loss-changes-differ", ("1", 10))
    assert where(ask(cluster)) == ("1", 40)


def test_a_timeline_without_a_backup_does_not_fall_back_to_its_parent() -> None:
    started = replace(timeline(2, [backup(90, 100)], reason=Reason.COMPACTED), backups=())

    assert refusal(history(timeline(1, [backup(10, 0)]), started)) == ("timeline-without-backup", ("1", 10))


def recovered_at(revision):
    record = Timeline(
        id="t2", sequence=2, cluster="prod", cluster_id="c2", directory="c2", reason=Reason.CLUSTER_ID, parent="t1"
    )
    record = replace(record, start_revision=10**9 + revision, is_recovered=True, restored_revision=revision)
    first = timeline(1, [backup(10, 0)])
    return history(first, replace(first, timeline=record, backups=()))


@pytest.mark.parametrize("revision", [9, 10])
def test_latest_ignores_a_recovery_of_only_stored_data(revision):
    assert where(ask(recovered_at(revision))) == ("1", 10)


@pytest.mark.parametrize("revision", [11, 0], ids=["newer", "unknown"])
def test_latest_is_refused_after_a_recovery_that_may_have_more_than_is_stored(revision):
    assert refusal(recovered_at(revision)) == ("timeline-without-backup", ("1", 10))


def test_a_cluster_that_lost_its_data_does_not_become_latest() -> None:
    before = timeline(1, [backup(10, 0)], SEGMENTS)

    assert where(ask(history(before, timeline(2, [backup(1, 100)], reason=Reason.RESET)))) == ("1", 40)
    assert refusal(history(before, timeline(2, [backup(3, 100)], reason=Reason.RESET))) == ("timeline-reset", ("1", 40))


def test_a_time_is_refused_where_stored_times_run_backwards() -> None:
    cluster = history(timeline(1, [backup(10, 0)], [segment(11, 20, 700), segment(21, 21, 105)]))

    assert refusal(cluster, 702) == ("clocks-disagree", ("1", 20))
    assert where(ask(cluster)) == ("1", 21)


def test_a_time_is_refused_while_the_archiver_recorded_no_times() -> None:
    cluster = history(timeline(1, [backup(10, 0)], [segment(11, 20, 5), segment(21, 90, 60)]))

    with pytest.raises(Refusal) as refused:
        resolve(cluster, Request(time_ms=ms(30)), lambda *_: [Moment(90, ms(60), ms(5))])

    assert (refused.value.id, refused.value.facts["unsure"]) == ("time-not-recorded", 90)
    assert refused.value.alternative.revision == 20


def test_a_time_is_refused_if_late_changes_may_be_older_than_the_tolerance() -> None:
    cluster = history(timeline(1, [backup(10, 0)], [segment(11, 20, 20), segment(21, 30, 21), segment(31, 40, 22)]))

    def at(second: float) -> RestorePoint:
        return resolve(
            cluster, Request(time_ms=ms(second)), lambda _, segment: [Moment(segment.last, segment.time_ms, ms(4))]
        )

    with pytest.raises(Refusal) as refused:
        at(20.5)

    assert (refused.value.id, refused.value.facts["revision"]) == ("time-not-recorded", 20)
    assert refused.value.facts["unsure"] == 40
    assert at(3).revision == at(4.5).revision == 10


def test_a_time_that_may_be_after_a_restore_is_refused() -> None:
    assert refusal(RESTORED_TWICE, 150) == ("time-after-timeline", ("2", 1_000_000_050))
    assert refusal(RESTORED_TWICE, 150, timeline="2") == refusal(RESTORED_TWICE, 150)


def test_a_time_at_which_the_archiver_still_saw_the_earlier_timeline_is_restored() -> None:
    first, second, _ = RESTORED_TWICE.timelines
    second = replace(second, timeline=replace(second.timeline, parent_revision=40, parent_complete_ms=ms(90)))

    assert where(ask(history(first, second), 89)) == ("1", 40)
    assert refusal(history(first, second), 92) == ("time-after-timeline", ("1", 40))


def test_a_time_between_the_last_segment_and_the_next_full_backup_is_refused() -> None:
    compacted = timeline(2, [backup(90, 100)], reason=Reason.COMPACTED)

    assert refusal(history(timeline(1, [backup(10, 0), backup(90, 100)], SEGMENTS)), 60)[0] == "time-not-recorded"
    assert refusal(history(timeline(1, [backup(10, 0)], SEGMENTS), compacted), 60)[0] == "time-not-recorded"


def test_a_time_between_the_start_of_an_archiver_and_its_first_backup_is_refused() -> None:
    stored = timeline(1, [backup(20, 10)], SEGMENTS[1:])
    stored = replace(stored, timeline=replace(stored.timeline, start_revision=5, started_ms=ms(0)))

    assert refusal(history(stored), 4) == ("time-not-recorded", ("1", 5))


def test_a_time_gets_the_users_of_that_time() -> None:
    old, new = backup(10, 0), backup(30, 25, auth_revision=2, compacted=30)
    cluster = history(timeline(1, [old, new], SEGMENTS, observations=(seen(12, 20), seen(13, 20, 2))))

    assert ask(cluster, 12).chain.users_base.name == old.name
    assert (ask(cluster, 14).chain.base.name, ask(cluster, 14).chain.users_base.name) == (old.name, new.name)
    assert ask(cluster, revision=25).chain.users_base.name == new.name


def test_unknown_users_are_refused_unless_a_backup_is_named_or_only_keys_are_read() -> None:
    old = backup(10, 0)
    cluster = history(timeline(1, [old, backup(30, 25, auth_revision=2)], SEGMENTS))

    assert refusal(cluster, 12) == refusal(cluster, revision=20) == ("users-uncertain", ("1", 20))
    assert ask(cluster, 12, needs_users=False).revision == 20
    assert ask(cluster, revision=20, backup=old.name).chain.users_base.name == old.name


def test_latest_is_refused_until_a_backup_has_authentication_enabled() -> None:
    off, on = backup(10, 0, auth_revision=4, auth_enabled=False), backup(40, 35, auth_revision=4, auth_enabled=True)
    observations = (seen(15, 20, 4, is_enabled=True),)

    assert refusal(history(timeline(1, [off], SEGMENTS, observations=observations)))[0] == "users-not-stored"
    assert ask(history(timeline(1, [off, on], SEGMENTS, observations=observations))).chain.users_base.name == on.name


def test_a_time_between_full_backups_is_exact_only_if_they_have_the_same_data() -> None:
    def between(later: Backup) -> ClusterHistory:
        return history(timeline(1, [backup(10, 0), later]))

    assert ask(between(backup(10, 60)), 30).evidence is Evidence.UNCHANGED
    assert refusal(between(backup(50, 60)), 30) == ("time-not-recorded", ("1", 10))
    assert refusal(between(backup(10, 60, is_continuous=False)), 30)[1] == ("1", 10)
    assert refusal(between(backup(50, 60)), 90) == ("time-after-archiver", ("1", 50))


def test_a_time_whose_segments_have_expired_is_refused() -> None:
    cluster = history(timeline(1, [backup(10, 0), backup(30, 25)], SEGMENTS[2:]))

    assert refusal(cluster, 15) == ("time-not-recorded", ("1", 10))


def test_listed_times_cover_only_periods_when_an_archiver_kept_up() -> None:
    backups, delays = [backup(5, -50), backup(10, 0), backup(90, 100)], (Delay(ms(12), ms(20)),)
    stored = timeline(1, backups, SEGMENTS, delays=delays, observations=(seen(50, 40),))
    periods = [(span.first_ms, span.last_ms) for span in restorable_times(history(stored), stored)]

    assert periods == [(ms(-50), ms(-50)), (ms(0), ms(12)), (ms(20), ms(50)), (ms(100), ms(100))]


def test_backups_for_another_key_promise_nothing() -> None:
    cluster = history(timeline(1, [backup(10, 0, recipients=("age1old",))], SEGMENTS))
    health = assess(cluster, 40, EPOCH_S + 40, keys=frozenset({"age1new"}))

    assert (health.continuous_range, health.findings[0].facts["cause"]) == (None, "other-key")
    assert not assess(cluster, 40, EPOCH_S + 40, keys=frozenset({"age1new", "age1old"})).findings


def test_retention_keeps_the_window_restorable_and_lets_it_move_on() -> None:
    step_s, keep = 21_600, Keep(hourly=1, changes=timedelta(days=3))
    backups, segments = [backup(10, 0)], []
    for step in range(1, 40):
        second, revision = step * step_s, 10 + 10 * step
        backups.append(backup(revision, second, compacted=revision))
        segments.append(segment(revision - 9, revision, second - 10))
        names = kept(history(timeline(1, backups, segments)), keep, datetime.fromtimestamp(EPOCH_S + second, UTC))
        backups, start = [own for own in backups if own.name in names], max(0, second - 3 * 86_400)
        stored = timeline(1, backups, segments)
        segments = sorted(set(segments) - set(expired_segments(history(stored), stored, ms(start))))

        assert ask(history(timeline(1, backups, segments)), start + 5).revision == 10 + 10 * (start // step_s)
        assert len(backups) <= 6 and len(segments) <= 17


def test_clusters_with_one_id_are_told_apart_by_name_and_address() -> None:
    prod, test = timeline(1, [backup(10, 0)]), timeline(2, [backup(50, 1, cluster_name="test")])
    catalog = Catalog(timelines=(prod, test))

    assert catalog.select(ClusterIdentity("prod", "c1")).timelines == (prod,)
    assert catalog.select(ClusterIdentity("", "c1", ("test:2379",))).timelines == (test,)
    assert catalog.select(ClusterIdentity("third", "c1")).timelines == ()
    with pytest.raises(Problem, match="several-clusters"):
        catalog.select(ClusterIdentity("", "c1", ("elsewhere:2379",)))


def test_a_name_adopts_an_unnamed_timeline_only_at_the_same_address() -> None:
    unnamed = timeline(1, [backup(10, 0, cluster_name="")])
    catalog = Catalog(timelines=(unnamed,))

    assert catalog.select(ClusterIdentity("prod", "c1", (":2379",))).timelines == (unnamed,)
    assert catalog.select(ClusterIdentity("prod", "c1", ("twin:2379",))).timelines == ()


def test_segments_that_an_earlier_release_stored_for_twins_are_refused() -> None:
    backups = [backup(10, 0), backup(12, 1, cluster_name="test")]
    catalog = Catalog(timelines=tuple(assign_backups((), backups, {"c1": SegmentDirectory(tuple(SEGMENTS))})))

    assert refusal(catalog.select(ClusterIdentity("prod")))[0] == "loss-shared-directory"


def test_the_lag_is_measured_against_the_cluster() -> None:
    cluster = history(timeline(1, [backup(10, 0)], SEGMENTS))
    idle, behind = assess(cluster, 40, EPOCH_S + 1030), assess(cluster, 45, EPOCH_S + 1030)

    assert (idle.lag_s, idle.findings) == (0, ())
    assert (behind.lag_revisions, behind.lag_s, behind.findings[0].id) == (5, 1000, "changes-behind")


@pytest.mark.parametrize(("revision", "note"), [(40, "changes.span-gaps-now"), (45, "changes.span-gaps")])
def test_times_with_a_gap_reach_the_present_only_if_every_change_is_stored(revision: int, note: str) -> None:
    cluster = history(timeline(1, [backup(10, 0), backup(30, 25)], [SEGMENTS[0], SEGMENTS[2]]))

    assert range_note(assess(cluster, revision, EPOCH_S + 65)).text_id == note


def test_a_full_backup_is_due_when_the_segments_or_the_users_need_one() -> None:
    whole = timeline(1, [backup(10, 0)], SEGMENTS)

    assert backup_cause(whole, ms(40), 0, AuthState(1, False)) is None
    assert backup_cause(replace(whole, backups=()), ms(40), 0) == BackupCause.FIRST
    assert backup_cause(replace(whole, mark=50), ms(40), 0) == BackupCause.GAP
    assert backup_cause(whole, ms(40), 0, AuthState(2, False)) == BackupCause.USERS
    assert backup_cause(whole, ms(40), 0, AuthState(1, True)) == BackupCause.USERS
    assert backup_cause(whole, ms(40), 0, keys=frozenset({"age1new"})) == BackupCause.KEY
    assert backup_cause(whole, ms(86_400), 86_400) == BackupCause.SCHEDULE


def test_retention_keeps_the_end_of_each_history() -> None:
    now = datetime.fromtimestamp(EPOCH_S + 300, UTC)

    assert kept(RESTORED_TWICE, Keep(hourly=1), now) == {backup.name for backup in RESTORED_TWICE.backups}


@given(
    st.sets(st.integers(0, 9)),
    st.lists(st.tuples(st.integers(2, 100), st.integers(0, 30), st.sampled_from(["proof", "failure"])), min_size=1),
)
def test_every_listed_revision_resolves(present: set[int], rows: list[tuple[int, int, str]]) -> None:
    segments = [segment(10 * number + 2, 10 * number + 11, number) for number in sorted(present)]
    backups = [
        backup(revision, second, state, compacted=max(0, revision - kept_revisions))
        for second, (revision, kept_revisions, state) in enumerate(sorted(rows))
    ]
    stored = timeline(1, backups, segments)

    for span in restorable_ranges(stored):
        for revision in range(max(1, span.first), span.last + 1):
            assert ask(history(stored), revision=revision).revision == revision


def test_changes_that_are_older_than_the_backup_they_follow_are_refused() -> None:
    assert ask(history(timeline(1, [backup(10, 0), backup(10, 5, taken_ms=ms(5))], SEGMENTS))).revision == 40

    restored = history(timeline(1, [backup(10, 0), backup(10, 60, taken_ms=ms(60))], SEGMENTS))
    assert refusal(restored) == ("backup-of-other-history", ("1", 10))


def test_a_revision_whose_files_have_expired_is_refused_with_the_nearest_point() -> None:
    stored = timeline(1, [backup(10, 0), backup(30, 25, compacted=30)])

    assert refusal(history(stored), revision=20) == ("no-chain", ("1", 10))
    assert refusal(history(replace(stored, backups=stored.backups[:1])), revision=20) == ("no-chain", ("1", 30))


def test_the_loss_of_a_new_timelines_only_backup_is_reported_at_once() -> None:
    waiting = replace(timeline(1, [backup(10, 0)]), backups=())
    lost = replace(waiting, entries=(BackupEntry(1, 10, 1, name_of_time(ms(0))),))

    assert not assess(history(waiting), 10, EPOCH_S + 5).findings
    assert [finding.id for finding in assess(history(lost), 10, EPOCH_S + 5).findings] == ["latest-not-restorable"]


@pytest.mark.parametrize(("segments", "expires"), [([segment(11, 40, 30)], False), (SEGMENTS, True)])
def test_a_delay_is_retained_as_long_as_its_segment(segments: list[Segment], expires: bool) -> None:
    delay = Delay(ms(2), ms(8))
    stored = timeline(1, [backup(10, 0), backup(35, 25)], segments, delays=(delay,))

    removed = expired_segments(history(stored), stored, ms(28))

    assert expired_records(stored, removed, ms(28)) == ([delay] if expires else [])


def test_the_revision_before_a_loss_is_not_that_of_the_emptied_cluster() -> None:
    emptied = timeline(2, [backup(2, 100)], [segment(3, 12, 110)], Reason.RESET)
    emptied = replace(emptied, timeline=replace(emptied.timeline, parent_revision=3000))
    cluster = history(timeline(1, [backup(3000, 0)]), emptied)

    for revision in (1, 11, 12):
        loss = assess(cluster, revision, EPOCH_S + 115).findings[0]
        assert (loss.id, loss.facts["saved"]) == ("data-lost", 3000)


def test_a_restore_by_balsadm_ends_the_findings_about_the_loss_before_it() -> None:
    restored = timeline(3, [backup(1_000_003_000, 200)], reason=Reason.CLUSTER_ID)
    restored = replace(restored, timeline=replace(restored.timeline, is_restored=True))
    cluster = history(timeline(1, [backup(3000, 0)]), timeline(2, [backup(2, 100)], reason=Reason.RESET), restored)

    assert assess(cluster, 1_000_003_000, EPOCH_S + 300).findings == ()
