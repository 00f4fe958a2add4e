"""`balsadm recover` with the access that operators have: real OpenSSH and sudo, no root login, no cluster file.

The members are m1 to m3, and m4 is a bastion. Each scenario leaves the access as it has found it.
"""

import json
import math
import re
import sys
from contextlib import contextmanager
from pathlib import Path

from balsad.balsadm.output.columns import width
from tests.e2e.operator.scenario_installations import Operator
from tests.kit.hosts.sshd_hosts import (
    PASSWORD,
    SECRET,
    allow_sudo,
    in_terminal,
    install_sshd,
    restart_sshd,
    without_terminal,
)
from tests.kit.installations.cluster import client_url, installed_cluster

RECOVER = "sudo /var/ops/bin/balsadm recover"


def lose_data(operator, hosts):
    operator.cluster.etcdctl(operator.cluster.members[0], "get", "ready")  # the survivor has every write
    for host in hosts:
        operator.installation.stop(host)
        host.run(f"rm -rf {operator.installation.data_dir}/member")


@contextmanager
def moved_away(host, *names):
    host.run(f"cd ~ops/.ssh && mv {' '.join(names)} ..")
    try:
        yield
    finally:
        host.run(f"cd ~ops && mv {' '.join(names)} .ssh")


@contextmanager
def changing_nothing(cluster):
    before = list(map(cluster.fingerprint, cluster.members))
    yield
    changes = [old ^ cluster.fingerprint(host) for old, host in zip(before, cluster.members, strict=True)]
    assert not any(changes), changes


def answering(*, ssh=PASSWORD, sudo=PASSWORD):
    return lambda prompt: (sudo if "[sudo]" in prompt else ssh if "password" in prompt else "yes") + "\n"


def assert_no_connection(host):
    host.wait("! pgrep -x ssh && ! ls -d /tmp/balsadm-*")


def sudo_with_agent(operator):
    first, *others = operator.cluster.members
    lose_data(operator, others)
    code, printed = without_terminal(first, "balsadm recover --from=m1 --yes")
    assert code == 2
    assert re.findall(r"sudo .*", printed) == [f"{RECOVER} --from=m1 --yes"]
    with moved_away(first, "id_ed25519"):
        assert without_terminal(first, f"ssh-agent sh -c 'ssh-add -q id_ed25519 && {RECOVER} --from=m1 --yes'")[0] == 0
    assert_no_connection(first)


@contextmanager
def only_passwords(operator):
    first, *others = operator.cluster.members
    for host in others:
        allow_sudo(host, "PASSWD:")
    with moved_away(first, "id_ed25519", "known_hosts"):
        yield
    for host in others:
        allow_sudo(host, "NOPASSWD:")


def passwords(operator):
    first, *others = operator.cluster.members
    lose_data(operator, others)
    with only_passwords(operator):
        code, shown, prompts = in_terminal(first, RECOVER, answering())
    assert code == 0
    assert len(prompts) == 7, "the key, the login and sudo of two hosts, and the plan"
    assert SECRET not in shown
    assert_no_connection(first)
    for host in operator.cluster.members:
        search = f"journalctl -a | grep -F {SECRET}; grep -rlF {SECRET} /var/lib/balsad /var/tmp /tmp /var/ops"
        found = host.run(search, check=False)
        assert not found, f"the password is stored on {host.name}: {found}"


def one_screen(operator):
    """With the command line and the next prompt of the shell."""
    for language in ("en", "zh"):
        lose_data(operator, operator.cluster.members[2:])
        code, shown, _ = in_terminal(operator.cluster.members[0], f"{RECOVER} --lang {language}", answering())
        lines = [re.sub(r".*\x1b\[K|\x1b\[\d+m|\r", "", line) for line in shown.split("\n")]
        assert code == 0
        assert 1 + sum(max(1, math.ceil(width(line) / 80)) for line in lines) <= 24


def no_access(operator):
    cluster, (first, *others) = operator.cluster, operator.cluster.members
    lose_data(operator, others)

    def refused(reason):
        code, printed = without_terminal(first, f"{RECOVER} --from=m1 --yes -w json 2> /dev/null")
        output = json.loads(printed)
        assert (code, output["result"]["situation"]) == (3, "no-access")
        (test,) = output["next"]
        code, printed = without_terminal(first, test)
        assert code != 0 and reason in printed

    with only_passwords(operator), changing_nothing(cluster):
        refused("Host key verification failed")
        for answer, count in ((answering(ssh="wrong"), 2 + 6), (answering(sudo="wrong"), 2 + 6)):
            code, _, prompts = in_terminal(first, f"{RECOVER} --from=m1 --yes", answer)
            assert (code, len(prompts)) == (3, count)
        refused("Permission denied")
        code, _, prompts = in_terminal(first, RECOVER, lambda _: "\x03")
        assert len(prompts) == 1
        assert_no_connection(first)
        first.run("cp -p ~ops/id_ed25519 ~ops/.ssh")
        refused("a password is required")
    assert without_terminal(first, f"{RECOVER} --from=m1 --yes")[0] == 0


def laptop(operator):
    """Only ssh on another port reaches the members, through a jump host with a password. They have aliases."""
    cluster = operator.cluster
    *members, bastion = cluster.hosts
    config = "Host jump\nHostName 127.0.0.1\nUser ops\nPubkeyAuthentication no\n"
    for host in members:
        restart_sshd(host, "Port 2222")
        config += f"Host etcd-{host.name}\nHostName {host.address}\nUser ops\nPort 2222\nProxyJump jump\n"
    bastion.write("/var/ops/.ssh/config", config)
    code, printed = without_terminal(bastion, "balsadm recover")
    assert code != 0 and "--endpoints" in printed
    for verdict in ("DROP", "REJECT"):
        bastion.run(f"iptables -A OUTPUT -d 10.0.0.0/24 -p tcp ! --dport 2222 -j {verdict}")
        lose_data(operator, members[1:])
        endpoint = client_url(members[0 if verdict == "DROP" else 1])
        code, _, prompts = in_terminal(bastion, f"balsadm --endpoints {endpoint} recover --from=m1 --yes", answering())
        assert code == 0
        assert sum("password" in prompt for prompt in prompts) == 1
        assert in_terminal(bastion, f"balsadm --endpoints {endpoint} top --once", answering())[0] == 0
        assert_no_connection(bastion)
        bastion.run("iptables -F OUTPUT")
        operator.check_cluster()
    for host in members:
        restart_sshd(host)


def restricted_hosts(operator):
    """From a bastion that reaches only sshd. Each refusal has a test that fails for the same reason."""
    *members, bastion = operator.cluster.hosts
    first = members[0]
    recover = f"balsadm --endpoints {client_url(first)} recover"

    def refused(reason):
        code, printed = without_terminal(bastion, f"{recover} --yes")
        assert code == 3
        assert not re.search("no leader|certs|No member|Welcome", printed)
        code, printed = without_terminal(bastion, re.findall(r"ssh .*etcd-m1.*", printed)[-1])
        assert code != 0 and reason in printed

    entries = (f"Host etcd-{host.name}\nHostName {host.address}\nRemoteCommand bash -l\n" for host in members)
    bastion.write("/var/ops/.ssh/config", "".join(entries))
    bastion.run("iptables -A OUTPUT -d 10.0.0.0/24 -p tcp ! --dport 22 -j REJECT")
    first.write("/etc/ssh/banner", "Welcome\n")
    restart_sshd(first, "AllowTcpForwarding no", "Banner /etc/ssh/banner")
    refused("prohibited")
    with moved_away(bastion, "id_ed25519"):
        refused("Permission denied")
    restart_sshd(first)
    allow_sudo(first, "PASSWD:")
    refused("a password is required")
    allow_sudo(first, "NOPASSWD:")
    assert without_terminal(bastion, recover)[0] == 0
    bastion.run("iptables -F OUTPUT; rm ~ops/.ssh/config")


def main():
    name, scenarios = sys.argv[1].split(",")
    directory = Path(sys.argv[2])
    with installed_cluster(name, directory) as cluster:
        install_sshd(cluster.hosts, directory)
        operator = Operator(cluster)
        operator.check_cluster()
        for scenario in scenarios.split("+"):
            print(f"--- {scenario}", flush=True)
            globals()[scenario](operator)
            operator.check_cluster()


if __name__ == "__main__":
    main()
