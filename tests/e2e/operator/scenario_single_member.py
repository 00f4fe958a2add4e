"""Cases that depend on the installation, on a cluster of one member."""

import json
import sys
import time
from datetime import UTC, datetime
from pathlib import Path

from tests.e2e.operator.scenario_protect import BALSADM, on_host
from tests.kit.hosts.systemd_hosts import KUBELET_STAND_IN, systemd_hosts
from tests.kit.installations.catalog import INSTALLATIONS
from tests.kit.installations.cluster import InstalledCluster
from tests.kit.installations.containers import MANIFEST
from tests.kit.installations.machine import Machine
from tests.kit.waiting import wait_until


def findings(cluster, *arguments, code):
    # A password login is slow on a busy machine.
    _, output = cluster.balsadm(*arguments, "--command-timeout=60s", codes=[code])
    return {finding["id"]: finding for finding in output["findings"]}


def add_without_drop_in(cluster, host):
    """The unit holds all settings in `Environment=` lines, and has none for `initial-cluster-state`."""
    drop_ins = "/etc/systemd/system/etcd.service.d"
    unit = "$(systemctl show --value -p FragmentPath etcd)"
    host.run(f"""{{ echo '[Service]'; cat {drop_ins}/*.conf | grep -v CLUSTER_STATE; }} >> {unit}""")
    host.run(f"rm -r {drop_ins} && systemctl daemon-reload && systemctl restart etcd")
    add_and_remove(cluster, host)


def stray_manifest(cluster, host):
    host.run(f"cp {MANIFEST} {MANIFEST}.bak")
    assert "manifest-duplicate" in findings(cluster, "restart", "--set", "max-wals=9", "--yes", code=3)
    remedy = findings(cluster, "doctor", "repair-blocked", code=1)["repair-blocked"]["remedy"]
    host.run(remedy.removeprefix(f"ssh {host.address} "))
    wait_until(lambda: cluster.balsadm("doctor", "repair-blocked")[0] == 0, "the member runs from its own manifest")


def missing_image(cluster, host):
    image = cluster.installation.next_release()
    assert "upgrade-image-missing" in findings(cluster, "upgrade", "--check", "--to", f"{image}-absent", code=1)


def external_etcd_steps(cluster, host):
    add = ("member", "add", "m2", "--host", cluster.hosts[1].address)
    assert "kubeadm join" in " ".join(cluster.balsadm(*add)[1]["result"]["plan"])
    host.run("rm /etc/kubernetes/manifests/kube-apiserver.yaml")
    assert "member add m2 --learner" in " ".join(cluster.balsadm(*add)[1]["result"]["plan"])


def restore_in_crash_loop(cluster, host):
    """The kubelet keeps the back-off by pod, and names a log directory after each pod."""
    snapshot, pods = str(cluster.directory / "snapshot.db"), "ls -d /var/log/pods/*etcd*"
    cluster.etcdctl(host, "put", "key", "saved")
    cluster.etcdctl(host, "snapshot", "save", snapshot)
    host.run(f"yes | head -c 65536 > {cluster.installation.data_dir}/member/snap/db; pkill -KILL -x etcd || :")
    host.wait("journalctl -u kubelet | grep 'back-off.*container=etcd'")
    before = set(host.run(pods).split())

    findings(cluster, "restore", snapshot, "--yes", code=0)

    assert cluster.etcdctl(host, "get", "key", "--print-value-only") == "saved\n"
    assert set(host.run(pods).split()) - before


def protect_and_restore_to_a_second(cluster, host):
    """As root on the control-plane host, without a cluster file or connection flags."""
    kubectl = cluster.installation.kubectl
    cluster.installation.start_api_server(host)
    assert on_host(host, "protect prod --target /srv/backups --yes")["result"]["targets"][0]["restored"]
    host.run(f"{kubectl} create configmap wanted")
    second = int(time.time()) + 3  # Times are accurate to a second.
    wait_until(lambda: time.time() > second + 3, "the chosen second has passed")
    host.run(f"{kubectl} delete configmap wanted && {kubectl} create configmap too-late")
    stored = f"{BALSADM} k8s get -n default --at backup:latest configmap"
    host.wait(f"{stored} too-late")

    on_host(host, f"restore --at {datetime.fromtimestamp(second, UTC).isoformat()} --yes")

    on_host(host, "recover")
    assert host.run(f"{kubectl} get configmaps -o name").split() == ["configmap/wanted"]
    host.run(f"{kubectl} create configmap afterwards")
    host.wait(f"{stored} afterwards")


def restart_without_api_server(cluster, host):
    """A kubelet that has never reached its API server does not end a pod whose manifest is gone."""
    host.run("rm -f /etc/kubernetes/manifests/kube-apiserver.yaml; pkill -KILL -x kube-apiserver", check=False)
    host.run("systemctl restart kubelet")

    findings(cluster, "restart", "--set", "max-wals=9", "--yes", code=0)

    assert "--max-wals=9" in host.run(f"ps -o args= -p {host.member_pid()}").split()


def stand_in_behaves_like_the_kubelet(cluster, host):
    """In what other tests rely on: a pod runs its manifest's command while that file is there, also after a kill."""
    spare = cluster.hosts[1]
    host.run("sed -i 's/ --kubeconfig=.*//' /etc/systemd/system/kubelet.service")  # no API server can run without etcd
    host.run("systemctl daemon-reload; systemctl restart kubelet")
    spare.write("/etc/systemd/system/kubelet.service", KUBELET_STAND_IN)
    spare.run("systemctl daemon-reload; systemctl start kubelet")
    head = "apiVersion: v1\nkind: Pod\nmetadata: {name: etcd}\nspec:\n  hostNetwork: true\n"
    pod = f"{head}  terminationGracePeriodSeconds: 1\n  containers:\n  - name: etcd\n    image: localhost/pause:1\n"
    for machine in (host, spare):
        for seconds in (777, 888):
            process = f"-xf 'busybox sleep {seconds}s'"
            machine.write("/etc/kubernetes/new", f"{pod}    command:\n    - busybox\n    - sleep\n    - {seconds}s\n")
            machine.run(f"mkdir -p {Path(MANIFEST).parent} && mv /etc/kubernetes/new {MANIFEST}")
            machine.wait(f"pgrep {process} > /tmp/old && pkill -KILL {process}")
            machine.wait(f"pgrep {process} | grep -vxf /tmp/old")
            machine.run(f"mv {MANIFEST} /etc/kubernetes/old")
            machine.wait(f"! pgrep {process}")


def add_and_remove(cluster, host):
    """The learner gets a snapshot without balsadm's token and outlasts its start timeout. The file is read-only."""
    spare = cluster.hosts[1]
    settings = ("--set=snapshot-count=1", "--set=experimental-snapshot-catchup-entries=1")
    findings(cluster, "restart", *settings, "--yes", code=0)
    host.write("/etc/systemd/system/etcd.service.d/timeout.conf", "[Service]\nTimeoutStartSec=10ms\n")
    host.run("systemctl daemon-reload")

    findings(cluster, "member", "add", "m2", "--host", cluster.ssh(spare), "--yes", code=0)
    (cluster.directory / "clusters.toml").chmod(0o444)
    assert "cluster-file-outdated" in findings(cluster, "member", "remove", "m1", "--yes", code=0)

    members = json.loads(cluster.etcdctl(spare, "member", "list", "-w", "json"))["members"]
    assert [member["name"] for member in members] == ["m2"]
    assert (host.member_pid(), host.run("systemctl is-enabled etcd", check=False)) == ("", "disabled\n")


def main():
    (name, scenarios), directory = sys.argv[1].split(","), Path(sys.argv[2])
    with systemd_hosts(directory, count=2, kind=Machine) as hosts:
        cluster = InstalledCluster(INSTALLATIONS[name], hosts, directory)
        cluster.members = hosts[:1]
        cluster.install()
        for scenario in scenarios.split("+"):
            print(f"--- {scenario}", flush=True)
            globals()[scenario](cluster, hosts[0])


if __name__ == "__main__":
    main()
