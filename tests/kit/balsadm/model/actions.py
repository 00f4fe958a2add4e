"""The random actions of a seed. The seed fixes the actions; the timing of the archivers' threads varies."""

from __future__ import annotations

import hashlib
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from balsad.client import Client
from balsad.client.kv import delete_request, put_request
from tests.kit.balsadm.damage import PAGE_BYTES, zero_pages
from tests.kit.balsadm.model.checks import Checker, check_lag, wait_until_archived
from tests.kit.balsadm.model.hosts import CHECKSUM_BYTES, Clock, simulated_hosts
from tests.kit.balsadm.model.oracle import State
from tests.kit.balsadm.model.servers import Server
from tests.kit.balsadm.model.store import URL, damage
from tests.kit.balsadm.model.world import SKEWS_MS, Cluster, World

STEPS = 26
REVISION_BUMP = 1_000_000_000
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
    wait_until_archived(world, cluster)
    world.advance_clock()
    role, state = f"role-{next(world.numbers)}", cluster.log.current
    cluster.server.call(lambda client: client.auth.role_add(role))
    world.record(cluster, replace(state, roles=state.roles | {role.encode()}))
    wait_until_archived(world, cluster)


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
    for host in cluster.hosts:
        host.stop(is_killed=False)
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
    source = world.chance.choice([other for other in world.clusters if other is not cluster])
    save_snapshot(world, source)
    cluster.log.inherited += [*source.log.inherited, *(record.state for record in source.log.records)]
    _restore_snapshot(world, cluster, *world.snapshots[-1][1:])


def restore_by_balsadm(world: World, cluster: Cluster) -> None:
    """As `balsadm restore` does it: under a new cluster ID, with a revision bump."""
    checker = Checker(world, cluster)
    state = world.chance.choice((checker.latest, checker.at_time))().state
    if state is None:
        return
    with world.replacing(cluster) as server:
        server.token = f"restored-{next(world.numbers)}"
        server.restore(checker.db, REVISION_BUMP)
        world.start(cluster, replace(state, revision=state.revision + REVISION_BUMP))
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
        log = cluster.log
        # The member may have been restored to exactly the last stored revision, which this backup cannot notice.
        # An archiver may then still store the discarded writes, and `latest` has them in addition to this state.
        may_have_queued = cluster.confirmed_run != cluster.runs and bool(log.archived)
        log.stored = max(log.stored, log.matches(log.current)[0]) if may_have_queued else len(log.records) - 1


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
    back_up(world, cluster, "--no-proof", "--target", world.chance.choice(MISTYPED_URLS))
    Checker(world, cluster).latest()


def prune(world: World, cluster: Cluster) -> None:
    world.advance_clock(world.chance.choice((1, 90)))
    keep = "--keep-hourly=1", f"--keep-changes={world.chance.choice(('5m', '7d'))}"
    with world.exclusive:
        world.host().balsadm("-C", cluster.name, "backup", "prune", *keep)
    cluster.log.archived.clear()


# ---- archivers and the target


def start_archiver(world: World, cluster: Cluster) -> None:
    if stopped := [host for host in cluster.hosts if host.archiver is None]:
        world.chance.choice(stopped).start()


def stop_archiver(world: World, cluster: Cluster) -> None:
    world.chance.choice(cluster.hosts).stop(is_killed=False)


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
        _perform(world, cluster, action)


def lag_during_outage(world: World, cluster: Cluster) -> None:
    wait_until_archived(world, cluster)
    world.advance_clock()
    world.chance.choice((target_down, target_full))(world, cluster)
    world.advance_clock(world.chance.choice((1, 30)))
    check_lag(world, cluster)


def damage_file(world: World, _cluster: Cluster) -> None:
    world.damages.append(damage(world.files, world.chance))
    world.trace.append(f"    {world.damages[-1]}")


# ---- a seed


def check(world: World, cluster: Cluster, *, is_damaged: bool = False) -> None:
    checker = Checker(world, cluster, is_damaged=is_damaged)
    kinds = checker.latest, checker.at_time, checker.at_revision, checker.listed, checker.verified
    world.chance.choices(kinds, (3, 1, 1, 1, 3) if is_damaged else (3, 4, 1, 2, 1))[0]()


def check_with_damage(world: World, cluster: Cluster) -> None:
    for _ in range(2):
        check(world, cluster, is_damaged=True)


Action = Callable[[World, Cluster], None]
WEIGHTS: dict[Action, float] = {
    write: 10,
    delete_range: 3,
    grant_lease: 3,
    revoke_leases: 1,
    add_role: 1,
    compact: 4,
    compact_at_delete: 0.7,
    save_snapshot: 3,
    restore_by_etcdutl: 4,
    clone: 1,
    restore_by_balsadm: 1.5,
    restore_during_outage: 3,
    restore_broken_snapshot: 0.7,
    restore_under_quota: 0.5,
    restart: 0.7,
    force_new_cluster: 0.7,
    wipe: 0.7,
    full_backup: 5,
    interrupted_backup: 1.5,
    backup_of_corrupt_member: 1.5,
    backup_to_mistyped_target: 0.5,
    prune: 1.5,
    start_archiver: 2,
    stop_archiver: 2,
    kill_archiver: 2,
    take_over: 2,
    freeze_archiver: 1.5,
    target_down: 2,
    target_full: 1,
    lag_during_outage: 1,
    repair_target: 2,
    wait_until_archived: 10,
    check: 8,
    check_with_damage: 4,
}


def _begin(world: World) -> None:
    world.create_clusters()
    for cluster in world.clusters:
        write(world, cluster)
        save_snapshot(world, cluster)
        if world.chance.random() < 0.2:
            world.trace.append(f"{cluster.name}: a backup before `cluster add`")
            back_up(world, cluster, "--endpoints", cluster.server.url, "--target", URL, "--no-proof")
    world.write_cluster_file()


def _perform(world: World, cluster: Cluster, action: Action) -> None:
    world.advance_clock()
    minute = world.clock.now_ms // 60_000 % 1440
    place = f"record {len(cluster.log.records) - 1}, revision {cluster.log.current.revision}"
    world.trace.append(f"{minute // 60:02}:{minute % 60:02} {cluster.name} {action.__name__} ({place})")
    action(world, cluster)


def plan(seed: int) -> list[tuple[bool, Action]]:
    """The actions of a seed, each with whether it applies to the first cluster."""
    chance = random.Random(f"plan {seed}")
    # Each seed leaves out some actions, which makes long sequences of the others more likely.
    weights = {action: weight for action, weight in WEIGHTS.items() if weight >= 8 or chance.random() < 0.75}
    actions = chance.choices(list(weights), list(weights.values()), k=STEPS)
    if chance.random() < 0.25:
        actions[-8] = damage_file
    return [(chance.random() < 0.75, action) for action in actions]


def _play(world: World) -> None:
    for step, (is_first, action) in enumerate(plan(world.seed)):
        world.chance.seed(f"{world.seed}/{step}")  # A check may draw more or fewer numbers, depending on the timing.
        _perform(world, world.clusters[0] if is_first else world.chance.choice(world.clusters[1:]), action)
    world.advance_clock()
    for cluster in world.clusters:
        world.trace.append(f"final checks of {cluster.name}")
        Checker(world, cluster).latest()
    Checker(world, world.clusters[0]).at_time()


@contextmanager
def new_world(seed: int, directory: Path, server_class: type[Server] = Server) -> Iterator[World]:
    """Clusters with a few keys and a snapshot each. An exception gets the seed and the trace as a note."""
    directory = directory / f"seed-{seed}"
    directory.mkdir()
    world = World(seed, directory, Clock(), server_class)
    with simulated_hosts(world.clock, directory):
        try:
            _begin(world)
            yield world
        except Exception as error:
            files = [name for name in sorted(world.files.copy()) if "followers/" not in name and "claims/" not in name]
            error.add_note("\n".join([f"seed {seed}:", *world.trace, "files:", *files]))
            raise
        finally:
            world.close()


def run_seed(seed: int, directory: Path, server_class: type[Server] = Server) -> list[str]:
    """Returns the trace. Raises Violation."""
    with new_world(seed, directory, server_class) as world:
        _play(world)
    return world.trace
