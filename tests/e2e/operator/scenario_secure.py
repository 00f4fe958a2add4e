"""`secure` moves three hosts with systemd, sshd and real etcd from HTTP to TLS, while a client writes.

The argument has scenes as NAME@STYLE@RELEASE, joined by `+`.
"""

import json
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.e2e.operator.scenario_first_use import BALSADM
from tests.e2e.operator.scenario_mistakes import install, prepare, run, start, store
from tests.kit import judges
from tests.kit.balsadm.mistakes import ADDRESSES
from tests.kit.hosts.systemd_hosts import systemd_hosts
from tests.kit.installations.machine import Machine
from tests.kit.waiting import wait_until

PLAIN = ",".join(f"http://{address}:2379" for address in ADDRESSES.values())
TLS = PLAIN.replace("http:", "https:")
FILES = "--cacert /tmp/app/ca.pem --cert /tmp/app/app.pem --key /tmp/app/app-key.pem"
ETCDCTL = "/usr/local/bin/etcdctl --dial-timeout 1s --command-timeout 2s"


def settings_of(name):
    address = ADDRESSES[name]
    return {
        "name": name,
        "data-dir": "/var/lib/etcd",
        "listen-client-urls": f"http://{address}:2379,http://127.0.0.1:2379",
        "advertise-client-urls": f"http://{address}:2379",
        "listen-peer-urls": f"http://{address}:2380",
        "initial-advertise-peer-urls": f"http://{address}:2380",
        "initial-cluster": ",".join(f"{other}=http://{at}:2380" for other, at in ADDRESSES.items()),
    }


def make_plain_cluster(hosts, style, release):
    def set_up(name):
        host = hosts[name]
        install(host, None, style)
        host.run("rm -rf /etc/etcd/tls /etc/balsad /tmp/app /tmp/acknowledged /usr/local/bin/etcd")
        host.copy(judges.judge(release, "etcd"), "/usr/local/bin/etcd")
        store(host, settings_of(name), style)
        host.run("printf '[Install]\\nWantedBy=multi-user.target\\n' >> /etc/systemd/system/etcd.service")
        host.run("systemctl daemon-reload")

    with ThreadPoolExecutor() as pool:
        list(pool.map(set_up, hosts))
    start(hosts.values())
    for host in hosts.values():
        wait_until(lambda host=host: serves(host, "http://127.0.0.1:2379"), "the member serves")


def serves(host, endpoints, files=""):
    return host.finish(f"{ETCDCTL} --endpoints {endpoints} {files} put probe 1").returncode == 0


def write_continuously(host, endpoints, files=""):
    put = f"{ETCDCTL} --endpoints {endpoints} {files} put app/$key 1 && echo app/$key >> /tmp/acknowledged"
    loop = f"while :; do key=$(date +%s%N); {put}; sleep 0.5; done"
    host.run("systemctl stop writer", check=False)
    host.run(f"echo {shlex.quote(loop)} > /tmp/writer; systemd-run --collect --unit writer sh /tmp/writer")


def require_all_writes(host):
    host.run("systemctl stop writer")
    stored = host.run(f"{ETCDCTL} --endpoints {TLS} {FILES} get app/ --prefix --keys-only").split()
    acknowledged = host.run("cat /tmp/acknowledged").split()
    assert len(acknowledged) > 5
    assert set(acknowledged) <= set(stored)


def both_steps(hosts):
    """With cluster files on two hosts. The second follows by itself."""
    first, second, third = hosts.values()
    for host in (first, second):
        assert run(host, f"cluster add prod --endpoints {PLAIN}").returncode in (0, 1)
    write_continuously(third, PLAIN)

    done = run(first, "secure --yes")
    assert not done.returncode
    assert f"plain HTTP: {ADDRESSES['m3']}." in done.stdout
    assert "balsadm secure --close" in run(first, "doctor").stdout
    refused = run(first, "secure --close --yes")
    assert refused.returncode == 3
    assert ADDRESSES["m3"] in refused.stdout

    assert not run(first, "certs issue app --to-dir /tmp/app").returncode
    for name in ("ca", "app", "app-key"):
        third.write(f"/tmp/app/{name}.pem", first.run(f"cat /tmp/app/{name}.pem") + "\n")
    write_continuously(third, TLS, FILES)
    assert not run(first, "secure --close --yes").returncode

    require_all_writes(third)
    assert not serves(third, f"{PLAIN},http://127.0.0.1:2379")
    assert not serves(third, TLS, "--cacert /tmp/app/ca.pem")
    peer = f"curl -sS --http1.1 {FILES} https://{ADDRESSES['m1']}:2380/members"
    assert third.finish(peer).returncode
    assert "m1" in third.run(peer.replace("/tmp/app/app", "/etc/etcd/tls/member")), "a member may use that port"
    assert json.loads(run(third, "secure --yes -w json 2> /dev/null #").stdout)["result"]["restarted"] == []
    assert "all 3 voting members serve" in run(second, "status").stdout


def each_member_stops(hosts):
    """After `both_steps`."""
    for host in hosts.values():
        host.run("systemctl stop etcd")
        wait_until(lambda: serves(hosts["m3"], TLS, FILES), "the others serve")
        host.run("systemctl start etcd")


def interrupted(hosts, step):
    """Without a cluster file. The command is killed when a step has begun, and `recover` finishes it."""
    first = hosts["m1"]
    environment = "HOME=/var/lib/operator BALSAD_STATE_DIR=/var/lib/operator/state BALSAD_TIMING=observe_s=0"
    begun = f'grep -qs \'"restarting": *"roll-change:{step}\' /var/lib/operator/state/repairs/*/*.jsonl'
    command = f"{environment} {shlex.join(BALSADM)} secure --yes > /tmp/secure.log 2>&1"
    first.run(f"{command} & until {begun} || ! kill -0 $!; do sleep 0.05; done; kill -9 $!", timeout_s=600)

    finished = run(first, "recover --yes")
    assert not finished.returncode
    assert "still open" in finished.stdout
    assert not run(hosts["m2"], "secure --close --yes").returncode
    assert not run(hosts["m3"], "certs issue app --to-dir /tmp/app").returncode
    each_member_stops(hosts)


SCENES = {
    "both_steps": both_steps,
    "survives": lambda hosts: (both_steps(hosts), each_member_stops(hosts)),
    "killed_serving": lambda hosts: interrupted(hosts, "serve"),
    "killed_in_peers": lambda hosts: interrupted(hosts, "peers"),
}


def main():
    directory = Path(sys.argv[2])
    with systemd_hosts(directory, kind=Machine) as machines:
        hosts = dict(zip(ADDRESSES, machines, strict=True))
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "key"], check=True)
        for host in machines:
            prepare(host, directory / "key")
        for scene in sys.argv[1].split("+"):
            print(f"--- {scene}", flush=True)
            name, style, release = scene.split("@")
            make_plain_cluster(hosts, style, release)
            SCENES[name](hosts)


if __name__ == "__main__":
    main()
