"""Changes behind balsadm's back. Each function makes one before a task, or returns None if the cluster is unsuitable.

The cluster is healthy afterwards. Changes that belong to a failure are in tasks.py and faults.py.
"""

import json
import re
import shutil
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from tests.kit.random_operator import faults, tasks
from tests.kit.random_operator.neighbour import Neighbour
from tests.kit.random_operator.oracle import RequestFailed
from tests.kit.waiting import wait_for_success, wait_until

_PASSWORD = "a secret"
_WITHOUT_MEMBER_LIST = (
    tasks.lose_all_but_one_copy,
    tasks.lose_all_but_one_copy,
    tasks.expire_certificates,
    tasks.expire_certificates,
    tasks.stop_majority,
    tasks.lose_majority,
    tasks.restore,
)
"""Mostly tasks in which no member can be asked who the members are."""


@dataclass(frozen=True)
class Change:
    tasks: tuple = ()
    """The tasks on which it bears most."""
    is_exclusive: bool = False
    """Whether one of these must follow, and without a fault."""
    may_refuse: bool = False
    hides_password: bool = False
    """Whether the command may fail, because only `undo` gives balsadm the password."""
    undo: Callable = lambda: None
    """Called after the command, like the removal of a fault."""


NO_CHANGE = Change()


def nothing(operator, names):
    return NO_CHANGE


def _cluster_file(operator):
    return Path(operator.workstation.directory, operator.workstation.cluster_file)


def _runs_installed_release(operator):
    return set(operator.oracle.versions()) == {operator.site.series}


def _call(operator, name, method, /, **body):
    """As etcdctl does. etcd refuses a change of members until all have been connected for five seconds."""
    call = partial(operator.oracle.call, operator.hosts[name].process().address, method, **body)
    return wait_for_success(call, (RequestFailed,), method, interval_s=1)


def add_member_by_hand(operator, names):
    if not _runs_installed_release(operator) or not (host := operator.take_spare_host()):
        return None
    peers = [f"{member['name']}={member['peerURLs'][0]}" for member in operator.oracle.members()]
    _call(operator, names[0], "cluster/member/add", peerURLs=[host.peer_url])
    wait_until(lambda: all(len(operator.oracle.members([at])) > len(names) for at in operator.oracle.addresses()))
    cluster = ",".join([*peers, f"{host.name}={host.peer_url}"])
    # It replays the whole log, with the writes that once filled the database.
    quota = {"quota-backend-bytes": 8 * tasks.QUOTA_BYTES}
    host.install({"initial-cluster": cluster, "initial-cluster-state": "existing", **quota})
    operator.await_health()
    return Change(_WITHOUT_MEMBER_LIST)


def remove_member_by_hand(operator, names):
    """Its unit and its data remain, and the cluster file still has its endpoint."""
    if len(names) < 3:
        return None
    name, other = operator.random.sample(names, 2)
    member_id = operator.oracle.member_id(name)
    operator.hosts[name].stop()
    operator.hosts[name].disable()
    operator.await_writes()
    _call(operator, other, "cluster/member/remove", ID=member_id)
    operator.await_health()
    return Change(_WITHOUT_MEMBER_LIST)


def _run_as_colleague(operator, names, prepare):
    """With copies of the cluster file and of the recorded members, and with another state directory."""
    operator.record_series()
    if len(set(operator.oracle.versions())) > 1 or not (task := prepare(operator, names)):
        return False
    own, path = operator.workstation, _cluster_file(operator)
    for suffix in (".toml", ".members.json"):
        with suppress(FileNotFoundError):
            shutil.copy(path.with_suffix(suffix), path.with_name(f"colleague{suffix}"))
    operator.workstation = replace(own, name="ops3", cluster_file="colleague.toml")
    operator.attempt(task, faults.none, names)
    operator.workstation = own
    return True


def colleague_operates(operator, names):
    choices = [tasks.add_member, tasks.add_member, tasks.restore]
    if len(names) >= 3:  # or no endpoint of the cluster file would remain
        choices += [tasks.remove_member, tasks.move_member, tasks.lose_data]
    return _run_as_colleague(operator, names, operator.random.choice(choices)) and Change(_WITHOUT_MEMBER_LIST)


def colleague_restores_in_same_second(operator, names):
    """Both commands began in one second, and the colleague confirmed first."""
    if not _run_as_colleague(operator, names, tasks.restore):
        return None
    own, stamp = operator.workstation, re.search(r"\d{8}-\d{6}", operator.last_result.output["result"]["repair"])[0]
    began = datetime.strptime(stamp, "%Y%m%d-%H%M%S").replace(tzinfo=UTC)
    operator.workstation = replace(own, starts_at=began.timestamp())
    undo = partial(setattr, operator, "workstation", own)
    return Change((tasks.restore, tasks.restore, tasks.lose_data, tasks.set_quota), is_exclusive=True, undo=undo)


def reinstall(operator, names):
    """With up to two more members. The installer also writes the endpoints into the cluster file."""
    spares = [operator.take_spare_host() for _ in range(2 if len(names) == 1 else operator.random.randrange(2))]
    hosts = [*(operator.hosts[name] for name in names), *filter(None, spares)]
    for host in hosts:
        host.kill()
    settings = {"initial-cluster": ",".join(f"{host.name}={host.peer_url}" for host in hosts)}
    settings["initial-cluster-token"] = f"reinstalled-{operator.random.random()}"
    for host in hosts:
        host.install(settings)
    path, endpoints = _cluster_file(operator), json.dumps([host.client_url for host in hosts])
    text = re.sub(r"(?ms)^endpoints = \[.*?\]", f"endpoints = {endpoints}", path.read_text())
    path.write_text(re.sub(r"(?m)^(id|user|password-file) = .*\n", "", text))
    operator.oracle.forget_cluster()
    operator.await_health()
    if operator.random.random() < 0.5:
        operator.run_status()
    return Change(_WITHOUT_MEMBER_LIST)


def replace_programs(operator, names):
    """Configuration management installs the next release on some or all hosts, and restarts nothing."""
    if not operator.site.next_series or not _runs_installed_release(operator):
        return None
    present = sorted(operator.hosts.keys() - operator.gone)
    chosen = operator.random.choice([present, present, operator.random.sample(present, 1)])
    restorers = [operator.hosts[name].replace_program() for name in chosen]

    def accept():
        if operator.neighbour:
            operator.neighbour.accept_settings()

    def undo():
        for restore in restorers:
            restore()
        accept()

    accept()
    affected = (tasks.add_member, tasks.add_member, tasks.lose_data, tasks.restart, tasks.restore, tasks.move_member)
    return Change(affected, is_exclusive=True, may_refuse=True, undo=undo)


def enable_authentication(operator, names):
    """The operator gets the password at once, or only after the next command."""
    if operator.oracle.password or not operator.workstation.has_thread_hosts:
        return None
    _call(operator, names[0], "auth/user/add", name="root", password=_PASSWORD)
    _call(operator, names[0], "auth/user/grant", user="root", role="root")
    _call(operator, names[0], "auth/enable")
    operator.oracle.password = _PASSWORD
    operator.await_health()

    def add_credentials():
        path = _cluster_file(operator)
        password_file = path.with_name("password")
        password_file.touch(0o600)
        password_file.write_text(_PASSWORD)
        lines = f'[clusters.prod]\nuser = "root"\npassword-file = "{password_file}"\n'
        path.write_text(path.read_text().replace("[clusters.prod]\n", lines))

    if operator.random.random() < 0.6:
        add_credentials()
        return NO_CHANGE
    return Change(tuple(tasks.TASKS), is_exclusive=True, hides_password=True, undo=add_credentials)


def start_neighbour(operator, names):
    if operator.neighbour or not operator.workstation.has_thread_hosts:
        return None
    present = sorted(operator.hosts.keys() - operator.gone)
    chosen = operator.random.sample(present, min(2, len(present)))
    operator.neighbour = Neighbour([operator.hosts[name] for name in sorted(chosen)])
    return NO_CHANGE


CHANGES = {
    nothing: 9,
    add_member_by_hand: 1.5,
    remove_member_by_hand: 1,
    colleague_operates: 1.5,
    colleague_restores_in_same_second: 0.5,
    reinstall: 1.5,
    replace_programs: 1.5,
    enable_authentication: 1,
    start_neighbour: 1.5,
}
"""With their relative frequencies."""
