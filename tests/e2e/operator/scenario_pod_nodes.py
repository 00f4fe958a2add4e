"""Pods on several nodes. On the node: `python -m tests.e2e.operator.scenario_pod_nodes CHECK+CHECK... DIRECTORY`."""

import json
import sys
from contextlib import closing
from pathlib import Path

import yaml

from balsad.balsadm.hosts.transport.pods.helper import create_missing_claims, helper_manifest
from balsad.balsadm.hosts.transport.pods.member_pod import MemberPod
from balsad.balsadm.kubectl.statefulset import StatefulSet
from tests.kit.pods import simulated_nodes
from tests.kit.pods.cluster import HELPER_IMAGE, pod_cluster
from tests.kit.pods.kubernetes import HERE, items, kubectl
from tests.kit.pods.simulated_nodes import LABEL, TOLERATION, SimulatedNode
from tests.kit.waiting import wait_until

APART = {"labelSelector": {"matchLabels": {"app": "etcd"}}, "topologyKey": "kubernetes.io/hostname"}
RULES = {
    "required": {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [APART]}}},
    "preferred": {
        "affinity": {
            "podAntiAffinity": {
                "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": APART}]
            }
        }
    },
    "spread": {"topologySpreadConstraints": [APART | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]},
}


def anti_affinity(directory):
    """One member has a pod. Left to itself, the scheduler would put all helpers beside it, on the largest node."""
    simulated_nodes.create_storage_class()
    nodes = [SimulatedNode(name, cpus, volumes=9) for name, cpus in (("large", 64), ("small-1", 1), ("small-2", 1))]
    for namespace, rule in RULES.items():
        check_helpers_are_apart(namespace, rule)
    for node in nodes:
        node.lose()


def check_helpers_are_apart(namespace, rule):
    service, resource = yaml.safe_load_all((HERE / "shapes/plain.yaml").read_text())
    resource["spec"]["replicas"] = 1
    resource["spec"]["template"]["spec"] |= {"nodeSelector": {LABEL: "yes"}, "tolerations": [TOLERATION], **rule}
    resource["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = LABEL
    kubectl("create", "namespace", namespace)
    kubectl("-n", namespace, "create", "-f", "-", input=yaml.safe_dump_all([service, resource]))

    def scheduled(count):
        pods = items(f"namespaces/{namespace}/pods")
        return sum("nodeName" in pod["spec"] for pod in pods.values()) == count and pods

    wait_until(lambda: scheduled(1), interval_s=0.5)
    statefulset, helpers = StatefulSet({"statefulset": f"{namespace}/etcd"}), {}
    with closing(statefulset.cleanups):
        for name in ("etcd-1", "etcd-2"):
            create_missing_claims(member := MemberPod(statefulset, name))
            manifest = helper_manifest(member, HELPER_IMAGE, "test", member.claim_templates)
            helpers[name] = statefulset.api.request("POST", "pods", manifest)["metadata"]["name"]
    pods = wait_until(lambda: scheduled(3), interval_s=0.5)
    assert len({pod["spec"]["nodeName"] for pod in pods.values()}) == 3, namespace

    kubectl("-n", namespace, "scale", "statefulset/etcd", "--replicas=3")
    pods = wait_until(lambda: scheduled(5), "the members follow their volumes", interval_s=0.5)
    selected = kubectl("-n", namespace, "get", "pods", "--selector=app=etcd", "-o=name").split()
    assert selected == [f"pod/etcd-{number}" for number in range(3)]
    for name, helper in helpers.items():
        assert pods[name]["spec"]["nodeName"] == pods[helper]["spec"]["nodeName"]
        assert not any(owner.get("controller") for owner in pods[helper]["metadata"]["ownerReferences"])


def five_in_order(statefulset):
    """While the lowest pod is not ready, Kubernetes recreates no other."""
    statefulset["spec"] |= {"replicas": 5, "podManagementPolicy": "OrderedReady"}
    spec = statefulset["spec"]["template"]["spec"]
    spec["tolerations"] = [TOLERATION]
    (container,) = spec["containers"]
    del container["readinessProbe"], container["livenessProbe"]
    container["args"].append("--initial-cluster=" + ",".join(f"etcd-{n}=http://etcd-{n}.etcd:2380" for n in range(5)))


def lost_node(directory):
    with pod_cluster("plain", directory / "lost", edit=five_in_order) as cluster:
        cluster.add()
        node, lost = SimulatedNode("remote"), cluster.pods["etcd-0"]
        kubectl("cordon", "node")
        lost.lose_volume()
        wait_until(lambda: (lost.resource or {}).get("spec", {}).get("nodeName") == node.name, interval_s=0.5)
        kubectl("uncordon", "node")
        simulated_nodes.report_running(cluster.namespace, lost.name)
        node.lose()
        cluster.write("etcd-1")
        cluster.pods["etcd-3"].damage_data()
        wait_until(lambda: "False" in json.dumps(lost.resource["status"]["conditions"]), interval_s=1, timeout_s=300)

        def repair(*arguments, code=0):
            output = cluster.balsadm("recover", *arguments, "--yes", code=code)
            assert not cluster.leftovers() and not cluster.mounted_beside_members, cluster.mounted_beside_members
            assert code or not (defect := cluster.oracle.defect([lost.name])), defect
            return output

        assert repair("member", lost.name, code=3)["findings"][-1]["id"] == "node-lost"
        repair("member", "etcd-3")
        cluster.write("etcd-4")
        for name in ("etcd-1", "etcd-2"):
            cluster.pods[name].damage_data()
        assert any("--gone=etcd-0" in command for command in repair("quorum", code=3)["next"])
        assert repair("quorum", "--gone=etcd-1", code=3)["findings"][-1]["id"] == "pod-not-gone"
        repair("quorum", "--gone=etcd-0")
        assert cluster.oracle.names() == sorted(cluster.pods)[1:]

        kubectl("delete", "node", node.name)
        cluster.kubectl("delete", "pvc/data-etcd-0", "pod/etcd-0", "--force")
        repair("member", lost.name)
        assert not cluster.oracle.defect() and cluster.oracle.names() == sorted(cluster.pods)


def main():
    for name in sys.argv[1].split("+"):
        print(f"== {name}")
        globals()[name](Path(sys.argv[2]))
    print("passed")


if __name__ == "__main__":
    main()
