"""Each operation of balsadm on one installation. The verdict comes from etcdctl and the running processes."""

import http.client
import json
import os
import socket
import ssl
import sys
import time
from contextlib import closing
from pathlib import Path

from tests.kit import judges
from tests.kit.certs.pki import days_left
from tests.kit.installations.catalog import REFUSED
from tests.kit.installations.cluster import client_url, installed_cluster, peer_url
from tests.kit.waiting import wait_until

QUOTA_BYTES = 3 << 30


class Refused(Exception):
    """balsadm refused, and has changed nothing."""


class Operator:
    def __init__(self, cluster):
        self.cluster, self.installation = cluster, cluster.installation
        self.keys = set()

    def run(self, *arguments):
        cluster = self.cluster
        before = [cluster.fingerprint(host) for host in cluster.hosts]
        code, output = cluster.balsadm(*arguments, "--yes", codes=(0, 2, 3))
        if code in (2, 3):
            changes = [old ^ cluster.fingerprint(host) for old, host in zip(before, cluster.hosts, strict=True)]
            assert not any(changes), changes
            assert output["next"], "the refusal shows no way forward"
            raise Refused

    def check_cluster(self):
        """Every member lists the intended members, has exactly the acknowledged keys, and commits a write."""
        cluster = self.cluster
        intended = sorted((host.name, [peer_url(host)], [client_url(host)], None) for host in cluster.members)
        for host in cluster.members:
            assert set(cluster.etcdctl(host, "get", "--prefix", "--keys-only", "app/").split()) == self.keys
            listed = json.loads(cluster.etcdctl(host, "member", "list", "-w", "json"))["members"]
            fields = ("name", "peerURLs", "clientURLs", "isLearner")
            assert sorted(tuple(map(member.get, fields)) for member in listed) == intended, listed
            key = f"app/{time.time_ns()}"
            cluster.etcdctl(host, "put", key, "x")
            self.keys.add(key)
            user = host.run(f"ps -o user= -p {host.member_pid()}").strip()
            assert user == self.installation.user, f"{host.name} runs as {user}"

    def dependents(self):
        return {
            (host.name, unit) for host in self.cluster.members for unit in self.installation.running_dependents(host)
        }

    def damage(self, host):
        """Overwrite the database and the WAL, so that the member cannot start."""
        overwrite = f"for file in {self.installation.data_dir}/member/*/*; do yes | head -c 65536 > $file; done"
        host.run(f"kill -STOP {host.member_pid()} && {overwrite} && kill -KILL {host.member_pid()}")
        self.installation.stop(host)

    def metric(self, host, name):
        with closing(http.client.HTTPSConnection(host.address, 2379, context=self.cluster.tls_context())) as connection:
            connection.request("GET", "/metrics")
            lines = connection.getresponse().read().decode().splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))

    def versions(self):
        outputs = (self.cluster.etcdctl(host, "endpoint", "status", "-w", "json") for host in self.cluster.members)
        return sorted(json.loads(output)[0]["Status"]["version"] for output in outputs)

    # ---- the operations, named after catalog.OPERATIONS

    def restart_set(self):
        self.run("restart", "--set", f"quota-backend-bytes={QUOTA_BYTES}")
        assert {self.metric(host, "etcd_server_quota_backend_bytes") for host in self.cluster.members} == {QUOTA_BYTES}

    def certs_renew(self):
        self.run("certs", "renew", "--days", "700")
        context = self.cluster.tls_context()
        for address in [(host.address, port) for host in self.cluster.members for port in (2379, 2380)]:
            with context.wrap_socket(socket.create_connection(address), server_hostname=address[0]) as connection:
                assert days_left(ssl.DER_cert_to_PEM_cert(connection.getpeercert(True))) in (699, 700), address

    def recover_member(self):
        self.damage(self.cluster.members[2])
        self.run("recover", "member", "m3")
        self._start_dependents(self.cluster.members[2:])

    def recover_quorum(self):
        self.cluster.etcdctl(self.cluster.members[0], "get", "ready")  # the survivor has every write
        for host in self.cluster.members[1:]:
            self.damage(host)
        self.run("recover", "quorum")
        self._start_dependents(self.cluster.members[1:])

    def _start_dependents(self, damaged):
        """They stopped with the damaged member, before balsadm ran."""
        for host in damaged:
            for unit in self.installation.dependents:
                host.run(f"systemctl start {unit}")

    def restore(self):
        snapshot = str(self.cluster.directory / "snapshot.db")
        self.cluster.etcdctl(self.cluster.members[-1], "snapshot", "save", snapshot)
        self.cluster.etcdctl(self.cluster.members[0], "del", "--prefix", "app/")
        self.run("restore", snapshot)

    def upgrade(self):
        old, new = self.versions(), judges.release(self.installation.next_series)
        self.run("upgrade", "--to", self.installation.next_release())
        assert self.versions() == [old[0], new, new]
        self.check_cluster()
        self.run("upgrade", "--rollback")
        assert self.versions() == old

    def member_add(self):
        spare = self.cluster.hosts[3]
        self.run("member", "add", spare.name, "--host", self.cluster.ssh(spare))
        self.cluster.members.append(spare)
        assert spare.run("systemctl is-enabled etcd") == "enabled\n"

    def member_move(self):
        host = self.cluster.members[1]
        old_address = host.address
        host.add_address("10.0.0.42")
        try:
            self.run("member", "move", host.name, "--to", host.address)
        except Refused:
            host.address = old_address
            raise
        host.drop_address(old_address)
        # As balsadm advises: connections from the old address would time out only after minutes.
        self.installation.stop(host)
        self.installation.start(host)
        wait_until(lambda: self.cluster.etcdctl(host, "put", "ready", "", check=False), "the member serves")

    def member_remove(self):
        host = self.cluster.members[2]
        self.run("member", "remove", host.name)
        self.cluster.members.remove(host)
        assert not host.member_pid()
        host.run(f"cd {self.installation.data_dir} && test ! -d member && ls member.*/snap/db")


def check_operation(operator, operation, is_refused):
    dependents = operator.dependents()
    try:
        getattr(operator, operation.replace(" --", "_").replace(" ", "_"))()
        assert not is_refused, f"{operation} works: correct the catalog and the manual"
    except Refused:
        assert is_refused, f"{operation} was refused"
    operator.check_cluster()
    names = {host.name for host in operator.cluster.members}
    expected = {(name, unit) for name, unit in dependents if name in names}
    wait_until(lambda: operator.dependents() >= expected, f"{expected} run again", interval_s=1)


def main():
    name, operations = sys.argv[1].split(",")
    os.environ["BALSAD_TIMING"] += ",small_data_mib=0"  # as in a real cluster, one member starts first
    with installed_cluster(name, Path(sys.argv[2])) as cluster:
        operator = Operator(cluster)
        operator.check_cluster()
        for operation in filter(None, operations.split("+")):
            check_operation(operator, operation, operation in REFUSED.get(name, ()))


if __name__ == "__main__":
    main()
