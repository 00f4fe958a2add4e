"""Backup retention: an example, and invariants that hold for any policy."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from hypothesis import given
from hypothesis import strategies as st

from balsad.balsadm.backup.catalog.archive import Backup
from balsad.balsadm.backup.catalog.model import ClusterHistory, assign_backups
from balsad.balsadm.backup.formats.manifest import FileFacts, Manifest
from balsad.balsadm.backup.restore_points import retention
from balsad.balsadm.backup.restore_points.retention import Keep

NOW = datetime(2026, 12, 18, 12, tzinfo=UTC)
PROOF = ("proof-20261218T150000Z.json",)


def made(name: str, at: datetime, revision: int, *, proven: bool = True, cluster_id: str = "a") -> Backup:
    manifest = Manifest(
        name=name, taken=at, revision=revision, cluster_name="prod", cluster_id=cluster_id, file=FileFacts(1, ""),
        piece=1, packed=(),
    )  # fmt: skip
    return Backup(manifest, PROOF if proven else ())


def kept(backups: list[Backup], keep: Keep, now: datetime) -> set[str]:
    """Each cluster ID is a timeline of its own, as in a target of an earlier release."""
    return retention.kept(ClusterHistory(name="prod", timelines=tuple(assign_backups((), backups, {}))), keep, now)


def taken(text: str, revision: int = 0, *, proven: bool = True, cluster_id: str = "a") -> Backup:
    """A backup of that time; without a revision clocks and revisions agree."""
    at = datetime.strptime(text, "%m-%d %H:%M").replace(year=2026, tzinfo=UTC)
    return made(text, at, revision or int(at.timestamp()), proven=proven, cluster_id=cluster_id)


def test_newest_backup_of_each_hour_and_day_is_retained() -> None:
    backups = [taken(text) for text in ("12-15 23:10", "12-16 23:50", "12-17 09:05", "12-17 09:55", "12-17 10:30")]

    assert kept(backups, Keep(hourly=2), NOW) == {"12-17 09:55", "12-17 10:30"}
    assert kept(backups, Keep(daily=2), NOW) == {"12-16 23:50", "12-17 10:30"}
    assert kept(backups, Keep(daily=9), NOW) == {"12-15 23:10", "12-16 23:50", "12-17 10:30"}
    assert kept(backups, Keep(within=timedelta(hours=26.5)), NOW) == {"12-17 09:55", "12-17 10:30"}
    assert kept(backups, Keep(), NOW) == {backup.name for backup in backups}


def test_newest_verified_backup_is_retained_despite_newer_unverified_ones() -> None:
    backups = [taken("12-01 10:00"), taken("12-16 10:00", proven=False), taken("12-17 10:00", proven=False)]

    assert kept(backups, Keep(hourly=1), NOW) == {"12-01 10:00", "12-17 10:00"}


def test_newest_backup_is_chosen_by_revision_not_by_clock() -> None:
    ahead, newest = taken("12-17 18:04", 900), taken("12-17 15:10", 1204)

    assert newest.name in kept([ahead, newest], Keep(hourly=1), NOW)


def test_a_restored_or_emptied_cluster_does_not_displace_earlier_backups() -> None:
    before, restored = taken("12-17 10:00", 5000), taken("12-17 11:00", 1_000_004_900, cluster_id="b")
    empty = taken("12-17 12:00", 3)

    assert kept([empty, before, restored], Keep(hourly=1), NOW) == {backup.name for backup in (empty, before, restored)}


def test_the_last_backup_before_a_restore_expires_only_by_its_own_rule() -> None:
    before, after = taken("10-01 10:00", 5000), taken("11-01 10:00", 9000, cluster_id="b")
    unverified = taken("11-01 10:00", 9000, cluster_id="b", proven=False)

    assert kept([before, after], Keep(daily=1), NOW) == {before.name, after.name}
    assert kept([before, after], Keep(daily=1, replaced=timedelta(60)), NOW) == {before.name, after.name}
    assert kept([before, after], Keep(daily=1, replaced=timedelta(30)), NOW) == {after.name}
    assert before.name in kept([before, unverified], Keep(daily=1, replaced=timedelta(30)), NOW)


def test_two_clusters_of_one_name_do_not_remove_each_others_backups() -> None:
    ours = [taken(f"12-17 {hour}:00", 9000 + hour) for hour in range(10, 20)]
    theirs = [taken(f"12-17 {hour}:05", 100 + hour, cluster_id="b") for hour in range(10, 20)]

    assert kept(ours + theirs, Keep(hourly=2), NOW) == {"12-17 18:00", "12-17 19:00", "12-17 18:05", "12-17 19:05"}


times = st.datetimes(datetime(2024, 1, 1), datetime(2026, 12, 18)).map(lambda at: at.replace(tzinfo=UTC))
some_backups = st.lists(st.tuples(times, st.integers(1, 50), st.booleans(), st.sampled_from("ab")), max_size=40).map(
    lambda rows: [
        made(f"{number}", at, revision, proven=proven, cluster_id=cluster_id)
        for number, (at, revision, proven, cluster_id) in enumerate(rows)
    ]
)
counts = st.integers(0, 6)
rules = st.builds(
    Keep, hourly=counts, daily=counts, weekly=counts, monthly=counts, within=st.timedeltas(timedelta(), timedelta(90))
)


@given(some_backups, rules)
def test_pruning_never_removes_the_last_verified_backup_or_all_backups(backups: list[Backup], keep: Keep) -> None:
    stay = kept(backups, keep, NOW)

    assert stay <= {one.name for one in backups}
    assert bool(stay) == bool(backups)
    proven = [one for one in backups if one.state == "proven"]
    if proven:
        newest = max(one.manifest.revision for one in proven)
        assert any(one.name in stay for one in proven if one.manifest.revision == newest)


@given(some_backups, rules)
def test_pruning_again_removes_nothing_more(backups: list[Backup], keep: Keep) -> None:
    stay = kept(backups, keep, NOW)

    assert kept([one for one in backups if one.name in stay], keep, NOW) == stay
