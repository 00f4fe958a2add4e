"""Situations and the commands for them. Each function prepares one, or returns None if the cluster is unsuitable."""

import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from tests.kit.random_operator.oracle import RequestFailed, encode, majority

QUOTA_BYTES = 1 << 20
FATAL_VALUE, FATAL_AFTER_S = "666", 5
"""A member on a thread host crashes this long after it has started with this value of --max-txn-ops."""


@dataclass
class Task:
    arguments: list
    members: list
    """The intended members."""
    is_achieved: Callable = lambda: True
    subject: str = ""
    """The host that the command concerns most."""
    may_fail: bool = False
    """Whether the command may fail although no fault is injected."""
    invariant: Callable = lambda: None


def restart(operator, names):
    chosen = operator.random.choice([[], [operator.random.choice(names)]])
    before = operator.oracle.processes()

    def is_restarted():
        after = operator.oracle.processes()
        return all(before[name].pid != after[name].pid for name in chosen or names)

    return Task(["restart", *chosen, *operator.timeout], names, is_restarted)


def set_quota(operator, names):
    oracle, quota = operator.oracle, 4 * QUOTA_BYTES + operator.random.randrange(1000)

    def is_set():
        return {oracle.metric(address, "etcd_server_quota_backend_bytes") for address in oracle.addresses()} == {quota}

    return Task(["restart", f"--set=quota-backend-bytes={quota}", *operator.timeout], names, is_set)


def set_fatal_value(operator, names):
    if not operator.site.workstation.has_thread_hosts:
        return None
    for host in operator.hosts.values():
        host.had_fatal_setting = False

    def check_one_victim():
        victims = [host.name for host in operator.hosts.values() if host.had_fatal_setting]
        assert len(victims) <= 1, f"{victims} got the fatal setting"

    arguments = ["restart", f"--set=max-txn-ops={FATAL_VALUE}", f"--observe={4 * FATAL_AFTER_S}s", *operator.timeout]
    return Task(arguments, names, lambda: False, may_fail=True, invariant=check_one_victim)


def lose_data(operator, names):
    if len(names) < 3:
        return None
    name = operator.random.choice(names)
    operator.hosts[name].erase_data()
    operator.await_writes()
    return Task(["recover", "member", name], names, subject=name)


def _choose_majority(operator, names):
    """Members without which there is no quorum. The others have every acknowledged write."""
    for address in operator.oracle.addresses():
        operator.oracle.keys(address)
    return sorted(operator.random.sample(names, len(names) - majority(len(names)) + 1))


def lose_data_of_majority(operator, names):
    if len(names) < 2:
        return None
    for name in _choose_majority(operator, names):
        operator.hosts[name].erase_data()
    return Task(["recover", "quorum"], names)


def lose_majority(operator, names):
    if len(names) < 2:
        return None
    lost = _choose_majority(operator, names)
    for name in lost:
        operator.destroy(name)
    return Task(["recover", "quorum", f"--gone={','.join(lost)}"], [name for name in names if name not in lost])


def restore(operator, names):
    oracle, path = operator.oracle, Path(operator.site.workstation.directory, "snapshot.db")
    oracle.keys(oracle.addresses()[0])
    path.write_bytes(oracle.snapshot())
    mistake = encode(f"app/mistake/{operator.random.random()}")
    oracle.call(oracle.addresses()[0], "kv/put", key=mistake)
    return Task(["restore", str(path)], names, lambda: all(mistake not in oracle.keys(at) for at in oracle.addresses()))


def _fill(operator, key_of):
    address = operator.oracle.addresses()[0]
    for number in range(2000):
        try:
            operator.oracle.call(address, "kv/put", key=encode(key_of(number)), value=encode("x" * 100_000))
        except RequestFailed as error:
            if "database space exceeded" in str(error):
                return
        time.sleep(0.02)  # the quota counts only what the backend has committed
    raise AssertionError("the database does not fill up")


def fill_with_history(operator, names):
    _fill(operator, lambda number: "app/large")
    return Task(["recover", "space"], names)


def fill_with_keys(operator, names):
    prefix = f"app/large/{operator.random.random()}"
    _fill(operator, lambda number: f"{prefix}/{number}")
    return Task(["recover", "space"], names, may_fail=True)


def add_member(operator, names):
    spare = operator.hosts[max(operator.hosts)]
    if spare.name in operator.used:
        return None
    operator.used.add(spare.name)
    arguments = ["member", "add", spare.name, f"--host={spare.ssh}", f"--address={spare.address}", *operator.timeout]
    return Task(arguments, [*names, spare.name], subject=spare.name)


def remove_member(operator, names):
    name = operator.random.choice(names)
    remaining = [other for other in names if other != name]
    return Task(["member", "remove", name], remaining, subject=name, may_fail=not remaining)


def move_member(operator, names):
    host = operator.hosts[operator.random.choice(names)]
    if host.other_address in operator.used:
        return None
    operator.used.add(host.other_address)
    host.add_other_address()

    def has_moved():
        (member,) = (member for member in operator.oracle.members(timeout_s=20) if member["name"] == host.name)
        return all(host.other_address in url for url in (*member["peerURLs"], host.process().address))

    arguments = ["member", "move", host.name, f"--to={host.other_address}", *operator.timeout]
    return Task(arguments, names, has_moved, host.name)


def renew_certificates(operator, names):
    oracle, days = operator.oracle, operator.random.randrange(400, 2000)

    def is_renewed(address):
        with oracle.connect(address) as connection:
            connection.connect()
            expiry = ssl.cert_time_to_seconds(connection.sock.getpeercert()["notAfter"])
        return abs((expiry - time.time()) / 86400 - days) < 2

    arguments = ["certs", "renew", f"--days={days}", *operator.random.choice([[], ["--ca"]]), *operator.timeout]
    return oracle.tls and Task(arguments, names, lambda: all(map(is_renewed, oracle.addresses())))


def upgrade(operator, names):
    versions, new = operator.oracle.versions(), operator.site.next_series
    if not new or versions[0] == new or len(names) == 1:
        return None
    flag, intended = f"--to={operator.site.release}", [versions[0], *[new] * (len(names) - 1)]
    if versions == intended:
        flag, series = operator.random.choice([("--finalize", new), ("--rollback", versions[0])])
        intended = [series] * len(names)
    return Task(["upgrade", flag, *operator.timeout], names, lambda: operator.oracle.versions() == intended)


TASKS = {
    restart: 2,
    set_quota: 2,
    set_fatal_value: 0.5,
    lose_data: 3,
    lose_data_of_majority: 2,
    lose_majority: 2,
    restore: 2,
    fill_with_history: 2,
    fill_with_keys: 0.5,
    add_member: 3,
    remove_member: 2,
    move_member: 1.5,
    renew_certificates: 6,
    upgrade: 1.5,
}
"""With their relative frequencies."""
