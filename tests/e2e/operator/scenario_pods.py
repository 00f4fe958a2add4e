"""Repairs of etcd in pods. On the node: `python -m tests.e2e.operator.scenario_pods SHAPE,CHECK+CHECK... DIRECTORY`."""

import json
import os
import signal
import sys
import tomllib
from functools import partial
from pathlib import Path

import pytest

from balsad.balsadm.cluster import routes
from balsad.balsadm.hosts.inspection import find_host
from balsad.balsadm.hosts.supervisors.statefulset.hold import PodSupervisor
from balsad.balsadm.operations.engine.host_lock import HostLock, LockedError, Owner, is_overtaken
from balsad.client.sync import Client
from balsad.errors import RequestError
from tests.e2e.operator.scenario_pod_nodes import anti_affinity
from tests.kit.hosts.supervisor_contract import check_supervisor
from tests.kit.pods.cluster import QUOTA_BYTES, pod_cluster
from tests.kit.random_operator.ledger import Write
from tests.kit.random_operator.oracle import RequestFailed, encode
from tests.kit.waiting import wait_for_success, wait_until

LARGE_MIB = 1024


def definition(cluster):
    statefulset = json.loads(cluster.kubectl("get", "statefulset/etcd", "-o", "json"))
    claims = {claim["metadata"]["uid"] for claim in cluster.items("persistentvolumeclaims").values()}
    return statefulset["metadata"]["generation"], claims


def repair(cluster, *arguments):
    """One command, after which every member has all acknowledged writes and nothing else has changed."""
    generation, claims = definition(cluster)
    cluster.balsadm(*arguments, "--dry-run")
    assert not cluster.leftovers()
    cluster.balsadm(*arguments, "--yes")
    assert not cluster.leftovers(), cluster.leftovers()
    assert not (defect := cluster.oracle.defect()), defect
    assert cluster.oracle.names() == sorted(cluster.pods)
    after = definition(cluster)
    assert after[0] == generation and after[1] >= claims


def lost_volume(cluster):
    cluster.pods["etcd-1"].lose_volume()
    cluster.write("etcd-0")
    repair(cluster, "recover", "member", "etcd-1")


def crash_loop(cluster):
    pod = cluster.pods["etcd-1"]
    pod.damage_data()
    wait_until(lambda: "CrashLoopBackOff" in json.dumps(pod.resource["status"]), interval_s=1)
    status = cluster.balsadm("status", code=1)
    assert [member["name"] for member in status["result"]["members"] if member["health"] == "crash-loop"] == [pod.name]
    assert status["findings"][0]["remedy"] == f"balsadm recover member {pod.name}", status["findings"]
    repair(cluster, "recover", "member", pod.name)


def healthy_member(cluster):
    """Its files are compared with the cluster only after the stop."""
    cluster.write("etcd-0")
    repair(cluster, "recover", "member", "etcd-2")
    assert not cluster.mounted_beside_members


def silent_survivor(cluster):
    """The survivor runs but does not respond, so only its files show what it has."""
    survivor = cluster.pods["etcd-2"]
    cluster.write(survivor.name)
    for name in ("etcd-0", "etcd-1"):
        cluster.pods[name].damage_data()
    survivor.signal(signal.SIGSTOP)
    assert cluster.balsadm("recover", "quorum", code=3)["findings"][-1]["id"] == "not-agreed"
    assert not cluster.mounted_beside_members
    repair(cluster, "recover", "quorum")


def lost_majority(cluster):
    """Must follow a restore. With the first cluster ID, an empty member may rejoin and so restore the quorum."""
    survivor = cluster.pods["etcd-2"]
    cluster.write(survivor.name)
    inode = survivor.db.stat().st_ino
    lost = ["etcd-0", "etcd-1"]
    if cluster.shape == "hook":  # the first one also leaves the member list
        cluster.pods[lost.pop(0)].lose_volume()
    for name in lost:
        cluster.pods[name].erase_data()
    cluster.kubectl("delete", "--grace-period=1", *(f"{kind}{name}" for kind in ("pvc/data-", "pod/") for name in lost))
    if cluster.shape == "tls":  # the two form a new, empty cluster
        process = wait_until(cluster.pods["etcd-0"].process, interval_s=1)
        assert not wait_for_success(partial(cluster.oracle.keys, process.address), (RequestFailed,))
    health = {member["name"]: member["health"] for member in cluster.balsadm("status", code=1)["result"]["members"]}
    assert health["etcd-2"] == "no-quorum" and "healthy" not in health.values(), health
    repair(cluster, "recover", "quorum")
    assert inode in {path.stat().st_ino for path in survivor.volume.glob("member.*/snap/db")}


def missing_pod(cluster):
    """With OrderedReady, a pod and its claim are not recreated while a lower pod is down."""
    cluster.write("etcd-2")
    cluster.kubectl("set", "image", "pod/etcd-0", "etcd=localhost/missing:1")
    wait_until(lambda: not cluster.pods["etcd-0"].resource["status"]["containerStatuses"][0]["ready"], interval_s=1)
    cluster.pods["etcd-1"].lose_volume()
    assert cluster.pods["etcd-1"].resource is None
    repair(cluster, "recover", "quorum")


def check_lock(host):
    first, second = (HostLock(host, Owner.unique()) for _ in range(2))
    assert first.take()
    with pytest.raises(LockedError):
        second.renew()
    first.expire()
    assert first.is_marked() and not is_overtaken([first])
    assert second.take()
    second.release()
    assert is_overtaken([first])


def contract(cluster):
    settings = tomllib.loads(cluster.config.read_text())["clusters"]["prod"]["kubernetes"]
    routes.select(routes.open_statefulset(settings))
    try:
        host = find_host("etcd-2", [PodSupervisor.defined_peer_url("etcd-2")], {})
        check_lock(host)
        check_supervisor(host, lambda: wait_until(lambda: not cluster.oracle.defect(), interval_s=1))
    finally:
        routes.close()
    assert not cluster.leftovers() and not cluster.mounted_beside_members


def helpers_apart(cluster):
    anti_affinity(cluster.directory)


def fill(cluster):
    address = cluster.oracle.addresses()[0]

    def is_full():
        try:
            cluster.oracle.call(address, "kv/put", key=encode("app/large"), value=encode("x" * 300_000))
        except RequestFailed as error:
            return "database space exceeded" in str(error)

    wait_until(is_full, timeout_s=900)


def full_database(cluster):
    fill(cluster)
    repair(cluster, "recover", "space")


def full_for_minutes(cluster):
    """The liveness probes fail, and the hooks remove members. `status` names each repair."""

    def restarts():
        return [pod.resource["status"]["containerStatuses"][0]["restartCount"] for pod in cluster.pods.values()]

    before = restarts()
    fill(cluster)
    wait_until(lambda: all(map(int.__gt__, restarts(), before)), interval_s=3, timeout_s=400)
    wait_until(cluster.oracle.members, interval_s=1)
    for repairs in range(4):
        # Once there is space, the start script of a removed member may add it again.
        status = cluster.balsadm("status", code=None if repairs else 1)
        if status["code"]:
            finding = status["findings"][0]
            cluster.balsadm(*finding.get("otherwise", finding["remedy"]).split()[1:], "--yes", code=None)
        else:
            assert sorted(member["name"] for member in status["result"]["members"]) == sorted(cluster.pods)
        if cluster.oracle.names() == sorted(cluster.pods) and not cluster.oracle.defect():
            return
    raise AssertionError(f"not repaired: {cluster.oracle.defect()}")


def all_data_lost(cluster):
    target, oracle = f"--target={cluster.directory}/backups", cluster.oracle
    for address in oracle.addresses():
        oracle.keys(address)  # whichever member is backed up, it has applied all writes
    cluster.balsadm("backup", "run", target)
    saved = list(oracle.ledger.writes)
    cluster.write("etcd-0")
    lost, oracle.ledger.writes = oracle.ledger.writes[len(saved) :], saved
    cluster.kubectl("delete", "pvc,pods", "--all", "--grace-period=1")
    repair(cluster, "restore", "latest", target)
    values = {value for value, _ in oracle.rows(oracle.addresses()[0]).values()}
    assert lost and values.isdisjoint(write.value for write in lost)


def restart(cluster):
    ids, before = {member["ID"] for member in cluster.oracle.members()}, cluster.oracle.processes()
    repair(cluster, "restart")
    assert {member["ID"] for member in cluster.oracle.members()} == ids
    assert all(process.pid != before[name].pid for name, process in cluster.oracle.processes().items())


def restart_during_rollout(cluster):
    """All members are healthy while the rollout waits between two pods."""
    spec = {"minReadySeconds": 3600, "template": {"metadata": {"annotations": {"changed": "yes"}}}}
    cluster.kubectl("patch", "statefulset/etcd", "-p", json.dumps({"spec": spec}))
    assert cluster.balsadm("restart", "--yes", code=3)["findings"][-1]["id"] == "pods-being-replaced"


def list_certificates(cluster):
    certificates = cluster.balsadm("certs")["result"]["certificates"]
    assert {name for certificate in certificates for name in certificate["members"]} == set(cluster.pods)


def expiring_certificates(cluster):
    """The guard recognizes an alert by what it is about."""
    findings = cluster.balsadm("doctor", "cert-expiry", "ca-expiry", code=None)["findings"]
    assert {"secret/certs/ca.crt", "secret/root-client/tls.crt"} <= {finding["about"] for finding in findings}
    findings += cluster.balsadm("certs")["findings"]
    assert all(finding["remedy"].startswith("# ") for finding in findings), findings


def large(cluster):
    """Fill the database for the checks that follow. The values compress to an eighth; larger ones fragment it."""
    with Client([f"http://{cluster.oracle.addresses()[0]}:2379"], timeout=60) as client:
        for number in range(4 * LARGE_MIB):
            key, value = f"app/large/{number}", b"".join(os.urandom(1024) * 8 for _ in range(32))
            wait_for_success(partial(client.kv.put, key, value), (RequestError,), key, interval_s=5)
            cluster.oracle.ledger.writes.append(Write(encode(key)))


def main():
    shape, names = sys.argv[1].split(",")
    quota_bytes = LARGE_MIB * 5 // 4 << 20 if "large" in names else QUOTA_BYTES
    with pod_cluster(shape, Path(sys.argv[2], shape), quota_bytes=quota_bytes) as cluster:
        assert cluster.add()["result"]["id"]
        for name in names.split("+"):
            print(f"== {shape}: {name}")
            globals()[name](cluster)
    print("passed")


if __name__ == "__main__":
    main()
