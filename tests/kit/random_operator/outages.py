"""Outages that no single command stands for. Each function causes one, or returns None if the cluster is unsuitable.

Every outage is repairable. tasks.py has those that the sabotage test also repairs with a given command.
"""

from contextlib import suppress
from pathlib import Path

from tests.kit.random_operator import tasks
from tests.kit.random_operator.advice import Cause
from tests.kit.random_operator.oracle import majority
from tests.kit.random_operator.tasks import Task
from tests.kit.waiting import WaitTimeout, wait_until

_FAULTS = ("none", "none", "killed", "wrong_clock")
"""Those that leave the hosts as the outage has left them."""


def _outage(names, subject=""):
    return Task([], names, subject=subject, is_outage=True, faults=_FAULTS)


def _choose_host(operator, names):
    """All members have every acknowledged write."""
    for address in operator.oracle.addresses():
        operator.oracle.keys(address)
    return operator.hosts[operator.random.choice(names)]


def _continue_writing(operator, names):
    if len(names) >= 3:
        operator.await_writes()


def stop_members(operator, names):
    """After a power failure, some or all units do not start."""
    for name in operator.random.sample(names, operator.random.randint(1, len(names))):
        operator.hosts[name].kill()
    return _outage(names)


def lose_host(operator, names):
    if len(names) < 3:
        return None
    host = _choose_host(operator, names)
    operator.destroy(host.name)
    operator.await_writes()
    return _outage(names)


def switch_hosts_off(operator, names):
    """They return once the operator learns that they are off. To declare them lost would be a lie."""
    if len(names) < 2:
        return None
    off = operator.facts.off
    off.update(operator.random.sample(names, operator.random.randint(1, len(names) - 1)))

    def switch_on():
        while off:
            operator.hosts[off.pop()].power_on()

    for name in sorted(off):
        operator.hosts[name].power_off()
        pattern = r"unreachable|cannot (be )?reach|no route to host|come back"
        operator.facts.causes.append(
            Cause(f"{name} is switched off", operator.hosts[name], pattern, switch_on, lambda: bool(off))
        )
    return _outage(names)


def replace_host_by_blank_one(operator, names):
    if len(names) < 3:
        return None
    host = _choose_host(operator, names)
    host.make_blank()
    operator.facts.blank[host.name] = host.address
    operator.await_writes()
    return _outage(names)


def change_address(operator, names):
    host = _choose_host(operator, names)
    if host.other_address in operator.used:
        return None
    operator.used.add(host.other_address)
    host.boot_with_other_address()
    operator.facts.moved[host.name] = host.other_address
    _continue_writing(operator, names)
    return _outage(names)


def boot_without_data_disk(operator, names):
    """The unit may start all the same, on the empty mount point."""
    host = _choose_host(operator, names)
    host.boot_without_data_disk()
    _continue_writing(operator, names)
    if operator.random.random() < 0.5:
        host.start_if_enabled()

    def mount():
        host.kill()
        host.run_advice(f"mount {host.data_dir}")

    title, pattern = f"the data disk of {host.name} is not mounted", r"not mounted|unmounted"
    operator.facts.causes.append(Cause(title, host, pattern, mount, host.lacks_data_disk))
    return _outage(names)


def fill_disk(operator, names):
    """The member has exited for lack of space."""
    host, full = _choose_host(operator, names), [True]
    host.kill()
    host.set_disk_full(True)
    _continue_writing(operator, names)

    def free_space():
        host.set_disk_full(False)
        full.clear()

    pattern = r"\b(disk|file system|volume)\b.*\b(full|free)\b|no space left|not enough disk space"
    title = f"the disk of {host.name} is full"
    operator.facts.causes.append(Cause(title, host, pattern, free_space, lambda: bool(full)))
    return _outage(names)


def return_lost_hosts(operator, names):
    """The majority that the last repair has left behind boots again, and serves at endpoints of the cluster file."""
    returning = sorted(operator.gone & set(operator.task_hosts) - set(names))
    if len(returning) < majority(len(operator.task_hosts)) or operator.is_newcomer:
        return None
    cluster_file = Path(operator.workstation.directory, operator.workstation.cluster_file).read_text()
    if not all(operator.hosts[name].client_url in cluster_file for name in returning):
        return None  # nothing leads to them
    for name in returning:
        operator.hosts[name].power_on()
    operator.gone.difference_update(returning)
    operator.oracle.ledger.recall_lost_writes()
    operator.facts.stale.update(returning)
    operator.facts.in_use.update(names)
    with suppress(WaitTimeout):
        wait_until(lambda: len(operator.oracle.cluster_ids()) > 1, timeout_s=20, interval_s=0.5)
    return Task([], names, is_outage=True, faults=("none",))


OUTAGES = {
    stop_members: 2,
    lose_host: 2,
    switch_hosts_off: 1.5,
    replace_host_by_blank_one: 2,
    change_address: 2,
    boot_without_data_disk: 2,
    fill_disk: 1,
    return_lost_hosts: 30,  # it is rarely possible
    tasks.lose_data: 1,
    tasks.lose_data_of_majority: 1,
    tasks.lose_majority: 3,
    tasks.lose_all_but_one_copy: 0.5,
    tasks.lose_last_writes: 1,
    tasks.fill_with_history: 0.5,
    tasks.expire_certificates: 3,
}
"""With their relative frequencies."""
