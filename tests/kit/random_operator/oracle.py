"""What really happened, read from the hosts and through etcd's JSON gateway. Shares no code with balsadm."""

import base64
import http.client
import json
import socket
from contextlib import closing, suppress
from typing import NamedTuple
from urllib.parse import urlsplit

TIMEOUT_S = 10


class RequestFailed(Exception):
    pass


class Process(NamedTuple):
    pid: str
    address: str
    db_inode: str
    """A defragmentation replaces the file."""


class Moment(NamedTuple):
    processes: dict
    voters: set


def encode(text):
    return base64.b64encode(text.encode()).decode()


def majority(count):
    return count // 2 + 1


class Oracle:
    def __init__(self, hosts, tls):
        self.hosts, self.tls = hosts, tls
        self.acknowledged = set()
        self._write_count = 0
        self._initial_keys = None

    def connect(self, address, timeout_s=TIMEOUT_S):
        if self.tls:
            return closing(http.client.HTTPSConnection(address, 2379, timeout=timeout_s, context=self.tls))
        return closing(http.client.HTTPConnection(address, 2379, timeout=timeout_s))

    def fetch(self, address, path, body=None, timeout_s=TIMEOUT_S):
        try:
            with self.connect(address, timeout_s) as connection:
                connection.request("GET" if body is None else "POST", path, None if body is None else json.dumps(body))
                response = connection.getresponse()
                text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            raise RequestFailed(f"{address}{path}: {error!r}") from error
        if response.status != 200:
            raise RequestFailed(f"{address}{path}: {text}")
        return text

    def call(self, address, method, timeout_s=TIMEOUT_S, **body):
        return json.loads(self.fetch(address, f"/v3/{method}", body, timeout_s))

    def processes(self):
        return {name: process for name, host in self.hosts.items() if (process := host.process())}

    def addresses(self):
        return [process.address for process in self.processes().values()]

    def members(self, addresses=None, timeout_s=3):
        """The member list of the first server that responds; empty if none does."""
        for address in addresses or self.addresses():
            with suppress(RequestFailed):
                return self.call(address, "cluster/member/list", timeout_s)["members"]
        return []

    def names(self):
        return sorted(member.get("name", "") for member in self.members(timeout_s=TIMEOUT_S))

    def write(self, address, timeout_s=TIMEOUT_S):
        """Returns the ID of the cluster that acknowledged the write."""
        self._write_count += 1
        key = encode(f"app/{self._write_count}")
        header = self.call(address, "kv/put", timeout_s, key=key, value=encode("x" * 100))["header"]
        self.acknowledged.add(key)
        return header["cluster_id"]

    def keys(self, address):
        response = self.call(address, "kv/range", key=encode("\0"), range_end=encode("\0"), keys_only=True)
        return {row["key"] for row in response.get("kvs", ())}

    def metric(self, address, name):
        lines = self.fetch(address, "/metrics").splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))

    def versions(self):
        return sorted(json.loads(self.fetch(address, "/version"))["etcdserver"][:3] for address in self.addresses())

    def snapshot(self):
        lines = self.fetch(self.addresses()[0], "/v3/maintenance/snapshot", {}).splitlines()
        return b"".join(base64.b64decode(json.loads(line)["result"].get("blob", "")) for line in lines)

    def fingerprint(self):
        """What a refusal or a dry run must leave as it is."""
        state = {(name, item) for name, host in self.hosts.items() for item in host.files()}
        return state | set(self.processes().items())

    def moment(self):
        processes = self.processes()
        members = self.members([process.address for process in processes.values()], timeout_s=1)
        return Moment(processes, {member.get("name") for member in members if not member.get("isLearner")})

    # ---- the rules

    def defect(self, may_be_down=()):
        """Why the cluster is not healthy; empty if it is. Lost and foreign keys fail at once."""
        processes, members = self.processes(), self.members()
        names = {member.get("name", "") for member in members}
        if not members or names - set(may_be_down) != processes.keys() - set(may_be_down):
            return f"the members are {sorted(names)}, and servers run on {sorted(processes)}"
        if any(member.get("isLearner") for member in members):
            return "a learner remains"
        try:
            for name in sorted(names - set(may_be_down)):
                self._check_member(name, processes[name].address)
        except RequestFailed as error:
            return str(error)
        return ""

    def _check_member(self, name, address):
        keys = self.keys(address)
        assert self.acknowledged <= keys, f"{name} has lost {[*map(base64.b64decode, self.acknowledged - keys)]}"
        if self._initial_keys is None:  # before the first command
            self._initial_keys = keys
        added = keys - self._initial_keys
        assert all(base64.b64decode(key).startswith(b"app/") for key in added), "balsadm has left a key behind"
        self.write(address)

    def check_peer_ports(self, may_be_down):
        for member in self.members(timeout_s=TIMEOUT_S):
            url = urlsplit(member["peerURLs"][0])
            if member["name"] not in may_be_down:
                with socket.socket() as connection:
                    assert connection.connect_ex((url.hostname, url.port)) == 0, f"peer port {url.netloc} is closed"

    def check_single_cluster(self):
        clusters = {}
        for address in self.addresses():
            with suppress(RequestFailed):
                clusters[self.call(address, "cluster/member/list", 1)["header"]["cluster_id"]] = address
        if len(clusters) > 1:
            with suppress(RequestFailed):
                for address in clusters.values():
                    self.call(address, "kv/put", 5, key=encode("app/probe"))
                raise AssertionError(f"two clusters accept writes: {clusters}")

    def check_quorum_kept(self, before, after):
        """Between two moments, balsadm must not have stopped or defragmented a member that the quorum needed."""
        running = before.voters & before.processes.keys()
        if len(running) < majority(len(before.voters)) or len(before.voters) < 3:
            return  # there was no quorum to lose, or none to spare
        disrupted = {name for name in running if before.processes[name] != after.processes.get(name)}
        voters = after.voters or before.voters
        assert not disrupted or len(running - disrupted) >= majority(len(voters)), (
            f"the quorum was lost: {sorted(disrupted)} stopped serving while only {sorted(running)} ran"
        )
