"""Clusters of balsad and real etcd members on free ports."""

from __future__ import annotations

import contextlib
import json
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.kit.clients.v3 import connect
from tests.kit.clusters.settling import TIMING_FLAGS, wait_until_settled
from tests.kit.processes.servers import HeldPort, Member, Program, fetch, run_tool
from tests.kit.real import real_etcdctl
from tests.kit.waiting import wait_until

READY_S = 120.0
ADDED_AT_ONCE = "--strict-reconfig-check=false"
"""By default a member can be added only after the others have been connected for five seconds."""
_FLAGS = (*TIMING_FLAGS, "--log-level=warn")


@dataclass
class Seat:
    """A member's name and ports, which are kept when the member is replaced."""

    name: str
    client: HeldPort = field(default_factory=HeldPort)
    peer: HeldPort = field(default_factory=HeldPort)

    @property
    def peer_url(self) -> str:
        return f"http://127.0.0.1:{self.peer.number}"

    @property
    def client_url(self) -> str:
        return f"http://127.0.0.1:{self.client.number}"


class _Ports:
    """The port attributes of a Member."""

    def __init__(self, seat: Seat) -> None:
        self.client_port = seat.client
        self.peer_port = seat.peer


def _lists_unstarted_member(seat: Seat, peer_url: str) -> bool:
    members = json.loads(fetch(f"{seat.peer_url}/members")[1])
    return any(peer_url in member["peerURLs"] and not member.get("name") for member in members)


class Cluster:
    def __init__(self, directory: Path, seats: list[Seat], flags: tuple[str, ...]) -> None:
        self.directory = directory
        self.seats = seats
        self.flags = flags
        self.members: dict[str, Member] = {}
        self._generation = 0

    @property
    def initial(self) -> str:
        return ",".join(f"{seat.name}={seat.peer_url}" for seat in self.seats)

    def seat(self, name: str) -> Seat:
        return next(seat for seat in self.seats if seat.name == name)

    def start(self, name: str, program: Program, *flags: str, data: str = "") -> Member:
        """Start a member on its seat; `data` names another data dir than its own."""
        seat = self.seat(name)
        member = Member(
            program,
            self.directory / (data or name),
            (f"--name={name}", f"--initial-cluster={self.initial}", *_FLAGS, *self.flags, *flags),
            _Ports(seat),  # type: ignore[arg-type]
        )
        self.members[name] = member
        return member

    def add(self, name: str, program: Program, *flags: str, learner: bool = False) -> Member:
        """Add a member to the running cluster, and start it with an empty data dir."""
        if all(seat.name != name for seat in self.seats):
            self.seats.append(Seat(name))
        url = self.seat(name).peer_url
        extra = ["--learner"] if learner else []
        self.until(
            f"{name} may be added", lambda: "added" in self.ctl("member", "add", name, f"--peer-urls={url}", *extra)
        )
        # The new member exits if it gets the member list from a peer that has not applied the addition yet.
        self.until(
            f"all running members list {name}",
            lambda: all(
                member.process.poll() is not None or _lists_unstarted_member(self.seat(other), url)
                for other, member in self.members.items()
            ),
        )
        self._generation += 1
        return self.start(name, program, "--initial-cluster-state=existing", *flags, data=f"{name}.{self._generation}")

    def replace(self, name: str, program: Program, *flags: str, killed: bool = False) -> None:
        """Replace a member by a new one with the same addresses. With `killed`, kill it before it is removed."""
        others = [seat.name for seat in self.seats if seat.name != name]
        old_id = self.id_of(name)
        if killed:
            self.members[name].kill()

        def is_removed() -> bool:
            output = self.ctl("member", "remove", old_id, at=others[0], check=False)
            return "removed from cluster" in output or "member not found" in output

        self.until(f"{name} may go", is_removed)
        self.members.pop(name).kill()
        self.add(name, program, *flags)
        self.wait_healthy(name)

    def ctl(self, *arguments: str, at: str = "", check: bool = True) -> str:
        """The output of the real etcdctl for one member, or for all that were started."""
        names = [at] if at else list(self.members)
        endpoints = ",".join(self.seat(name).client_url for name in names)
        return run_tool(real_etcdctl(), f"--endpoints={endpoints}", *arguments, check=check, logs=self.logs)

    def logs(self) -> str:
        return "\n".join(member.logs(30) for member in self.members.values())

    def wait_healthy(self, *names: str) -> None:
        """Wait until these members, or all that were started, have settled."""
        members = [self.members[name] for name in names or self.members]
        wait_until_settled(
            [member.client_url for member in members],
            partial=len(members) < len(self.seats),
            logs=self.logs,
            processes=[member.process for member in members],
        )

    def until(self, what: str, check: Callable[[], bool], seconds: float = READY_S) -> None:
        """Wait until `check` is true. The timeout error contains all logs."""
        wait_until(
            check,
            lambda: f"{what}\n{self.logs()}",
            timeout_s=seconds,
            interval_s=0.1,
            ignoring=(Exception, pytest.fail.Exception),
        )

    def id_of(self, name: str) -> str:
        """The member's id as its peers print it."""
        for line in self.ctl("member", "list").splitlines():
            fields = line.split(", ")
            if fields[3] == self.seat(name).peer_url:
                return fields[0]
        pytest.fail(f"no member {name}\n{self.logs()}")

    def leader(self) -> str:
        """The leader's name."""
        for name in self.members:
            with connect(f"127.0.0.1:{self.seat(name).client.number}") as v3:
                status = v3.status()
                if status.leader and status.leader == status.header.member_id:
                    return name
        pytest.fail(f"no leader\n{self.logs()}")

    def make_leader(self, name: str) -> None:
        if self.leader() != name:
            self.ctl("move-leader", self.id_of(name))
            self.until(f"{name} leads", lambda: self.leader() == name)
            self.wait_healthy(*(other for other, member in self.members.items() if member.is_healthy()))

    def assert_equal(self) -> None:
        """Assert that all members have the same HashKV."""

        def same() -> bool:
            hashes = {line.split(", ")[1] for line in self.ctl("endpoint", "hashkv").splitlines()}
            return len(hashes) == 1

        self.until("equal HashKV", same)

    def stop(self) -> None:
        for member in self.members.values():
            with contextlib.suppress(Exception):
                member.kill()


class Load:
    """While entered, writes increasing numbers to a few keys through any available member."""

    def __init__(self, members: Cluster) -> None:
        self._members = members
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.acknowledged = 0
        self.last: dict[bytes, int] = {}

    def __enter__(self) -> Load:
        self._thread.start()
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        try:
            if failure is None:
                self._members.until("a hundred puts", lambda: self.acknowledged > 100)
        finally:
            self._stop.set()
            self._thread.join()

    def _run(self) -> None:
        number = 0
        while not self._stop.is_set():
            for seat in list(self._members.seats):
                try:
                    with connect(f"127.0.0.1:{seat.client.number}") as v3:
                        for _ in range(50):
                            number += 1
                            key = b"load-%d" % (number % 7)
                            v3.put(key, b"%d" % number)
                            self.last[key] = number
                            self.acknowledged += 1
                            if self._stop.is_set():
                                return
                except Exception:
                    self._stop.wait(0.05)

    def assert_kept(self, at: str) -> None:
        """Assert that this member has every acknowledged write."""
        assert self.acknowledged > 100
        with connect(f"127.0.0.1:{self._members.seat(at).client.number}") as v3:
            for key, value in self.last.items():
                stored = v3.range(key).kvs[0].value
                assert int(stored) >= value, f"{key!r}: {stored!r}, acknowledged {value}"


@contextlib.contextmanager
def cluster(directory: Path, programs: dict[str, Program], *flags: str) -> Iterator[Cluster]:
    """Start a new cluster, wait until it is healthy, and stop it when the block ends."""
    new_cluster = Cluster(directory, [Seat(name) for name in programs], flags)
    try:
        for name, program in programs.items():
            new_cluster.start(name, program)
        new_cluster.wait_healthy()
        yield new_cluster
    finally:
        new_cluster.stop()
        for seat in new_cluster.seats:
            seat.client.release()
            seat.peer.release()
