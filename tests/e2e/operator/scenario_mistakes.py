"""Each mistake of `tests.kit.balsadm.mistakes` is made on the same three hosts, and bare `recover` must name it.

As NAME@STYLE, its settings are stored in that style, and `recover` must correct it.
"""

import re
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from balsad.balsadm.hosts.model import config_file
from tests.e2e.operator.scenario_first_use import BALSADM
from tests.kit import judges
from tests.kit.balsadm.mistakes import ADDRESSES, MISTAKES, PKI, Mistake
from tests.kit.certs.pki import key_pem
from tests.kit.hosts.systemd_hosts import systemd_hosts
from tests.kit.installations.machine import Machine
from tests.kit.waiting import wait_until

UNIT = """[Service]
Type=notify
User=etcd
Restart=on-failure
RestartSec=5
TimeoutStartSec=0
LogRateLimitIntervalSec=0
EnvironmentFile=/etc/default/etcd
ExecStart=/usr/local/bin/etcd
"""
OUTCOMES = "Failed with result|ready to serve|starting a new election|ID mismatch|rejected connection"
ROWS_MAX = 24
DIFF_LINES = ("  -", "  +", "  @@")
GUESSES = r"lost for good|must not be started|may still be starting"
TLS = f"--cacert {PKI}/ca.pem --cert {PKI}/server.pem --key {PKI}/server.key"


def prepare(host, key):
    host.copy(judges.judge("3.5", "etcd"), "/usr/local/bin/etcd")
    host.copy(judges.judge("3.5", "etcdctl"), "/usr/local/bin/etcdctl")
    host.write("/etc/systemd/system/etcd.service", UNIT)
    host.write("/etc/ssh/test_key", key.read_text())
    host.write("/etc/ssh/test_key.pub", key.with_suffix(".pub").read_text())
    server = "HostKey /etc/ssh/test_key\nAuthorizedKeysFile /etc/ssh/test_key.pub\nStrictModes no\n"
    host.write("/etc/ssh/sshd_config", f"{server}KexAlgorithms curve25519-sha256\n")
    client = "IdentityFile /etc/ssh/test_key\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel ERROR\n"
    host.write("/etc/ssh/ssh_config", client)
    host.run("rm -f /root/.bashrc; id etcd || useradd --system --user-group etcd")
    host.run("chmod 600 /etc/ssh/test_key; mkdir -p /run/sshd; usermod -p '*' root; /usr/sbin/sshd")
    host.run("sed -i 's/^hosts:.*/hosts: files/' /etc/nsswitch.conf; systemctl daemon-reload")


def store(host, settings, style):
    """Write the settings as variables, as flags in the unit, or as YAML."""
    unit = UNIT
    if style == "variables":
        variables = (f"ETCD_{name.upper().replace('-', '_')}={value}\n" for name, value in settings.items())
        host.write("/etc/default/etcd", "".join(variables))
    elif style == "flags":
        flags = (f'"--{name}={value}"' if " " in value else f"--{name}={value}" for name, value in settings.items())
        unit = (
            UNIT.replace("EnvironmentFile=/etc/default/etcd\n", "").rstrip() + " \\\n  " + " \\\n  ".join(flags) + "\n"
        )
    else:
        text = "name: unset\n"
        for name, value in settings.items():
            text = config_file.set_value(text, name, config_file.spell_value(name, value))
        host.write("/etc/etcd/etcd.yml", text)
        unit = UNIT.replace("EnvironmentFile=/etc/default/etcd\n", "").rstrip() + " --config-file /etc/etcd/etcd.yml\n"
    host.write("/etc/systemd/system/etcd.service", unit)
    host.run("systemctl daemon-reload")


def install(host, setup, style):
    host.run("systemctl kill -s KILL etcd; systemctl stop etcd; systemctl reset-failed; iptables -w -F", check=False)
    host.run("rm -rf /var/lib/etcd /var/lib/operator /etc/default/etcd; install -d -o etcd -m 700 /var/lib/etcd")
    host.run("journalctl -q --rotate; rm -f /run/log/journal/*/*@*")
    host.run("rm -f /etc/systemd/system/etcd.service* /etc/etcd/etcd.yml*; systemctl daemon-reload")
    if setup is None:
        return
    lines = [f"{address} {name}\n" for name, address in setup.names.items()]
    host.write("/etc/hosts", "".join(["127.0.0.1 localhost\n", *lines]))
    for path, text in setup.files.items():
        host.write(path, text)
    host.write(f"{PKI}/ca.key", key_pem(setup.ca.key))
    store(host, setup.settings, style)
    if setup.is_port_closed:
        host.run("iptables -w -A INPUT -p tcp --dport 2380 -j DROP")


def start(hosts):
    for host in hosts:
        host.run("systemctl start --no-block etcd")


def etcdctl(host, words):
    command = f"/usr/local/bin/etcdctl --endpoints https://127.0.0.1:2379 {TLS} {words}"
    wait_until(lambda: host.finish(command).returncode == 0, f"etcdctl {words} succeeds")


def make(mistake, hosts, style):
    site = mistake.site()
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda name: install(hosts[name], site.get(name), style), hosts))
    start([hosts[name] for name in site][: mistake.founders])
    culprit = hosts[mistake.culprit]
    if mistake.founders < 3:
        etcdctl(hosts["m1"], "put app/key value")
        if url := site[mistake.culprit].added_url:
            etcdctl(hosts["m1"], f"member add {mistake.culprit} --peer-urls {url}")
        start([culprit])
    elif not mistake.hosts:
        etcdctl(hosts["m1"], "get app/key")
    culprit.wait(f"journalctl -u etcd -o cat | grep -qE '{OUTCOMES}'")
    return [hosts[name] for name in site]


def run(host, command):
    environment = "HOME=/var/lib/operator BALSAD_STATE_DIR=/var/lib/operator/state BALSAD_LANG=en"
    line = f"{environment} BALSAD_TIMING=observe_s=0 {shlex.join(BALSADM)} {command} 2>&1 < /dev/null"
    done = host.finish(line, 600)
    print(f"{host.name}$ balsadm {command}  # exit code {done.returncode}\n{done.stdout}", flush=True)
    return done


def first_screen(host):
    return run(host, "recover").stdout


def is_corrected(host, members):
    """Run `recover`, and agree to what it offers. Returns whether all members then serve as one cluster."""
    command = "recover"
    for _ in range(3):
        done = run(host, f"{command} --yes")
        offered = re.search(r"(?m)^ +balsadm (recover(?: --new-cluster| member .*)?)$", done.stdout)
        if not done.returncode or not offered:
            break
        command = offered[1]
    request = f"/usr/local/bin/etcdctl --endpoints https://127.0.0.1:2379 {TLS}"
    lists = {member.finish(f"{request} put probe 1 > /dev/null && {request} member list").stdout for member in members}
    return not done.returncode and len(lists) == 1 and lists.pop().count(", started, ") == len(members)


def repair_unit(hosts):
    """A member is stopped twice. Its unit is not enabled, and then is edited without a reload."""
    make(Mistake(lambda host, hosts: None, "", ""), hosts, "variables")
    first, last = hosts["m1"], hosts["m3"]
    etcdctl(last, "put app/key value")
    last.run(
        "systemctl stop etcd; printf '[Install]\\nWantedBy=multi-user.target\\n' >> /etc/systemd/system/etcd.service"
    )
    assert is_corrected(first, hosts.values())
    last.run("systemctl is-enabled etcd")
    unit = "/etc/systemd/system/etcd.service"
    last.run(f"sed -i /^Restart=/d {unit}; systemctl daemon-reload; systemctl kill -s KILL etcd")
    last.wait("systemctl is-failed etcd")  # systemd forgets a unit that has only stopped
    last.run(f"sed -i s/RestartSec=5/RestartSec=4/ {unit}")
    done = run(first, "recover --yes")
    assert not done.returncode
    assert "edited unit of m3" in done.stdout
    last.run("systemctl disable etcd")


def names_cause(screen, mistake):
    """The limit of rows does not apply to a diff, which is as long as the settings that it corrects."""
    rows = sum(max(1, -(-len(line) // 80)) for line in screen.splitlines() if not line.startswith(DIFF_LINES))
    blames_firewall = "firewall" in screen and mistake.cause != "peer-port"
    is_right = re.search(mistake.words, screen) and not re.search(GUESSES, screen) and not blames_firewall
    return bool(is_right) and rows <= ROWS_MAX


def main():
    directory, missed = Path(sys.argv[2]), []
    with systemd_hosts(directory, kind=Machine) as machines:
        hosts = dict(zip(ADDRESSES, machines, strict=True))
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "key"], check=True)
        for host in machines:
            prepare(host, directory / "key")
        for name in sys.argv[1].split("+"):
            print(f"--- {name}", flush=True)
            if name == "unit":
                repair_unit(hosts)
                continue
            name, _, style = name.partition("@")
            mistake = MISTAKES[name]
            members = make(mistake, hosts, style or "variables")
            # A server that was never added leaves no trace on the other hosts.
            places = [mistake.culprit] if mistake.cause == "not-added" or mistake.hosts else ["m1", mistake.culprit]
            if mistake.serves_alone:
                places = ["m1"]
            if not style:
                missed += [f"{name} on {at}" for at in places if not names_cause(first_screen(hosts[at]), mistake)]
            elif not is_corrected(hosts[places[0]], members):
                missed.append(f"{name} is not corrected")
                print(f"NOT CORRECTED: {name}", flush=True)
            elif (name, style) == ("joins_as_new", "yaml"):
                hosts["m1"].run("echo 'quota-backend-bytes: 3000000000' >> /etc/etcd/etcd.yml")
                for command in ("doctor", "settings"):
                    assert "was modified after m1 started" in run(hosts["m1"], command).stdout
    assert not missed, missed


if __name__ == "__main__":
    main()
