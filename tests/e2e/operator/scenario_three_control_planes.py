"""Disasters on three kubeadm control planes, one after the other on one cluster. balsadm has no cluster file."""

import re
import sys
import time
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

from balsad.balsadm.survey.table.best_source import ON_OTHER_CONTROL_PLANE
from tests.kit import judges
from tests.kit.kubeadm.control_planes import SERIES, SLOW_S, control_planes
from tests.kit.kubeadm.judge import CONFIG_MAPS, Judge
from tests.kit.waiting import wait_until

SNAPSHOT = "/var/tmp/nightly.db"
FIRST_IS_ADDED = '"added_ids": *{"'
FIRST_HAS_JOINED = r'"joined": *\["'


def lead_from(cluster, leader):
    """An emptied leader can be healed by the others, which would leave nothing to repair."""
    for host in cluster.hosts:  # only the leader accepts it
        cluster.etcdctl(host, "move-leader", cluster.member_ids(leader)[leader.name], check=False)


def await_start_without_data(host):
    wait_until(lambda: host.run("ls /var/lib/etcd/member/wal", check=False), f"{host.name} starts", timeout_s=SLOW_S)


@contextmanager
def cut_off(host, ports="2379"):
    """The host reaches none of these ports of the other members, so that no API names them."""
    rule = f"OUTPUT -p tcp --dport {ports} ! -o lo -j REJECT --reject-with tcp-reset"
    host.run(f"iptables -w -A {rule}")
    yield
    host.run(f"iptables -w -D {rule}")


def ids(output):
    return {finding["id"] for finding in output["findings"]}


def diagnosis(cluster, host):
    output = cluster.balsadm(host, "recover", "--dry-run", "-w", "json", codes=(0, 3))
    return output["result"]["situation"], output.get("next")


def emptied_first(cluster, judge):
    """The manifest of `kubeadm init` names only its own member."""
    first, second, _ = cluster.hosts
    cluster.etcdctl(first, "snapshot", "save", SNAPSHOT)
    judge.create(second, CONFIG_MAPS, "after-the-snapshot")
    lead_from(cluster, second)
    before = cluster.member_ids(second)
    cluster.empty(first)
    await_start_without_data(first)

    with cut_off(first):
        output = cluster.balsadm(first, "recover", "--yes", "-w", "json", codes=(3,))
        assert output["next"][0] == ON_OTHER_CONTROL_PLANE
        output = cluster.balsadm(first, "restore", SNAPSHOT, "--yes", "-w", "json", codes=(3,))
        assert "members-forgotten" in ids(output)
    cluster.balsadm(first, "recover", "--yes")

    judge.require_working()
    after = cluster.member_ids(first)
    assert [name for name in before if before[name] != after[name]] == [first.name]
    assert "after-the-snapshot" in judge.config_maps(first)


def lost_majority(cluster, judge):
    """The first member starts an empty cluster with its old IDs, and the second cannot join that.

    The rebuild is interrupted once it has added the first member, and is finished on the host that still waits.
    """
    first, second, third = cluster.hosts
    judge.create(third, CONFIG_MAPS, "before-the-loss")
    cluster.empty(first, second)
    cluster.await_member(first)
    # Its API server writes to it, and the diagnosis must not change between two hosts.
    wait_until(lambda: cluster.etcdctl(first, "get", "/registry/", "--prefix", "--keys-only"), timeout_s=SLOW_S)

    with cut_off(first, "2379:2380"):
        assert "control-plane-empty" in ids(cluster.balsadm(first, "recover", "--yes", "-w", "json", codes=(1,)))
    with cut_off(first):  # the member with the data still calls, so its host is visited
        output = cluster.balsadm(first, "recover", "--yes", "-w", "json", codes=(3,))
        assert output["next"][0] == f"balsadm recover --from {third.name}"
    assert diagnosis(cluster, second) == diagnosis(cluster, third)
    cluster.balsadm(first, "recover", "--from", third.name, "--yes", codes=(4,), interrupt_at=FIRST_IS_ADDED)
    assert "rebuild-unfinished" in ids(cluster.balsadm(second, "status", "-w", "json", codes=(1,)))
    cluster.balsadm(second, "recover", "--yes")

    judge.require_working()
    assert "before-the-loss" in judge.config_maps(first)
    cluster.balsadm(first, "recover", "--yes")  # it gives up the journal


def interrupted_after_a_join(cluster, judge):
    """The second member has joined, but its control plane was not restarted. The third host finishes the rebuild."""
    first, second, third = cluster.hosts
    for host in (second, third):  # an emptied member could join the survivor by itself
        host.run("pkill -STOP -x etcd; for file in /var/lib/etcd/member/*/*; do yes | head -c 65536 > $file; done")
    for host in (second, third):
        host.run("pkill -KILL -x etcd")
    cluster.balsadm(first, "recover", "--from", first.name, "--yes", codes=(4,), interrupt_at=FIRST_HAS_JOINED)

    assert "rebuild-unfinished" in ids(cluster.balsadm(third, "doctor", "-w", "json", codes=(1,)))
    restart, *_ = cluster.balsadm(third, "recover", "--yes", "-w", "json")["result"]["steps"]

    assert restart["result"]["plan"] == [f"restart the control plane and the kubelet of {second.name}"]
    judge.require_working()
    cluster.balsadm(first, "recover", "--yes")  # it gives up the journal


def emptied_after_upgrade(cluster, judge):
    """The manifest then names only its own member, which starts an empty cluster with another ID."""
    first, _, third = cluster.hosts
    cluster.regenerate_manifest(third)
    lead_from(cluster, first)
    cluster.empty(third)
    cluster.await_member(third)
    # At its start, the API server fills the empty store. The kubelet may have ended it already, for lack of etcd.
    third.run("pkill -KILL -x kube-apiserver", check=False)
    wait_until(lambda: cluster.etcdctl(third, "get", "/registry/namespaces/default", "--keys-only"), timeout_s=SLOW_S)

    assert diagnosis(cluster, third) == diagnosis(cluster, first)
    output = cluster.balsadm(third, "recover", "--from", first.name, "--yes", "-w", "json")

    assert not [command for command in output.get("next", ()) if "rollback" in command.split()]
    judge.require_working()


def split_member(cluster, judge):
    """A snapshot is restored on one host, with the revision bump of etcd's guide for Kubernetes."""
    first, _, third = cluster.hosts
    url = f"https://{third.address}:2380"
    cluster.etcdctl(third, "snapshot", "save", SNAPSHOT)
    third.run(
        f"{judges.judge(SERIES, 'etcdutl')} snapshot restore {SNAPSHOT} --data-dir /var/lib/restored"
        f" --name {third.name} --initial-cluster {third.name}={url} --initial-advertise-peer-urls {url}"
        " --bump-revision 1000000000 --mark-compacted && pkill -STOP -x etcd && rm -rf /var/lib/etcd/member"
        " && mv /var/lib/restored/member /var/lib/etcd && pkill -KILL -x 'etcd|kube-apiserver'"
    )
    judge.create(third, CONFIG_MAPS, "only-on-the-third")

    cluster.balsadm(third, "recover", "--from", first.name, "--yes")

    judge.require_working()
    assert "only-on-the-third" not in judge.config_maps(third)


def join_as_printed(cluster, judge, output, host):
    """Run the steps that balsadm has printed. The kit's configuration stands in for the token and the key."""
    first = cluster.hosts[0]
    (delete,) = re.findall(r"kubectl delete node \S+ --ignore-not-found", output)
    assert "kubeadm join" in output
    first.run(f"KUBECONFIG=/etc/kubernetes/admin.conf {delete}")
    cluster.join(host)
    judge.require_working()


def kubeadm_reset(cluster, judge):
    """`kubeadm reset` removes the member, but not its node."""
    first, _, third = cluster.hosts
    third.run("kubeadm reset --force", timeout_s=SLOW_S)

    cluster.balsadm(first, "recover", "--yes")
    assert third.name not in cluster.member_ids(first)
    output = cluster.balsadm(first, "member", "add", third.name, "--host", third.address, "--yes", codes=(3,))

    join_as_printed(cluster, judge, output, third)


def replaced_host(cluster, judge):
    """A host is lost for good. A new machine with another address takes its name."""
    first, second, _ = cluster.hosts
    spare = cluster.replace_host(second)

    flags = ("--gone", second.name, "--address", f"{second.name}={spare.address}", "--yes")
    output = cluster.balsadm(first, "recover", *flags, codes=(4,))

    join_as_printed(cluster, judge, output, spare)
    assert second.address not in cluster.balsadm(cluster.hosts[2], "recover", "--yes")


def restore_to_a_time(cluster, judge):
    first = cluster.hosts[0]
    target = "--target=/var/backups/etcd"
    first.run("mkdir -p /var/backups/etcd")
    cluster.balsadm(first, "backup", "run", target)
    first.run(f"systemd-run --unit=follow balsadm backup follow {target}")
    # A time before its start is in a gap, and cannot be restored.
    wait_until(lambda: "Keeping all changes" in first.run("journalctl -u follow"), "backup follow", timeout_s=SLOW_S)
    judge.create(first, CONFIG_MAPS, "before-the-time")
    moment = stored_moment(cluster, first, target)
    judge.request(first, "DELETE", f"{CONFIG_MAPS}/before-the-time")
    judge.create(first, CONFIG_MAPS, "after-the-time")
    stored_moment(cluster, first, target)

    cluster.balsadm(first, "restore", "--at", moment, target, "--yes")

    judge.require_working()
    for host in cluster.hosts:
        assert {"before-the-time", "after-the-time"} & judge.config_maps(host) == {"before-the-time"}
    first.run("systemctl stop follow")


def stored_moment(cluster, host, target):
    """Return a time after all writes so far, once the backups have reached it."""
    # The backups know the time of a change to within a second or two.
    moment = datetime.fromtimestamp(int(time.time()) + 5, UTC)
    text = moment.strftime("%Y-%m-%dT%H:%M:%SZ")
    wait_until(lambda: datetime.now(UTC) > moment + timedelta(seconds=5))
    command = f"balsadm restore --at {text} {target} --to-file /var/tmp/{moment:%s}.db"
    wait_until(lambda: host.finish(command).returncode == 0, command, timeout_s=SLOW_S, interval_s=2)
    return text


def main():
    with control_planes(Path(sys.argv[2]), has_spare="replaced_host" in sys.argv[1]) as cluster:
        judge = Judge(cluster)
        for name in sys.argv[1].split(","):
            began = time.monotonic()
            globals()[name](cluster, judge)
            print(f"{name} passed in {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
