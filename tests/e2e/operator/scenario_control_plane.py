"""Outages of the node's own etcd. After `balsadm recover` and what it prints, Kubernetes must run a new Deployment.

On the node: `python -m tests.e2e.operator.scenario_control_plane CHECK+CHECK... DIRECTORY`.
"""

import base64
import datetime
import json
import os
import re
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from tests.kit import judges
from tests.kit.pods.cluster import BALSADM, processes_matching
from tests.kit.pods.kubernetes import HERE, kubectl
from tests.kit.waiting import wait_until

ROOT, DATA = Path("/etc/kubernetes"), Path("/var/lib/etcd/member")
MANIFEST, PKI = ROOT / "manifests/etcd.yaml", ROOT / "pki/etcd"
_SYSTEMCTL = f"""#!/bin/bash
[[ $* == *"start kubelet" ]] || exit 1
for descriptor in $(seq 3 20); do eval "exec $descriptor>&-"; done
kill -9 $(pidof kubelet) 2> /dev/null; sleep 1
setsid kubelet --config {HERE}/node/kubelet.yaml --kubeconfig {ROOT}/kubelet.conf \\
    --node-ip "$(hostname -I | cut -d ' ' -f 1)" &>> /var/log/kubelet.log < /dev/null &
"""
"""The node has no systemd."""


def shell(line):
    return subprocess.run(line, shell=True, stdin=subprocess.DEVNULL, capture_output=True, text=True)


def etcdctl(arguments):
    files = f"--cacert {PKI}/ca.crt --cert {PKI}/peer.crt --key {PKI}/peer.key"
    return f"{judges.judge('3.5', 'etcdctl')} --endpoints https://127.0.0.1:2379 {files} {arguments}"


@contextmanager
def reboot():
    """The node has its own PID namespace, so these are only its own processes."""
    for program in ("kubelet", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "--name=node"):
        for pid in processes_matching(program):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
    wait_until(lambda: not shell(f"flock -n {DATA}/snap/db true").returncode, "etcd has exited")
    yield
    shell("systemctl start kubelet")


def follow_advice():
    """Returns the IDs of the findings whose commands were run."""
    line, followed = "balsadm recover", []
    for _ in range(6):
        is_balsadm, began = line.startswith("balsadm "), time.monotonic()
        done = shell(f"{line} --yes -w json" if is_balsadm else line)
        print(f"$ {line}\n{done.stderr}exit code {done.returncode} after {time.monotonic() - began:.0f} s")
        if not done.returncode and line == "balsadm recover":
            return followed
        line = "balsadm recover"
        if done.returncode:
            assert is_balsadm, done.stdout
            output = json.loads(done.stdout)
            finding = [finding for finding in output["findings"] if finding["severity"] == "error"][-1]
            print(finding)
            followed.append(finding["id"])
            line = [*output.get("next", ()), finding["remedy"]][0]
    raise AssertionError(f"dead end after {followed}")


def save_snapshot():
    command = etcdctl("snapshot save /var/backups/nightly.db")
    assert shell(command).returncode == 0
    Path("/etc/cron.d/etcd").write_text(f"0 3 * * * root {command}\n")


def damaged_db():
    save_snapshot()
    with reboot(), (DATA / "snap/db").open("r+b") as file:
        file.write(bytes(8192))
    follow_advice()


def torn_wal():
    assert shell(etcdctl("put /torn write")).returncode == 0
    with reboot(), max(DATA.glob("wal/*.wal")).open("r+b") as file:
        file.seek(len(file.read().rstrip(b"\0")) - 20)
        file.write(b"torn" * 20)
    follow_advice()


def deleted_data():
    save_snapshot()
    with reboot():
        shutil.rmtree(DATA)
    wait_until(lambda: not shell("kubectl get namespace default").returncode, timeout_s=300, interval_s=3)
    assert follow_advice()


def quota():
    with reboot():
        MANIFEST.write_text(
            MANIFEST.read_text().replace("    - --name", "    - --quota-backend-bytes=16000000\n    - --name")
        )
    put = f"head -c 1000000 /dev/zero | {etcdctl('put /filler')}"
    wait_until(lambda: "space exceeded" in shell(put).stderr, timeout_s=300)
    follow_advice()


def expired_certificates():
    keys = {
        x509.load_pem_x509_certificate(path.read_bytes()).subject: path.with_suffix(".key").read_bytes()
        for path in ROOT.rglob("*ca.crt")
    }

    def expired(pem):
        old, validity = x509.load_pem_x509_certificate(pem), (datetime.datetime(year, 1, 1) for year in (2020, 2021))
        builder = x509.CertificateBuilder(old.issuer, old.subject, old.public_key(), 1, *validity, list(old.extensions))
        key = serialization.load_pem_private_key(keys[old.issuer], None)
        return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)

    with reboot():
        for path in set(ROOT.rglob("*.crt")) - set(ROOT.rglob("*ca.crt")):
            path.write_bytes(expired(path.read_bytes()))
        for path in ROOT.glob("*.conf"):
            data = re.search(rb"client-certificate-data: (\S+)", path.read_bytes())[1]
            path.write_bytes(path.read_bytes().replace(data, base64.b64encode(expired(base64.b64decode(data)))))
    assert "kubernetes-certificates" in follow_advice()


def new_address():
    """Pods have no network afterwards."""
    with reboot():
        shell("ip address flush cni0 && ip address add 10.88.0.201/24 dev cni0 && ip route add default dev cni0")
    assert "kubernetes-address" in follow_advice()


def running_api_server():
    """The kubelet waits for the API server, which waits for etcd. Only a restart of the kubelet would end that."""
    kubelet = shell("pidof kubelet").stdout
    assert shell("balsadm restart --yes").returncode == 0
    assert shell("pidof kubelet").stdout == kubelet
    follow_advice()


def deleted_namespace():
    """The controllers create a service account and a ConfigMap in each namespace that lacks them."""
    kubectl("create", "namespace", "shop")
    check_deployment("shop")
    kinds = "serviceaccounts,configmaps,deployments,replicasets"
    uids = ("-n", "shop", "get", kinds, "-o=jsonpath={.items[*].metadata.uid}")
    before = kubectl(*uids)
    kubectl("delete", "namespace", "shop")
    done = shell("balsadm k8s undo namespace shop --yes")
    assert done.returncode == 0 and kubectl(*uids) == before, done
    wait_until(lambda: not shell("kubectl -n shop exec deployment/new -- true").returncode, interval_s=3)


def unparsable_manifest():
    text = MANIFEST.read_text()
    with reboot():
        MANIFEST.write_text(text.replace("    - --name", "   - --name"))
    done = shell("balsadm recover --yes")
    number = text.partition("- --name")[0].count("\n") + 1
    assert done.returncode and re.search(rf"{MANIFEST}.* line {number} ", done.stdout), done
    MANIFEST.write_text(text)
    follow_advice()


def check_deployment(namespace):
    container = {"name": "pause", "image": "localhost/pause:1"}
    template = {"metadata": {"labels": {"app": "new"}}, "spec": {"hostNetwork": True, "containers": [container]}}
    spec = {"selector": {"matchLabels": {"app": "new"}}, "template": template}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "new"}, "spec": spec}
    kubectl("-n", namespace, "create", "-f", "-", input=json.dumps(deployment))
    kubectl("-n", namespace, "rollout", "status", "deployment/new", "--timeout=300s")


def main():
    assert socket.gethostname() == "node", "this scenario destroys a control plane: run it only on the test node"
    directory = Path(sys.argv[2])
    (directory / "balsadm").symlink_to(BALSADM)
    (directory / "systemctl").write_text(_SYSTEMCTL)
    (directory / "systemctl").chmod(0o755)
    os.environ |= {"BALSAD_CONFIG": f"{directory}/clusters.toml", "BALSAD_STATE_DIR": f"{directory}/state"}
    os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"
    shell("rm -f /etc/default/etcd /etc/init.d/etcd; mkdir -p /etc/cron.d; mount -t tmpfs tmpfs /var/backups")
    for name in sys.argv[1].split("+"):
        print(f"== {name}")
        kubectl("create", "namespace", namespace := f"before-{secrets.token_hex(3)}")
        kubectl("-n", namespace, "create", "configmap", "last-write")
        globals()[name]()
        kubectl("-n", namespace, "get", "configmap", "last-write")
        check_deployment(namespace)
    print("passed")


if __name__ == "__main__":
    main()
