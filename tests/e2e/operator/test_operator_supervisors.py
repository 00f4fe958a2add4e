"""One contract for the random operator's thread hosts and the real supervisors. The pod tests run it for pods."""

import sys
from pathlib import Path
from random import Random

import pytest

from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import find_host
from balsad.balsadm.hosts.model.host import MemberHost
from tests.kit.hosts.recover_hosts import operated
from tests.kit.hosts.supervisor_contract import check_supervisor
from tests.kit.hosts.systemd_hosts import systemd_hosts
from tests.kit.installations.catalog import INSTALLATIONS
from tests.kit.installations.cluster import InstalledCluster, peer_url, run_in_sandbox
from tests.kit.installations.machine import Machine
from tests.kit.processes import sandbox
from tests.kit.processes.variants import soak_except
from tests.kit.random_operator.platform import ThreadHosts
from tests.kit.random_operator.thread_hosts import prepare_sandbox, thread_site
from tests.kit.waiting import wait_until

MODULE = "tests.e2e.operator.test_operator_supervisors"
SUPERVISORS = {"guide": "SystemdSupervisor", "kubeadm": "StaticPodSupervisor", "compose": "ContainerSupervisor"}
pytestmark = [pytest.mark.slow, pytest.mark.long]


def test_thread_hosts(tmp_path):
    sandbox.run("threads,", tmp_path, 1100, body=MODULE)


@pytest.mark.timeout(2500)
@pytest.mark.parametrize("name", soak_except("guide", SUPERVISORS))
def test_an_installed_member(name, tmp_path):
    run_in_sandbox(MODULE, name, "", tmp_path)


def test_start_and_stop_commands(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch, "--log-level=info", size=1) as cluster:
        member = cluster[0]
        # The server keeps the output of the start command, as with `nohup etcd &`.
        member.script.write_text(member.script.read_text().replace(f">> {tmp_path}/m1.log 2>&1", ""))
        settings = {action: f"sh {member.script} {action}" for action in ("stop", "start")}
        host = find_host(member.name, [member.peer_url], settings | {"data-dir": str(member.data_dir), "ssh": ""})

        with member.ended():
            check_supervisor(host, cluster.wait)


def test_a_static_pod_without_a_kubelet_says_so(tmp_path):
    sandbox.run("no-kubelet,", tmp_path, 300, body=MODULE)


def check_missing_kubelet(directory):
    manifest = directory / "etcd.yaml"
    manifest.touch()
    state = supervisor_of(MemberHost(name="m1", data_dir=str(directory), manifest=str(manifest))).state()
    assert not state.running and "no kubelet" in state.description, state


def check_threads(directory):
    prepare_sandbox(directory)
    with thread_site(directory, Random(1), size=1, has_tls=False) as site:
        member = site.hosts["m1"]

        def await_serving():
            wait_until(lambda: member.process().db_inode, "the member has opened its database")

        with ThreadHosts(directory, lambda action, subject: member.control(action, subject.split()[1])).registered():
            await_serving()
            check_supervisor(find_host("m1", [member.peer_url], {"ssh": "m1"}), await_serving, has_log=False)


def check_installed(name, directory):
    with systemd_hosts(directory, count=1, kind=Machine) as (machine,):
        cluster = InstalledCluster(INSTALLATIONS[name], [machine], directory)
        cluster.install()
        host = find_host(machine.name, [peer_url(machine)], {})
        assert type(supervisor_of(host)).__name__ == SUPERVISORS[name]

        def await_serving():
            wait_until(lambda: cluster.etcdctl(machine, "put", "ready", "", check=False), "the member serves")

        check_supervisor(host, await_serving)


if __name__ == "__main__":
    kind, directory = sys.argv[1].removesuffix(","), Path(sys.argv[2])
    if kind == "threads":
        check_threads(directory)
    elif kind == "no-kubelet":
        check_missing_kubelet(directory)
    else:
        check_installed(kind, directory)
