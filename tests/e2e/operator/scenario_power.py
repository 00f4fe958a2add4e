"""Power cuts during the operations that change hosts. Run by test_operator_power.py.

A scenario is named OPERATION@FAULT@MOMENTS@HOST. By default, all hosts are cut after each step, and the operator
continues on m1. tests/kit/hosts/interruptions.py has the faults, and the oracle.
"""

from __future__ import annotations

import json
import re
import sys
from functools import partial

from tests.e2e.operator.scenario_membership import members_flag, next_address, renumber
from tests.kit.hosts.interruptions import EACH_STEP, RECOVER, Fault, PowerCluster, Trial
from tests.kit.hosts.power_hosts import PowerHost, XfsPowerHost, cut_power
from tests.kit.hosts.tls_cluster import DATA_DIR, UNIT, run_scenarios
from tests.kit.hosts.upgrades import release_dir
from tests.kit.programs.stepped_repair import MARK
from tests.kit.waiting import TIMEOUT_S, wait_until

# By the first operation: the numbers of installed members and of empty hosts.
HOSTS = {"control": (0, 1), "create": (0, 3), "create_one": (0, 1), "add": (2, 1)}


def control(cluster, _trial):
    """A cut loses what was not synced, on each disk, and only that. An enabled unit starts at the boot."""
    (host,), directories = cluster.spares, ("/etc", "/data", "/var/lib/balsad")
    unit = "[Service]\nExecStart=touch /run/started\n[Install]\nWantedBy=multi-user.target\n"
    host.write("/etc/systemd/system/probe.service", unit)
    host.run(f"systemctl enable probe; for path in {' '.join(directories)}; do echo old > $path/synced; done")
    host.flush()
    boot_id = host.run("cat /proc/sys/kernel/random/boot_id")
    for directory in directories:
        host.run(f"cd {directory}; echo new > unsynced; mv synced renamed")

    cut_power([host])
    host.boot()

    for directory in directories:
        host.run(f"cd {directory}; test ! -s unsynced && test ! -e renamed && grep old synced")
    host.wait("test -e /run/started")
    assert host.run("cat /proc/sys/kernel/random/boot_id") != boot_id


def settle(cluster):
    """All members have some writes."""
    with cluster.load():
        pass
    cluster.assert_no_write_lost()


def read_cluster_id(cluster):
    return cluster.request(lambda client: client.kv.get("a", timeout=TIMEOUT_S)).header.cluster_id


def damage(host):
    """Its member cannot start again. An emptied one could, after a boot, and might found another cluster."""
    files = f"{DATA_DIR}/member/snap/db {DATA_DIR}/member/wal/*.wal"
    host.run(f"systemctl stop etcd; for file in {files}; do head -c 65536 /dev/urandom > $file; done")
    host.flush()


def lose_majority(cluster):
    settle(cluster)
    for host in cluster.hosts[1:]:
        damage(host)
    cluster.hosts[2].run(f"rm -r {DATA_DIR}/member")
    cluster.hosts[2].flush()


def rebuild(cluster, trial):
    lose_majority(cluster)
    trial(cluster).run(f"{RECOVER} --from etcd01")


def read_status(cluster, url):
    return cluster.request(lambda client: client.maintenance.status(timeout=TIMEOUT_S), [url])


class LateSurvivor(Trial):
    """The emptied members boot first, and found a cluster of their own.

    That cluster has the old cluster's ID. In the same term, the survivor could win an election and give it writes.
    So its leadership is moved until its term is higher.
    """

    survivor_term = 0

    def boot(self, host):
        super().boot(host)
        if host is self.cluster.hosts[1]:
            self.cluster.request(lambda client: client.kv.get("a", timeout=TIMEOUT_S), self.cluster.urls[1:])
            wait_until(self.has_higher_term, "the new cluster's term is above the survivor's")

    def has_higher_term(self):
        statuses = {url: read_status(self.cluster, url) for url in self.cluster.urls[1:]}
        followers = [status for status in statuses.values() if status.leader != status.header.member_id]
        if len(followers) != 1:
            return False
        (follower,) = followers
        if follower.raftTerm > self.survivor_term:
            return True
        (leader_url,) = (url for url, status in statuses.items() if status is not follower)
        target_id = follower.header.member_id
        self.cluster.request(lambda client: client.maintenance.move_leader(target_id, timeout=TIMEOUT_S), [leader_url])
        return False

    def choose_victims(self, moment):
        return self.cluster.hosts[::-1]


def emptied(cluster, trial):
    """That cluster has no write, so the resume does not ask again."""
    settle(cluster)
    for host in cluster.hosts[1:]:
        host.run(f"systemctl stop etcd; rm -r {DATA_DIR}/member")
        host.flush()
    own = LateSurvivor(cluster, **trial.keywords)
    own.survivor_term = read_status(cluster, cluster.urls[0]).raftTerm
    own.has_load = False
    own.run(f"{RECOVER} --from etcd01")
    assert own.commands[1:] == [RECOVER]


def small_rebuild(cluster, trial):
    """All members start at once."""
    cluster.timing = cluster.timing.replace("small_data_mib=0", "small_data_mib=64")
    rebuild(cluster, trial)


def member(cluster, trial):
    settle(cluster)
    damage(cluster.hosts[1])
    trial(cluster).run(f"{RECOVER} member etcd02")


class AfterSnapshot(Trial):
    """The new member's host is cut as soon as it serves. No later write syncs its disk."""

    def choose_victims(self, moment):
        if moment == "make-data:done":  # balsadm's own host, which has the archive
            return [self.host]
        self.cluster.wait_until_serving()
        return [self.cluster.hosts[1]]


def snapshot(cluster, trial):
    """etcd does not sync the rename with which it adopts the leader's snapshot."""
    for host in cluster.hosts:
        host.run(f"sed -i 's/--name=/--snapshot-count=2 &/' {UNIT}; systemctl daemon-reload")
        host.flush()
    cluster.restart_all()
    settle(cluster)
    cluster.restart_all()  # the members forget their logs
    cluster.wait_until_serving()
    damage(cluster.hosts[1])
    cluster_id = read_cluster_id(cluster)
    own = AfterSnapshot(cluster, **trial.keywords)
    own.has_load = False
    own.run(f"{RECOVER} member etcd02")
    assert read_cluster_id(cluster) == cluster_id, "the cluster was rebuilt"
    assert any("sending merged snapshot" in host.run("journalctl -u etcd") for host in cluster.hosts)


def snapshot_on_xfs(cluster, trial):
    """No flag makes that rename synchronous here, so the member joins as a learner."""
    snapshot(cluster, trial)
    assert any("promote member" in host.run("journalctl -u etcd") for host in cluster.hosts)


def restore(cluster, trial):
    settle(cluster)
    first = cluster.hosts[0]
    first.run(cluster.shell_line("balsadm backup run --target /srv/backups --no-restore-test < /dev/null"))
    first.flush()
    own = trial(cluster)
    own.discarded_cluster_id = read_cluster_id(cluster)
    own.run("balsadm restore latest --target /srv/backups")


def add(cluster, trial):
    settle(cluster)
    cluster.hosts.append(host := cluster.spares.pop())
    trial(cluster).run(f"balsadm member add etcd03 --host {host.address}")


def remove(cluster, trial):
    cluster.spares.append(host := cluster.hosts.pop())
    trial(cluster).run("balsadm member remove etcd03")
    host.run(f"test -f {DATA_DIR}/member && ! systemctl is-enabled etcd")


def move(cluster, trial):
    host = cluster.hosts[1]
    host.add_address(next_address(host))
    trial(cluster).run(f"balsadm member move etcd02 --to {host.address}")


def new_addresses(cluster, trial):
    settle(cluster)
    for old in [host.address for host in cluster.hosts]:
        for host in cluster.hosts:  # Each resume would otherwise wait for ARP several times.
            host.run(f"ip route add unreachable {old}")
    for host in cluster.hosts:
        renumber(host)
    trial(cluster).run(f"{RECOVER} quorum {members_flag(cluster)}")


def renew(cluster, trial):
    path = cluster.leaf_paths(cluster.hosts[0])[0]
    old = [host.run(f"cat {path}") for host in cluster.hosts]
    trial(cluster).run("balsadm certs renew")
    for host, certificate in zip(cluster.hosts, old, strict=True):
        assert host.run(f"cat {path}.before-*") == certificate
        host.run(f"openssl x509 -in {path} -checkend {200 * 86400}")


def restart(cluster, trial):
    trial(cluster).run("balsadm restart --set max-txn-ops=256")
    for host, pid in zip(cluster.hosts, cluster.pids(), strict=True):
        host.run(f"grep -a -e --max-txn-ops=256 /proc/{pid}/cmdline")


def upgrade(cluster, trial):
    trial(cluster).run(f"balsadm upgrade --to {release_dir('3.6')}")
    versions = sorted(read_status(cluster, url).version[:3] for url in cluster.urls)
    assert versions == ["3.5", "3.6", "3.6"], "one is held for a rollback"


def protect(cluster, trial):
    """It has no journal, so the operator repeats it."""
    command = "balsadm protect prod --target /srv/backups --encrypt"
    own = trial(cluster, first_aid=command)
    own.at = re.compile(f"{own.at.pattern}|write:/etc/.*")
    own.run(command)
    cluster.hosts[0].wait("systemctl is-active balsad-guard-prod")
    cluster.hosts[0].run(cluster.shell_line("balsadm backup verify latest < /dev/null"))


class Creation(Trial):
    def adopt_result(self):
        files = {"cacert": "ca.pem", "cert": "client.pem", "key": "client-key.pem"}
        for name, file in files.items():
            self.cluster.local[name].write_text(self.cluster.hosts[0].run(f"cat $(find /etc/balsad -name {file})"))


def create(cluster, trial):
    cluster.hosts, cluster.spares = cluster.spares, []
    for host in cluster.hosts:
        host.run("chmod o+x /root")  # this test's programs may be below it
        host.flush()
    hosts = ",".join(f"{cluster.name(host)}={host.address}" for host in cluster.hosts)
    own = Creation(cluster, **trial.keywords)
    own.has_load = False  # it has no certificate yet
    own.run(f"balsadm cluster create prod --hosts {hosts} --release {release_dir('3.5')}")


create_one = create


class PlainCluster(PowerCluster):
    """It begins without TLS."""

    scheme = "http"

    @property
    def urls(self):
        return [f"{self.scheme}://{host.address}:2379" for host in self.hosts]

    def settings(self, host):
        settings = super().settings(host).items()
        return {
            name: value.replace("https:", "http:") for name, value in settings if not re.search("-file|-auth", name)
        }

    def install(self):
        super().install()
        self.hosts[0].write("/etc/balsad/clusters.toml", f"[clusters.prod]\nendpoints = {json.dumps(self.urls)}\n")
        self.hosts[0].flush()

    def type(self, host, command):
        done = host.finish(self.shell_line(f"{command} < /dev/null 2>&1"), 600)
        output = re.sub(rf"\n{MARK}.*\n", "", done.stdout)
        print(f"{host.name}$ {command}\n{output}", flush=True)
        assert not done.returncode

    def use_tls(self):
        for name, file in {"cacert": "ca", "cert": "member", "key": "member-key"}.items():
            self.local[name].write_text(self.hosts[0].run(f"cat /etc/etcd/tls/{file}.pem"))
        self.scheme = "https"


def require_closed(cluster):
    """The first host has no unfinished operation left, and its cluster file works."""
    first = cluster.hosts[0]
    cluster.type(first, f"{RECOVER} --yes")
    cluster.type(first, "balsadm status")
    for host in cluster.hosts:
        host.run(f"test ! -e {DATA_DIR}/member/balsad-secure")
        assert host.finish(f"curl -sf http://{host.address}:2379/version").returncode


def secure(cluster, trial):
    """The other host also closes the plain URLs, before the first one is used again."""
    own = trial(cluster)
    own.run("balsadm secure")
    cluster.use_tls()
    cluster.type(own.continue_on, "balsadm secure --close --yes")
    require_closed(cluster)


def close(cluster, trial):
    cluster.type(cluster.hosts[0], "balsadm secure --yes")
    cluster.use_tls()
    for host in cluster.hosts:
        host.flush()
    trial(cluster).run("balsadm secure --close")
    require_closed(cluster)


def scenario(name):
    operation, fault, moments, host_name = (*name.split("@"), "", "", "")[:4]

    def run(cluster):
        host = {host.name: host for host in (*cluster.hosts, *cluster.spares)}[host_name or "m1"]
        trial = partial(Trial, fault=Fault[fault or "ALL"], at=moments or EACH_STEP, continue_on=host)
        globals()[operation](cluster, trial)

    return run


if __name__ == "__main__":
    names = sys.argv[1].split(",")[0].split("+")
    installed, spares = HOSTS.get(names[0].split("@")[0], (3, 0))
    scenarios = {name: scenario(name) for name in names}
    kind = XfsPowerHost if "_on_xfs" in names[0] else PowerHost
    cluster_class = PlainCluster if names[0].startswith(("secure", "close")) else PowerCluster
    sys.exit(run_scenarios(scenarios, members=installed, spares=spares, kind=kind, cluster_class=cluster_class))
