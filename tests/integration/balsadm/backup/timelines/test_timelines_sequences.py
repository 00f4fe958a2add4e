"""Fixed sequences of the model's actions that random seeds reach only rarely. The checker applies the invariants."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.balsadm.model import actions, planted, seeds
from tests.kit.balsadm.model.checks import REFUSED, Checker, Violation, wait_until_archived
from tests.kit.balsadm.model.store import kind_of
from tests.kit.balsadm.model.world import STEP_MS, Cluster, World
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with seeds.new_world(1, tmp_path) as world:
        assert not world.files and world.clusters[0].id == world.clusters[1].id
        yield world


@pytest.fixture
def prod(world: World) -> Cluster:
    return world.clusters[0]


def files_of_kind(world: World, kind: str) -> list[str]:
    return [name for name in world.files.copy() if kind_of(name) == kind]


def put(world: World, cluster: Cluster, count: int) -> int:
    for _ in range(count):
        world.put(cluster)
    return cluster.log.current.revision


def restore_last_snapshot(world: World, cluster: Cluster) -> None:
    _, path, state = world.snapshots[-1]
    with world.replacing(cluster) as server:
        server.restore(path)
        world.start(cluster, state)


def test_the_backup_of_a_corrupt_member_stays_failed_when_its_verdict_is_lost(world: World, prod: Cluster) -> None:
    actions.full_backup(world, prod)
    actions.backup_of_corrupt_member(world, prod)
    (verdict,) = files_of_kind(world, "failure")
    del world.files[verdict]
    checker = Checker(world, prod)

    assert checker.latest().findings == ["loss-backup-unusable"]
    assert checker.run("backup", "verify", "--restore-test")[0] == 1
    assert checker.latest().code == REFUSED


@pytest.mark.parametrize("revisions_before_backup", [2, 3], ids=["inside a segment", "between segments"])
def test_late_segments_are_not_applied_to_a_backup_from_after_a_restore(
    world: World, prod: Cluster, revisions_before_backup: int
) -> None:
    wait_until_archived(world, prod)
    actions.save_snapshot(world, prod)
    target = prod.hosts[0].host.target
    target.is_responding.clear()
    for _ in range(2):
        last = put(world, prod, 3)
        wait_until(lambda last=last: list(world.directory.glob(f"outbox-prod-1/*/*-*0{last}-*.new")), "a segment")
    abandoned = prod.log.current
    restore_last_snapshot(world, prod)
    for _ in range(20):  # The raft index catches up, so that it does not reveal the restore.
        prod.server.call(lambda client: client.kv.delete("missing"))
    put(world, prod, revisions_before_backup)
    actions.back_up(world, prod, "--no-restore-test")
    target.is_responding.set()
    wait_until(lambda: any(f"0{last}-" in name for name in files_of_kind(world, "segment")), "the late segments")
    checker = Checker(world, prod)

    assert checker.restore("--timeline", 1).findings == ["backup-of-other-history"]
    assert checker.run("backup", "verify", "--timeline", 1)[0] != 0
    assert checker.at_revision(last, "--timeline", "1").state.keys == abandoned.keys


@pytest.mark.parametrize("is_restored", [True, False], ids=["after a restore", "same history"])
def test_queued_segments_are_all_stored_although_a_backup_has_overtaken_some(
    world: World, prod: Cluster, is_restored: bool
) -> None:
    def queue(count: int) -> int:
        last = put(world, prod, count)
        wait_until(lambda: list(world.directory.glob(f"outbox-prod-1/*/*-*0{last}-*.new")), "a segment")
        return last

    wait_until_archived(world, prod)
    actions.save_snapshot(world, prod)
    host = prod.hosts[0]
    host.host.target.writes_left = 0
    first = queue(1)
    if not is_restored:
        actions.back_up(world, prod, "--no-restore-test")
    last, expected = queue(2), prod.log.current
    host.stop(is_killed=True)
    if is_restored:
        restore_last_snapshot(world, prod)
        put(world, prod, 1)
        actions.back_up(world, prod, "--no-restore-test")
    host.start()
    wait_until(lambda: any(f"0{last}-2" in name for name in files_of_kind(world, "segment")), "the queued segments")

    assert Checker(world, prod).at_revision(last, "--timeline", "1").state.keys == expected.keys
    assert any(f"0{first}-0" in name for name in files_of_kind(world, "segment"))


def test_a_lease_that_ended_after_the_full_backup_does_not_return(world: World, prod: Cluster) -> None:
    actions.grant_lease(world, prod)
    wait_until_archived(world, prod)
    before = prod.log.current
    actions.revoke_leases(world, prod)
    actions.grant_lease(world, prod)
    wait_until_archived(world, prod)
    checker = Checker(world, prod)

    assert checker.latest().state.ttls == prod.log.current.ttls
    assert checker.at_revision(before.revision).state.ttls == before.ttls


@pytest.mark.parametrize("is_stored", [True, False], ids=["in the earlier backup", "in no backup"])
def test_a_ttl_between_full_backups_is_exact_or_reported(world: World, prod: Cluster, is_stored: bool) -> None:
    actions.grant_lease(world, prod)
    if is_stored:
        actions.back_up(world, prod, "--no-restore-test")
    world.put(prod, key=b"unleased")
    expected = prod.log.current
    actions.revoke_leases(world, prod)
    actions.back_up(world, prod, "--no-restore-test")

    result = Checker(world, prod).at_revision(expected.revision)

    assert result.findings == ([] if is_stored else ["lease-ttls-unknown"])
    assert result.state.ttls == (expected.ttls if is_stored else dict.fromkeys(expected.ttls, 60))


def test_an_interrupted_backup_is_not_resumed_after_a_restore(world: World, prod: Cluster) -> None:
    actions.back_up(world, prod, "--no-restore-test")
    actions.save_snapshot(world, prod)
    put(world, prod, 3)
    actions.back_up(world, prod, "--no-restore-test", writes=4)
    assert list(world.directory.glob("state/spool/*/run.json"))
    restore_last_snapshot(world, prod)
    put(world, prod, 1)
    actions.back_up(world, prod, "--no-restore-test")

    assert Checker(world, prod).latest().state == prod.log.current


def test_verify_reads_the_backup_that_latest_would_restore(world: World, prod: Cluster) -> None:
    actions.back_up(world, prod, "--no-restore-test")
    (part,) = files_of_kind(world, "part")
    actions.wipe(world, prod)
    actions.back_up(world, prod, "--no-restore-test")
    world.files[part] = world.files[part][::-1]

    assert Checker(world, prod).run("backup", "verify")[0] != 0


def test_a_reconnecting_archiver_notices_a_backup_of_revisions_that_it_missed(world: World, prod: Cluster) -> None:
    wait_until_archived(world, prod)
    actions.save_snapshot(world, prod)
    # The twin plays the part of prod's history that the archiver did not see, and that a restore then discards.
    twin = world.clusters[1]
    restore_last_snapshot(world, twin)
    put(world, twin, 5)
    flags = "-C", "prod", "--endpoints", twin.server.url, "--command-timeout=60s", "--no-restore-test"
    assert world.host().balsadm("backup", "run", *flags).json["result"]["is_continuous"]
    actions.restart(world, prod)
    wait_until_archived(world, prod)

    assert Checker(world, prod).latest().state == prod.log.current


def test_the_first_backup_of_a_twin_does_not_count_for_another_cluster(world: World, prod: Cluster) -> None:
    actions.back_up(world, world.clusters[1], "--no-restore-test", writes=7)
    assert [name for name in files_of_kind(world, "claims") if prod.id in name]
    assert not files_of_kind(world, "timeline")

    actions.back_up(world, prod, "--no-restore-test")

    assert Checker(world, prod).latest().state == prod.log.current


@pytest.mark.long
@pytest.mark.parametrize(
    "action",
    [actions.enable_auth, actions.expire_election, actions.rename, actions.check_without_cluster],
    ids=lambda action: action.__name__,
)
def test_the_invariants_hold_after(world: World, prod: Cluster, action: actions.Action) -> None:
    for step in (actions.idle, action, actions.idle):
        actions.perform(world, prod, step)

    assert Checker(world, prod).latest().state == prod.log.current


def test_an_emptied_cluster_is_refused_even_if_the_first_backup_was_empty(world: World, prod: Cluster) -> None:
    for action in (actions.wipe, actions.full_backup, actions.wipe_and_continue):
        actions.perform(world, prod, action)

    assert Checker(world, prod).latest().findings == ["timeline-reset"]


def test_segments_for_an_earlier_key_are_not_reported_as_damaged(world: World, prod: Cluster) -> None:
    for _ in range(2):
        actions.perform(world, prod, actions.rotate_key)
        actions.perform(world, prod, actions.stop_archivers)
    del prod.secret_keys[1:]
    world.write_cluster_file()
    code, _, findings = Checker(world, prod).run("backup", "verify")

    assert (code, findings) == (0, ["segments-other-key"])


def test_the_checker_notices_a_silent_loss(world: World, prod: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    wait_until_archived(world, prod)
    put(world, prod, 1)
    wait_until_archived(world, prod)
    actions.stop_archivers(world, prod)
    last = max(files_of_kind(world, "segment"))
    del world.files[last]
    world.damages.append(f"delete {last}")
    assert Checker(world, prod).latest().findings == ["loss-segment"]

    planted.loss_is_accepted_silently(monkeypatch)

    with pytest.raises(Violation, match="missing-data"):
        Checker(world, prod).latest()


def test_leases_without_keys_belong_to_the_restored_point(world: World, prod: Cluster) -> None:
    revoked, unlocked, granted = 9001, 9002, 9003

    def grant(lease: int, ttl_s: int) -> None:
        world.request(prod, lambda client: client.lease.grant(ttl_s, lease), prod.log.current.grant(lease, ttl_s))

    def archived_leases() -> dict[int, int]:
        world.put(prod, key=b"unleased")
        wait_until_archived(world, prod)
        return Checker(world, prod).latest().state.ttls

    grant(revoked, 1000)
    grant(unlocked, 2000)
    world.put(prod, unlocked, key=b"lock")
    wait_until_archived(world, prod)
    world.request(prod, lambda client: client.lease.revoke(revoked), prod.log.current.revoke(revoked))
    world.request(prod, lambda client: client.kv.delete(b"lock"), prod.log.current.delete(b"lock"))
    grant(granted, 3000)
    assert archived_leases() == {unlocked: 2000, granted: 3000}

    grant(revoked, 4000)
    world.put(prod, revoked, key=b"lock")
    assert archived_leases() == {unlocked: 2000, granted: 3000, revoked: 4000}
    manifest = min(name for name in world.files.copy() if name.endswith("manifest.json"))
    assert Checker(world, prod).restore(manifest.partition("/")[0]).state.ttls == {revoked: 1000, unlocked: 2000}


@pytest.mark.parametrize("writer", [actions.full_backup, wait_until_archived], ids=["backup", "archiver"])
def test_a_restore_to_the_last_stored_state_is_noticed_by_the_raft_index(world: World, prod: Cluster, writer) -> None:
    put(world, prod, 20)
    writer(world, prod)
    prod.hosts[0].stop(is_killed=False)
    actions.save_snapshot(world, prod)
    world.advance_clock()
    world.put(prod)
    undone_ms = world.clock.now_ms
    world.advance_clock()
    restore_last_snapshot(world, prod)

    assert Checker(world, prod, accepts=False).at_time(undone_ms + STEP_MS // 2).code == REFUSED
    world.advance_clock()
    actions.full_backup(world, prod)
    checker = Checker(world, prod, accepts=False)
    assert checker.at_time(undone_ms + STEP_MS // 2).code == REFUSED
    assert [timeline["reason"] for timeline in checker.run("backup", "list")[1]["timelines"]][-1] == "index"
    if writer is actions.full_backup:
        assert undone_ms in prod.log.traceable_times()
