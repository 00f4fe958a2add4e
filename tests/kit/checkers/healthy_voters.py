"""Continuous check that nothing but the test's own faults stops a healthy voter.

A voter is healthy if its process runs and its own member list shows it as a voter. A member that responds slowly,
for example during defragmentation, keeps its previous state.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Protocol
from urllib.parse import urlsplit

from balsad.client import Client
from balsad.client.loops import SmallLoop
from balsad.errors import RequestError

PAUSE_S = 0.2
ANSWER_S = 30.0


class Voter:
    """A member, and the faults that the test injects into it."""

    def __init__(self, name: str, client_url: str) -> None:
        self.name, self.client_url = name, client_url
        self.faults = 0
        self._is_ending = False

    @property
    def may_end(self) -> bool:
        return self._is_ending

    @contextmanager
    def ended(self) -> Iterator[None]:
        """In this block the test stops the member or has it replaced."""
        self._is_ending = True
        try:
            yield
        finally:
            self.faults += 1
            self._is_ending = False


class Voters(Protocol):
    @property
    def hosts(self) -> Sequence[Voter]: ...

    def client(self, *hosts: Voter, loop: SmallLoop) -> Client: ...


@contextmanager
def none_is_ended(cluster: Voters) -> Iterator[None]:
    """Fail the test if a healthy voter stops in this block without an injected fault."""
    voters = HealthyVoters(cluster)
    try:
        yield
    finally:
        voters.end()
    assert voters.seen and voters.looked_on
    assert not voters.lost, f"healthy voters were ended: {voters.lost}"


class HealthyVoters:
    """`lost` names each voter that stopped without an injected fault."""

    def __init__(self, cluster: Voters) -> None:
        self._cluster = cluster
        self._loop = SmallLoop()
        self._has_ended = threading.Event()
        self._healthy: dict[str, int] = {}
        """Each healthy voter's fault count when it was last seen."""
        self.seen: set[str] = set()
        self.lost: list[str] = []
        self.looked_on = True
        self._thread = threading.Thread(target=self._poll, daemon=True)
        self._thread.start()

    def end(self) -> None:
        self.looked_on = self._thread.is_alive()
        self._has_ended.set()
        self._thread.join(2 * ANSWER_S)

    def _poll(self) -> None:
        while not self._has_ended.wait(PAUSE_S):
            for host in self._cluster.hosts:
                self._poll_host(host)

    def _poll_host(self, host: Voter) -> None:
        faults, may_end = host.faults, host.may_end
        is_healthy = self._is_healthy(host)
        if may_end or host.may_end or host.faults != faults:
            self._healthy.pop(host.name, None)
        elif is_healthy:
            self._healthy[host.name] = faults
            self.seen.add(host.name)
        elif is_healthy is False and self._healthy.pop(host.name, None) == faults:
            self.lost.append(host.name)

    def _is_healthy(self, host: Voter) -> bool | None:
        """None if the member does not respond."""
        url = urlsplit(host.client_url)
        try:
            socket.create_connection((url.hostname, url.port), ANSWER_S).close()
        except ConnectionRefusedError:
            return False
        except OSError:
            return None
        client = self._cluster.client(host, loop=self._loop)
        try:
            listed = self._loop.run(client.cluster.members(linearizable=False, timeout=ANSWER_S))
        except RequestError:
            return None
        finally:
            self._loop.run(client.close())
        return any(listed.header.member_id == member.ID and not member.isLearner for member in listed.members)
