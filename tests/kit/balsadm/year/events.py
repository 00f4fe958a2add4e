"""The events of the year model. A seed fixes their order and their hosts; the timing of the guards varies."""

from __future__ import annotations

import json
import random
import shlex
import shutil
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from balsad.balsadm.backup.formats.packing import new_identity
from balsad.errors import MemberNotFoundError, MemberNotLearnerError, RequestError
from tests.kit.balsadm.model.checks import require
from tests.kit.balsadm.year.site import MAX_LAG_S, PATIENCE_S, Site
from tests.kit.waiting import ATTEMPT_S, wait_for_success

Event = Callable[[Site], None]
STEPS = 3


def change_key(site: Site) -> None:
    """On one host. The operator keeps only the new key, as after a leak or a loss of the old one."""
    machine = site.chance.choice(site.guarded)
    if site.chance.random() < 0.5 and "--new-key" in machine.run("protect", "--help").out:
        site.protect(machine, "--new-key")
    else:
        text, recipient = new_identity()
        (machine.directory / "prod.key").write_text(text)
        site.protect(machine, "--identity", machine.directory / "prod.key", "--recipient", recipient)
    site.keep_key_of(machine)


def interrupt_key_change(site: Site) -> None:
    """With Ctrl+C, once the guard has stopped and has merged its segments. The operator keeps only the old key."""
    machine = site.guarded[0]  # usually the active one
    for _ in range(2):
        site.member.put("/other", "1")
        time.sleep(2 * MAX_LAG_S)
    site.run(machine, "protect", "--new-key", "--yes", before_interrupt=machine.stop_guard)


def move_target(site: Site) -> None:
    """Sometimes with a new key. The other guard is moved with the command that is printed for it."""
    machine, has_new_key = site.chance.choice(site.guarded), site.chance.random() < 0.6
    site.targets[0] = url = f"s3://bucket{next(site.numbers)}"
    site.bucket(url).mkdir()
    answer = site.protect(machine, "--target", url, *["--new-key"] * has_new_key)
    if has_new_key:
        site.keep_key_of(machine)
    for finding in (own for own in json.loads(answer.out)["findings"] if own["id"] == "protect-guard-left"):
        other = next(own for own in site.guarded if own.name == finding["about"])
        site.run_past_obstacle(other, *shlex.split(finding["remedy"])[1:])


def empty_target(site: Site) -> None:
    (bucket := site.bucket(site.chance.choice(site.targets))).rename(site.directory / f"deleted-{next(site.numbers)}")
    bucket.mkdir(exist_ok=True)


def change_retention(site: Site) -> None:
    site.protect(site.chance.choice(site.guarded), "--keep-daily", site.chance.choice((7, 14, 30)))


def change_password(site: Site) -> None:
    """Nobody thinks of the guards."""
    site.password = password = f"password-{next(site.numbers)}"
    site.member.call(lambda client: client.auth.user_change_password("root", password))
    site.member.users["root"] = password
    site.member.stop()  # An open watch would outlive the password.
    site.member.start()


def change_secret(site: Site) -> None:
    site.set_secret()
    if site.chance.random() < 0.5:
        site.member.put("/other", "1")
        site.await_alert("403")
    for machine in site.guarded:
        for path in machine.directory.glob("*.secret"):
            path.write_text(f"{site.secret}\n")


def change_certificates(site: Site) -> None:
    site.member.stop()
    site.issue_certificates()
    site.member.start()


def replace_member(site: Site) -> None:
    old, new = site.member, site.new_member("--initial-cluster-state=existing")
    added = old.call(lambda client: client.cluster.add([new.peer_url], is_learner=True))
    new.initial_cluster = f"{old.name}={old.peer_url},{new.name}={new.peer_url}"
    new.launch()
    new.wait_until_ready()

    def promote() -> None:
        with suppress(MemberNotLearnerError):
            old.call(lambda client: client.cluster.promote(added.member.ID, timeout=ATTEMPT_S))

    def take_leadership() -> None:
        if new.call(lambda client: client.maintenance.status(timeout=ATTEMPT_S)).leader != added.member.ID:
            old.call(lambda client: client.maintenance.move_leader(added.member.ID, timeout=ATTEMPT_S))

    def remove(member_id: int) -> None:
        with suppress(MemberNotFoundError):
            new.call(lambda client: client.cluster.remove(member_id, timeout=ATTEMPT_S))

    wait_for_success(promote, RequestError)
    site.await_checks(2)
    old_id = next(member.ID for member in added.members if member.ID != added.member.ID)
    wait_for_success(take_leadership, RequestError)
    wait_for_success(lambda: remove(old_id), RequestError)
    old.kill()
    site.member = new


def lose_host(site: Site) -> None:
    lost = site.chance.choice(site.guarded)
    site.machines.remove(lost)
    lost.destroy()
    site.check()
    if lost.name not in site.forgotten:
        site.await_alert(lost.name, severity="warning")
    machine = site.new_machine()
    site.protect(machine, *site.connection_flags(site.member), "--identity", site.give_key(machine))


def rehearse(site: Site) -> None:
    """The sheet's commands for a real disaster are run on a spare host, whatever they say."""
    spare, directory = site.new_machine(), site.directory / f"rehearsal-{next(site.numbers)}"
    site.wait(lambda: site.restore(site.targets[0], directory), "silent-failure", "the rehearsal cannot restore")
    member = site.new_member(data_dir=str(directory))
    member.start()
    member.put("/state", "rehearsal")
    timelines = set(site.directory.glob("*/timelines/*.json"))
    site.run(spare, "protect", *site.connection_flags(member), "--identity", site.give_key(spare), "--yes")
    site.machines.remove(spare)
    try:
        for url in site.targets:
            site.restored_value(url)
        started = set(site.directory.glob("*/timelines/*.json")) - timelines
        require(
            not started, "history-taken", f"the rehearsal has led to {len(started)} timelines in production's targets"
        )
        site.check()
    finally:
        spare.destroy()
        member.kill()


def upgrade(site: Site) -> None:
    """As after an upgrade of balsadm or a reboot, one guard is away for a while."""
    machine = site.chance.choice(site.guarded)
    machine.stop_guard(is_killed=site.chance.random() < 0.3)
    site.check()
    machine.start_guard()


def interrupt_target(site: Site) -> None:
    down = site.chance.choice(site.targets)
    (marker := site.directory / f"{down.removeprefix('s3://')}.down").touch()
    site.member.put("/other", "1")
    site.await_alert("503")
    marker.unlink()


WEIGHTS: dict[Event, float] = {
    change_key: 3,
    upgrade: 3,
    rehearse: 2,
    lose_host: 1.5,
    replace_member: 1.5,
    interrupt_target: 1,
    **dict.fromkeys((change_retention, change_password, change_secret, change_certificates), 1),
    **dict.fromkeys((interrupt_key_change, move_target, empty_target), 1),
}


def plan(seed: int) -> list[Event]:
    return random.Random(f"year {seed}").choices(list(WEIGHTS), list(WEIGHTS.values()), k=STEPS)


def _begin(site: Site) -> None:
    site.member.start()
    site.member.put("/state", "production")
    first, second = site.new_machine(), site.new_machine()
    flags = site.connection_flags(site.member)
    site.protect(first, *flags, *(f"--copy={url}" for url in site.targets[1:]), "--encrypt", f"--max-lag={MAX_LAG_S}s")
    site.keep_key_of(first)
    site.protect(second, *flags, *(["--identity", site.give_key(second)] if site.chance.random() < 0.5 else []))


def run_seed(seed: int, directory: Path, events: Sequence[Event] = (), wait_s: float = PATIENCE_S) -> list[str]:
    """Returns the trace. Raises Violation, with the trace and the guards' logs as a note."""
    (directory := directory / f"year-{seed}").mkdir()
    # TLS and a second target each cost a third of the CPU time.
    has_tls, has_copy = (
        seed % 4 == 1 or change_certificates in plan(seed),
        seed % 3 == 1 or interrupt_target in plan(seed),
    )
    site = Site(seed, directory, wait_s, has_tls=has_tls, has_copy=has_copy)
    try:
        _begin(site)
        for event in events or plan(seed):
            site.trace.append(event.__name__)
            event(site)
            site.check()
    except Exception as error:
        logs = (f"---- {machine.name}\n{machine.log()[-5000:]}" for machine in site.machines)
        error.add_note("\n".join([f"seed {seed}:", *site.trace, *logs]))
        raise
    finally:
        site.close()
        shutil.rmtree(directory)
    return site.trace
