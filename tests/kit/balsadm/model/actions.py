"""The actions of clients, operators and faults."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pyrage

from balsad.balsadm.backup.catalog import restores
from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, addresses_of
from balsad.balsadm.operations.member_data import archives as new_data
from balsad.client import Client
from balsad.client.kv import delete_request, put_request
from balsad.errors import CompactedError
from tests.kit.balsadm.damage import PAGE_BYTES, zero_pages
from tests.kit.balsadm.model.checks import Checker, check_lag, require, wait, wait_until_archived, wait_until_observed
from tests.kit.balsadm.model.hosts import CHECKSUM_BYTES
from tests.kit.balsadm.model.oracle import State
from tests.kit.balsadm.model.store import MemoryTarget, damage, kind_of
from tests.kit.balsadm.model.world import SKEWS_MS, STEP_MS, Cluster, World

QUOTA_BYTES = 256 << 10
MISTYPED_URLS = ("model:/target", "operator@localhost:/target")
_DAY_S = 86_400

# ---- clients


def write(world: World, cluster: Cluster) -> None:
    for _ in range(world.chance.choice((1, 2, 3, 6, 20))):
        world.put(cluster)


def delete_range(world: World, cluster: Cluster) -> None:
    prefix = world.chance.choice((b"a/", b"b/", b"c/1"))
    world.request(cluster, lambda client: client.kv.delete(prefix, prefix=True), cluster.log.current.delete(prefix))


def grant_lease(world: World, cluster: Cluster) -> None:
    lease = next(world.numbers)
    ttl_s = _DAY_S + lease
    world.request(cluster, lambda client: client.lease.grant(ttl_s, lease), cluster.log.current.grant(lease, ttl_s))
    world.put(cluster, lease)


def revoke_leases(world: World, cluster: Cluster) -> None:
    for lease in cluster.log.current.ttls:
        world.request(cluster, lambda client, id=lease: client.lease.revoke(id), cluster.log.current.revoke(lease))


def add_role(world: World, cluster: Cluster) -> None:
    # The put tells this history from one that was restored and then got another role with the same auth revision.
    world.put(cluster)
    if world.damages or world.chance.random() < 0.4:
        stop_archivers(world, cluster)
        _add_role(world, cluster, f"role-{next(world.numbers)}")
        return
    idle(world, cluster)
    _add_role(world, cluster, f"role-{next(world.numbers)}")
    wait_until_archived(world, cluster)


def _add_role(world: World, cluster: Cluster, role: str) -> None:
    state = cluster.log.current
    cluster.server.call(lambda client: client.auth.role_add(role))
    world.record(cluster, replace(state, roles=state.roles | {role.encode()}))


def enable_auth(world: World, cluster: Cluster) -> None:
    """For a while. The archivers have no password, so only the operator can take a full backup meanwhile."""
    server, log = cluster.server, cluster.log
    if world.damages or b"root" in log.current.roles:
        return
    world.put(cluster)
    with world.exclusive:
        stop_archivers(world, cluster)
        _add_role(world, cluster, "root")
        server.call(lambda client: client.auth.user_add("root", "secret"))
        server.call(lambda client: client.auth.user_grant_role("root", "root"))
    idle(world, cluster)
    before = set(world.files.copy())
    server.call(lambda client: client.auth.enable())
    server.login = {"user": "root", "password": "secret"}
    world.record(cluster, replace(log.current, is_auth_enabled=True))
    world.put(cluster)
    wait(lambda: any(name.endswith("-on") for name in world.files.copy().keys() - before), "`auth enable` is recorded")
    log.stored = len(log.records) - 2
    if world.chance.random() < 0.5:
        back_up(world, cluster, "--no-restore-test", "--user=root:secret")
    Checker(world, cluster).latest()
    stop_archivers(world, cluster)
    world.advance_clock()
    server.call(lambda client: client.auth.disable())
    server.login = {}
    world.record(cluster, replace(log.current, is_auth_enabled=False))


def idle(world: World, cluster: Cluster) -> None:
    wait_until_archived(world, cluster)
    wait_until_observed(world, cluster)


def compact(world: World, cluster: Cluster) -> None:
    world.put(cluster)
    revision = cluster.log.current.revision
    for _ in range(world.chance.choice((0, 0, 1, 3))):
        world.put(cluster)
    cluster.server.call(lambda client: client.kv.compact(revision, physical=True))


def compact_at_delete(world: World, cluster: Cluster) -> None:
    """While no archiver runs, the cluster compacts at a revision that has a delete, which old releases then omit."""
    world.put(cluster, key=b"queued")
    wait_until_archived(world, cluster)
    stop_archivers(world, cluster)
    value = world.new_value()
    operations = [delete_request(b"queued"), put_request(b"done", value)]
    state = cluster.log.current.move(b"queued", b"done", value)
    world.request(cluster, lambda client: client.kv.txn([], operations), state)
    cluster.server.call(lambda client: client.kv.compact(state.revision, physical=True))
    world.put(cluster)
    wait_until_archived(world, cluster)
    Checker(world, cluster).latest()


# ---- the operator and the members


def save_snapshot(world: World, cluster: Cluster) -> None:
    async def download(client: Client) -> bytes:
        return b"".join([response.blob async for response in client.maintenance.snapshot()])

    path = world.directory / f"snapshot-{next(world.numbers)}.db"
    path.write_bytes(cluster.server.call(download))
    world.snapshots.append((cluster, path, cluster.log.current))


def _restore_snapshot(world: World, cluster: Cluster, path: Path, state: State) -> None:
    world.trace.append(f"    revision {cluster.log.current.revision} -> {state.revision}")
    with world.replacing(cluster) as server:
        server.restore(path)
        world.start(cluster, state)
    if world.chance.random() < 0.7:
        write(world, cluster)


def restore_by_etcdutl(world: World, cluster: Cluster) -> None:
    """With the original flags: the cluster keeps its ID, and its revision goes back."""
    own = [snapshot for snapshot in world.snapshots if snapshot[0] is cluster]
    _restore_snapshot(world, cluster, *world.chance.choice(own[-2:])[1:])


def clone(world: World, cluster: Cluster) -> None:
    """The snapshot may bring along earlier revisions, under which this cluster had other data."""
    source = world.chance.choice([other for other in world.clusters if other is not cluster])
    with world.exclusive:
        world.put(cluster)
        revision = cluster.log.current.revision
        if world.damages or _is_compacted(source) or not _back_up_now(world, cluster):
            _compact_all(world, source)
        save_snapshot(world, source)
        _restore_snapshot(world, cluster, *world.snapshots[-1][1:])
        if not _is_compacted(cluster):
            _back_up_now(world, cluster)
            Checker(world, cluster).at_revision(revision)
            _compact_all(world, cluster)


def _is_compacted(cluster: Cluster) -> bool:
    try:
        cluster.server.call(lambda client: client.kv.get("any", revision=1))
    except CompactedError:
        return True
    return False


def _compact_all(world: World, cluster: Cluster) -> None:
    world.put(cluster)
    cluster.server.call(lambda client: client.kv.compact(cluster.log.current.revision, physical=True))


def _back_up_now(world: World, cluster: Cluster) -> bool:
    """Returns False if an interrupted backup was resumed instead."""
    back_up(world, cluster, "--no-restore-test")
    return cluster.log.stored == len(cluster.log.records) - 1


def restore_by_balsadm(world: World, cluster: Cluster) -> None:
    """As `balsadm restore` does it: under a new cluster ID, with a revision bump, and recorded in the target."""
    checker, log = Checker(world, cluster), cluster.log
    state = world.chance.choice((checker.latest, checker.at_time, checker.at_revision))().state
    if state is None or state.is_auth_enabled:
        return
    delivered, archive = checker.output["result"]["delivered"], Archive(MemoryTarget(world.files))
    origin = restores.RestoreOrigin(backup=delivered["backup"], revision=delivered["revision"])
    identity = ClusterIdentity(cluster.name, cluster.id, addresses_of([cluster.server.url]))
    bump = new_data.revision_bump(state.revision, restores.highest_revision(load_catalog(archive), identity, origin))
    revision = bump + (state.revision if state.revision > 1 else 0)  # The empty store has no row to count from.
    require(world.damages or revision > max(log.restored_from, default=0), "revision-reused", revision)
    with world.replacing(cluster) as server:
        server.token = f"restored-{next(world.numbers)}"
        server.restore(checker.db, bump)
        world.start(cluster, replace(state, revision=revision))
        restored = replace(identity, cluster_id=cluster.id)
        # The second target may be unreachable meanwhile.
        for own in (archive, Archive(MemoryTarget(world.copy_files)))[: world.chance.choice((1, 2))]:
            restores.record_restore(own, restored, origin, revision, world.clock.now_ms)
    log.rewinds.pop()
    log.restored_from[revision], log.stored = state.revision, len(log.records) - 1
    revoke_leases(world, cluster)  # One with an unknown TTL would expire on a slow machine.


def restore_broken_snapshot(world: World, cluster: Cluster) -> None:
    """The member's disk has lost a page, so its snapshot has a valid checksum."""
    values = [world.put(cluster, key=b"large", size=PAGE_BYTES // 5) for _ in range(15)]
    world.put(cluster, key=b"large")
    save_snapshot(world, cluster)
    _, path, _ = world.snapshots.pop()
    path.write_bytes(path.read_bytes()[:-CHECKSUM_BYTES])
    zero_pages(path, world.chance.choice(values[5:10]).rstrip())
    path.write_bytes(path.read_bytes() + hashlib.sha256(path.read_bytes()).digest())
    Checker(world, cluster).restore(path)


def restore_under_quota(world: World, cluster: Cluster) -> None:
    """The old versions of a key take more space than the quota of the restored member."""
    for _ in range(4):
        world.put(cluster, key=b"large", size=QUOTA_BYTES // 4)
    world.put(cluster, key=b"large")
    save_snapshot(world, cluster)
    Checker(world, cluster).serves_under_quota(world.snapshots.pop()[1], QUOTA_BYTES)


def restart(world: World, cluster: Cluster, *flags: str) -> None:
    with world.exclusive:
        cluster.server.stop()
        world.start(cluster, cluster.log.current, *flags)


def force_new_cluster(world: World, cluster: Cluster) -> None:
    restart(world, cluster, "--force-new-cluster")


def wipe(world: World, cluster: Cluster) -> None:
    with world.replacing(cluster) as server:
        server.use_empty_data_dir()
        world.start(cluster, State())


def wipe_and_continue(world: World, cluster: Cluster) -> None:
    """Clients write to the emptied cluster, and it is backed up. `latest` must not pass it off as the lost one."""
    for _ in range(10):
        world.put(cluster)
    if world.damages or not _back_up_now(world, cluster):
        return
    wipe(world, cluster)
    for _ in range(3):
        world.put(cluster)
    _back_up_now(world, cluster)
    require(Checker(world, cluster).latest().state != cluster.log.current, "missing-data", "the emptied cluster")


def rename(world: World, cluster: Cluster) -> None:
    if world.damages:
        return
    with world.exclusive:
        stop_archivers(world, cluster)
        stop_copy_archiver(world, cluster)
        world.put(cluster)
        if not _back_up_now(world, cluster):
            return
        cluster.name, cluster.confirmed_run = f"{cluster.name}x", -1
        world.write_cluster_file()
    Checker(world, cluster).latest()
    world.advance_clock()
    _back_up_now(world, cluster)


def rotate_key(world: World, cluster: Cluster) -> None:
    """The new key alone soon restores `latest`. Afterwards the identity file has all keys, for the earlier points."""
    if world.damages:
        return
    wait_until_archived(world, cluster)
    key, old_keys = pyrage.x25519.Identity.generate(), cluster.secret_keys
    with world.exclusive:
        cluster.recipients, cluster.secret_keys = [str(key.to_public())], [str(key)]
        world.write_cluster_file()
    public_key = cluster.recipients[0].encode()
    wait(lambda: any(public_key in data for data in world.files.copy().values()), "a backup for the new key")
    world.put(cluster)
    wait_until_archived(world, cluster)
    Checker(world, cluster, accepts=False).latest()
    cluster.secret_keys += old_keys
    world.write_cluster_file()


# ---- full backups and retention


def back_up(world: World, cluster: Cluster, *flags: str, writes: int | None = None, corrupt: bytes = b"") -> None:
    host = world.host(skew_ms=world.chance.choice(SKEWS_MS))
    host.target.writes_left, host.corrupt_value = writes, corrupt
    selection = () if "--endpoints" in flags else ("-C", cluster.name)
    with world.exclusive:
        outcome = host.balsadm(*selection, "backup", "run", "--command-timeout=60s", "--dial-timeout=60s", *flags)
    result, findings = outcome.json["result"], [finding["id"] for finding in outcome.json["findings"]]
    world.trace.append(f"    {result.get('name')} revision {result.get('revision')} -> exit {outcome.code} {findings}")
    # An interrupted backup that is resumed reports its own, earlier time. `latest` skips an empty cluster.
    if not outcome.code and result.get("taken_ms") == world.clock.now_ms and cluster.log.current.revision > 1:
        cluster.log.stored = len(cluster.log.records) - 1
        if not world.damages:
            cluster.log.backups.append((cluster.log.stored, result["anchor"]["index"]))
        if not any(host.has_run for host in cluster.hosts):
            cluster.log.recorded_latest = cluster.log.stored


def full_backup(world: World, cluster: Cluster) -> None:
    back_up(world, cluster, *world.backup_flags)


def interrupted_backup(world: World, cluster: Cluster) -> None:
    back_up(world, cluster, *world.backup_flags, writes=world.chance.randrange(3, 11))


def backup_of_corrupt_member(world: World, cluster: Cluster) -> None:
    value = world.put(cluster)
    world.put(cluster)
    back_up(world, cluster, corrupt=value)


def backup_to_mistyped_target(world: World, cluster: Cluster) -> None:
    """The operator means the target, but does not write it as a URL. A backup that succeeds must be in the target."""
    world.put(cluster)
    back_up(world, cluster, "--no-restore-test", "--target", world.chance.choice(MISTYPED_URLS))
    Checker(world, cluster).latest()


def prune(world: World, cluster: Cluster) -> None:
    world.advance_clock(world.chance.choice((1, 90)))
    minutes, log = world.chance.choice((5, 100, 10_080)), cluster.log
    with world.exclusive:
        world.host().balsadm("-C", cluster.name, "backup", "prune", "--keep-hourly=1", f"--keep-changes={minutes}m")
    log.archived.clear()
    log.recorded_times = [time_ms for time_ms in log.recorded_times if time_ms > world.clock.now_ms - minutes * STEP_MS]
    if log.recorded_times:
        Checker(world, cluster).at_time(log.recorded_times[0])


# ---- archivers and the target


def start_archiver(world: World, cluster: Cluster) -> None:
    if stopped := [host for host in cluster.hosts if host.archiver is None]:
        world.chance.choice(stopped).start()


def stop_archiver(world: World, cluster: Cluster) -> None:
    world.chance.choice(cluster.hosts).stop(is_killed=False)


def stop_archivers(_world: World, cluster: Cluster) -> None:
    for host in cluster.hosts:
        host.stop(is_killed=False)


def stop_copy_archiver(_world: World, cluster: Cluster) -> None:
    if cluster.copy_host is not None:
        cluster.copy_host.stop(is_killed=False)


def kill_archiver(world: World, cluster: Cluster) -> None:
    world.chance.choice(cluster.hosts).stop(is_killed=True)


def take_over(world: World, cluster: Cluster) -> None:
    first, second = cluster.hosts = cluster.hosts[::-1]
    if first.archiver is None:
        first.start()
    second.stop(is_killed=world.chance.random() < 0.3)


def freeze_archiver(world: World, cluster: Cluster) -> None:
    world.chance.choice(cluster.hosts).host.target.is_responding.clear()


def target_down(world: World, cluster: Cluster) -> None:
    for host in cluster.hosts:
        host.host.target.writes_left = world.chance.choice((0, 0, 1, 2, 3))
    write(world, cluster)


def target_full(world: World, cluster: Cluster) -> None:
    for host in cluster.hosts:
        host.host.target.is_full = True
    write(world, cluster)


def repair_target(_world: World, cluster: Cluster) -> None:
    for host in cluster.hosts:
        if host.archiver is not None:
            host.host.target.repair()


def restore_during_outage(world: World, cluster: Cluster) -> None:
    """The archivers cannot store anything while the cluster is restored and resumes."""
    chance = world.chance
    steps: list[Action] = [wait_until_archived, save_snapshot][: chance.randrange(3)]
    steps += [chance.choice((target_down, freeze_archiver, kill_archiver, stop_archiver)), write]
    steps += [interrupted_backup][: chance.randrange(2)] + [restore_by_etcdutl]
    steps += chance.sample((write, compact, full_backup, full_backup), chance.randrange(4))
    for action in (*steps, chance.choice((repair_target, take_over)), write, check):
        perform(world, cluster, action)


def lag_during_outage(world: World, cluster: Cluster) -> None:
    wait_until_archived(world, cluster)
    world.advance_clock()
    world.chance.choice((target_down, target_full))(world, cluster)
    world.advance_clock(world.chance.choice((1, 30)))
    check_lag(world, cluster)


def expire_election(world: World, cluster: Cluster) -> None:
    """A lifecycle rule deletes the files that were written when the archiver started."""
    wait_until_archived(world, cluster)
    for name in world.files.copy():
        if kind_of(name) == "followers":
            world.files.pop(name, None)
    write(world, cluster)
    wait_until_archived(world, cluster)


def check_partial_copy(world: World, cluster: Cluster) -> None:
    Checker(world, cluster).partly_copied()


def check_without_cluster(world: World, cluster: Cluster) -> None:
    with world.exclusive:
        cluster.server.stop()
        checker = Checker(world, cluster, flags=("--dial-timeout=50ms", "--command-timeout=50ms"))
        checker.latest()
        checker.at_time(world.chance.choice(cluster.log.traceable_times()[-3:]) + STEP_MS // 2)
        world.start(cluster, cluster.log.current)


def damage_file(world: World, _cluster: Cluster) -> None:
    world.damages.append(damage(world.files, world.chance))
    world.trace.append(f"    {world.damages[-1]}")


# ---- checks


def check(world: World, cluster: Cluster, *, is_damaged: bool = False) -> None:
    checker = Checker(world, cluster, is_damaged=is_damaged)
    kinds = checker.latest, checker.at_time, checker.at_revision, checker.listed, checker.verified
    world.chance.choices(kinds, (3, 1, 1, 1, 3) if is_damaged else (3, 4, 1, 2, 1))[0]()


def check_with_damage(world: World, cluster: Cluster) -> None:
    for _ in range(2):
        check(world, cluster, is_damaged=True)


Action = Callable[[World, Cluster], None]


def perform(world: World, cluster: Cluster, action: Action) -> None:
    world.advance_clock()
    minute = world.clock.now_ms // 60_000 % 1440
    place = f"record {len(cluster.log.records) - 1}, revision {cluster.log.current.revision}"
    world.trace.append(f"{minute // 60:02}:{minute % 60:02} {cluster.name} {action.__name__} ({place})")
    action(world, cluster)
