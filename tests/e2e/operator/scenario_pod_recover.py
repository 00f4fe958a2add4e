"""`balsadm recover --kubernetes`, without a cluster file. Each check gets a new StatefulSet with Bitnami's hook.

On the node: `python -m tests.e2e.operator.scenario_pod_recover CHECK+CHECK... DIRECTORY`.
"""

import os
import pty
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from balsad.balsadm.texts import Texts
from tests.kit.pods.cluster import BALSADM, HELPER_IMAGE, pod_cluster
from tests.kit.pods.kubernetes import kubectl
from tests.kit.processes.failures import json_output
from tests.kit.random_operator.oracle import RequestFailed, encode
from tests.kit.waiting import wait_until

_WORKSTATION = """
ip netns add workstation
ip link add workstation up master cni0 type veth peer name eth0 netns workstation
ip -n workstation address add 10.88.0.251/24 dev eth0
for link in lo eth0; do ip -n workstation link set $link up; done
"""


def recover(cluster, at_prompt=lambda: None):
    """In a terminal. The operator agrees to each plan, and names the survivor if asked. Returns the output."""
    name, (near, far), text = f"{cluster.namespace}/etcd", pty.openpty(), ""
    command = [BALSADM, "recover", f"--kubernetes={name}", f"--helper-image={HELPER_IMAGE}"]
    with subprocess.Popen(command, env=cluster.environment, stdin=far, stdout=far, stderr=far) as process:
        os.close(far)
        with suppress(OSError):  # the terminal is closed
            while chunk := os.read(near, 1 << 16).decode(errors="replace"):
                print(chunk, end="")
                text += chunk
                if text.endswith("> "):
                    at_prompt()
                    os.write(near, b"yes\n" if "yes" in text.splitlines()[-2] else b"etcd-2\n")
        os.close(near)
    assert process.returncode == 0, f"exit code {process.returncode}"
    assert not (defect := cluster.oracle.defect()), defect
    assert cluster.oracle.names() == sorted(cluster.pods) and not cluster.leftovers()
    return text


def lose_volumes(cluster, *names):
    for name in names:
        cluster.pods[name].erase_data()
    cluster.kubectl(
        "delete", "--grace-period=1", *(f"{kind}{name}" for kind in ("pvc/data-", "pod/") for name in names)
    )


def listing(cluster):
    """On a machine without a member. The operator may list only the namespace of the context."""
    kubectl("config", "set-context", "test", f"--namespace={cluster.namespace}", f"--kubeconfig={cluster.kubeconfig}")
    subprocess.run(["sh", "-ec", _WORKSTATION], check=True)
    hide = 'for path in /etc /var/lib /lib/systemd; do mount -t tmpfs tmpfs $path; done; exec "$@"'
    enter = ["nsenter", "--net=/run/netns/workstation", "unshare", "-mpf", "--mount-proc", "sh", "-c", hide, "sh"]
    for name in ("recover", "doctor", "status"):
        command = [*enter, BALSADM, name, "-w", "json"]
        output = json_output(subprocess.run(command, env=cluster.environment, capture_output=True, text=True), 1)
        remedies = {finding["id"]: finding["remedy"] for finding in output["findings"]}
        assert remedies.get("statefulset-found") == f"balsadm {name} --kubernetes {cluster.namespace}/etcd", output
        assert "statefulsets-unlisted" in remedies


def one_volume(cluster):
    lose_volumes(cluster, "etcd-1")
    recover(cluster)


def two_volumes(cluster):
    lose_volumes(cluster, "etcd-0", "etcd-1")
    recover(cluster)


def run_hook(cluster, name):
    command = ["kubectl", "-n", cluster.namespace, "exec", name, "--", "prestop"]
    wait_until(lambda: not subprocess.call(command), interval_s=2)


def removed_by_hook(cluster):
    """With only one other member, the start script does not add a member again."""
    cluster.pods["etcd-0"].signal(signal.SIGSTOP)  # or it would restart and join while the other two serve
    for name in ("etcd-0", "etcd-1"):
        run_hook(cluster, name)
    cluster.pods["etcd-0"].signal(signal.SIGKILL)
    recover(cluster)


def rejoins_at_the_prompt(cluster):
    """The plan to add the member is outdated before it begins."""
    pod, ids = cluster.pods["etcd-0"], set()
    pod.signal(signal.SIGSTOP)
    run_hook(cluster, pod.name)

    def rejoin():
        pod.signal(signal.SIGKILL)
        wait_until(lambda: pod.name in cluster.oracle.names() and not cluster.oracle.defect(), interval_s=2)
        ids.update(member["ID"] for member in cluster.oracle.members())

    recover(cluster, rejoin)
    assert {member["ID"] for member in cluster.oracle.members()} == ids


def damaged_db(cluster):
    cluster.pods["etcd-1"].damage_data(keeps_log=True)
    recover(cluster)


def wrong_member_id(cluster):
    (cluster.pods["etcd-1"].volume / "data/member_id").write_text("\n")
    cluster.pods["etcd-1"].signal(signal.SIGKILL)
    assert "member_id" in recover(cluster)


def owned_by_root(cluster):
    """As after a copy by root. The member keeps its data."""
    pod, ids = cluster.pods["etcd-1"], {member["ID"] for member in cluster.oracle.members()}
    subprocess.run(["chown", "-R", "0:0", pod.volume / "data/member"], check=True)
    pod.signal(signal.SIGKILL)
    flags = (f"--kubernetes={cluster.namespace}/etcd", f"--helper-image={HELPER_IMAGE}")
    output = cluster.balsadm("recover", *flags, "--yes", code=3)
    subprocess.run(output["next"][0], shell=True, env=cluster.environment, check=True)
    recover(cluster)
    assert {member["ID"] for member in cluster.oracle.members()} == ids


def quota(cluster):
    with suppress(RequestFailed):
        for _ in range(1000):
            cluster.oracle.call(cluster.oracle.addresses()[0], "kv/put", key=encode("app/a"), value=encode("x" * 10**5))
    assert Texts("en")("repair.recover space") in recover(cluster)


def scaled_to_one(cluster):
    cluster.kubectl("scale", "statefulset/etcd", "--replicas=1")
    cluster.kubectl("wait", "--for=delete", "pod/etcd-1", "pod/etcd-2", "--timeout=120s")
    flags = (f"--kubernetes={cluster.namespace}/etcd", f"--helper-image={HELPER_IMAGE}")
    output = cluster.balsadm("recover", *flags, "--yes", code=None)
    if output["code"]:  # or the hook has removed both members
        subprocess.run(output["next"][0], shell=True, env=cluster.environment, check=True)
        cluster.balsadm("recover", *flags, "--yes")
    cluster.write("etcd-0")


def main():
    for name in sys.argv[1].split("+"):
        print(f"== {name}")
        with pod_cluster("hook", Path(sys.argv[2], name)) as cluster:
            wait_until(lambda: all((pod.volume / "data/member_id").exists() for pod in cluster.pods.values()))
            cluster.write("etcd-2")
            globals()[name](cluster)
    print("passed")


if __name__ == "__main__":
    main()
