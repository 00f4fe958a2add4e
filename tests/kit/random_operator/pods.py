"""The random operator on pods. On the node: `python -m tests.kit.random_operator.pods FIRST-LAST DIRECTORY`."""

import json
import os
import signal
import sys
from contextlib import suppress
from pathlib import Path
from random import Random

from tests.kit.pods.cluster import SHAPES, pod_cluster, processes_matching
from tests.kit.random_operator import faults, tasks
from tests.kit.random_operator.command import KILLED, Kill, Workstation, preload
from tests.kit.random_operator.operator import RandomOperator, Site
from tests.kit.waiting import WaitTimeout, wait_until

SETTLE_S = 60


def lose_data(operator, names):
    name = operator.random.choice(names)
    operator.hosts[name].damage_data()
    operator.await_writes()
    return tasks.Task(["recover", "member", name], names, subject=name)


def lose_data_of_majority(operator, names):
    for address in operator.oracle.addresses():
        operator.oracle.keys(address)
    for name in operator.random.sample(names, 2):
        operator.hosts[name].damage_data()
    return tasks.Task(["recover", "quorum"], names)


def evicted(operator, pod):
    """Like a drain, it also evicts the helper pod."""
    cluster = operator.cluster
    operator.unreliable.add(pod.name)
    for name in (name for name in cluster.items("pods") if pod.name in name):
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
        path = f"/api/v1/namespaces/{cluster.namespace}/pods/{name}/eviction"
        cluster.kubectl("create", "--raw", path, "-f", "-", input=eviction, tolerates="NotFound")


def template_changed(operator, pod):
    operator.unreliable.update(operator.hosts)
    operator.cluster.kubectl("rollout", "restart", "statefulset/etcd")


def forwards_dropped(operator, pod):
    _kill(operator, "port-forward")


def workstation_lost(operator, pod):
    """The process that would delete the helper pods dies too."""
    _kill(operator, "delete")
    raise Kill


def _kill(operator, subcommand):
    for pid in list(processes_matching("kubectl", operator.cluster.namespace, subcommand)):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


TASKS = {lose_data: 3, lose_data_of_majority: 3, tasks.restore: 2, tasks.restart: 1}
FAULTS = (evicted, template_changed, forwards_dropped, faults.killed, workstation_lost)


class PodOperator(RandomOperator):
    def __init__(self, cluster, random):
        workstation = Workstation("state", str(cluster.directory), False, "observe_s=1,poll_s=0.5")
        super().__init__(Site(cluster.pods, workstation, cluster.tls, "", "", "2m"), random)
        self.cluster, self.oracle = cluster, cluster.oracle
        self._begun = set()

    def play_fault(self, fault):
        prepare, names = self._choose(TASKS), self.oracle.names()
        print(f"== {self.cluster.shape}: {prepare.__name__} with the fault {fault.__name__}")
        self.attempt(prepare(self, names), fault, names)
        wait_until(lambda: not self.cluster.leftovers(), self.cluster.leftovers, interval_s=1)

    def _choose_moment(self, fault):
        """A seed takes minutes, so its fault always comes before the end of the shortest operation."""
        return self.random.randint(2, 8)

    def _run(self, arguments):
        self._begun.clear()
        self.cluster.mounted_beside_members.clear()
        result = super()._run(arguments)
        if result.code != KILLED:
            self.cluster.check_mounts(arguments, result.output, excused=self.unreliable)
        if {"resume", "abandon"} & set(arguments) and result.code not in (3, 4, KILLED):
            assert not self.cluster.leftovers(), f"left behind: {self.cluster.leftovers()}"
        return result

    def _on_event(self, kind, subject):
        """Kubernetes stops members too, so the quorum is checked at the moment when balsadm decides to stop one."""
        pod = self.hosts.get(subject.rpartition(":")[2])
        if kind == "begun" and self.unreliable and pod and pod.process() and subject not in self._begun:
            assert self._is_rolled_out(), f"{subject} begins while Kubernetes replaces pods"
            assert self.oracle.processes().keys() == self.hosts.keys(), f"{subject} begins while a member is down"
        self._begun.add(subject)
        super()._on_event(kind, subject)

    def _lasting_defect(self):
        """Kubernetes may still be replacing pods."""
        with suppress(WaitTimeout):
            wait_until(lambda: self._is_rolled_out() and not self.oracle.defect(), timeout_s=SETTLE_S, interval_s=3)
        return self.oracle.defect()

    def _is_rolled_out(self):
        pods = [pod["metadata"] for name, pod in self.cluster.items("pods").items() if name in self.hosts]
        revisions = {pod["labels"]["controller-revision-hash"] for pod in pods}
        return (
            len(pods) == len(self.hosts) and len(revisions) == 1 and not any("deletionTimestamp" in pod for pod in pods)
        )


def main():
    """Any 15 consecutive seeds have each fault in each shape."""
    first, last = map(int, sys.argv[1].split("-"))
    preload()
    for seed in range(first, last + 1):
        with pod_cluster(SHAPES[seed % len(SHAPES)], Path(sys.argv[2], str(seed))) as cluster:
            cluster.add()
            PodOperator(cluster, Random(seed)).play_fault(FAULTS[seed % len(FAULTS)])
        print(f"seed {seed}: passed")


if __name__ == "__main__":
    main()
