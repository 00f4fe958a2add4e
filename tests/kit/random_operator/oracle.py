"""What really happened, read from the hosts and through etcd's JSON gateway. Shares no code with balsadm."""

import base64
import http.client
import json
import re
import socket
import threading
from contextlib import closing, contextmanager, nullcontext, suppress
from typing import NamedTuple
from urllib.parse import urlsplit

from tests.kit.random_operator.ledger import Ledger, ObjectChange, Write

LEASE_TTL_S = 1_000_000
_FIRST_LEASE = 1000
WRITES = "app/write/"
"""The prefix of the keys whose values and leases are compared."""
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


@contextmanager
def _deadline(connection, timeout_s):
    """Unlike a socket's own timeout, a timer follows the clock of thread hosts."""

    def interrupt():
        with suppress(OSError):
            duplicate.shutdown(socket.SHUT_RDWR)

    with connection.dup() as duplicate:
        timer = threading.Timer(timeout_s, interrupt)
        timer.start()
        try:
            yield
        finally:
            timer.cancel()
            timer.join()


class Oracle:
    def __init__(self, hosts, tls, port=2379):
        self.hosts, self.tls, self.port = hosts, tls, port
        self._write_count = self._object_count = 0
        self._kept_connections = {}
        self.forget_cluster()

    def forget_cluster(self):
        self.ledger = Ledger()
        self.password = ""
        """That of root, once authentication is enabled."""
        self._initial_keys = None
        self._tokens = {}

    @contextmanager
    def connect(self, address, timeout_s=TIMEOUT_S):
        with closing(http.client.HTTPConnection(address, self.port, timeout=timeout_s)) as connection:
            connection.connect()
            with _deadline(connection.sock, timeout_s):
                if self.tls:
                    connection.sock = self.tls.wrap_socket(connection.sock, server_hostname=address)
                yield connection

    @contextmanager
    def keeping_connection(self, address):
        """For many requests in a row, whose handshakes and timers would cost more than the requests."""
        try:
            with self.connect(address, 6 * TIMEOUT_S) as connection:
                self._kept_connections[address] = connection
                yield
        except OSError as error:
            raise RequestFailed(f"{address}: {error!r}") from error
        finally:
            self._kept_connections.pop(address, None)

    def fetch(self, address, path, body=None, timeout_s=TIMEOUT_S):
        if not self.password or body is None:
            return self._request(address, path, body, timeout_s, {})
        # A token lasts as long as its process. A restored member would even wait for the log index that is in it.
        server = (address, *(process.pid for process in self.processes().values() if process.address == address))
        try:
            return self._request(address, path, body, timeout_s, self._tokens.get(server, {}))
        except RequestFailed as error:
            if not re.search("auth token|user name is empty|auth store", str(error)):
                raise
        login = {"name": "root", "password": self.password}
        token = json.loads(self._request(address, "/v3/auth/authenticate", login, timeout_s, {}))["token"]
        self._tokens[server] = {"Authorization": token}
        return self._request(address, path, body, timeout_s, self._tokens[server])

    def _request(self, address, path, body, timeout_s, headers):
        kept = self._kept_connections.get(address)
        try:
            with nullcontext(kept) if kept else self.connect(address, timeout_s) as connection:
                method, content = ("GET", None) if body is None else ("POST", json.dumps(body))
                connection.request(method, path, content, headers)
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
        """Each value is new. Every third write changes an earlier key, and every fourth has a new lease."""
        number = self._write_count = self._write_count + 1
        key, value = encode(f"{WRITES}{number if number % 3 else number - 2}"), encode(f"{number:100}")
        lease = 0 if number % 4 else int(self.call(address, "lease/grant", timeout_s, TTL=LEASE_TTL_S)["ID"])
        body = {"key": key, "value": value, "lease": lease}
        return self.record([Write(key, value, lease)], address, "kv/put", timeout_s, **body)["cluster_id"]

    def record(self, writes, address, method, timeout_s=TIMEOUT_S, **body):
        """Send the request that makes these writes, and enter them in the ledger. Returns the response's header."""
        self.ledger.unacknowledged.update(writes)
        header = self.call(address, method, timeout_s, **body)["header"]
        self.ledger.unacknowledged.difference_update(writes)
        self.ledger.writes += [write._replace(revision=int(header["revision"])) for write in writes]
        return header

    def change_objects(self, address):
        """Create a user with a role and a lease without keys, and delete the previous ones."""
        previous = self.objects(address)
        number = self._object_count = self._object_count + 1
        user, role, lease = f"app{number}", f"reader{number}", _FIRST_LEASE + number
        self.call(address, "auth/role/add", name=role)
        self.call(address, "auth/role/grant", name=role, perm={"permType": "READ", "key": encode(user)})
        self.call(address, "auth/user/add", name=user, options={"no_password": True})
        self.call(address, "auth/user/grant", user=user, role=role)
        self.call(address, "lease/grant", ID=lease, TTL=LEASE_TTL_S)
        for kind, name, *grant in map(str.split, sorted(previous)):
            if kind == "lease":
                self.call(address, "lease/revoke", ID=name)
            elif not grant:
                self.call(address, f"auth/{kind}/delete", **{"name" if kind == "user" else "role": name})
        current = self.objects(address)
        self.ledger.object_changes += [ObjectChange(name, name in current) for name in sorted(previous ^ current)]

    def objects(self, address):
        """Of those that `change_objects` has made: such as `user app1`, `user app1 has reader1` and `lease 1001`."""
        leases = (int(lease["ID"]) for lease in self.call(address, "lease/leases").get("leases", ()))
        found = {f"lease {lease}" for lease in leases if 0 < lease - _FIRST_LEASE <= self._object_count}
        for user in set(self.call(address, "auth/user/list").get("users", ())) - {"root"}:
            roles = self.call(address, "auth/user/get", name=user).get("roles", ())
            found |= {f"user {user}", *(f"user {user} has {role}" for role in roles)}
        for role in set(self.call(address, "auth/role/list").get("roles", ())) - {"root"}:
            permissions = self.call(address, "auth/role/get", role=role).get("perm", ())
            found |= {f"role {role}", *(f"role {role} reads {permission['key']}" for permission in permissions)}
        return found

    def rows(self, address, **options):
        """The value and the lease of each key that `write` or the clients have made."""
        bounds = {"key": encode(WRITES), "range_end": encode(f"{WRITES}~")}
        rows = self.call(address, "kv/range", **bounds, **options).get("kvs", ())
        return {row["key"]: (row.get("value"), int(row.get("lease", 0))) for row in rows}

    def leader(self):
        """Its name."""
        leader_id = self.call(self.addresses()[0], "maintenance/status").get("leader")
        return next((member["name"] for member in self.members() if member["ID"] == leader_id), "")

    def member_id(self, name):
        return next(member["ID"] for member in self.members(timeout_s=TIMEOUT_S) if member.get("name") == name)

    def keys(self, address):
        response = self.call(address, "kv/range", key=encode("\0"), range_end=encode("\0"), keys_only=True)
        return {row["key"] for row in response.get("kvs", ())}

    def metric(self, address, name):
        lines = self.fetch(address, "/metrics").splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))

    def series(self):
        """Of each running member, by name."""
        versions = {name: self.fetch(process.address, "/version") for name, process in self.processes().items()}
        return {name: json.loads(text)["etcdserver"][:3] for name, text in versions.items()}

    def versions(self):
        return sorted(self.series().values())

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
        """Why the cluster is not healthy; empty if it is. Lost writes and foreign keys fail at once."""
        processes, members = self.processes(), self.members()
        names = {member.get("name", "") for member in members}
        if not members or names - set(may_be_down) != processes.keys() - set(may_be_down):
            return f"the members are {sorted(names)}, and servers run on {sorted(processes)}"
        if len(clusters := self.cluster_ids()) > 1:
            return f"several clusters run: at {sorted(clusters.values())}"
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
        rows = dict.fromkeys(keys, (None, 0)) | self.rows(address)
        leases = {int(lease["ID"]) for lease in self.call(address, "lease/leases").get("leases", ())}
        self.ledger.compare(name, rows, leases)
        if self.ledger.object_changes:
            self.ledger.compare_objects(name, self.objects(address))
        for lease in [lease for _, lease in rows.values() if lease][-1:]:
            granted_s = int(self.call(address, "lease/timetolive", ID=lease).get("grantedTTL", 0))
            assert granted_s == LEASE_TTL_S, f"{name} has a lease of {granted_s} s"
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

    def cluster_ids(self):
        """With the address of one member of each."""
        clusters = {}
        for address in self.addresses():
            with suppress(RequestFailed):
                clusters[self.call(address, "cluster/member/list", 1)["header"]["cluster_id"]] = address
        return clusters

    def check_single_cluster(self):
        if len(clusters := self.cluster_ids()) > 1:
            with suppress(RequestFailed):
                for address in clusters.values():
                    self.call(address, "kv/put", 5, key=encode("app/probe"))
                raise AssertionError(f"two clusters accept writes: {clusters}")

    def _was_disrupted(self, before, after):
        """A member that catches up from the leader's snapshot also replaces its db file."""
        if after is None or (before.pid, before.address) != (after.pid, after.address):
            return True
        if before.db_inode == after.db_inode:
            return False
        return self.metric(after.address, "etcd_disk_backend_defrag_duration_seconds_count") > 0

    def check_quorum_kept(self, before, after):
        """Between two moments, balsadm must not have stopped or defragmented a member that the quorum needed."""
        running = before.voters & before.processes.keys()
        if len(running) < majority(len(before.voters)) or len(before.voters) < 3:
            return  # there was no quorum to lose, or none to spare
        disrupted = {name for name in running if self._was_disrupted(before.processes[name], after.processes.get(name))}
        voters = after.voters or before.voters
        assert not disrupted or len(running - disrupted) >= majority(len(voters)), (
            f"the quorum was lost: {sorted(disrupted)} stopped serving while only {sorted(running)} ran"
        )
