"""Go's service registry and election work again after going back in time, if the operator does what balsadm prints."""

import shlex
import shutil
import time

import pytest

from balsad.client.sync import Client
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients import registry
from tests.kit.clients.registry import ELECTION, NAMES, PREFIX, SERVICES, TTL_S
from tests.kit.hosts.recover_hosts import operated
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.soak]


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    return registry.build(tmp_path_factory.mktemp("registry"))


class Site:
    def __init__(self, cluster, services):
        self.cluster, self.services = cluster, services

    def client(self):
        return Client([host.client_url for host in self.cluster.hosts])

    def keys(self, prefix):
        with self.client() as client:
            return sorted(client.kv.get(prefix, prefix=True).kvs, key=lambda kv: kv.create_revision)

    def registered(self):
        return {kv.key.decode().removeprefix(SERVICES): kv.lease for kv in self.keys(SERVICES)}

    def works(self):
        """All are registered and queued, and only the first of the queue believes that it leads."""
        queue = [kv.value.decode() for kv in self.keys(ELECTION)]
        return sorted(self.registered()) == sorted(queue) == list(NAMES) and self.services.leaders() == queue[:1]

    def run(self, *arguments):
        done = balsadm(*arguments)
        assert done.code == 0, done.out + done.error
        return " ".join(done.out.split())

    def restart_if_advised(self, output, advice):
        if advice in output:
            self.services.stop()
            self.services.start()
        wait_until(self.works)


@pytest.fixture
def site(program, tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch) as cluster:
        endpoints = [host.client_url for host in cluster.hosts]
        with registry.running_services(program, endpoints, tmp_path) as services:
            site = Site(cluster, services)
            wait_until(site.works)
            yield site


@pytest.mark.parametrize("prefix", [SERVICES, PREFIX], ids=["registry", "with-election"])
def test_a_deleted_prefix(site, prefix):
    before = site.registered()
    with site.client() as client:
        client.kv.delete(prefix, prefix=True)

    output = site.run(*shlex.split(site.run("history", prefix).partition("balsadm ")[2]), "--yes")

    assert site.registered() == before
    site.restart_if_advised(output if prefix == PREFIX else "", "until you restart its owners")


def test_a_restore_of_a_serving_cluster_after_the_leader_has_queued_again(site, tmp_path):
    site.run("backup", "run", "--target", tmp_path / "backups")
    (former,) = site.services.leaders()
    site.services.resign(former)
    wait_until(lambda: former not in site.services.leaders() and site.works())
    leaders = site.services.leaders()

    output = site.run("restore", "latest", "--target", tmp_path / "backups", "--yes")

    wait_until(site.works)
    assert site.services.leaders() == leaders
    site.restart_if_advised(output, "Restart the applications")


@pytest.mark.parametrize("age_s", [0, TTL_S + 1], ids=["recent", "older-than-the-leases"])
def test_a_total_loss(site, tmp_path, age_s):
    before = site.registered()
    site.run("backup", "run", "--target", tmp_path / "backups")
    time.sleep(age_s)
    for host in site.cluster.hosts:
        host.kill()
        shutil.rmtree(host.data_dir / "member")

    output = site.run("restore", "latest", "--target", tmp_path / "backups", "--yes")

    # The election is left out with its leases. So each service notices, and registers again without a restart.
    wait_until(site.works)
    assert not set(site.registered().values()) & set(before.values())
    site.restart_if_advised(output, "Restart the applications")
