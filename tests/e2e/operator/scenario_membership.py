"""Membership changes on real systemd hosts. Run by test_operator_membership.py.

The scenarios of scenario_lifecycle.py can be chained with these.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tomllib
from pathlib import Path

from balsad.balsadm.cluster.members import run_concurrently
from balsad.client import Client
from tests.e2e.operator import scenario_lifecycle
from tests.e2e.operator.scenario_lifecycle import finding_ids
from tests.kit.hosts.systemd_hosts import SystemdHost
from tests.kit.hosts.tls_cluster import DATA_DIR, UNIT, TlsCluster, run_scenarios, server_command
from tests.kit.manual import yaml_blocks
from tests.kit.waiting import TIMEOUT_S, wait_until

# By the first scenario: the numbers of installed members and of empty hosts.
HOSTS = {
    "create": (0, 3),
    "playbook": (0, 3),
    "grow_and_shrink": (1, 4),
    "grow_and_shrink_killed": (1, 4),
    "add_and_remove": (1, 1),
    "add_over_failed_start": (1, 1),
    "add_with_passwords": (1, 1),
    "replaced_program_is_not_copied": (1, 1),
    "move_to_another_server_is_undone": (1, 1),
    "majority_lost": (3, 2),
    "majority_lost_killed": (3, 2),
    "failed_learner": (3, 1),
    "move_of_two": (2, 0),
    "wrong_members_are_refused": (3, 1),
}


def run(cluster: TlsCluster, *words: str, killed: bool) -> dict:
    return cluster.kill_at_each_step(*words) if killed else cluster.balsadm(*words, "--yes")


def members(cluster: TlsCluster) -> set[tuple[str, bool]]:
    listed = cluster.request(lambda client: client.cluster.members(timeout=TIMEOUT_S)).members
    return {(member.peerURLs[0], member.isLearner) for member in listed}


def assert_settled(cluster: TlsCluster) -> None:
    """The member list, the cluster file and the certificates all agree with the hosts."""
    assert members(cluster) == {(f"https://{host.address}:2380", False) for host in cluster.hosts}
    known = tomllib.loads((cluster.directory / "clusters.toml").read_text())["clusters"]["prod"]
    assert sorted(known["endpoints"]) == sorted(cluster.urls)
    assert cluster.balsadm("certs")["findings"] == []


def add(cluster: TlsCluster, *, killed: bool = False) -> None:
    host = cluster.spares.pop(0)
    with cluster.changed_files() as changed:
        run(cluster, "member", "add", cluster.name(host), "--host", host.address, killed=killed)
    assert not any(changed), changed
    cluster.hosts.append(host)


def remove(cluster: TlsCluster, host: SystemdHost, *, killed: bool = False) -> None:
    cluster.hosts.remove(host)
    with cluster.changed_files() as changed:
        result = run(cluster, "member", "remove", cluster.name(host), killed=killed)["result"]
    assert not any(changed), changed
    host.run(f"test -f {result['aside']}/snap/db && ! ss -ltn | grep :2380")
    cluster.spares.append(host)


def leader(cluster: TlsCluster) -> SystemdHost:
    for host, url in zip(cluster.hosts, cluster.urls, strict=True):
        status = cluster.request(lambda client: client.maintenance.status(timeout=TIMEOUT_S), [url])
        if status.leader == status.header.member_id:
            return host
    raise AssertionError("no leader")


def grow_and_shrink(cluster: TlsCluster, *, killed: bool = False) -> None:
    """One member grows to three, then five, and shrinks to three."""
    assert "last-member" in finding_ids(cluster.balsadm("member", "remove", "etcd01", "--yes", code=3))
    with cluster.load() as failures:
        add(cluster)
        add(cluster, killed=killed)
        add(cluster)
        add(cluster)
        assert failures == []
        assert_settled(cluster)
        remove(cluster, cluster.hosts[-1], killed=killed)
        remove(cluster, leader(cluster))
    assert len(cluster.hosts) == 3
    assert_settled(cluster)


def grow_and_shrink_killed(cluster: TlsCluster) -> None:
    grow_and_shrink(cluster, killed=True)


def add_and_remove(cluster: TlsCluster) -> None:
    """A single member is replaced by one on another host."""
    install = "printf '\\n[Install]\\nWantedBy=multi-user.target\\n' >> $(systemctl show -P FragmentPath etcd)"
    cluster.hosts[0].run(f"{install} && systemctl enable etcd")
    with cluster.load():
        add(cluster)
        new, name = cluster.hosts[1], cluster.name(cluster.hosts[1])
        assert new.run("systemctl is-enabled etcd", check=False) == "enabled\n"
        for command in (("add", name, "--host", new.address), ("move", name, "--to", new.address)):
            again = cluster.balsadm("member", *command, "--yes")
            assert (again["changed"], again["result"]["member"]) == (False, name)
        other = cluster.hosts[0].address
        for flags in (("--host", other), ("--host", other, "--address", new.address)):
            assert "member-exists" in finding_ids(cluster.balsadm("member", "add", name, *flags, "--yes", code=3))
        remove(cluster, cluster.hosts[0])
    assert_settled(cluster)


def all_restart(cluster: TlsCluster) -> None:
    """The settings that earlier scenarios wrote survive a restart."""
    cluster.restart_all()
    cluster.wait_until_serving()
    cluster.balsadm("status")


def enable_authentication(cluster: TlsCluster) -> None:
    """The common name of the client certificate is the user."""
    cluster.request(lambda client: client.auth.user_add("root", "secret", timeout=TIMEOUT_S))
    cluster.request(lambda client: client.auth.user_grant_role("root", "root", timeout=TIMEOUT_S))
    cluster.request(lambda client: client.auth.enable(timeout=TIMEOUT_S))


def add_with_passwords(cluster: TlsCluster) -> None:
    """An early release rejects every token after a snapshot. The leader sends one once it has cut its log."""
    (model,), host = cluster.hosts, cluster.spares[0]
    model.run(f"sed -i 's/--bcrypt-cost=4/& --snapshot-count=100/' {UNIT}; systemctl daemon-reload")
    cluster.restart_all()

    async def write(client: Client) -> None:
        for _ in range(52):  # the log keeps 5,000 entries
            await run_concurrently(client, (client.kv.put("key", "value", timeout=TIMEOUT_S) for _ in range(100)))

    async def read_with_token(client: Client) -> None:
        client.channel.token = (await client.auth.authenticate("root", "secret", timeout=TIMEOUT_S)).token
        await client.kv.get("key", timeout=TIMEOUT_S)

    enable_authentication(cluster)
    cluster.request(write)
    cluster.balsadm("member", "add", cluster.name(host), "--host", host.address, "--yes")
    cluster.hosts.append(host)

    cluster.request(read_with_token, cluster.urls[1:])


def failed_learner(cluster: TlsCluster) -> None:
    """A learner that cannot reach the members is removed, and can be added once the firewall is open."""
    host, before = cluster.spares[0], members(cluster)
    command = ("member", "add", "etcd04", "--host", host.address)
    untouched = host.changes()
    cluster.balsadm(*command, "--dry-run")
    assert host.changes() == untouched
    host.run("iptables -A OUTPUT -p tcp --dport 2380 -j REJECT")
    assert "learner-timeout" in finding_ids(cluster.balsadm(*command, "--timeout=8s", "--yes", code=1))
    assert members(cluster) == before
    host.run("iptables -F OUTPUT")
    add(cluster)
    assert_settled(cluster)


def add_over_failed_start(cluster: TlsCluster) -> None:
    """The host's etcd cannot join, because it is not listed. Each attempt leaves a db without keys."""
    add(cluster)
    host, member_dir = cluster.hosts[-1], f"{DATA_DIR}/member"
    remove(cluster, host)
    host.run(f"rm {member_dir}; systemctl start --no-block etcd")
    wait_until(lambda: host.run(f"ls {member_dir}/snap 2> /dev/null || :").strip() == "db")

    added = cluster.balsadm("member", "add", cluster.name(host), "--host", host.address, "--yes")

    assert "failed-start-replaced" in finding_ids(added)
    cluster.hosts.append(host)
    assert_settled(cluster)


def lost_host_is_removed(cluster: TlsCluster) -> None:
    host = cluster.hosts.pop()
    host.power_off()
    cluster.wait_until_serving()
    command = ("member", "remove", cluster.name(host), "--yes")
    assert "remove-unreachable" in finding_ids(cluster.balsadm(*command, code=3))
    assert "gone-responds" in finding_ids(cluster.balsadm("member", "remove", "etcd01", "--gone", "--yes", code=3))
    cluster.balsadm(*command, "--gone")
    assert_settled(cluster)


def removal_that_costs_the_quorum_is_refused(cluster: TlsCluster) -> None:
    cluster.hosts[2].run("systemctl stop etcd")
    assert "quorum-would-be-lost" in finding_ids(cluster.balsadm("member", "remove", "etcd01", "--yes", code=3))
    cluster.hosts[2].run("systemctl start etcd")
    cluster.wait_until_serving()


def kubeadm_prints_join_steps(cluster: TlsCluster) -> None:
    for host in cluster.hosts:
        host.write("/etc/kubernetes/manifests/kube-apiserver.yaml", "")
    output = cluster.balsadm("member", "add", "etcd04", "--host", cluster.hosts[0].address, "--yes", code=3)
    assert "kubeadm join" in output["result"]["plan"][-1]


def shrink_to_one(cluster: TlsCluster) -> None:
    with cluster.load():
        remove(cluster, leader(cluster))
        remove(cluster, cluster.hosts[0], killed=True)
    assert_settled(cluster)


def next_address(host: SystemdHost) -> str:
    prefix, _, number = host.address.rpartition(".")
    return f"{prefix}.{int(number) + 10}"


def assert_only_address_changed(cluster: TlsCluster, host: SystemdHost, paths: set[str]) -> None:
    """One settings file has changed, besides certificates and what was moved aside."""
    edited = {path for path in paths if ".before-" not in path and not path.startswith(f"{DATA_DIR}/member.")}
    assert len(edited - set(cluster.leaf_paths(host)[:2])) == 1, edited


def move(cluster: TlsCluster, *, killed: bool = False) -> None:
    """The leader gets a second address and moves to it."""
    host = leader(cluster)
    old, new = host.address, next_address(host)
    command = ("member", "move", cluster.name(host), "--to", new)
    assert "address-not-assigned" in finding_ids(cluster.balsadm(*command, "--yes", code=3))
    host.add_address(new)
    host.address = old
    with cluster.load(), cluster.changed_files() as changed:
        output = run(cluster, *command, killed=killed)
        host.address = new
    for other, paths in zip(cluster.hosts, changed, strict=True):
        if other is host:
            assert_only_address_changed(cluster, host, paths)
        else:
            assert not paths
    assert "move-old-source" in finding_ids(output)
    host.drop_address(old)
    host.run("systemctl stop pod.scope" if cluster.layout == "kubeadm" else "systemctl restart --no-block etcd")
    cluster.wait_until_serving()
    assert_settled(cluster)


def move_killed(cluster: TlsCluster) -> None:
    move(cluster, killed=True)


def move_of_two(cluster: TlsCluster) -> None:
    move(cluster)


def move_to_blocked_address(cluster: TlsCluster) -> None:
    host, before = cluster.hosts[1], members(cluster)
    old, new = host.address, next_address(host)
    host.add_address(new)
    host.address = old
    host.run(f"iptables -A INPUT -d {new} -p tcp --dport 2380 -j REJECT")
    output = cluster.balsadm("member", "move", "etcd02", "--to", new, "--timeout=15s", "--yes", code=1)
    assert "peer-url-unreachable" in finding_ids(output)
    assert "roll-undo-failed" not in finding_ids(output)
    assert members(cluster) == before
    host.run("iptables -F INPUT")
    host.drop_address(new)


def move_of_member_that_cannot_start(cluster: TlsCluster) -> None:
    """With the new address, the member opens its peer port and fails a moment later, again and again."""
    host, before = cluster.hosts[1], members(cluster)
    old, new = host.address, next_address(host)
    host.add_address(new)
    host.address = old
    drop_in = "/etc/systemd/system/etcd.service.d/crash.conf"
    has_moved = f"grep -qs {new} /etc/systemd/system/etcd.service.d/zz-*"
    host.write("/crash.sh", f"if {has_moved}; then sleep 2; systemctl kill -s KILL etcd; fi\n")
    host.write(drop_in, "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStartPre=/usr/bin/systemd-run sh /crash.sh\n")
    host.run("systemctl daemon-reload")
    output = cluster.balsadm("member", "move", "etcd02", "--to", new, "--timeout=20s", "--yes", code=1)
    assert "peer-url-unreachable" in finding_ids(output)
    cluster.wait_until_serving()
    assert members(cluster) == before
    host.run(f"rm {drop_in}; systemctl daemon-reload")
    host.drop_address(new)


def wrong_members_are_refused(cluster: TlsCluster) -> None:
    host = cluster.spares[0]
    old, new = host.address, next_address(host)
    host.add_address(new)
    host.address = old
    first, second, third = (f"https://{host.address}:2380" for host in cluster.hosts)
    swapped = f"--members=etcd01={first},etcd02={third},etcd03={second}"
    assert "url-of-another" in finding_ids(cluster.balsadm("recover", "reset", swapped, "--yes", code=3))
    doubled = f"--members=etcd01={first},etcd04=https://{old}:2380,etcd05=https://{new}:2380"
    assert "data-dir-shared" in finding_ids(cluster.balsadm("recover", "reset", doubled, "--yes", code=3))
    host.drop_address(new)


def replaced_program_is_refused(cluster: TlsCluster) -> None:
    """As after a package update, one member would start as another release series. Needs etcd 3.5 or 3.6."""
    host, pids = cluster.hosts[1], cluster.pids()
    program, old, new = server_command(cluster.server)[0], host.address, next_address(host)
    host.run(f"mv {program} {program}.old && ln -s {server_command('3.7')[0]} {program}")
    host.add_address(new)
    commands = [("certs", "renew", "--ca"), ("member", "move", "etcd02", "--to", new)]
    commands.append(("recover", "reset", members_flag(cluster)))
    host.address = old
    for command in commands:
        assert "restart-other-series" in finding_ids(cluster.balsadm(*command, "--yes", code=3))
    assert cluster.pids() == pids
    host.run(f"mv {program}.old {program}")
    host.drop_address(new)


def replaced_program_is_not_copied(cluster: TlsCluster) -> None:
    """As after a package update, the only member has another release series on its disk. Needs etcd 3.5 or 3.6."""
    host, program, before = cluster.hosts[0], server_command(cluster.server)[0], members(cluster)
    host.run(f"mv {program} {program}.old && ln -s {server_command('3.7')[0]} {program}")
    command = ("member", "add", "etcd02", "--host", cluster.spares[0].address, "--yes")
    assert "restart-other-series" in finding_ids(cluster.balsadm(*command, code=3))
    assert members(cluster) == before
    host.run(f"mv {program}.old {program}")


def move_to_another_server_is_undone(cluster: TlsCluster) -> None:
    """A member that listens on all addresses is to move, by a typo, to a host on which another server listens."""
    host, other, before = cluster.hosts[0], cluster.spares[0], members(cluster)
    listen = ("--set=listen-peer-urls=https://0.0.0.0:2380", "--set=listen-client-urls=https://0.0.0.0:2379")
    cluster.balsadm("restart", *listen, "--yes")
    config = cluster.directory / "clusters.toml"
    original = config.read_text()
    alias = next_address(host)  # `ssh` does not follow a move unless it is the member's own address
    own = host.address
    host.add_address(alias)
    host.address = own
    config.write_text(f'{original}\n[clusters.prod.hosts.etcd01]\nssh = "{alias}"\n')
    other.run(
        f"systemd-run {server_command(cluster.server)[0]} --data-dir=/tmp/other --listen-peer-urls=http://0.0.0.0:2380"
    )
    output = cluster.balsadm("member", "move", "etcd01", "--to", other.address, "--yes", code=1)
    assert "address-of-other-server" in finding_ids(output)
    assert members(cluster) == before
    config.write_text(original)


def renumber(host: SystemdHost) -> None:
    old = host.address
    host.add_address(next_address(host))
    host.drop_address(old)


def move_after_renumbering(cluster: TlsCluster) -> None:
    renumber(cluster.hosts[1])
    with cluster.load():
        cluster.balsadm("member", "move", "etcd02", "--to", cluster.hosts[1].address, "--yes")
    assert_settled(cluster)


def members_flag(cluster: TlsCluster) -> str:
    return "--members=" + ",".join(f"{cluster.name(host)}=https://{host.address}:2380" for host in cluster.hosts)


def all_addresses_change(cluster: TlsCluster, *, killed: bool = False) -> None:
    with cluster.load():
        pass
    for host in cluster.hosts:
        renumber(host)
    with cluster.changed_files() as changed:
        run(cluster, "recover", "quorum", members_flag(cluster), killed=killed)
    for host, paths in zip(cluster.hosts, changed, strict=True):
        assert_only_address_changed(cluster, host, paths)
    assert_settled(cluster)


def all_addresses_change_killed(cluster: TlsCluster) -> None:
    all_addresses_change(cluster, killed=True)


def majority_lost(cluster: TlsCluster, *, killed: bool = False) -> None:
    """The replacement hosts have new addresses and nothing installed."""
    with cluster.load():
        pass
    cluster.assert_no_write_lost()  # the survivor has applied every write
    for host in cluster.hosts[1:]:
        host.power_off()
    cluster.hosts[1:], cluster.spares = cluster.spares, []
    cluster.names = {"m4": "etcd02", "m5": "etcd03"}
    # The other may have Debian's package. systemd would turn its init script into a unit with unknown settings.
    cluster.hosts[1].run(f"rm -f {UNIT} /etc/init.d/etcd; systemctl daemon-reload")
    command = ("recover", "quorum", members_flag(cluster))
    survivor, key, pid = cluster.hosts[0], cluster.key_path(cluster.ca_path), cluster.pids()[0]
    survivor.run(f"mv {key} /etc/ca.key")
    if killed:
        assert "cannot-issue" in finding_ids(cluster.balsadm(*command, "--yes", code=3))
        assert cluster.pids()[0] == pid
    run(cluster, *command, f"--ca-key={survivor.address}:/etc/ca.key", killed=killed)
    survivor.run(f"mv /etc/ca.key {key}")
    assert_settled(cluster)


def majority_lost_killed(cluster: TlsCluster) -> None:
    majority_lost(cluster, killed=True)


def restore_at_new_addresses(cluster: TlsCluster, *, killed: bool = False) -> None:
    with cluster.load():
        pass
    target = f"--target={cluster.directory}/backups"
    cluster.balsadm("backup", "run", target)
    for host in cluster.hosts:
        renumber(host)
    run(cluster, "restore", "latest", target, members_flag(cluster), killed=killed)
    assert_settled(cluster)


def restore_killed(cluster: TlsCluster) -> None:
    restore_at_new_addresses(cluster, killed=True)


def release(cluster: TlsCluster) -> Path:
    """A .tar.gz that is laid out like an etcd release, or like the balsad archive."""
    directory, command = cluster.directory / "release", server_command(cluster.server)
    directory.mkdir()
    if cluster.server == "balsad":
        for name in ("lib", "licenses"):
            (directory / name).mkdir()
        for name in ("etcd", "balsadm"):
            (directory / name).write_text(f'#!/bin/sh\nexec {" ".join(command)} "$@"\n')
            (directory / name).chmod(0o755)
    else:
        shutil.copy(command[0], directory / "etcd")
    with tarfile.open(cluster.directory / "release.tar.gz", "w:gz", compresslevel=1) as archive:
        archive.add(directory, "etcd-linux-amd64")
    return cluster.directory / "release.tar.gz"


def create(cluster: TlsCluster) -> None:
    """Two members are created. A third is modelled on them, and gets a copy of their program."""
    (cluster.directory / "clusters.toml").touch()
    for host in cluster.spares:
        host.run("chmod o+x /root")  # the interpreter of this test's balsad may be below it
    cluster.hosts, cluster.spares = cluster.spares[:2], cluster.spares[2:]
    hosts = ",".join(f"{cluster.name(host)}=root@{host.address}" for host in cluster.hosts)
    command = ("cluster", "create", "prod", "--hosts", hosts, "--release", str(release(cluster)))
    cluster.hosts[0].write("/etc/default/etcd", "# from a package\n")
    assert "file-replaced" in finding_ids(cluster.balsadm(*command, "--dry-run"))
    pki = Path(cluster.kill_at_each_step(*command)["result"]["pki"])
    cluster.local = {"cacert": pki / "ca.pem", "cert": pki / "client.pem", "key": pki / "client-key.pem"}
    assert not cluster.balsadm(*command, "--yes")["changed"]
    assert "host-has-server" in finding_ids(cluster.balsadm(*command[:2], "other", *command[3:], "--yes", code=3))
    with cluster.load():
        add(cluster)
    for host, pid in zip(cluster.hosts, cluster.pids(), strict=True):
        assert host.run(f"stat -c %U /proc/{pid}; stat -c %a /etc/etcd/pki/member-key.pem").split() == ["etcd", "600"]
        host.run("systemctl is-enabled etcd && test -x /opt/etcd-*/etcd")
    assert_settled(cluster)
    cluster.balsadm("certs", "renew", "--yes")
    app = cluster.balsadm("certs", "issue", "app", "--to-dir", str(cluster.directory / "app"))["result"]
    curl = [
        "curl",
        "-sf",
        "--http1.1",
        "--noproxy",
        "*",
        *(word for name in ("cacert", "cert", "key") for word in (f"--{name}", app[name])),
    ]
    for host in cluster.hosts:
        client, peer = (subprocess.run([*curl, f"https://{host.address}:{port}/version"]) for port in (2379, 2380))
        assert client.returncode == 0 and peer.returncode != 0


def playbook(cluster: TlsCluster) -> None:
    """The manual's playbook runs twice. Then a request that differs from the cluster is refused."""
    directory, hosts, programs = cluster.directory, cluster.spares, Path(sys.executable).parent
    cluster.hosts, cluster.spares = hosts, []
    (directory / "etcd.yml").write_text(yaml_blocks("guides/membership.md")[0])
    addresses, archive = ",".join(host.address for host in hosts), str(release(cluster))
    environment = os.environ | {
        "PATH": f"{programs}:{os.environ['PATH']}",
        "ANSIBLE_HOME": str(directory / "ansible"),
        "ANSIBLE_REMOTE_TEMP": str(directory / "ansible"),
        "LC_ALL": "C.UTF-8",
    }

    def changes() -> list[str]:
        command = ["ansible-playbook", "etcd.yml", "-e", json.dumps({"members": addresses, "release": archive})]
        done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True)
        print(done.stdout, done.stderr, flush=True)
        assert done.returncode == 0
        return re.findall(r"^(ok|changed): ", done.stdout, re.MULTILINE)

    def state() -> object:
        files = [directory / "clusters.toml", *directory.glob("app/*"), *directory.glob("pki/prod/*")]
        return cluster.pids(), {path: path.read_bytes() for path in files}

    assert changes() == ["changed", "changed", "ok", "changed"]
    before = state()
    with cluster.changed_files() as changed:
        assert changes() == ["ok"] * 4
    assert not any(changed), changed
    assert state() == before

    def refusal(members: str, program: str) -> set[str]:
        output = cluster.balsadm("cluster", "create", "prod", "--hosts", members, "--release", program, "--yes", code=3)
        assert not output["changed"]
        return set(finding_ids(output))

    assert "cluster-is-known" in refusal(hosts[0].address, archive)
    assert "cluster-is-known" in refusal(f"other={addresses}", archive)
    assert "create-other-release" in refusal(addresses, server_command("3.5.1")[0])
    pki = directory / "pki/prod"
    cluster.local = {"cacert": pki / "ca.pem", "cert": pki / "client.pem", "key": pki / "client-key.pem"}
    cluster.hosts = hosts[:-1]
    hosts[-1].run("systemctl stop etcd")
    assert "repeat-unhealthy" in refusal(addresses, archive)


if __name__ == "__main__":
    installed, spares = HOSTS.get(sys.argv[1].split(",")[0].split("+")[0], (3, 0))
    sys.exit(run_scenarios(vars(scenario_lifecycle) | globals(), members=installed, spares=spares))
