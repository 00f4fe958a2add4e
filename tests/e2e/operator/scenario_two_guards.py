"""Two guards and three disasters, each repaired from another host than the one before. No file is edited for them."""

import json
import logging
import subprocess
import sys
import time
import tomllib
from urllib.parse import urlsplit

from tests.e2e.operator.scenario_membership import members_flag, renumber
from tests.e2e.operator.scenario_protect import BALSADM, findings, keys_of, on_host
from tests.kit.balsadm.backup_places import s3
from tests.kit.hosts.loopback import serve_s3
from tests.kit.hosts.tls_cluster import DATA_DIR, run_scenarios
from tests.kit.waiting import wait_until

CONFIG = "/etc/balsad/clusters.toml"
METRICS = "/srv/balsad.prom"
TOKEN = "token-of-the-channel"
CHANNEL = f'\n[clusters.prod.guard.notify.file]\ncommand = ["sh", "-c", "cat >> /srv/alerts", "{TOKEN}"]\n'
ALERT_AFTER_S = 180
"""`EtcdChangesNotStored` fires when the metric has been more than 60 s old for two minutes."""


def allow_ssh(cluster):
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", cluster.directory / "ssh"], check=True)
    key, public = (cluster.directory / "ssh").read_text(), (cluster.directory / "ssh.pub").read_text()
    for host in cluster.hosts:
        host.run("rm -rf /etc/ssh/ssh_config.d; mkdir -p /run/sshd ~root/.ssh; mount -t tmpfs -o mode=700 - ~root/.ssh")
        home = host.run("rm -f ~root/.bashrc; usermod -p '*' root; echo ~root").strip()
        for name, text in {"id_ed25519": key, "authorized_keys": public, "known_hosts": f"10.0.0.* {public}"}.items():
            host.write(f"{home}/.ssh/{name}", text)
        host.write("/etc/ssh/key", key)
        host.write("/etc/ssh/sshd_config", "HostKey /etc/ssh/key\nKexAlgorithms curve25519-sha256\n")
        host.run("chmod 600 /etc/ssh/key ~root/.ssh/* && /usr/sbin/sshd")


def settings_on(host):
    return tomllib.loads(host.run(f"cat {CONFIG}"))["clusters"]["prod"]


def stored_at(hosts):
    lines = (line for host in hosts for line in host.run(f"cat {METRICS}", check=False).splitlines())
    return max((float(line.split()[-1]) for line in lines if line.startswith("balsad_backup_changes_st")), default=0)


def assert_protected(cluster, guards):
    """Both guards follow without any command on their hosts, and store what the application writes."""
    cluster.wait_until_serving()
    with cluster.load():
        pass
    began = time.time()
    header = cluster.request(lambda client: client.maintenance.status(timeout=30)).header

    def has_followed(host):
        settings = settings_on(host)
        return (settings["id"], sorted(settings["endpoints"])) == (f"{header.cluster_id:x}", cluster.urls)

    def both_work():
        (target,) = json.loads(guards[0].run(f"{BALSADM} -w json status", check=False))["result"]["targets"]
        roles = sorted(guard["role"] for guard in target["guards"])
        return roles == ["active", "standby"] and target.get("changes", {}).get("last", 0) >= header.revision

    wait_until(lambda: all(map(has_followed, guards)), "both guards follow", timeout_s=ALERT_AFTER_S, interval_s=1)
    wait_until(lambda: stored_at(guards) > began, "the metric is current", timeout_s=ALERT_AFTER_S, interval_s=1)
    print(f"changes are stored again after {time.time() - began:.0f} s", flush=True)
    wait_until(both_work, "both guards work", timeout_s=ALERT_AFTER_S, interval_s=3)
    for host in guards:
        assert not findings(on_host(host, "status")) & {"cluster-mismatch", "went-back"}
    cluster.assert_no_write_lost()


def three_disasters(cluster):
    first, second, third = cluster.hosts
    guards = first, second
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    allow_ssh(cluster)
    with s3(cluster.directory) as (url, settings):
        for host in cluster.hosts:
            host.run(f"hostname {cluster.name(host)}")
            serve_s3(f"/run/netns/{host.name}", urlsplit(settings["endpoint"]).port)
        keys = keys_of(settings)
        output = on_host(first, f"protect prod --target {url} --metrics-file {METRICS} --yes", variables=keys)
        (command,) = (own["facts"]["command"] for own in output["findings"] if own["id"] == "protect-one-guard")
        first.write(CONFIG, first.run(f"cat {CONFIG}") + CHANNEL)
        assert TOKEN not in json.dumps(on_host(second, f"{command.removeprefix('balsadm ')} --yes", variables=keys))
        assert settings_on(second)["guard"] == settings_on(first)["guard"]
        assert settings_on(second)["backup"]["metrics-file"] == METRICS
        on_host(third, "cluster add prod")
        assert_protected(cluster, guards)

        for host in (first, third):
            host.run(f"systemctl kill -s KILL etcd; systemctl stop etcd; rm -r {DATA_DIR}/member")
        on_host(second, "recover quorum --yes")
        assert_protected(cluster, guards)

        for host in cluster.hosts:  # the third host has not noticed the first repair
            renumber(host)
        on_host(third, f"recover quorum {members_flag(cluster)} --yes")
        assert_protected(cluster, guards)

        for host in cluster.hosts:
            host.run(f"systemctl kill -s KILL etcd; systemctl stop etcd; rm -r {DATA_DIR}/*")
        on_host(first, "restore latest --yes")
        assert_protected(cluster, guards)
        third.run(f"{BALSADM} status", check=False)
        assert settings_on(third)["id"] == settings_on(first)["id"]
        print(*(host.run("cat /srv/alerts", check=False) for host in guards), sep="\n----\n", flush=True)


if __name__ == "__main__":
    sys.exit(run_scenarios(globals()))
