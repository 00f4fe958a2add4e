"""Access to pods, and refusals.

On the node: `python -m tests.e2e.operator.scenario_pod_access all|CHECK+... DIRECTORY`.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from urllib.request import HTTPCookieProcessor, build_opener

from tests.kit import judges
from tests.kit.pods.cluster import HELPER_IMAGE, pod_cluster
from tests.kit.random_operator.oracle import encode
from tests.kit.waiting import wait_until

PASSWORD = "correct horse"


def single_member(statefulset):
    """Changes of the template replace no pod."""
    statefulset["spec"] |= {"replicas": 1, "updateStrategy": {"type": "OnDelete"}}
    statefulset["metadata"]["annotations"] = {"meta.helm.sh/release-name": "milvus"}
    (container,) = statefulset["spec"]["template"]["spec"]["containers"]
    container["args"].append("--initial-cluster=etcd-0=http://etcd-0.etcd:2380")


def refusal(cluster, *arguments, code=3):
    before = cluster.oracle.fingerprint()
    output = cluster.balsadm(*arguments, "--yes", code=code)
    assert cluster.oracle.fingerprint() == before and not cluster.leftovers()
    return output["findings"][-1]["id"]


@contextmanager
def edited(path, old="", new=""):
    text = path.read_text()
    assert old in text
    path.write_text(text.replace(old, new) if old else new)
    yield
    path.write_text(text)


@contextmanager
def patched(cluster, path, value):
    command = ("patch", "statefulset/etcd", "--type=json", "-p")
    cluster.kubectl(*command, json.dumps([{"op": "add", "path": path, "value": value}]))
    yield
    cluster.kubectl(*command, json.dumps([{"op": "remove", "path": path}]))


def uid(cluster, resource):
    return cluster.kubectl("get", resource, "-o", "jsonpath={.metadata.uid}")


def reading_commands(cluster):
    cluster.balsadm("backup", "run", f"--target={cluster.directory}/backups")
    for command in ("ls app/", "du", "certs", "upgrade", "doctor repair-blocked", "recover clean --dry-run"):
        cluster.balsadm(*command.split())
    cluster.balsadm("check-disk", "--dry-run")
    (unchecked,) = (
        item
        for item in cluster.balsadm("upgrade", "--check", "--to=3.6.18", code=1)["findings"]
        if item["id"] == "upgrade-unchecked"
    )
    cluster.balsadm(*unchecked["remedy"].split()[1:])
    assert cluster.mounted_beside_members
    assert not cluster.leftovers()


def services(cluster):
    """The web UI and the continuous backup follow the member to its next pod."""
    browser, target = build_opener(HTTPCookieProcessor()), f"--target={cluster.directory}/backups"

    def page(path):
        with browser.open(f"{link[1]}/{path}") as response:
            return response.read().decode()

    with cluster.service("ui", "--listen=127.0.0.1:0") as output, cluster.service("backup", "follow", target):
        link = wait_until(lambda: re.search(r"(http://[\d.:]+)/(\?token=\S+)", output()))
        page(link[2])
        assert "etcd-0" in page("")
        cluster.kubectl("delete", "pod/etcd-0")
        wait_until(lambda: not cluster.oracle.defect(), interval_s=1)
        cluster.oracle.call(cluster.oracle.addresses()[0], "kv/put", key=encode("app/after-deletion"))
        wait_until(lambda: "after-deletion" in page("keys?prefix=app/"), ignoring=(OSError,), interval_s=1)
        for path in ("changes", "charts", "backups", "findings"):
            assert "prod" in page(path)
        stored = ("ls", "app/", "--at=backup:latest", target)
        wait_until(lambda: "after-deletion" in str(cluster.balsadm(*stored, code=None)["result"]), interval_s=3)
    wait_until(lambda: not cluster.leftovers())


def scaled_down(cluster):
    cluster.kubectl("scale", "statefulset/etcd", "--replicas=0")
    wait_until(lambda: not cluster.items("pods"), interval_s=1)
    finding = cluster.balsadm("status", code=1)["findings"][0]
    assert finding["id"] == "scaled-down"
    subprocess.run(finding["remedy"], shell=True, check=True, env=cluster.environment)
    wait_until(lambda: not cluster.oracle.defect(), interval_s=1)


def identity(cluster):
    with edited(cluster.kubeconfig, "current-context: test", "current-context: other"):
        cluster.balsadm("ls", variables={"KUBECONFIG": os.devnull})
    with edited(cluster.config, uid(cluster, "statefulset/etcd"), "earlier"):
        assert refusal(cluster, "restart") == "other-statefulset"


def owners(cluster):
    for command in ("restart --set=log-level=debug", "certs renew", "upgrade --finalize", "member remove etcd-0"):
        assert refusal(cluster, *command.split()) == "pods-owned-by-helm"
    owner = {"apiVersion": "v1", "kind": "Service", "name": "etcd", "uid": uid(cluster, "service/etcd")}
    with patched(cluster, "/metadata/ownerReferences", [owner | {"controller": True}]):
        assert refusal(cluster, "restart") == "pods-have-operator"


def unsafe_templates(cluster):
    container = "/spec/template/spec/containers/0"
    with patched(cluster, f"{container}/lifecycle", {"preStop": {"exec": {"command": ["/leave"]}}}):
        assert refusal(cluster, "restart") == "pod-hook"
    with patched(cluster, f"{container}/env/0", {"name": "ETCD_DISASTER_RECOVERY", "value": "yes"}):
        assert refusal(cluster, "restart") == "pods-restore-themselves"


def prerequisites(cluster):
    with edited(cluster.config, HELPER_IMAGE, "localhost/missing:1"):
        assert refusal(cluster, "restart") == "helper-image"
    cluster.kubectl("create", "rolebinding", "view", "--clusterrole=view", "--user=viewer")
    cluster.kubectl("create", "role", "forward", "--verb=get,create", "--resource=pods/portforward")
    cluster.kubectl("create", "rolebinding", "forward", "--role=forward", "--user=viewer")
    with edited(cluster.kubeconfig, "as: operator", "as: viewer"):
        cluster.balsadm("ls")
        assert refusal(cluster, "restart") == "pod-permissions"


def own_store(cluster):
    key, address = encode(f"/registry/statefulsets/{cluster.namespace}/etcd"), cluster.oracle.addresses()[0]
    cluster.oracle.call(address, "kv/put", key=key, value=encode(uid(cluster, "statefulset/etcd")))
    with edited(cluster.config):
        cluster.add()
        assert refusal(cluster, "restart") == "pods-back-kubernetes"
    cluster.oracle.call(address, "kv/deleterange", key=key)


def inside_the_cluster(cluster):
    """With a pod's token and variables. The `view` role allows no port forward."""
    cluster.kubectl(
        "create", "rolebinding", "pod", "--clusterrole=view", f"--serviceaccount={cluster.namespace}:default"
    )
    account = Path("/run/secrets/kubernetes.io/serviceaccount")
    account.mkdir(parents=True, exist_ok=True)
    (account / "token").write_text(cluster.kubectl("create", "token", "default"))
    shutil.copy("/etc/kubernetes/pki/ca.crt", account)
    variables = {"KUBECONFIG": os.devnull, "KUBERNETES_SERVICE_HOST": "node", "KUBERNETES_SERVICE_PORT": "6443"}
    with edited(cluster.config):
        assert cluster.add(variables=variables)["result"]["id"]
        cluster.balsadm("ls", variables=variables)


def distributions(cluster):
    """The node's own etcd, with its certificates where k3s and RKE2 keep them."""
    names = {"ca.crt": "server-ca.crt", "healthcheck-client.crt": "client.crt", "healthcheck-client.key": "client.key"}
    for distribution in ("k3s", "rke2"):
        server = Path("/var/lib/rancher", distribution, "server")
        for directory in ("tls/etcd", "db/etcd"):
            (server / directory).mkdir(parents=True)
        (server / "db/etcd/config").touch()
        for source, name in names.items():
            shutil.copy(f"/etc/kubernetes/pki/etcd/{source}", server / "tls/etcd" / name)
        with edited(cluster.config):
            cluster.balsadm("cluster", "add", distribution)
            assert f"{server}/tls/etcd/client.key" in cluster.config.read_text()
        shutil.rmtree(server)


def first_use_in_a_disaster(cluster):
    pod = cluster.pods["etcd-0"]
    pod.damage_data(keeps_log=True)
    cluster.config.unlink()
    cluster.config.with_suffix(".members.json").unlink()
    assert not cluster.add()["result"]["id"]
    cluster.balsadm("recover", "data", "--yes")
    assert not cluster.oracle.defect() and not cluster.leftovers()
    cluster.balsadm("recover", "clean", "--older-than=0s", "--yes")
    assert not pod.files()


def password(cluster):
    """Last, because the oracle does not log in."""
    etcdctl = [judges.judge("3.5", "etcdctl"), f"--endpoints={cluster.oracle.addresses()[0]}:2379"]
    for arguments in (["user", "add", f"root:{PASSWORD}"], ["auth", "enable"]):
        subprocess.run([*etcdctl, *arguments], check=True, capture_output=True)
    cluster.kubectl("create", "secret", "generic", "login", f"--from-literal=root-password={PASSWORD}")
    cluster.kubectl("set", "env", "statefulset/etcd", "--from=secret/login", "--prefix=ETCD_")
    cluster.config.unlink()
    cluster.add()
    cluster.balsadm("restart", "--yes")
    assert not [
        path for path in cluster.directory.rglob("*") if path.is_file() and PASSWORD.encode() in path.read_bytes()
    ]


CHECKS = (
    *(reading_commands, services, scaled_down, identity, owners, unsafe_templates, prerequisites, own_store),
    *(inside_the_cluster, distributions, first_use_in_a_disaster, password),
)


def main():
    with pod_cluster("plain", Path(sys.argv[2], "access"), edit=single_member) as cluster:
        cluster.add()
        for check in CHECKS:
            if {"all", check.__name__} & set(sys.argv[1].split("+")):
                print(f"== {check.__name__}")
                check(cluster)
    print("passed")


if __name__ == "__main__":
    main()
