"""balsadm meets a cluster for the first time during its outage: no cluster file, no state, no flag for TLS.

found       bare `doctor` on a member's host, while the members run and after all have stopped
bridge      members on a bridge network of Docker Compose, without a published port
the others  one disaster each, repaired by `balsadm recover` from another machine with one endpoint and ssh
"""

import json
import os
import re
import shlex
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import yaml

from tests.e2e.operator.scenario_installations import Operator
from tests.kit.hosts.systemd_hosts import systemd_hosts
from tests.kit.installations.cluster import client_url, installed_cluster
from tests.kit.installations.containers import Compose, etcd_image
from tests.kit.installations.machine import Machine
from tests.kit.processes.balsadm_runs import kill_in_step, run_balsadm
from tests.kit.processes.failures import describe, json_output
from tests.kit.waiting import wait_until

BALSADM = (sys.executable, "-c", "from balsad.balsadm.cli import main; main()")
QUOTA_BYTES = 4 << 20
UNIT = "/usr/lib/systemd/system/etcd.service"


def on_host(host, *arguments):
    done = host.finish(f"HOME=/root {shlex.join([*BALSADM, '-w', 'json', *arguments])}", 600)
    print(f"{host.name}$ balsadm {' '.join(arguments)}\n{done.stdout[-2500:]}", flush=True)
    return json_output(done)


def found(operator):
    cluster, installation = operator.cluster, operator.installation
    first, login = cluster.members[0], [f"--user=root:{installation.password}"] * bool(installation.password)
    running = on_host(first, "doctor", *login)
    assert running["result"]["members"] == ["m1", "m2", "m3"]
    assert [finding for finding in running["findings"] if finding["severity"] == "error"] == []
    for host in cluster.members:
        host.run("systemctl stop kubelet", check=False)
        installation.stop(host)
    stopped = on_host(first, "doctor", *login)
    assert stopped["result"]["members"] == ["m1", "m2", "m3"]
    assert stopped["findings"][0]["id"] == "no-leader"


def recover(operator, *arguments, code=0, typed="", at=0):
    """`typed` are the operator's answers on a terminal."""
    endpoint = client_url(operator.cluster.members[at])
    words = [f"--endpoints={endpoint}", "recover", *arguments]
    print(f"$ balsadm recover {' '.join(arguments)}", flush=True)
    if not typed:
        done = run_balsadm(*words, "--yes", "-w", "json")
        print(done.stderr)
        return json_output(done, code)
    controller, terminal = os.openpty()
    os.write(controller, typed.format(name=endpoint).encode())
    done = subprocess.run([*BALSADM, *words], stdin=terminal, capture_output=True, text=True, timeout=600)
    os.close(controller)
    os.close(terminal)
    print(done.stdout, done.stderr)
    assert done.returncode == code, describe(done)
    return None


def subcommands(output):
    return [" ".join(step["command"].split()[1:3]) for step in output["result"]["steps"]]


def healthy(operator):
    before = [operator.cluster.fingerprint(host) for host in operator.cluster.hosts]
    assert recover(operator)["result"] == {"situation": "healthy", "steps": []}
    assert recover(operator, "--gone=m2", code=3)["findings"][0]["id"] == "gone-responds"
    assert [operator.cluster.fingerprint(host) for host in operator.cluster.hosts] == before


def power_cut(operator):
    """One member has not survived it."""
    *intact, broken = operator.cluster.members
    operator.damage(broken)
    for host in intact:
        operator.installation.stop(host)
    assert subcommands(recover(operator)) == ["", "recover member"]


def rolled_back(operator):
    """A majority is back at an older copy of its data, as after the restore of virtual machines."""
    cluster, installation = operator.cluster, operator.installation
    data = f"{installation.data_dir}/member"
    for host in cluster.members[:2]:
        pid = host.member_pid()
        host.run(f"kill -STOP {pid} && cp -a {data} {data}.copy; kill -CONT {pid}")
    operator.check_cluster()
    for host in cluster.members:
        installation.stop(host)
    for host in cluster.members[:2]:
        host.run(f"rm -r {data} && mv {data}.copy {data}")
    assert subcommands(recover(operator)) == ["", ""], "two starts, and no new cluster"


def cloned_data(operator):
    """A member runs with a copy of another member's data, as in a cloned virtual machine."""
    cluster, installation = operator.cluster, operator.installation
    original, clone = cluster.members[1:]
    data, pid = installation.data_dir, original.member_pid()
    packed = original.run(f"kill -STOP {pid} && tar -czf - -C {data} member | base64; kill -CONT {pid}")
    installation.stop(clone)
    clone.write("/srv/clone", packed)
    clone.run(f"cd {data} && rm -r member && base64 -d /srv/clone | tar -xzpf - && systemctl --no-block start etcd")
    wait_until(lambda: clone.run("ss -Hltn sport = 2379").strip(), "the clone listens")
    for _ in range(3):  # unless it has already crashed, the clone is stopped by hand, and then the original restarted
        done = subprocess.run(
            [*BALSADM, f"--endpoints={client_url(cluster.members[0])}", "recover", "--yes", "-w", "json"],
            stdout=subprocess.PIPE,
        )
        if done.returncode == 0:
            return
        output = json.loads(done.stdout)
        assert output["result"]["situation"] == "clone", output
        subprocess.run(output["next"][0], shell=True, check=True)
    raise AssertionError("the advice did not help")


def truncated_logs(operator):
    """The only intact member is behind. The others have the keys in their databases, but no longer in their logs."""
    cluster, installation = operator.cluster, operator.installation
    stale, *others = cluster.members
    installation.stop(stale)
    wait_until(lambda: cluster.etcdctl(others[0], "put", "app/late", "x", check=False), "they have a leader")
    operator.keys.add("app/late")
    for host in others:
        cluster.etcdctl(host, "get", "app/late")
        cluster.etcdctl(host, "defrag")  # commits the database, which otherwise lags by up to 100 ms
    for host in others:
        installation.stop(host)
        host.run(f"truncate -s 1500 {installation.data_dir}/member/wal/*.wal")
    (step,) = recover(operator, code=3)["result"]["steps"]
    assert step["command"] == "balsadm recover data --from m2"
    salvage = [*BALSADM, f"--endpoints={client_url(stale)}", "recover", "data", "--from=m2", "--accept-loss", "--yes"]
    subprocess.run(salvage, check=True)


def restarted_empty(operator):
    """A majority has started again without its data, and has more revisions than the member that has the keys."""
    cluster, installation = operator.cluster, operator.installation
    for host in cluster.members:
        installation.stop(host)
    for host in cluster.members[1:]:
        host.run(f"rm -r {installation.data_dir}/member && systemctl --no-block start etcd")
    wait_until(lambda: cluster.etcdctl(cluster.members[1], "put", "new", "x", check=False), "they have a leader")
    for _ in range(len(operator.keys) + 5):
        cluster.etcdctl(cluster.members[1], "put", "new", "x")
    output = recover(operator, code=3, at=1)
    assert output["result"]["situation"] == "two-histories"
    recover(operator, *output["next"][0].split()[-2:], at=1)


def other_data_dir(operator):
    """The data is not where the settings say."""
    host, data = operator.cluster.members[-1], operator.installation.data_dir
    operator.installation.stop(host)
    host.run(f"mv {data}/member {data}/..")
    (finding,) = (item for item in on_host(host, "doctor", "member-down")["findings"] if item["about"] == host.name)
    assert finding["facts"]["evidence"]["other"] == os.path.dirname(data)
    host.run(f"mv {data}/../member {data}")
    assert subcommands(recover(operator)) == [""]


def copied_settings(operator):
    """A host has the unit of another member. That looks like a changed address."""
    original, host = operator.cluster.members[1:]
    own = host.run(f"cat {UNIT}")
    operator.installation.stop(host)
    host.write(UNIT, original.run(f"cat {UNIT}"))
    host.run("systemctl daemon-reload")
    refused = on_host(host, "recover")
    assert (refused["result"]["situation"], refused["next"]) == ("wrong-settings", ["balsadm recover"])
    assert on_host(host, "recover", "--yes")["code"] == 0
    assert host.run(f"cat {UNIT}") == own


def causes(output):
    """The ID of the evidence about each member that is down."""
    return [item["facts"].get("evidence", {}).get("id") for item in output["findings"] if item["id"] == "member-down"]


def lost_settings(operator):
    """The units of a majority have no flags any more. Their data is intact, so no rebuild may be advised."""
    units = {host.name: host.run(f"cat {UNIT}") for host in operator.cluster.members[1:]}
    for host in operator.cluster.members[1:]:
        operator.installation.stop(host)
        host.write(UNIT, f"[Service]\nWorkingDirectory=/proc\nExecStart={operator.installation.program}\n")
        host.run("systemctl daemon-reload; systemctl start etcd", check=False)
    output = recover(operator, code=3)
    assert (output["result"]["situation"], causes(output).count("settings-lost")) == ("blocked", 2)
    assert on_host(operator.cluster.members[1], "recover")["result"]["situation"] == "not-startable"
    for host in operator.cluster.members[1:]:
        host.write(UNIT, units[host.name])
        host.run("systemctl daemon-reload")
    assert subcommands(recover(operator)) == [""]


def broken_program(operator):
    host, program = operator.cluster.members[-1], operator.installation.program
    operator.installation.stop(host)
    host.run(f"mv {program} {program}.whole")
    for content in (f"head -c 8000000 {program}.whole", "echo '<html>Not Found</html>'"):
        host.run(f"{content} > {program} && chmod 755 {program}")
        assert causes(recover(operator, code=3)) == ["program-broken"]
    host.run(f"mv {program}.whole {program}")
    assert subcommands(recover(operator)) == [""]


def wrong_peer_urls(operator):
    """The member list leads to the client ports, which shows only at the next start."""
    cluster, first = operator.cluster, operator.cluster.members[0]
    listed = cluster.etcdctl(first, "member", "list").splitlines()
    for host in cluster.members:
        (line,) = (line for line in listed if host.address in line)
        cluster.etcdctl(first, "member", "update", line.partition(",")[0], f"--peer-urls={client_url(host)}")
    for host in cluster.members:
        cluster.etcdctl(host, "get", "applied")
    for host in cluster.members:
        operator.installation.stop(host)
    assert causes(recover(operator, code=3)) == ["peer-url-unserved"] * 3
    recover(operator, "quorum", "--members=" + ",".join(f"{h.name}=https://{h.address}:2380" for h in cluster.members))


def loopback_clients(operator):
    """The cluster has its quorum, but serves only its own hosts."""
    units = {host.name: host.run(f"cat {UNIT}") for host in operator.cluster.members}
    flag = re.compile(r"(--listen-client-urls[= ])\S+")
    restart_all(operator, {name: flag.sub(r"\1https://127.0.0.1:2379", unit) for name, unit in units.items()})
    (step,) = recover(operator)["result"]["steps"]
    assert step["action"]["settings"] == {name: ["listen-client-urls"] for name in units}
    assert {host.name: host.run(f"cat {UNIT}") for host in operator.cluster.members} == units


def restart_all(operator, units):
    """Give each member its new unit. A leader needs seconds to stop, so this waits for each restart."""
    for host in operator.cluster.members:
        host.write(UNIT, units[host.name])
        host.run("systemctl daemon-reload && systemctl restart etcd")


def leaked_connections(operator):
    host = operator.cluster.members[-1]
    host.run(f"mkdir -p {UNIT}.d && printf '[Service]\\nLimitNOFILE=200\\n' > {UNIT}.d/files.conf")
    host.run("systemctl daemon-reload && systemctl restart etcd")
    context = operator.cluster.tls_context()
    with ExitStack() as stack:
        with suppress(TimeoutError):  # until it accepts no more
            for _ in range(100):
                plain = stack.enter_context(socket.create_connection((host.address, 2379), timeout=5))
                connection = stack.enter_context(context.wrap_socket(plain, server_hostname=host.address))
                connection.sendall(b"GET /version HTTP/1.1\r\nHost: etcd\r\n\r\n")
        assert causes(recover(operator, code=3)) == ["connection-limit"]
    host.run(f"rm -r {UNIT}.d && systemctl daemon-reload && systemctl restart etcd")
    recover(operator)


def deleted_logs(operator):
    """A cleanup job has struck all hosts, and so far only one member has been restarted."""
    for host in operator.cluster.members:
        host.run(f"rm {operator.installation.data_dir}/member/wal/*.wal")
    operator.installation.stop(operator.cluster.members[-1])
    assert subcommands(recover(operator)) == ["recover member"] * 3


def mistyped_peer_port(operator):
    cluster = operator.cluster
    first, host = cluster.members[0], cluster.members[-1]
    (old,) = (line for line in cluster.etcdctl(first, "member", "list").splitlines() if host.address in line)
    operator.installation.stop(host)
    host.run(f"rm -r {operator.installation.data_dir}/member")
    for words in (("remove", old.partition(",")[0]), ("add", host.name, f"--peer-urls=https://{host.address}:2830")):
        wait_until(lambda words=words: cluster.etcdctl(first, "member", *words, check=False), f"member {words[0]}")
    for command in recover(operator, code=3)["next"][0].split(" && "):
        subprocess.run([*BALSADM, *shlex.split(command)[1:], "--yes"], check=True)


def second_failure(operator):
    """Another member stops while a replacement is interrupted, and takes the quorum with it."""
    first, other, lost = operator.cluster.members
    operator.damage(lost)
    kill_in_step(3, "before", f"--endpoints={client_url(first)}", "recover", "member", lost.name, "--yes")
    operator.installation.stop(other)
    assert subcommands(recover(operator)) == ["", "recover resume"]


def all_on_empty_directories(operator):
    """They found a healthy cluster without keys."""
    cluster, data = operator.cluster, operator.installation.data_dir
    for host in cluster.members:
        operator.installation.stop(host)
        host.run(f"mv {data}/member {data}/..")
    for host in cluster.members:
        host.run("systemctl --no-block start etcd")
    wait_until(lambda: cluster.etcdctl(cluster.members[0], "get", "ready", "-w", "json", check=False), "a leader")
    output = on_host(cluster.members[0], "recover")
    assert (output["code"], output["findings"][0]["id"]) == (1, "data-elsewhere")
    for host in cluster.members:
        operator.installation.stop(host)
        host.run(f"rm -r {data}/member && mv {data}/../member {data}")
    recover(operator)


def forced_new_cluster(operator):
    """The cluster is healthy, and only the host of its first member shows the cause."""
    cluster = operator.cluster
    first, *removed = cluster.members
    # The flag discards all after the commit index on disk, which etcd syncs only with the next entry.
    cluster.etcdctl(first, "alarm", "list")
    for host in cluster.members:
        operator.installation.stop(host)
    first.run(
        f"sed -i 's/--name/--force-new-cluster --name/' {UNIT} && systemctl daemon-reload && systemctl start etcd"
    )
    for host in removed:
        adding = ["recover", "member", host.name, f"--peer-url=https://{host.address}:2380", "--yes"]
        subprocess.run([*BALSADM, f"--endpoints={client_url(first)}", *adding, "--accept-risk"], check=True)
        if host is removed[0]:
            assert subcommands(recover(operator)) == ["restart m1"]


def full_database(operator):
    cluster, value = operator.cluster, "x" * 100_000

    def is_full():
        """A put also fails if it times out."""
        has_failed = not cluster.etcdctl(cluster.members[0], "put", "large", value, check=False)
        return has_failed and "NOSPACE" in cluster.etcdctl(cluster.members[0], "alarm", "list")

    wait_until(is_full, "the alarm is raised", timeout_s=600)
    assert subcommands(recover(operator)) == ["recover space"]


def lost_majority(operator):
    cluster = operator.cluster
    cluster.etcdctl(cluster.members[0], "get", "ready")  # the survivor has every write
    for host in cluster.members[1:]:
        operator.damage(host)
    assert recover(operator, code=3)["next"][0].endswith(" recover quorum"), "--yes accepts no loss"
    recover(operator, typed="{name}\n")


def no_data(operator):
    """Must precede any repair, because the data that a repair moves aside would be found."""
    cluster, snapshot = operator.cluster, str(operator.cluster.directory / "snapshot.db")
    cluster.etcdctl(cluster.members[-1], "snapshot", "save", snapshot)
    for host in cluster.members:
        operator.installation.stop(host)
        host.run(f"rm -r {operator.installation.data_dir}/member")
    assert recover(operator, code=3)["result"]["situation"] == "no-data"
    recover(operator, typed=f"{snapshot}\n{{name}}\n")


def new_addresses(operator):
    cluster = operator.cluster
    for number, host in enumerate(cluster.members, 41):
        operator.installation.stop(host)
        old = host.address
        host.add_address(f"10.0.0.{number}")
        host.drop_address(old)
    assert "--address" in " ".join(recover(operator, code=3)["next"])
    addresses = ",".join(f"{host.name}={host.address}" for host in cluster.members)
    assert subcommands(recover(operator, f"--address={addresses}")) == ["recover quorum"]


def lost_host(operator):
    """The replacement takes the lost member's name."""
    cluster = operator.cluster
    lost, spare = cluster.members.pop(), cluster.hosts[3]
    lost.disconnect()
    wait_until(lambda: cluster.etcdctl(cluster.members[0], "put", "ready", "", check=False), "a leader")
    assert recover(operator, code=3)["next"][0].endswith(" recover --gone m3")
    output = recover(operator, "--gone=m3", f"--address=m3={spare.address}")
    assert subcommands(output) == ["member remove", "member add"]
    spare.name = lost.name
    cluster.members.append(spare)


def bridge(directory):
    """Three members that know each other by service names, and later one as in Milvus's Compose file."""
    installation, names = Compose(), ("etcd1", "etcd2", "etcd3")

    def service(name, *flags):
        command = [installation.program, "--data-dir=/data", "--listen-client-urls=http://0.0.0.0:2379", *flags]
        return {"image": etcd_image(installation.series), "command": command, "volumes": [f"./{name}:/data"]}

    def member(name):
        urls = [f"--advertise-client-urls=http://{name}:2379", f"--initial-advertise-peer-urls=http://{name}:2380"]
        initial = ",".join(f"{other}=http://{other}:2380" for other in names)
        flags = [f"--name={name}", "--listen-peer-urls=http://0.0.0.0:2380", f"--initial-cluster={initial}"]
        return service(name, *urls, *flags, "--election-timeout=3000", "--heartbeat-interval=300")

    def bring_up(host, services):
        host.run("cd /srv/etcd && docker-compose down", check=False, timeout_s=300)
        host.write("/srv/etcd/docker-compose.yml", yaml.safe_dump({"services": services}))
        host.run("cd /srv/etcd && docker-compose up --detach", timeout_s=300)
        wait_until(lambda: on_host(host, "status")["code"] == 0, "the cluster is healthy", interval_s=2)

    with systemd_hosts(directory, count=1, kind=Machine) as (host,):
        installation.prepare(host)
        installation.install_program(host)
        bring_up(host, {name: member(name) for name in names})
        host.run("cd /srv/etcd && docker-compose stop && rm -r etcd3/member", timeout_s=300)
        assert on_host(host, "doctor")["result"]["members"] == list(names)
        output = on_host(host, "recover", "--yes")
        assert (output["code"], subcommands(output)) == (0, ["", "recover member"])

        bring_up(host, {"milvus": service("milvus", "--advertise-client-urls=http://127.0.0.1:2379")})
        assert on_host(host, "cluster", "add", "milvus")["code"] == 0
        host.run("cd /srv/etcd && docker-compose stop", timeout_s=300)
        assert on_host(host, "-C", "milvus", "recover", "--yes")["code"] == 0
        assert on_host(host, "-C", "milvus", "du")["code"] == 0


def main():
    name, scenarios = sys.argv[1].split(",")
    directory = Path(sys.argv[2])
    if scenarios == "bridge":
        bridge(directory)
        return
    with installed_cluster(name, directory, {"quota-backend-bytes": str(QUOTA_BYTES)}) as cluster:
        os.remove(directory / "clusters.toml")
        operator = Operator(cluster)
        for scenario in scenarios.split("+"):
            operator.check_cluster()
            print(f"--- {scenario}", flush=True)
            globals()[scenario](operator)
        if scenario != "found":
            operator.check_cluster()


if __name__ == "__main__":
    main()
