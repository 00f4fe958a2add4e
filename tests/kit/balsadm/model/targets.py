"""The second target, known damage and retention. Each target alone, checked against the log, is the oracle for both.

12 copy-unused     A point that either target can restore is restored.
13 stale-target    `latest` misses nothing that a reachable target has, and names a target that it cannot read.
14 damage-hidden   After a command has met damage, `backup list` shows only what can be restored.
15 retention-loss  Retention leaves each restorable time of its window restorable.
16 damage-spreads  It does so also for the times that need a damaged file, once a good one is put back.
"""

from __future__ import annotations

from tests.kit.balsadm.model import actions
from tests.kit.balsadm.model.checks import Checker, Result, format_ms, require, wait
from tests.kit.balsadm.model.hosts import Host
from tests.kit.balsadm.model.store import COPY_URL, URL, Files, MemoryTarget, damage, kind_of
from tests.kit.balsadm.model.world import SKEWS_MS, STEP_MS, ArchiverHost, Cluster, World

FAULTS = ("", "", "", "", "read-only", "unreachable", "unmounted", "damaged", "damaged", "damaged read-only")

# ---- the second target advances on its own, so either can lag


def back_up_to_copy(world: World, cluster: Cluster) -> None:
    host = world.host(world.copy_files, world.chance.choice(SKEWS_MS), COPY_URL)
    with world.exclusive:
        outcome = host.balsadm("-C", cluster.name, "backup", "run", "--no-restore-test", "--command-timeout=60s")
    world.trace.append(f"    {outcome.json['result'].get('name')} -> exit {outcome.code}")


def archive_to_copy(world: World, cluster: Cluster) -> None:
    host = cluster.copy_host = cluster.copy_host or ArchiverHost(world, cluster, 3, COPY_URL)
    if host.archiver is None:
        host.start()
    for _ in range(2):
        actions.write(world, cluster)
        wait(lambda: host.archiver.status().revision == cluster.log.current.revision, "the second target is current")


def first_target_lags(world: World, cluster: Cluster) -> None:
    actions.stop_archivers(world, cluster)
    actions.write(world, cluster)
    world.chance.choice((back_up_to_copy, archive_to_copy))(world, cluster)
    actions.perform(world, cluster, check_both)


# ---- invariants


def _private(world: World, files: Files, fault: str = "") -> MemoryTarget:
    """A copy of a target. It has its own URL, under which a host may record its damage."""
    target = MemoryTarget({} if fault == "unmounted" else files.copy(), f"model://check-{next(world.numbers)}")
    target.is_down, target.is_read_only = fault == "unreachable", "read-only" in fault
    return target


def _alone(world: World, cluster: Cluster, target: MemoryTarget, url: str = URL) -> Checker:
    return Checker(world, cluster, accepts=False, host=Host(world.clock, target, selected=url))


def check_both(world: World, cluster: Cluster) -> None:
    chance, log = world.chance, cluster.log
    with world.exclusive:
        files = {URL: world.files.copy(), COPY_URL: world.copy_files.copy()}
    faults = {url: chance.choice(FAULTS) for url in files}
    damages = [damage(files[url], chance) for url in files if "damaged" in faults[url]]
    world.trace.append(f"    faults: {faults} {damages}")

    def restore(*args: object) -> tuple[list[Result], Result]:
        """The successful results of each target alone, and the result of both."""
        alone = [_alone(world, cluster, _private(world, files[url], faults[url]), url).restore(*args) for url in files]
        first, second = (_private(world, files[url], faults[url]) for url in files)
        checker = Checker(world, cluster, accepts=not damages, host=Host(world.clock, first, copy=second))
        return [result for result in alone if result.matches], checker.restore(*args)

    alone, both = restore("latest")
    if any(len(log.records) - 1 == result.matches[0] for result in alone):
        is_reset = log.rewinds and "timeline-reset" in both.findings
        is_unread = "target-unread" in both.findings and (damages or {"unreachable", "unmounted"} & {*faults.values()})
        require(both.matches or is_reset or is_unread, "copy-unused", both.findings)
    if both.matches:
        newest = max((result.matches[0] for result in alone if result.state.revision > 1), default=0)
        require(both.matches[-1] >= newest, "stale-target", f"records {both.matches}, but a target has {newest}")
        require("unreachable" not in faults.values(), "stale-target", "an unreachable target was given up")
    if log.rewinds or chance.random() < 0.5:  # After a rewind, a revision is ambiguous.
        time_ms = chance.choice(log.traceable_times()[-6:]) + STEP_MS // 2
        alone, both = restore("--at", format_ms(time_ms))
        if alone and all(log.index_at(time_ms) in result.matches for result in alone):
            require(log.index_at(time_ms) in both.matches, "copy-unused", both)
    else:
        revision = chance.choice(log.records[-20:]).state.revision
        alone, both = restore("--at", revision)
        require(not alone or (both.state and both.state.revision == revision), "copy-unused", both)


def _with_hidden_damage(world: World, fault: str = "") -> tuple[MemoryTarget, str]:
    """A copy of the first target with damage that no listing shows, and the damaged file."""
    with world.exclusive:
        target = _private(world, world.files, fault)
    description = damage(target.files, world.chance, ("part", "segment"), ("flip",))
    world.trace.append(f"    in a copy: {description}")
    return target, description.split()[1]


def check_known_damage(world: World, cluster: Cluster) -> None:
    if world.damages:
        return
    for action in (actions.wait_until_archived, actions.write, actions.wait_until_archived):
        action(world, cluster)
    target, file = _with_hidden_damage(world, world.chance.choice(("", "read-only")))
    checker = _alone(world, cluster, target)
    if world.chance.random() < 0.5:
        checker.run("backup", "verify")
    else:
        checker.restore("latest")
    if file not in checker.messages or "segment-other-key" in checker.messages:
        return  # The command did not meet it. A damaged age header cannot be told from another key.
    timelines = [own for own in checker.run("backup", "list")[1]["timelines"] if own["cluster"] == cluster.name]
    for span in timelines[-1]["ranges"][-2:]:
        result = checker.at_revision(span["last"], "--timeline", timelines[-1]["timeline"])
        require(not result.code or result.findings == ["backup-of-other-history"], "damage-hidden", span)


def check_retention(world: World, cluster: Cluster) -> None:
    if world.damages:
        return
    for action in (actions.idle, actions.write, actions.full_backup) * 2:
        actions.perform(world, cluster, action)
    target, _ = _with_hidden_damage(world)
    before, after = _alone(world, cluster, _private(world, target.files)), _alone(world, cluster, target)
    minutes = world.chance.choice((3, 7, 100))
    after.run("backup", "prune", "--keep-hourly=1", f"--keep-changes={minutes}m")
    for time_ms in cluster.log.recorded_times[-2:]:
        if time_ms > world.clock.now_ms - minutes * STEP_MS and after.restore("--at", format_ms(time_ms)).code:
            require(before.restore("--at", format_ms(time_ms)).code, "retention-loss", format_ms(time_ms))
    check_file_put_back(world, cluster, minutes)


def check_file_put_back(world: World, cluster: Cluster, minutes: int, file: str = "") -> None:
    """Retention runs while a file is known to be damaged."""
    with world.exclusive:
        intact = _private(world, world.files)
    target = _private(world, intact.files)
    files = [name for name in target.files if kind_of(name) in ("part", "manifest.json", "segment")]
    if not files:
        return
    file = file or world.chance.choice(files[: world.chance.choice((4, len(files)))])
    damaged = {file: target.files[file]}
    world.trace.append(f"    in a copy: {damage(damaged, world.chance, damages=('flip', 'truncate'))}")
    target.files.update(damaged)
    before, after = _alone(world, cluster, intact), _alone(world, cluster, target)
    after.run("backup", "verify", "--all")
    after.run("backup", "prune", "--keep-hourly=1", f"--keep-changes={minutes}m")
    if file in target.files:
        target.files[file] = intact.files[file]
    after.run("backup", "verify", "--all")
    times = [time_ms for time_ms in cluster.log.recorded_times if time_ms > world.clock.now_ms - minutes * STEP_MS]
    for time in map(format_ms, sorted({*times[:1], *times[-2:]})):
        require(not after.restore("--at", time).code or before.restore("--at", time).code, "damage-spreads", time)
