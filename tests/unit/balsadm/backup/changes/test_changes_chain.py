"""Which full backup and which segments lead to a revision; which segments are merged, and which are removed."""

from __future__ import annotations

import pytest

from balsad.balsadm.backup.catalog.chain import (
    Base,
    Gap,
    NoChainError,
    chain_to,
    expired,
    following,
    gaps,
    reach,
)
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.changes.merging import BYTES_MAX, RUN, Merging
from balsad.balsadm.backup.coordination.leadership import HEARTBEAT_S, SILENCE_S, TAKEOVER_S, TakeoverTimer
from balsad.balsadm.backup.formats.segment import Moment, Segment
from balsad.balsadm.backup.formats.times import CLOCK_STEP_DELAY_MS, Reached, SteadyClock, reached_at
from balsad.balsadm.base.problem import Problem
from tests.kit.fakes.shared_target import SharedTarget

DAY_MS = 86_400_000


def seg(first: int, last: int, time_ms: int = 0, size: int = 0) -> Segment:
    return Segment(first, last, time_ms or last * 1000, size)


def base(revision: int, compacted: int = 0, time_ms: int = 0, users: int = -1) -> Base:
    return Base(f"at-{revision}", revision, compacted, time_ms or revision * 1000, users)


def test_overlapping_segments_reach_the_highest_revision_of_any_of_them() -> None:
    mine, other = [seg(101, 150), seg(151, 200)], [seg(101, 170), seg(171, 180)]
    assert following([*mine, *other], 100) == [seg(101, 170), seg(151, 200)]
    assert following([seg(101, 150), seg(160, 200)], 100) == [seg(101, 150)]
    assert following([seg(90, 95), seg(102, 150)], 100) == []


def test_restoring_the_latest_point_starts_from_the_newest_full_backup() -> None:
    chain = reach([base(100), base(200)], [seg(101, 250), seg(251, 300), seg(350, 400)])
    assert chain is not None
    assert (chain.base.revision, chain.segments, chain.revision) == (200, (seg(101, 250), seg(251, 300)), 300)
    assert reach([], [seg(1, 5)]) is None


def test_a_gap_affects_only_revisions_up_to_the_next_full_backup() -> None:
    bases = [base(100), base(400, compacted=350)]
    segments = [seg(101, 200), seg(251, 300), seg(401, 500)]
    assert chain_to(bases, segments, 150).segments == (seg(101, 200),)
    assert chain_to(bases, segments, 500).base.revision == 400
    with pytest.raises(NoChainError):
        chain_to(bases, segments, 260)
    # What the later backup still has beside its newest revision.
    assert chain_to(bases, segments, 360).base.revision == 400
    assert gaps(segments, 101, 500) == [Gap(201, 250), Gap(301, 400)]


def test_old_segments_are_pruned_but_only_up_to_the_last_full_backup_before_the_window() -> None:
    segments = [seg(1, 50, 10), seg(51, 150, 20), seg(151, 250, 30), seg(251, 300, 40)]
    assert expired([base(60), base(200)], segments, 199_000) == [seg(1, 50, 10)]
    assert expired([base(60), base(200)], segments, 200_000) == [seg(1, 50, 10), seg(51, 150, 20)]
    assert expired([base(200)], segments, 0) == []
    assert expired([base(200)], segments, 99) == []
    assert expired([], segments, 99) == []


def test_sixty_small_adjacent_segments_are_merged_and_large_ones_are_kept() -> None:
    merging = Merging()
    runs = [merging.add(seg(revision, revision), 0) for revision in range(1, RUN + 1)]
    assert [len(run) for run in runs] == [0] * (RUN - 1) + [RUN]
    assert merging.add(seg(100, 100, size=BYTES_MAX), 0) == []
    assert not merging.needs(seg(100, 100, size=BYTES_MAX))
    # Another follower wrote what lies between them.
    assert merging.add(seg(200, 200), 0) == []
    assert merging.add(seg(300, 300), 0) == [seg(200, 200)]


def test_a_brief_clock_error_does_not_change_recorded_times() -> None:
    clock = SteadyClock()
    assert clock.read(0, 1_000_000) == 1_000_000
    assert clock.read(1000, 1_001_020) == 1_001_020
    three_hours = 3 * 3_600_000
    assert clock.read(2000, 1_002_020 + three_hours) == 1_002_020
    assert clock.read(3000, 1_003_020) == 1_003_020
    assert clock.read(4000, 1_004_020 + three_hours) == 1_004_020
    late = 4001 + CLOCK_STEP_DELAY_MS
    assert clock.read(late, 1_000_020 + late + three_hours) == 1_000_020 + late + three_hours


def test_a_time_resolves_to_the_newest_revision_at_that_time() -> None:
    moments = [Moment(5, 1000), Moment(9, 5000, 1000), Moment(10, 6000)]
    assert reached_at(moments, 999) is None
    assert reached_at(moments, 3000) == Reached(5, 1000, unsure=9, complete_ms=1000)
    assert reached_at(moments, 5999) == Reached(9, 5000)
    # The clock was set back by an hour: what came after that counts.
    assert reached_at([Moment(1, 9000), Moment(2, 1000), Moment(3, 2000)], 1500) == Reached(2, 1000)


def test_a_standby_takes_over_only_if_the_stored_revision_stops_following_the_cluster() -> None:
    timer = TakeoverTimer()
    assert not timer.should_take_over(0, revision=10, stored=8)
    assert not timer.should_take_over(TAKEOVER_S + 1, revision=20, stored=15)
    assert not timer.should_take_over(2 * TAKEOVER_S, revision=30, stored=15)
    assert timer.should_take_over(2 * TAKEOVER_S + 1, revision=30, stored=15)
    idle = TakeoverTimer()
    assert not idle.should_take_over(0, revision=10, stored=10)
    assert not idle.should_take_over(1000, revision=10, stored=10)
    assert not idle.should_take_over(1001, revision=11, stored=10)


def test_heartbeats_decide_the_takeover_of_an_idle_cluster() -> None:
    target = SharedTarget()
    working, other = ChangeStore(target, "c"), ChangeStore(target, "c")
    assert working.take_turn(1, "a:1", "2026-12-24T15:00:00Z")
    timer = TakeoverTimer()

    def should_take_over(now_s: float) -> bool:
        return timer.should_take_over(now_s, revision=10, stored=10, heartbeat=other.turn().heartbeat)

    for beat in range(1, 5):
        assert working.send_heartbeat(beat)
        assert not should_take_over(beat * HEARTBEAT_S)
    assert not should_take_over(4 * HEARTBEAT_S + SILENCE_S - 1)
    assert should_take_over(4 * HEARTBEAT_S + SILENCE_S)


def test_a_target_without_deletes_gets_no_heartbeats(monkeypatch: pytest.MonkeyPatch) -> None:
    """They would accumulate. A standby must not take their absence for a failure."""
    target = SharedTarget()

    def refuse(names: object) -> None:
        raise Problem("target", url=target.url, reason="locked")

    monkeypatch.setattr(target, "delete", refuse)
    working = ChangeStore(target, "c")
    assert working.take_turn(1, "a:1", "2026-12-24T15:00:00Z")
    assert [working.send_heartbeat(1), working.send_heartbeat(2)] == [False, False]
    timer = TakeoverTimer()
    assert not any(timer.should_take_over(at * SILENCE_S, 10, 10, working.turn().heartbeat) for at in range(5))


def test_a_standby_takes_over_after_the_revision_went_back() -> None:
    timer = TakeoverTimer()
    assert not timer.should_take_over(0, revision=5, stored=100)
    assert timer.should_take_over(TAKEOVER_S, revision=5, stored=100)
