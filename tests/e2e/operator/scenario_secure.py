"""`secure` moves three hosts with systemd, sshd and real etcd from HTTP to TLS, while a client writes.

The argument has scenes as NAME@STYLE@RELEASE, joined by `+`. RELEASE is a line of etcd, or `balsad`.
A fourth host starts only for the scenes in `WITH_SPARE`. scenario_power.py has the power cuts.
"""

import json
import os
import re
import shlex
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from http.client import HTTPException
from itertools import pairwise
from pathlib import Path

from balsad.client import Client
from balsad.client.loops import SmallLoop
from balsad.ctl.context import make_tls
from balsad.errors import RequestError
from tests.e2e.operator.scenario_first_use import BALSADM
from tests.e2e.operator.scenario_mistakes import install, prepare, run, start, store
from tests.kit import judges
from tests.kit.balsadm import kubernetes
from tests.kit.balsadm.mistakes import ADDRESSES
from tests.kit.certs.pki import CLIENT, SERVER, Pki, key_pem
from tests.kit.hosts.systemd_hosts import systemd_hosts
from tests.kit.installations.machine import Machine
from tests.kit.manual import shell_blocks
from tests.kit.waiting import wait_until

PLAIN = ",".join(f"http://{address}:2379" for address in ADDRESSES.values())
TLS = PLAIN.replace("http:", "https:")
FILES = "--cacert /tmp/app/ca.pem --cert /tmp/app/app.pem --key /tmp/app/app-key.pem"
OWN = "/etc/etcd/own"
OWN_FILES = f"--cacert {OWN}/ca.pem --cert {OWN}/etcd.pem --key {OWN}/etcd-key.pem"
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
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


def make_cluster(hosts, style, release, has_tls=None):
    """`has_tls` is the side that has it already, with a CA whose key is on the first host."""
    pki = Pki()
    ca = pki.ca(3000)

    def set_up(name):
        host = hosts[name]
        install(host, None, style)
        host.run("rm -rf /etc/etcd /etc/balsad /etc/kubernetes /tmp/app /tmp/acknowledged /usr/local/bin/etcd")
        program = Path(sys.executable).with_name("balsad") if release == "balsad" else judges.judge(release, "etcd")
        host.copy(program, "/usr/local/bin/etcd")
        if name not in ADDRESSES:
            return
        settings = settings_of(name)
        if has_tls is not None:
            key = pki.new_key()
            host.write(f"{OWN}/ca.pem", ca)
            host.write(f"{OWN}/etcd.pem", pki.leaf(name, key, [host.address, "127.0.0.1"], (SERVER, CLIENT), 100))
            host.write(f"{OWN}/etcd-key.pem", key_pem(key))
            if name == "m1":
                host.write(f"{OWN}/ca-key.pem", key_pem(pki.key))
            settings = with_own_tls(settings, has_tls)
        store(host, settings, style)
        host.run("printf '[Install]\\nWantedBy=multi-user.target\\n' >> /etc/systemd/system/etcd.service")
        host.run("systemctl daemon-reload")

    with ThreadPoolExecutor() as pool:
        list(pool.map(set_up, hosts))
    start(hosts[name] for name in ADDRESSES)
    url, files = ("https://127.0.0.1:2379", OWN_FILES) if has_tls == "clients" else ("http://127.0.0.1:2379", "")
    for name in ADDRESSES:
        wait_until(lambda name=name: serves(hosts[name], url, files), "the member serves")


def with_own_tls(settings, side):
    prefix, port = ("peer-", ":2380") if side == "peers" else ("", ":2379")
    urls = {name: value.replace("http:", "https:") for name, value in settings.items() if port in value}
    files = {"cert-file": "etcd.pem", "key-file": "etcd-key.pem", "trusted-ca-file": "ca.pem"}
    return settings | urls | {prefix + name: f"{OWN}/{file}" for name, file in files.items()}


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


def succeed(host, command):
    done = run(host, command)
    assert not done.returncode
    return done.stdout


def issue(issuer, client):
    succeed(issuer, "certs issue app --to-dir /tmp/app")
    for name in ("ca", "app", "app-key"):
        client.write(f"/tmp/app/{name}.pem", issuer.run(f"cat /tmp/app/{name}.pem") + "\n")


def require_closed(hosts, client):
    """Each of these members serves only clients with a certificate, and its peer port rejects them."""
    for host in hosts:
        assert serves(client, f"https://{host.address}:2379", FILES)
        assert host.finish(f"curl -sf http://{host.address}:2379/version").returncode
        assert host.finish("curl -sf http://127.0.0.1:2379/version").returncode
        assert client.finish(f"curl -sf --cacert /tmp/app/ca.pem https://{host.address}:2379/version").returncode
        assert client.finish(f"curl -sf --http1.1 {FILES} https://{host.address}:2380/members").returncode


def both_steps(hosts):
    """With cluster files on two hosts. The second follows by itself."""
    first, second, third = (hosts[name] for name in ADDRESSES)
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

    issue(first, third)
    write_continuously(third, TLS, FILES)
    assert not run(first, "secure --close --yes").returncode

    require_all_writes(third)
    require_closed((first, second, third), third)
    peer = f"curl -sS --http1.1 {FILES} https://{ADDRESSES['m1']}:2380/members"
    assert "m1" in third.run(peer.replace("/tmp/app/app", "/etc/etcd/tls/member")), "a member may use that port"
    assert json.loads(run(third, "secure --yes -w json 2> /dev/null #").stdout)["result"]["restarted"] == []
    assert "all 3 voting members serve" in run(second, "status").stdout


def each_member_stops(hosts):
    """After `both_steps`."""
    for host in (hosts[name] for name in ADDRESSES):
        host.run("systemctl stop etcd")
        wait_until(lambda: serves(hosts["m3"], TLS, FILES), "the others serve")
        host.run("systemctl start etcd")


def kill_in(host, command, phase, home):
    """Run a command, and kill it when it begins to restart a member in this phase."""
    begun = f'grep -qrs --include=*.jsonl \'"restarting": *"roll-change:{phase}\' {home}'
    wait = f"until {begun} || ! kill -0 $!; do sleep 0.05; done"
    host.run(f"{command} > /tmp/secure.log 2>&1 < /dev/null & {wait}; cat /tmp/secure.log; kill -9 $!", timeout_s=600)


def interrupted(hosts, step):
    """Without a cluster file. The command is killed when a step has begun, and `recover` finishes it."""
    first = hosts["m1"]
    environment = "HOME=/var/lib/operator BALSAD_STATE_DIR=/var/lib/operator/state BALSAD_TIMING=observe_s=0"
    kill_in(first, f"{environment} {shlex.join(BALSADM)} secure --yes", step, "/var/lib/operator")

    finished = run(first, "recover --yes")
    assert not finished.returncode
    assert "still open" in finished.stdout
    assert not run(hosts["m2"], "secure --close --yes").returncode
    assert not run(hosts["m3"], "certs issue app --to-dir /tmp/app").returncode
    each_member_stops(hosts)


def maintained(hosts, *, is_closed):
    """After the first step or both: a new member, a renewal, a member without data, and a lost host."""
    first, second, third, spare = hosts.values()
    succeed(first, f"cluster add prod --endpoints {PLAIN}")
    succeed(first, "secure --yes")
    issue(first, second)
    write_continuously(second, TLS, FILES)
    if is_closed:
        succeed(first, "secure --close --yes")

    def require_like_the_others(host):
        assert serves(second, f"https://{host.address}:2379", FILES)
        for url in (f"http://{host.address}:2379", "http://127.0.0.1:2379"):
            assert bool(host.finish(f"curl -sf {url}/version").returncode) == is_closed
        assert second.finish(f"curl -sf --http1.1 {FILES} https://{host.address}:2380/members").returncode

    succeed(first, f"member add m4 --host {spare.address} --yes")
    require_like_the_others(spare)
    succeed(first, "certs renew --yes")
    third.run("systemctl stop etcd; rm -r /var/lib/etcd/member")
    succeed(second, "recover --yes")
    require_like_the_others(third)
    install(third, None, "")
    third.run("rm -r /etc/etcd")
    succeed(first, "recover --gone m3 --yes")
    require_like_the_others(third)
    succeed(first, "secure --close --yes")
    require_closed(hosts.values(), second)
    require_all_writes(second)


def finish(hosts):
    """From any state, with a client that uses TLS as soon as it can."""
    first, second, third = hosts.values()
    succeed(second, "secure --yes")
    issue(first, third)
    write_continuously(third, TLS, FILES)
    succeed(third, "secure --close --yes")
    wait_until(lambda: len(third.run("cat /tmp/acknowledged").split()) > 5, "the client writes")
    require_all_writes(third)
    for host in hosts.values():
        assert serves(third, f"https://{host.address}:2379", FILES)
        assert host.finish(f"curl -sf http://{host.address}:2379/version").returncode
    assert "http://" not in third.run(f"{ETCDCTL} --endpoints {TLS} {FILES} member list")
    succeed(first, "recover")
    each_member_stops(hosts)


def left_by_hand(hosts):
    """The clients have TLS, and the peers have its files. Only the last member has its new peer URL."""
    for name, host in hosts.items():
        settings = with_own_tls(with_own_tls(settings_of(name), "clients"), "peers")
        if name == "m3":
            listed = host.run(f"{ETCDCTL} --endpoints {TLS} {OWN_FILES} member list")
            member_id = re.search(r"(\w+), started, m3", listed)[1]
            update = f"member update {member_id} --peer-urls {settings['listen-peer-urls']}"
            host.run(f"{ETCDCTL} --endpoints {TLS} {OWN_FILES} {update}")
        else:
            settings |= {key: value for key, value in settings_of(name).items() if ":2380" in value}
        store(host, settings, "variables")
        host.run("systemctl restart etcd")
        for other in hosts.values():
            wait_until(lambda other=other: serves(other, "https://127.0.0.1:2379", OWN_FILES), "all serve")
        wait_until(lambda host=host: connections_settled(host), "the peers are connected")
    finish(hosts)


def connections_settled(host):
    """etcd refuses a change of the member list during the first five seconds of a connection."""
    return int(host.run("ps -o etimes= -p $(systemctl show -p MainPID --value etcd)")) > 5


def with_sudo(hosts):
    """A user without root runs it from a machine that is no member, and is killed once."""
    *members, operator = hosts.values()
    for host in hosts.values():
        host.run("id ops || useradd -m -d /srv/ops -p '*' -s /bin/sh ops")
    for host in members:
        host.write("/etc/sudoers.d/ops", "Defaults umask=0077\nops ALL=(ALL) NOPASSWD: ALL\n")
    operator.run("chown ops /etc/ssh/test_key")
    prefix = "setpriv --reuid ops --regid ops --init-groups env HOME=/srv/ops BALSAD_TIMING=observe_s=0"
    balsadm = f"cd /srv/ops; {prefix} {shlex.join(BALSADM)}"

    def as_user(command):
        print(operator.run(f"{balsadm} {command} 2>&1 < /dev/null", timeout_s=600), flush=True)

    as_user(f"cluster add prod --endpoints {PLAIN}")
    kill_in(operator, f"{balsadm} secure --yes", "peers", "/srv/ops")
    as_user("recover --yes")
    as_user("certs issue app --to-dir /tmp/app")
    as_user("secure --close --yes")
    require_closed(members, operator)
    operator.run("chown root /etc/ssh/test_key")


class Writer(threading.Thread):
    """Writes through one member as fast as a client would, and records when each write was acknowledged."""

    def __init__(self, address):
        super().__init__(daemon=True)
        self.address, self.tls, self.is_done, self.acknowledged = address, None, False, {}

    def run(self):
        loop = SmallLoop()
        while not self.is_done:
            tls = self.tls
            client = Client([f"{'https' if tls else 'http'}://{self.address}:2379"], tls=tls, loop=loop)
            with suppress(RequestError):
                while tls is self.tls and not self.is_done:
                    key = f"app/{time.time_ns()}"
                    loop.run(client.kv.put(key, "1", timeout=0.3))
                    self.acknowledged[key] = time.monotonic()
                    time.sleep(0.05)
            loop.run(client.close())
            time.sleep(0.05)


class ApiServer:
    """A real kube-apiserver on a member's host, and a client that creates objects through it."""

    def __init__(self, host):
        self.host, self.created, self.is_done = host, [], False
        host.copy(kubernetes.find("kube-apiserver"), "/usr/local/bin/kube-apiserver")
        host.run("openssl genrsa -out /tmp/accounts.key 2048; echo token,operator,1,system:masters > /tmp/tokens")
        self.start(f"--etcd-servers={PLAIN}")
        self.thread = threading.Thread(target=self.write, daemon=True)
        self.thread.start()

    def start(self, etcd_flags):
        flags = "--service-account-key-file=/tmp/accounts.key --service-account-signing-key-file=/tmp/accounts.key"
        flags += " --service-account-issuer=https://kubernetes.default.svc --token-auth-file=/tmp/tokens"
        flags += f" --cert-dir=/tmp/api --advertise-address={self.host.address} --endpoint-reconciler-type=none"
        self.host.run("systemctl kill -s KILL api; systemctl stop api", check=False)
        self.host.run(f"systemd-run --collect --unit api /usr/local/bin/kube-apiserver {flags} {etcd_flags}")
        wait_until(lambda: self.request("/readyz"), "the API server is ready", timeout_s=300, interval_s=0.5)

    def request(self, path, body=None):
        headers = {"Authorization": "Bearer token", "Content-Type": "application/json"}
        request = urllib.request.Request(f"https://{self.host.address}:6443{path}", body, headers)
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        with suppress(OSError, HTTPException), urllib.request.urlopen(request, timeout=2, context=context) as response:
            return response.read()
        return None

    def write(self):
        while not self.is_done:
            name = f"c{time.time_ns()}"
            if self.request(CONFIG_MAPS, json.dumps({"metadata": {"name": name}}).encode()):
                self.created.append(name)
            time.sleep(0.2)

    def await_writes(self):
        count = len(self.created)
        wait_until(lambda: len(self.created) > count + 2, "the API server accepts writes")

    def require_all_writes(self):
        self.is_done = True
        self.thread.join()
        stored = json.loads(wait_until(lambda: self.request(CONFIG_MAPS), "it lists the objects"))["items"]
        assert set(self.created) <= {item["metadata"]["name"] for item in stored}
        print(f"All {len(self.created)} objects are stored.")


def with_kubernetes(hosts):
    """The guide from its start to its end. It prints the times, and the longest pause between two writes."""
    first, third = hosts["m1"], hosts["m3"]
    api, writers = ApiServer(third), [Writer(host.address) for host in hosts.values()]
    for writer in writers:
        writer.start()

    def measure(host, command):
        began = time.monotonic()
        output = succeed(host, command)
        ended = time.monotonic()
        moments = [at for writer in writers for at in list(writer.acknowledged.values()) if began < at < ended]
        pause_s = max(later - earlier for earlier, later in pairwise(sorted([began, *moments, ended])))
        print(f"{command}: {ended - began:.1f} s, longest pause {pause_s:.2f} s, load {os.getloadavg()[0]:.1f}")
        return output

    measure(first, "restart --yes")
    output = " ".join(measure(first, "secure --yes").split())
    flags, command = re.search(r"host of m3 with (.*?)\. Create .*? balsadm (certs issue \S+ \S+ \S+)", output).groups()
    measure(third, command)
    began = time.monotonic()
    api.start(flags)
    print(f"The API server's restart: {time.monotonic() - began:.1f} s")
    issue(first, third)
    with tempfile.TemporaryDirectory() as directory:
        paths = [Path(directory, f"{name}.pem") for name in ("app", "app-key", "ca")]
        for path in paths:
            path.write_text(third.run(f"cat /tmp/app/{path.name}"))
        for writer in writers:
            writer.tls = make_tls(*map(str, paths), insecure_skip_verify=False)
    measure(first, "secure --close --yes")
    require_closed(hosts.values(), third)
    for host in hosts.values():
        host.run("systemctl stop etcd")
        api.await_writes()
        host.run("systemctl start etcd")

    for writer in writers:
        writer.is_done = True
        writer.join()
    stored = set(third.run(f"{ETCDCTL} --endpoints {TLS} {FILES} get app/ --prefix --keys-only").split())
    assert all(writer.acknowledged and writer.acknowledged.keys() <= stored for writer in writers)
    first.run(f"export PATH=/usr/local/bin:$PATH; set -e\n{shell_blocks('guides/secure.md')[-1]}")
    api.await_writes()
    api.start(flags)
    api.await_writes()
    assert not serves(third, TLS, FILES), "this certificate names no user"
    succeed(first, "certs issue myapp --to-dir /tmp/app")
    first.run(f"{ETCDCTL} --endpoints {TLS} {FILES.replace('app/app', 'app/myapp')} put /myapp/key 1")
    succeed(hosts["m2"], "restart m1 --yes")
    api.require_all_writes()
    third.run("systemctl kill -s KILL api")


SCENES = {
    "both_steps": both_steps,
    "survives": lambda hosts: (both_steps(hosts), each_member_stops(hosts)),
    "killed_serving": lambda hosts: interrupted(hosts, "serve"),
    "killed_in_peers": lambda hosts: interrupted(hosts, "peers"),
    "maintained_halfway": partial(maintained, is_closed=False),
    "maintained_afterwards": partial(maintained, is_closed=True),
    "only_clients": finish,
    "only_peers": finish,
    "left_by_hand": left_by_hand,
    "with_sudo": with_sudo,
    "with_kubernetes": with_kubernetes,
}
WITH_SPARE = ("maintained_halfway", "maintained_afterwards", "with_sudo")
HAS_TLS = {"only_clients": "clients", "only_peers": "peers", "left_by_hand": "clients"}


def main():
    directory, scenes = Path(sys.argv[2]), [scene.split("@") for scene in sys.argv[1].split("+")]
    count = 4 if any(name in WITH_SPARE for name, _, _ in scenes) else 3
    with systemd_hosts(directory, count=count, kind=Machine) as machines:
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "key"], check=True)
        for host in machines:
            prepare(host, directory / "key")
        for name, style, release in scenes:
            print(f"--- {name}@{style}@{release}", flush=True)
            hosts = {host.name: host for host in machines}
            make_cluster(hosts, style, release, HAS_TLS.get(name))
            SCENES[name](hosts if name in WITH_SPARE else {name: hosts[name] for name in ADDRESSES})


if __name__ == "__main__":
    main()
