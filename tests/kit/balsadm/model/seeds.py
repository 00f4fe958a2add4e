"""A seed fixes the actions of a run; the timing of the archivers' threads varies."""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.kit.balsadm.model import actions, targets
from tests.kit.balsadm.model.actions import Action, back_up, damage_file, perform, save_snapshot, write
from tests.kit.balsadm.model.checks import Checker
from tests.kit.balsadm.model.hosts import Clock, simulated_hosts
from tests.kit.balsadm.model.servers import Server
from tests.kit.balsadm.model.store import URL
from tests.kit.balsadm.model.world import World

STEPS = 26
WEIGHTS: dict[Action, float] = {
    actions.write: 10,
    actions.delete_range: 3,
    actions.grant_lease: 3,
    actions.revoke_leases: 1,
    actions.add_role: 1,
    actions.compact: 4,
    actions.compact_at_delete: 0.7,
    actions.save_snapshot: 3,
    actions.restore_by_etcdutl: 4,
    actions.clone: 1,
    actions.restore_by_balsadm: 1.5,
    actions.restore_during_outage: 3,
    actions.restore_broken_snapshot: 0.7,
    actions.restore_under_quota: 0.5,
    actions.restart: 0.7,
    actions.force_new_cluster: 0.7,
    actions.wipe: 0.7,
    actions.full_backup: 5,
    actions.interrupted_backup: 1.5,
    actions.backup_of_corrupt_member: 1.5,
    actions.backup_to_mistyped_target: 0.5,
    actions.prune: 1.5,
    actions.start_archiver: 2,
    actions.stop_archiver: 2,
    actions.kill_archiver: 2,
    actions.take_over: 2,
    actions.freeze_archiver: 1.5,
    actions.target_down: 2,
    actions.target_full: 1,
    actions.lag_during_outage: 1,
    actions.repair_target: 2,
    actions.wait_until_archived: 3,
    actions.idle: 8,
    actions.enable_auth: 0.7,
    actions.wipe_and_continue: 0.7,
    actions.rename: 0.5,
    actions.rotate_key: 0.7,
    actions.expire_election: 0.7,
    actions.check_partial_copy: 1,
    actions.check_without_cluster: 1,
    actions.check: 8,
    actions.check_with_damage: 4,
}
TARGET_STEPS = 7
TARGET_WEIGHTS: dict[Action, float] = {
    targets.back_up_to_copy: 3,
    targets.archive_to_copy: 3,
    actions.stop_copy_archiver: 2,
    targets.first_target_lags: 2,
    targets.check_both: 3,
    targets.check_known_damage: 1.5,
    targets.check_retention: 1.5,
}
"""Actions on the first cluster, which are inserted between the others."""


def _begin(world: World) -> None:
    world.create_clusters()
    for cluster in world.clusters:
        write(world, cluster)
        save_snapshot(world, cluster)
        if world.chance.random() < 0.2:
            world.trace.append(f"{cluster.name}: a backup before `cluster add`")
            back_up(world, cluster, "--endpoints", cluster.server.url, "--target", URL, "--no-restore-test")
    world.write_cluster_file()


def plan(seed: int) -> list[tuple[bool, Action]]:
    """The actions of a seed, each with whether it applies to the first cluster."""
    chance = random.Random(f"plan {seed}")
    # Each seed leaves out some actions, which makes long sequences of the others more likely.
    weights = {action: weight for action, weight in WEIGHTS.items() if weight >= 8 or chance.random() < 0.75}
    chosen = chance.choices(list(weights), list(weights.values()), k=STEPS)
    if chance.random() < 0.25:
        chosen[-8] = damage_file
    steps = [(chance.random() < 0.75, action) for action in chosen]
    for action in chance.choices(list(TARGET_WEIGHTS), list(TARGET_WEIGHTS.values()), k=TARGET_STEPS):
        steps.insert(chance.randrange(len(steps)), (True, action))
    return [*steps, (True, targets.check_both)]


def _play(world: World) -> None:
    world.has_copy = True
    world.write_cluster_file()
    for step, (is_first, action) in enumerate(plan(world.seed)):
        world.chance.seed(f"{world.seed}/{step}")  # A check may draw more or fewer numbers, depending on the timing.
        perform(world, world.clusters[0] if is_first else world.chance.choice(world.clusters[1:]), action)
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
            error.add_note(
                "\n".join(
                    [
                        f"seed {seed}:",
                        *world.trace,
                        "files:",
                        *files,
                        "second target:",
                        *sorted(world.copy_files.copy()),
                    ]
                )
            )
            raise
        finally:
            world.close()


def run_seed(seed: int, directory: Path, server_class: type[Server] = Server) -> list[str]:
    """Returns the trace. Raises Violation."""
    with new_world(seed, directory, server_class) as world:
        _play(world)
    return world.trace
