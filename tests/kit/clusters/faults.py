"""A cluster whose members can be stopped, frozen, partitioned and damaged, and the faults of the fault matrix.

It needs its own namespaces: use it in a module that `tests.kit.processes.sandbox.run` starts.

    cluster = FaultCluster(directory, [etcd] * 3)
    os.environ.update(cluster.environment)            # balsadm now knows it as `prod`
    for fault in FAULTS.values():
        with fault.inject(cluster):
            ...                                       # expect fault.finding, fault.state and fault.health
        cluster.wait_healthy()

Faults of one member hit m3. Clients use TLS; the kit itself talks to the JSON gateway and uses no code of balsad.
"""

from __future__ import annotations

import base64
import http.client
import json
import os
import signal
import ssl
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.kit.certs.authority import Authority
from tests.kit.clusters.settling import TIMING_FLAGS, wait_until_settled
from tests.kit.hosts.network import Network, command
from tests.kit.processes.servers import member_flags
from tests.kit.waiting import wait_for_success, wait_until

VICTIM = "m3"
YEAR_S = 365 * 86400
PASSWORD = "fault-kit"
CALL_ERRORS = (OSError, http.client.HTTPException)


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _unverified_tls() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


class FaultCluster:
    """Members m1, m2, ..., one for each command in `programs`. `more_config` is appended to the cluster file."""

    def __init__(self, directory: Path, programs: Sequence[Sequence[str]], more_config: str = "") -> None:
        self.directory = directory
        self.programs = {f"m{number}": program for number, program in enumerate(programs, 1)}
        self.network = Network(self.programs)
        self.authority = Authority(directory, lasts_s=10 * YEAR_S)
        self.target = directory / "storage" / "backups"
        self.target.mkdir(parents=True)
        command("mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", str(self.target))
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.environment = {"BALSAD_CONFIG": f"{directory}/clusters.toml", "BALSAD_STATE_DIR": f"{directory}/state"}
        self._more_config = more_config
        self._has_auth = False
        for name in self.programs:
            self.data_dir(name).mkdir(mode=0o700)
            command("mount", "-t", "tmpfs", "-o", "size=256m,mode=700", "tmpfs", str(self.data_dir(name)))
            self.issue_certificate(name)
            self.start(name)
        self.wait_healthy()
        self._write_config()

    def data_dir(self, name: str) -> Path:
        return self.directory / name

    def client_url(self, name: str) -> str:
        return f"https://{self.network.addresses[name]}:2379"

    def peer_url(self, name: str) -> str:
        return f"http://{self.network.addresses[name]}:2380"

    def issue_certificate(self, name: str, lasts_s: float = YEAR_S) -> None:
        self.authority.issue(name, [self.network.addresses[name]], lasts_s=lasts_s)

    def _write_config(self) -> None:
        endpoints = json.dumps([self.client_url(name) for name in self.programs])
        login = f'user = "root"\npassword-file = "{self.directory}/password"\n' if self._has_auth else ""
        Path(self.environment["BALSAD_CONFIG"]).write_text(
            f'default = "prod"\n[clusters.prod]\nendpoints = {endpoints}\ncacert = "{self.authority.file}"\n{login}'
            f'[clusters.prod.backup]\ntarget = "{self.target}"\n{self._more_config}'
        )

    def start(self, name: str, *flags: str) -> None:
        client, peer = self.client_url(name), self.peer_url(name)
        initial = ",".join(f"{member}={self.peer_url(member)}" for member in self.programs)
        arguments = [
            *("ip", "netns", "exec", name, *self.programs[name], f"--name={name}", "--bcrypt-cost=4", "--pre-vote"),
            *member_flags(self.data_dir(name), client, peer, initial),
            *(f"--cert-file={self.directory}/{name}.pem", f"--key-file={self.directory}/{name}-key.pem"),
            *TIMING_FLAGS,
            *flags,
        ]
        with (self.directory / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(arguments, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def stop(self, name: str, how: signal.Signals = signal.SIGKILL) -> None:
        self.processes[name].send_signal(how)
        self.processes[name].wait()

    def call(self, name: str, path: str, body: Mapping[str, object]) -> Any:
        """One call at one member, as root if authentication is enabled. Raises one of CALL_ERRORS."""
        headers = {}
        if self._has_auth:
            login = self._post(name, "auth/authenticate", {"name": "root", "password": PASSWORD}, {})
            headers["Authorization"] = login["token"]
        return self._post(name, path, body, headers)

    def _post(self, name: str, path: str, body: Mapping[str, object], headers: dict[str, str]) -> Any:
        context = _unverified_tls()
        connection = http.client.HTTPSConnection(self.network.addresses[name], 2379, timeout=5, context=context)
        with closing(connection):
            connection.request("POST", f"/v3/{path}", json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read()
        if response.status != 200:
            raise OSError(f"{name} {path}: {text!r}")
        return json.loads(text)

    def insist(self, name: str, path: str, /, **body: object) -> Any:
        """`call`, repeated until it succeeds."""
        return wait_for_success(lambda: self.call(name, path, body), CALL_ERRORS, f"{path} at {name}", interval_s=0.3)

    def put(self, name: str, key: bytes, value: bytes) -> None:
        self.insist(name, "kv/put", key=encoded(key), value=encoded(value))

    def member_id(self, name: str) -> str:
        return self.insist(name, "maintenance/status")["header"]["member_id"]

    def wait_healthy(self) -> None:
        for name in self.programs:
            self.insist(name, "kv/range", key=encoded(b"health"))
        wait_until_settled([self.client_url(name) for name in self.programs], tls=_unverified_tls())

    def enable_auth(self) -> None:
        self.insist("m1", "auth/user/add", name="root", password=PASSWORD)
        self.insist("m1", "auth/role/add", name="root")
        self.insist("m1", "auth/user/grant", user="root", role="root")
        self.insist("m1", "auth/enable")
        (self.directory / "password").write_text(PASSWORD)
        self._has_auth = True
        self._write_config()

    def add_learner(self, name: str, program: Sequence[str]) -> None:
        self.network.add(name)
        self.insist("m1", "cluster/member/add", peerURLs=[self.peer_url(name)], isLearner=True)
        self.programs[name] = program
        self.issue_certificate(name)
        self.start(name, "--initial-cluster-state=existing")


# ---- faults: each lasts for its block


@contextmanager
def stopped(cluster: FaultCluster, *names: str) -> Iterator[None]:
    for name in names or (VICTIM,):
        cluster.stop(name)
    yield
    for name in names or (VICTIM,):
        cluster.start(name)


@contextmanager
def frozen(cluster: FaultCluster, name: str = VICTIM) -> Iterator[None]:
    cluster.processes[name].send_signal(signal.SIGSTOP)
    yield
    cluster.processes[name].send_signal(signal.SIGCONT)


@contextmanager
def partitioned(cluster: FaultCluster, name: str = VICTIM) -> Iterator[None]:
    cluster.network.isolate(name)
    yield
    cluster.network.heal()


@contextmanager
def partitioned_one_way(cluster: FaultCluster, name: str = VICTIM) -> Iterator[None]:
    """It receives raft messages but cannot send any.

    The receiver opens a raft stream, so the member's peer port is blocked. It would then fall back to POST requests.
    """
    posts = ("-s", cluster.network.addresses[name], "-m", "string", "--algo", "bm", "--string", "POST /raft")
    for other in cluster.programs.keys() - {name}:
        cluster.network.inside(other, "iptables", "-w", "-A", "INPUT", *posts, "-j", "DROP")
    cluster.network.inside(name, "iptables", "-w", "-A", "INPUT", "-p", "tcp", "--dport", "2380", "-j", "DROP")
    yield
    cluster.network.heal()


@contextmanager
def unreachable(cluster: FaultCluster, *names: str) -> Iterator[None]:
    """Packets from this machine to these members are dropped. The members reach each other."""
    for name in names or (VICTIM,):
        command("iptables", "-w", "-A", "OUTPUT", "-d", cluster.network.addresses[name], "-j", "DROP")
    yield
    command("iptables", "-w", "-F", "OUTPUT")


@contextmanager
def cut_off(cluster: FaultCluster) -> Iterator[None]:
    """This machine and m3 are cut off from m1 and m2, which keep serving.

    m3 is reconnected first: TCP's backoff can keep it partitioned for another minute, which would be a second fault.
    """
    with unreachable(cluster, "m1", "m2"):
        with partitioned(cluster):
            yield
        cluster.insist(VICTIM, "kv/range", key=encoded(b"health"))


@contextmanager
def restarted_without_quorum(cluster: FaultCluster) -> Iterator[None]:
    """After a power cut, only m3 starts."""
    with stopped(cluster, "m1", "m2"):
        cluster.stop(VICTIM)
        cluster.start(VICTIM)
        yield


def _fill_disk(filler: Path) -> None:
    with suppress(OSError), filler.open("wb", buffering=0) as file:
        while True:
            file.write(bytes(1 << 20))


@contextmanager
def disk_full(cluster: FaultCluster) -> Iterator[None]:
    """The member exits when a write finds no space."""
    filler = cluster.data_dir(VICTIM) / "filler"
    _fill_disk(filler)

    def has_exited() -> bool:
        cluster.put("m1", b"large", os.urandom(1 << 19))
        return cluster.processes[VICTIM].poll() is not None

    wait_until(has_exited, "the member exits", interval_s=0.2)
    yield
    filler.unlink()
    cluster.start(VICTIM)


@contextmanager
def alarm(cluster: FaultCluster, kind: str = "NOSPACE") -> Iterator[None]:
    member_id = cluster.member_id(VICTIM)
    cluster.insist("m1", "maintenance/alarm", action="ACTIVATE", memberID=member_id, alarm=kind)
    yield
    cluster.insist("m1", "maintenance/alarm", action="DEACTIVATE", memberID=member_id, alarm=kind)


@contextmanager
def corrupt(cluster: FaultCluster) -> Iterator[None]:
    """A value in the member's database changes. The kit raises the alarm that etcd's periodic check would raise."""
    original, damaged = b"original-value-of-the-kit", b"damaged!-value-of-the-kit"

    def replace_in_database(old: bytes, new: bytes) -> None:
        cluster.stop(VICTIM, signal.SIGTERM)
        database = cluster.data_dir(VICTIM) / "member/snap/db"
        data = database.read_bytes()
        assert old in data
        database.write_bytes(data.replace(old, new))
        cluster.start(VICTIM)

    cluster.put(VICTIM, b"corruptible", original)
    replace_in_database(original, damaged)
    with alarm(cluster, "CORRUPT"):
        yield
        replace_in_database(damaged, original)


@contextmanager
def certificates_expired(cluster: FaultCluster, *names: str) -> Iterator[None]:
    """Members read their certificate files at each handshake."""
    for name in names or (VICTIM,):
        cluster.issue_certificate(name, lasts_s=-60)
    yield
    for name in names or (VICTIM,):
        cluster.issue_certificate(name)


@contextmanager
def target_down(cluster: FaultCluster) -> Iterator[None]:
    """The path to the backup directory fails with an error, as on a broken mount."""
    storage = cluster.target.parent
    moved = storage.rename(storage.with_name("storage.away"))
    storage.symlink_to(storage)
    yield
    storage.unlink()
    moved.rename(storage)


@contextmanager
def target_full(cluster: FaultCluster) -> Iterator[None]:
    filler = cluster.target / "filler"
    _fill_disk(filler)
    yield
    filler.unlink()


@dataclass(frozen=True)
class Fault:
    """A fault of three members, and what `balsadm status` must report while it lasts."""

    inject: Callable[[FaultCluster], AbstractContextManager[None]]
    finding: tuple[str, str]
    """The ID and subject of the only root cause."""
    state: str
    health: Mapping[str, str] = field(default_factory=dict)
    """The verdicts other than `healthy`."""
    exit_code: int = 1


MEMBER_DOWN = ("member-down", VICTIM)
NO_LEADER = ("no-leader", "")
ALL = ("m1", "m2", "m3")
FAULTS = {
    "stopped": Fault(stopped, MEMBER_DOWN, "edge", {VICTIM: "stopped"}),
    "frozen": Fault(frozen, MEMBER_DOWN, "edge", {VICTIM: "hung"}),
    "partitioned": Fault(partitioned, MEMBER_DOWN, "edge", {VICTIM: "partitioned"}),
    "partitioned-one-way": Fault(partitioned_one_way, MEMBER_DOWN, "edge", {VICTIM: "partitioned"}),
    "unreachable": Fault(unreachable, ("member-hidden", VICTIM), "hidden", {VICTIM: "unreachable"}, exit_code=0),
    "cut-off": Fault(cut_off, NO_LEADER, "unknown", {"m1": "down", "m2": "down", VICTIM: "no-quorum"}),
    "no-quorum": Fault(
        restarted_without_quorum, NO_LEADER, "no-leader", {"m1": "stopped", "m2": "stopped", VICTIM: "no-quorum"}
    ),
    "certificate-expired": Fault(certificates_expired, ("cert-expiry", VICTIM), "edge", {VICTIM: "tls-rejected"}),
    "all-certificates-expired": Fault(
        lambda cluster: certificates_expired(cluster, *ALL),
        ("cert-expiry", "m1"),
        "unknown",
        dict.fromkeys(ALL, "tls-rejected"),
    ),
    "quota-full": Fault(alarm, ("alarm-space", ""), "alarm"),
    "corrupt": Fault(corrupt, ("alarm-corrupt", VICTIM), "alarm", {VICTIM: "corrupt"}),
    "disk-full": Fault(disk_full, MEMBER_DOWN, "edge", {VICTIM: "stopped"}),
    "target-down": Fault(target_down, ("backup-target-unreachable", ""), "well", exit_code=0),
    "target-full": Fault(target_full, ("backup-target-full", "prod"), "well"),
}
