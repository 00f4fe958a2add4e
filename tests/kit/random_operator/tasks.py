"""Situations and the commands for them. Each function prepares one, or returns None if the cluster is unsuitable."""

import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from tests.kit.random_operator.oracle import Oracle, RequestFailed, encode, majority
from tests.kit.waiting import wait_for_success, wait_until

QUOTA_BYTES = 1 << 20
FATAL_VALUE, FATAL_AFTER_S = "666", 5
"""A member on a thread host crashes this long after it has started with this value of --max-txn-ops."""
_FAULTS_WITHOUT_BOOT = ("none", "killed", "killed_before_reboot", "wrong_clock")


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
    may_refuse: bool = False
    """Whether exit code 3 is acceptable without a fault, because the evidence contradicts itself."""
    faults: tuple = ()
    """If given, the names of the only faults that make sense."""
    likely_fault: str = ""
    observe_result: Callable = lambda: None
    """What the operator does after exit code 0, before the result can be observed."""
    strands_writes: bool = False
    """Whether it sets data aside with writes that another cluster has acknowledged."""
    is_outage: bool = False
    """The random operator then ignores `arguments`, and starts at `doctor`."""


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
        host.member.had_fatal_setting = False

    def check_one_victim():
        victims = [host.name for host in operator.hosts.values() if host.member.had_fatal_setting]
        assert len(victims) <= 1, f"{victims} got the fatal setting"

    arguments = ["restart", f"--set=max-txn-ops={FATAL_VALUE}", f"--observe={4 * FATAL_AFTER_S}s", *operator.timeout]
    return Task(arguments, names, lambda: False, may_fail=True, invariant=check_one_victim)


def lose_data(operator, names):
    if len(names) < 3:
        return None
    name = operator.random.choice(names)
    task = _recover_member(operator, names, name)
    operator.hosts[name].erase_data()
    operator.await_writes()
    return replace(task, is_outage=True)


def _recover_member(operator, names, name):
    old_id = operator.oracle.member_id(name)
    return Task(["recover", "member", name], names, lambda: operator.oracle.member_id(name) != old_id, name)


def replace_running_member(operator, names):
    return _recover_member(operator, names, operator.random.choice(names)) if len(names) >= 3 else None


def _live_as_other_cluster(operator, name, *, keeps_data):
    """The member serves alone for a while, and is left stopped with that data and its usual settings.

    With its own data it keeps the cluster ID. Its log becomes longer than that of the others.
    """
    host, oracle = operator.hosts[name], operator.oracle
    address = host.process().address
    peer_url = f"http://{address}:2390"  # the others would exit on hearing that they were removed
    if keeps_data:
        host.kill()
        host.start(ETCD_FORCE_NEW_CLUSTER="true", ETCD_LISTEN_PEER_URLS=peer_url)
    else:
        host.erase_data()
        cluster = f"{name}=http://{address}:2380"
        host.start(ETCD_INITIAL_CLUSTER=cluster, ETCD_INITIAL_CLUSTER_STATE="new", ETCD_LISTEN_PEER_URLS=peer_url)
    for number in range(40):
        put = partial(Oracle.call, oracle if keeps_data else Oracle({}, oracle.tls), address, "kv/put")
        wait_for_success(partial(put, key=encode(f"other/{number}")), (RequestFailed,), "the member serves alone")
    host.stop()
    operator.facts.stale.add(name)


def recover_member_of_other_cluster(operator, names):
    if len(names) < 3 or not operator.site.workstation.has_thread_hosts:
        return None
    task = _recover_member(operator, names, operator.random.choice(names))
    _live_as_other_cluster(operator, task.subject, keeps_data=operator.random.random() < 0.5)
    operator.await_writes()
    return replace(task, strands_writes=True, may_refuse=True, faults=("none",), is_outage=True)


def recover_quorum_beside_other_cluster(operator, names):
    if len(names) < 3 or not operator.site.workstation.has_thread_hosts:
        return None
    foreign_server, *erased = operator.random.sample(lost := _choose_majority(operator, names), len(lost))
    for name in erased:
        operator.hosts[name].erase_data()
    _live_as_other_cluster(operator, foreign_server, keeps_data=False)
    return Task(["recover", "quorum"], names, strands_writes=True, may_refuse=True, faults=("none",), is_outage=True)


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
    return Task(["recover", "quorum"], names, is_outage=True)


def lose_majority(operator, names):
    if len(names) < 2:
        return None
    lost = _choose_majority(operator, names)
    for name in lost:
        operator.destroy(name)
    remaining = [name for name in names if name not in lost]
    return Task(["recover", "quorum", f"--gone={','.join(lost)}"], remaining, is_outage=True)


def stop_majority(operator, names):
    """The old cluster can still come back. The operator rebuilds it all the same."""
    for name in _choose_majority(operator, names) if len(names) > 1 else names:
        operator.hosts[name].kill()
    return Task(["recover", "quorum"], names, likely_fault="killed_before_reboot")


def _leave_one_behind(operator, names):
    """Stop one member, write to the others, and then kill those. Returns the names of the first and of the others."""
    lagging, *others = names if operator.random.random() < 0.5 else operator.random.sample(names, len(names))
    operator.oracle.keys(operator.hosts[lagging].process().address)
    operator.hosts[lagging].stop()
    for _ in range(5):
        operator.await_writes()
    operator.run_clients()
    for address in operator.oracle.addresses():
        wait_for_success(partial(operator.oracle.keys, address), (RequestFailed,), "all have the writes")
    for name in others:
        operator.hosts[name].kill()
    return lagging, others


def lose_all_but_one_copy(operator, names):
    """Two members have data, and only one of them has the last writes."""
    if len(names) < 3:
        return None
    _, others = _leave_one_behind(operator, names)
    for name in operator.random.sample(others, len(others) - 1):
        operator.hosts[name].erase_data()
    # A host that boots without its data would form a quorum with the member that is behind.
    return Task(["recover", "quorum"], names, faults=_FAULTS_WITHOUT_BOOT, is_outage=True)


def lose_last_writes(operator, names):
    """All members that have the last writes lose their hosts, or their data."""
    if len(names) < 3:
        return None
    ledger = operator.oracle.ledger
    kept = ledger.history()
    lagging, others = _leave_one_behind(operator, names)
    ledger.is_dispensable = (ledger.history() - kept).__contains__
    operator.hosts[lagging].start()
    if operator.random.random() < 0.5:
        for name in others:
            operator.hosts[name].erase_data()
        return Task(["recover", "quorum"], names, faults=_FAULTS_WITHOUT_BOOT, is_outage=True)
    for name in others:
        operator.destroy(name)
    return Task(["recover", "quorum", f"--gone={','.join(sorted(others))}"], [lagging], is_outage=True)


def reset(operator, names):
    old_id = operator.oracle.member_id(names[0])
    return Task(["recover", "reset"], names, lambda: operator.oracle.member_id(names[0]) != old_id)


def restore(operator, names):
    oracle, path = operator.oracle, Path(operator.site.workstation.directory, "snapshot.db")
    oracle.keys(oracle.addresses()[0])
    path.write_bytes(oracle.snapshot())
    oracle.ledger.dispense_with_later_writes()
    for _ in range(3):
        operator.await_writes()
    operator.run_clients()
    mistakes = {write.value for write in oracle.ledger.writes[-3:]}

    def is_restored():
        return all(value not in mistakes for at in oracle.addresses() for value, _ in oracle.rows(at).values())

    return Task(["restore", str(path)], names, is_restored, likely_fault="killed_before_reboot")


def move_leader(operator, names):
    name = wait_until(operator.oracle.leader, "a leader")
    # Another election may follow a fault.
    task = Task(["recover", "leader", name], names, lambda: operator.oracle.leader() != name, faults=("none", "killed"))
    return task if len(names) > 1 else None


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
    oracle = operator.oracle

    def largest(field):
        return max(int(oracle.call(at, "maintenance/status")[field]) for at in oracle.addresses())

    # An earlier task may have filled the first quota with keys, and raised it. Those keys remain.
    limit = max(QUOTA_BYTES, largest("dbSizeInUse") + QUOTA_BYTES // 4)
    _fill(operator, lambda number: "app/large")
    return Task(["recover", "space"], names, lambda: largest("dbSize") < limit, is_outage=True)


def fill_with_keys(operator, names):
    prefix = f"app/large/{operator.random.random()}"
    _fill(operator, lambda number: f"{prefix}/{number}")
    return Task(["recover", "space"], names, may_fail=True, is_outage=True)


def add_member(operator, names):
    if not (spare := operator.take_spare_host()):
        return None
    arguments = ["member", "add", spare.name, f"--host={spare.ssh}", f"--address={spare.address}", *operator.timeout]
    return Task(arguments, [*names, spare.name], subject=spare.name)


def remove_member(operator, names):
    name = operator.random.choice(names)
    remaining = [other for other in names if other != name]
    host = operator.hosts[name]

    def is_retired():
        return not host.process() and not host.has_data()

    return Task(["member", "remove", name], remaining, is_retired, name, may_fail=not remaining)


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
            expiry = ssl.cert_time_to_seconds(connection.sock.getpeercert()["notAfter"])
        return abs((expiry - time.time()) / 86400 - days) < 2

    arguments = ["certs", "renew", f"--days={days}", *operator.random.choice([[], ["--ca"]]), *operator.timeout]
    return oracle.tls and Task(arguments, names, lambda: all(map(is_renewed, oracle.addresses())))


def expire_certificates(operator, names):
    if not operator.oracle.tls or not operator.site.workstation.has_thread_hosts:
        return None
    for name in names:
        operator.hosts[name].issue_certificate(days=-1)
    return Task(["certs", "renew", *operator.timeout], names, faults=("none", "killed", "manual_edit"), is_outage=True)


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
    replace_running_member: 0.5,
    recover_member_of_other_cluster: 1,
    recover_quorum_beside_other_cluster: 1,
    stop_majority: 2,
    lose_all_but_one_copy: 1,
    lose_last_writes: 1.5,
    reset: 0.5,
    restore: 3,
    move_leader: 0.5,
    fill_with_history: 2,
    fill_with_keys: 0.5,
    add_member: 3,
    remove_member: 2,
    move_member: 1.5,
    renew_certificates: 6,
    expire_certificates: 3,
    upgrade: 1.5,
}
"""With their relative frequencies."""
