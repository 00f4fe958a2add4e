"""One oracle for every interrupted operation, on hosts whose power can be cut.

    Trial(cluster, at="place-all:done", fault=Fault.ALL, continue_on=cluster.hosts[2]).run("balsadm recover")

The operator types the command on the first host. After each fault, the operator starts again at bare `recover`, on the
host `continue_on`, and types only what balsadm prints. It must end with all members, every acknowledged write, and no
revision used twice. A traceback, a timeout, the same advice twice, or exit code 0 beside a waiting member fails.
So does a cut that changes any file: at each moment, all that balsadm has written must be on disk.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from enum import Enum, auto

from balsad.errors import RequestError
from tests.kit.clusters.settling import ELECTION_MS, HEARTBEAT_MS
from tests.kit.hosts.power_hosts import PowerHost, cut_power
from tests.kit.hosts.tls_cluster import UNIT, TlsCluster
from tests.kit.processes.sandbox import ROOT
from tests.kit.programs.stepped_repair import MARK
from tests.kit.random_operator.advice import Facts, applicable_commands, asks_for_confirmation
from tests.kit.waiting import TIMEOUT_S

RECOVER = "balsadm recover"
_RESUME = "balsadm recover resume"
_READS = "balsadm (doctor|status)"
_PROGRESS = "\f"
"""Marks a moment in the output. The advice before the last one is outdated."""
EXIT = "exit"
"""The moment at which the operation has ended with exit code 0."""
EACH_STEP = rf"(?!end:).*:done|{EXIT}"
_MAY_CHANGE = re.compile(
    r"/member$"  # a server that starts without data creates it
    r"|/repair\.[^/]*/db\.[^/]*\.[0-9a-f-]{36}$"  # a patched db is made again after a boot
    r"|/repair\.[^/]*/patch\.\d+"  # its temporary files, which are removed with their directory
    r"|^/var/lib/balsad/(?!repairs/2|backups?$)"  # locks of this machine, and the working files of a running guard
)


class Fault(Enum):
    KILL = auto()
    """`kill -9` of balsadm."""
    ONE = auto()
    """A power cut on the host that the step names, or else on each in turn. On another host, balsadm continues."""
    ALL = auto()


class PowerCluster(TlsCluster):
    """Its units are enabled. Only the first host has a cluster file."""

    hosts: list[PowerHost]
    timing = "observe_s=0,lock_ttl_s=6,small_data_mib=0"
    """BALSAD_TIMING on the hosts."""

    def settings(self, host):
        timing = {"election-timeout": str(ELECTION_MS), "heartbeat-interval": str(HEARTBEAT_MS)}
        return super().settings(host) | timing

    def install(self) -> None:
        super().install()
        first = self.hosts[0]
        for name, path in self.local.items():
            first.write(f"/etc/balsad/{name}.pem", path.read_text())
        files = "".join(f'{name} = "/etc/balsad/{name}.pem"\n' for name in self.local)
        first.write("/etc/balsad/clusters.toml", f"[clusters.prod]\nendpoints = {json.dumps(self.urls)}\n{files}")
        for host in self.hosts:
            host.run(f"printf '[Install]\\nWantedBy=multi-user.target\\n' >> {UNIT}; systemctl enable etcd")
            host.flush()

    def shell_line(self, line: str) -> str:
        """For a host's shell. `balsadm` waits at each moment if it has an input: see stepped_repair.py."""
        path = os.pathsep.join(filter(None, (os.environ.get("PYTHONPATH"), str(ROOT))))
        variables = f"HOME=/root LANG=C.UTF-8 PYTHONDONTWRITEBYTECODE=1 PYTHONPATH={path} BALSAD_TIMING={self.timing}"
        program = f'{shlex.quote(sys.executable)} -m tests.kit.programs.stepped_repair "$@"'
        return f"export {variables}; balsadm() {{ {program}; }}; {line}"


class Trial:
    """`at` is a pattern. The fault strikes once at each moment that matches it, also in the commands that follow.

    The moments are EXIT and those of stepped_repair.py. From its second time in a command, one ends in `#2` and so on.
    `facts` has what only the operator knows. `first_aid` replaces bare `recover` for a command without a journal.
    """

    def __init__(
        self,
        cluster: PowerCluster,
        *,
        at: str,
        fault: Fault = Fault.ALL,
        continue_on: PowerHost | None = None,
        facts: Facts | None = None,
        first_aid: str = RECOVER,
    ) -> None:
        self.cluster, self.at, self.fault, self.first_aid = cluster, re.compile(at), fault, first_aid
        self.host = cluster.hosts[0]
        self.continue_on = continue_on or self.host
        self.facts = facts or Facts()
        self.moments: list[str] = []
        """Those at which the fault has struck."""
        self.discarded_cluster_id = 0
        """The cluster whose later writes a restore gives up."""
        self.has_load = True
        self.commands: list[str] = []
        self._writes: dict[bytes, tuple[int, int]] = {}

    def run(self, command: str) -> None:
        """Returns once the cluster has passed all checks."""
        with self._load():
            self._follow_advice(command)
            self.adopt_result()
            self.cluster.wait_until_serving()
        assert self.moments, f"no moment matches {self.at.pattern}"
        listed = self.cluster.request(lambda client: client.cluster.members(timeout=TIMEOUT_S)).members
        expected = [(f"https://{host.address}:2380", False) for host in self.cluster.hosts]
        assert sorted((member.peerURLs[0], member.isLearner) for member in listed) == sorted(expected)
        kept = {key for key, (cluster_id, _) in self._writes.items() if cluster_id != self.discarded_cluster_id}
        self.cluster.acknowledged |= kept
        self.cluster.assert_no_write_lost()
        revisions = [revision for _, revision in self._writes.values()]
        assert revisions == sorted(set(revisions)), "a revision was used twice, or has gone back"
        print(f"{len(self.moments)} faults passed ({self.fault.name}): {' '.join(self.moments)}", flush=True)

    def adopt_result(self) -> None:
        """For a subclass: update `cluster` after an operation that changes how it is reached."""

    def _follow_advice(self, command: str) -> None:
        advised: set[str] = set()
        while True:
            struck = len(self.moments)
            code, output = self._type(command)
            assert "Traceback" not in output and "Timed out" not in output, f"`{command}`:\n{output}"
            has_ended = code == 0 and not command.startswith("balsadm recover abandon")
            if len(self.moments) > struck:
                advised.clear()
            if code is None or (has_ended and self._strike(EXIT)):
                self.host, command = self.continue_on, RECOVER if has_ended else self.first_aid
            elif has_ended and command == RECOVER:
                return
            else:
                command = RECOVER if has_ended else self._choose(output)
                assert has_ended or command not in advised, f"the same advice twice: {command}\n{output}"
                advised.add(command)

    def _choose(self, output: str) -> str:
        """The first printed command that changes something. The operator would rather resume than abandon."""
        printed = applicable_commands(output.rpartition(_PROGRESS)[2], self.facts)
        assert printed, f"no command to continue with:\n{output}"
        advice = [line for line in printed if not re.match(_READS, line)]
        return _RESUME if _RESUME in advice else next(iter(advice), RECOVER)

    def _type(self, command: str) -> tuple[int | None, str]:
        """The exit code and the output of a command. It has no code if the fault has ended it."""
        self.commands.append(command)
        program, *arguments = shlex.split(command)
        line = f"{command} --yes" if program == "balsadm" and asks_for_confirmation(arguments) else command
        print(f"{time.strftime('%X')} {self.host.name}$ {line}", flush=True)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        lines, counts = [], Counter[str]()
        with subprocess.Popen(self.host.command("sh", "-c", self.cluster.shell_line(line)), **pipes) as process:
            for text in map(bytes.decode, process.stdout):
                if not text.startswith(MARK):
                    lines.append(text)
                    print(text.strip() and f"    {text}", end="", flush=True)
                    continue
                moment = text.removeprefix(MARK).strip()
                counts[moment] += 1
                lines.append(_PROGRESS)
                victims = self._strike(moment if counts[moment] == 1 else f"{moment}#{counts[moment]}")
                if self.host in victims:
                    return None, "".join(lines)
                os.write(process.stdin.fileno(), b"\n")
        print(f"    exit code {process.returncode}", flush=True)
        return process.returncode, "".join(lines)

    def _strike(self, moment: str) -> list[PowerHost]:
        """Returns the hosts that the fault has struck, which are up again."""
        if moment in self.moments or not self.at.fullmatch(moment):
            return []
        self.moments.append(moment)
        victims = self.choose_victims(moment)
        print(f"{time.strftime('%X')} --- {moment}: {self.fault.name}, {[host.name for host in victims]}", flush=True)
        if self.fault is Fault.KILL:
            self.host.run("pkill -KILL -f 'programs[.]stepped_repair'", check=False)  # in the host's PID namespace
            return victims
        listings = [host.listing() for host in victims]
        cut_power(victims)
        for host, before in zip(victims, listings, strict=True):
            self.boot(host)
            changed = {path for path, _ in before.items() ^ host.listing().items() if not _MAY_CHANGE.search(path)}
            assert not changed, f"not on the disk of {host.name} at {moment}: {sorted(changed)}"
        return victims

    def boot(self, host: PowerHost) -> None:
        host.boot()

    def choose_victims(self, moment: str) -> list[PowerHost]:
        hosts = list(dict.fromkeys([*self.cluster.hosts, *self.cluster.spares]))
        if self.fault is not Fault.ONE:
            return hosts if self.fault is Fault.ALL else [self.host]
        named = [host for host in hosts if f":{self.cluster.name(host)}:" in moment]
        return named or [hosts[len(self.moments) % len(hosts)]]

    @contextmanager
    def _load(self) -> Iterator[None]:
        """Write during the block, whenever a member accepts it."""
        stop = threading.Event()

        def write() -> None:
            while not stop.wait(0.3):
                key = f"load/{time.time_ns()}".encode()
                with suppress(RequestError):
                    header = self.cluster.request(lambda client, key=key: client.kv.put(key, "x", timeout=1)).header
                    self._writes[key] = (header.cluster_id, header.revision)

        thread = threading.Thread(target=write, daemon=True)
        if self.has_load:
            thread.start()
        try:
            yield
        finally:
            stop.set()
            if thread.is_alive():
                thread.join()
