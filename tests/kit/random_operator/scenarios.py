"""The situations in which sabotage.py runs each kind of operation."""

import re
import shutil
import ssl
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from tests.kit.random_operator import faults, tasks
from tests.kit.random_operator.oracle import RequestFailed, encode
from tests.kit.random_operator.planted import ACTION
from tests.kit.random_operator.tasks import Task
from tests.kit.waiting import wait_for_success, wait_until


class Scenario(NamedTuple):
    kind: str
    """Its `Operation.KIND`."""
    make_task: Callable
    size: int = 3
    has_tls: bool = False
    earlier: tuple = ()
    """Tasks that are carried out first."""

    def prepare(self, operator):
        for make_task in self.earlier:
            operator.attempt(self._task(operator, make_task), faults.none, operator.oracle.names())
        return self._task(operator, self.make_task)

    def _task(self, operator, make_task):
        """The steps depend on the leader, and must be the same in each run."""
        oracle = operator.oracle
        names = oracle.names()

        def is_led_by_first():
            if (leader := oracle.leader()) and leader != names[0]:
                address = operator.hosts[leader].process().address
                oracle.call(address, "maintenance/transfer-leadership", targetID=oracle.member_id(names[0]))
            return leader == names[0]

        if names:
            wait_until(is_led_by_first, ignoring=(RequestFailed,), interval_s=0.5)
        operator.record_series()
        return make_task(operator, names)


def _with(make_task, *flags):
    def make(operator, names):
        task = make_task(operator, names)
        return replace(task, arguments=[*dict.fromkeys([*task.arguments, *flags])])

    return make


def restart_all(operator, names):
    before = operator.oracle.processes()

    def is_restarted():
        return all(before[name].pid != process.pid for name, process in operator.oracle.processes().items())

    return Task(["restart", *operator.timeout], names, is_restarted)


def revive(operator, names):
    operator.hosts[names[-1]].stop()
    return Task(["restart", names[-1], *operator.timeout], names)


def raise_quota_of_full_cluster(operator, names):
    tasks.fill_with_keys(operator, names)
    return tasks.set_quota(operator, names)


def free_space_before_alarm(operator, names):
    """No alarm shows whether the steps have worked."""
    oracle = operator.oracle
    for _ in range(6):
        header = oracle.call(oracle.addresses()[0], "kv/put", key=encode("app/large"), value=encode("x" * 100_000))
    before, revision = oracle.processes(), int(header["header"]["revision"])

    def is_compacted(address):
        try:
            oracle.call(address, "kv/range", key=encode("app/large"), revision=revision - 2)
        except RequestFailed as error:
            return "compacted" in str(error)
        return False

    def is_freed():
        after = oracle.processes().items()
        return all(is_compacted(now.address) and now.db_inode != before[name].db_inode for name, now in after)

    return Task(["recover", "space"], names, is_freed)


def add_removed_member_again(operator, names):
    host, oracle = operator.hosts[names[-1]], operator.oracle
    member_id = oracle.member_id(host.name)
    host.erase_data()

    def remove():
        try:
            oracle.call(oracle.addresses()[0], "cluster/member/remove", ID=member_id)
        except RequestFailed as error:
            if "member not found" not in str(error):  # An attempt that timed out may have taken effect.
                raise

    wait_for_success(remove, (RequestFailed,))
    return Task(["recover", "member", host.name, f"--peer-url={host.peer_url}"], names)


def print_member(operator, names):
    task, directory = tasks.lose_data(operator, names), Path(operator.workstation.directory, "printed")

    def install_by_hand():
        """The printed script needs systemd."""
        host, [archive] = operator.hosts[task.subject], directory.glob("*.tar.gz")
        shutil.unpack_archive(archive, host.path("/srv/data/member"))
        host.start()
        operator.await_health()

    return replace(task, arguments=[*task.arguments, f"--print={directory}"], observe_result=install_by_hand)


def restore_without_one(operator, names):
    task, host = tasks.restore(operator, names), operator.hosts[names[-1]]
    arguments = [*task.arguments, f"--only={','.join(names[:-1])}"]
    return Task(arguments, names[:-1], lambda: task.is_achieved() and not host.has_data())


def restore_elsewhere(operator, names):
    """One member gets another address, and another one is new."""
    task, spare, moved = tasks.restore(operator, names), operator.take_spare_host(), operator.hosts[names[0]]
    urls = {name: operator.hosts[name].peer_url for name in (*names, spare.name)}
    urls[moved.name] = f"http://{moved.other_address}:2380"
    arguments = [*task.arguments, f"--members={','.join(f'{name}={url}' for name, url in urls.items())}"]
    return Task(arguments, list(urls), lambda: task.is_achieved() and moved.process().address == moved.other_address)


def salvage(operator, names):
    host = operator.hosts[names[0]]
    host.kill()
    data = host.path("/srv/data/member")
    old_inode = data.stat().st_ino
    return Task(["recover", "data", "--accept-loss"], names, lambda: data.stat().st_ino != old_inode)


def _end_upgrade(flag, series):
    def make(operator, names):
        return Task(["upgrade", flag, *operator.timeout], names, lambda: set(operator.oracle.versions()) == {series})

    return make


def create_cluster(operator, names):
    hosts, directory = operator.hosts.values(), Path(operator.workstation.directory)

    def trust_new_ca():
        context = operator.oracle.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(directory / "pki/prod/ca.pem")
        context.load_cert_chain(directory / "pki/prod/client.pem", directory / "pki/prod/client-key.pem")

    def is_recorded():
        return all(host.address in (directory / "clusters.toml").read_text() for host in hosts)

    members = ",".join(f"{host.name}=root@{host.address}" for host in hosts)
    arguments = ["cluster", "create", "prod", f"--hosts={members}", f"--release={operator.site.release}"]
    return Task([*arguments, *operator.timeout], sorted(operator.hosts), is_recorded, observe_result=trust_new_ca)


def secure(operator, names):
    def has_peer_tls():
        hosts = [operator.hosts[name] for name in names]
        return all(re.search(r"LISTEN_PEER_URLS=\W?https", host.read(host.settings_path)) for host in hosts)

    return Task(["secure", *operator.timeout], names, has_peer_tls)


def clean(operator, names):
    def is_clean():
        return not any(any(host.path("/srv/data").glob("member.*")) for host in operator.hosts.values())

    return Task(["recover", "clean", "--older-than=0s"], names, is_clean)


SCENARIOS = {
    "space": Scenario("space", tasks.fill_with_history),
    "space-before-alarm": Scenario("space", free_space_before_alarm),
    "member-without-data": Scenario("member", tasks.lose_data),
    "member-running": Scenario("member", tasks.replace_running_member),
    "member-removed": Scenario("member", add_removed_member_again),
    "member-printed": Scenario("member", print_member),
    "leader": Scenario("leader", tasks.move_leader),
    "quorum": Scenario("rebuild", tasks.lose_all_but_one_copy),
    "reset": Scenario("rebuild", tasks.reset),
    "data": Scenario("rebuild", salvage, size=1),
    "restore": Scenario("rebuild", tasks.restore),
    "restore-single": Scenario("rebuild", tasks.restore, size=1),
    "restore-only": Scenario("rebuild", restore_without_one),
    "restore-elsewhere": Scenario("rebuild", restore_elsewhere, size=2, has_tls=True),
    "restart": Scenario("restart", restart_all),
    "restart-stopped": Scenario("restart", revive),
    "restart-full": Scenario("restart", raise_quota_of_full_cluster),
    "secure": Scenario("secure", secure),
    "upgrade": Scenario("upgrade", tasks.upgrade),
    "upgrade-finalize": Scenario("upgrade", _end_upgrade("--finalize", "3.6"), size=2, earlier=(tasks.upgrade,)),
    "upgrade-rollback": Scenario("upgrade", _end_upgrade("--rollback", "3.5"), size=2, earlier=(tasks.upgrade,)),
    "upgrade-downgrade": Scenario(
        "upgrade",
        _end_upgrade("--rollback", "3.5"),
        size=2,
        earlier=(tasks.upgrade, _end_upgrade("--finalize", "3.6")),
    ),
    "certificates-ca": Scenario("certificates", _with(tasks.renew_certificates, "--ca"), has_tls=True),
    "certificates-expired": Scenario("certificates", tasks.expire_certificates, has_tls=True),
    "member-add": Scenario("member-add", tasks.add_member, has_tls=True),
    "member-remove": Scenario("member-remove", tasks.remove_member),
    "member-move": Scenario("member-move", tasks.move_member, has_tls=True),
    "cluster-create": Scenario("cluster-create", create_cluster, size=0),
    "clean": Scenario(ACTION, clean, earlier=(tasks.reset,)),
}
