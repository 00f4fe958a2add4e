"""Real Patroni and PostgreSQL accept writes again by themselves after etcd has lost its majority."""

import itertools
import shutil

import pytest

from balsad.balsadm.base.timing import TIMING
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.patroni import ROOT_LOGIN, enable_passwords, patroni
from tests.kit.hosts.recover_hosts import operated

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.soak]


def with_balsadm(cluster, login):
    done = balsadm("recover", "quorum", "--yes", *login)
    assert done.code == 0, done.out + done.error


def by_hand(cluster, _login):
    """The baseline for the printed time."""
    survivor = cluster[0]
    survivor.stop()
    survivor.flags = ["--force-new-cluster"]
    survivor.write_script(cluster.initial)
    survivor.start()


@pytest.mark.parametrize("has_passwords", [False, True], ids=["open", "passwords"])
@pytest.mark.parametrize("repair", [with_balsadm, pytest.param(by_hand, marks=pytest.mark.soak(release=False))])
def test_postgresql_accepts_writes_again_after_a_lost_majority(repair, has_passwords, tmp_path, monkeypatch):
    monkeypatch.setattr(TIMING, "small_data_mib", 0)
    with operated(tmp_path, "3.5", monkeypatch) as cluster:
        login = enable_passwords(cluster[0].client_url) if has_passwords else None
        with patroni([host.client_url for host in cluster.hosts], login) as service, service.load() as load:
            for host in cluster.hosts[1:]:
                host.kill()
                shutil.rmtree(host.data_dir / "member")
            service.until(lambda: not any(node.is_primary for node in service.nodes), "the primary is demoted")

            repair(cluster, ["--user", ROOT_LOGIN] if has_passwords else [])

            load.wait_for_rows()
            load.assert_intact()
            pause_s = max(later - earlier for earlier, later in itertools.pairwise(load.acknowledged.copy().values()))
            print(f"{repair.__name__}, passwords: {has_passwords}: {pause_s:.1f} s without writes")
