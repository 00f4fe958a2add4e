"""The balsadm package on a host that runs Debian's `etcd-server`, under real systemd."""

import sys
from pathlib import Path

import pytest

from tests.e2e.dist import files
from tests.e2e.dist.containers import output
from tests.kit.hosts.systemd_hosts import systemd_hosts
from tests.kit.installations.cluster import run_in_sandbox
from tests.kit.installations.machine import Machine

PACKAGE = "balsadm_*_amd64.deb"
ETCDCTL = "etcdctl --endpoints=127.0.0.1:2379"


@pytest.mark.timeout(1500)
def test_it_backs_up_and_restores_and_its_installation_and_removal_leave_etcd_alone(tmp_path):
    run_in_sandbox("tests.e2e.dist.test_balsadm_package", "debian", files.find(PACKAGE), tmp_path)


def test_the_rpm_has_the_files_of_the_deb_and_nothing_of_etcd(tmp_path):
    deb, rpm = files.find(PACKAGE), files.find("balsadm-*.x86_64.rpm")
    output("dpkg-deb", "--extract", str(deb), str(tmp_path / "deb"))
    output("rpm", f"--root={tmp_path}/rpm", "--install", "--nodeps", str(rpm))
    usr = tmp_path / "rpm/usr"

    output("diff", "--recursive", str(tmp_path / "deb/usr"), str(usr))
    assert [path.name for path in usr.glob("bin/*")] == ["balsadm"]
    assert not list(usr.glob("lib/systemd/system/etcd*"))
    assert (usr / "share/man/man1/balsadm.1").is_file()
    assert "backup run" in output(str(usr / "bin/balsadm"), "help", "--all")


def etcd_state(host):
    paths = ("/etc/default", "/etc/systemd", "/lib/systemd/system/etcd*", "/usr/bin/etcd*", "/var/lib/etcd")
    return host.checksums(*paths), host.member_pid(), host.run("dpkg --verify etcd-server etcd-client")


def main():
    with systemd_hosts(Path(sys.argv[2]), count=1, kind=Machine) as (host,):
        host.run(f"systemctl start etcd && {ETCDCTL} put key saved")
        host.copy(sys.argv[1].partition(",")[2], "/tmp/balsadm.deb", "644")
        before = etcd_state(host)
        host.run("dpkg --install /tmp/balsadm.deb", timeout_s=600)
        assert etcd_state(host) == before

        host.run("balsadm cluster add prod --endpoints=127.0.0.1:2379")
        assert "verified" in host.run("balsadm backup run", timeout_s=300)
        host.run(f"{ETCDCTL} put key lost && balsadm restore latest --yes", timeout_s=300)
        assert host.run(f"{ETCDCTL} get key --print-value-only") == "saved\n"

        before = etcd_state(host)
        host.run("dpkg --purge balsadm && test ! -e /usr/bin/balsadm && test ! -e /usr/lib/balsadm", timeout_s=600)
        assert etcd_state(host) == before


if __name__ == "__main__":
    main()
