"""Waits for Patroni's nodes, and opens the elections that a way back in time has closed (history/writing/patroni.py).

    closed --all nodes have reported, or the operator accepts the loss--> open --Patroni elects--> it has a leader

The command that has closed an election does this, and so does `recover` on any machine. Only balsadm's wait has a
limit: the election stays closed after it.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.v2_api import V2Error
from balsad.balsadm.history.writing import patroni
from balsad.balsadm.history.writing.elections import (
    Election,
    index_key,
    read_election,
    read_elections,
    swap,
    unread_finding,
)
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.output.terminal import visible
from balsad.balsadm.texts import Note
from balsad.errors import PermissionDeniedError, RequestError


def open_elections(
    cluster: ClusterClient,
    output: Reporter,
    *,
    waits: bool = True,
    accepted: Collection[str] = (),
    confirm: Callable[[Election], None] = lambda _: None,
) -> list[Finding]:
    """Open each election that can be opened. Returns a finding for each scope that has no leader in the end.

    `accepted` are the scopes that are opened without their absent nodes. `confirm` is called before the first write
    to a scope, and may raise. Without `waits`, only the nodes that have already reported count.
    """
    try:
        elections = read_elections(cluster)
    except RequestError as error:
        return [unread_finding("", error.text)]
    began, findings = time.monotonic(), []
    for election in elections:
        opener = _Opener(cluster, output, election)
        is_accepted = election.name in accepted
        if waits and not is_accepted:
            opener.await_nodes(began)
        if opener.can_open(is_accepted=is_accepted) and not opener.election.leader:
            confirm(opener.election)
        if finding := opener.finish(is_accepted=is_accepted):
            findings.append(finding)
    return findings


def catch_up(cluster: ClusterClient, last: Sequence[Election]) -> None:
    """Give a new cluster the positions that the old one had when it stopped. Its data has those of the plan.

    They decide which standby is refused if the primary has died meanwhile, and so cannot write them again.
    """
    for old in last:
        new = read_election(cluster, old.api, old.scope)
        if not new.error and (write := patroni.catching_up(old.scope, new.values, old.values)):
            with suppress(PermissionDeniedError, V2Error):  # the restored users may differ
                swap(cluster, old.api, write)


class _Opener:
    """Takes one election as far as it can go."""

    def __init__(self, cluster: ClusterClient, output: Reporter, election: Election) -> None:
        self.election = election
        """As it was last read."""
        self._cluster = cluster
        self._output = output

    def await_nodes(self, began: float) -> None:
        """Wait until it is open or can be opened. A node whose PostgreSQL is starting gets more time."""
        is_announced = False
        while (closed := self.election.closed) is not None and not closed.is_ready:
            limit_s = TIMING.wait_s if closed.is_starting else self._limit_s
            if time.monotonic() - began > limit_s:
                return
            if not is_announced:
                self._output.status("election.awaits-nodes", scope=self.election.name, seconds=round(limit_s))
                is_announced = True
            self._poll()

    def can_open(self, *, is_accepted: bool) -> bool:
        closed = self.election.closed
        if closed is None or not closed.opening:
            return False
        return closed.is_ready or (is_accepted and not self.election.leader)

    def finish(self, *, is_accepted: bool) -> Finding | None:
        """Open it if that is permitted, wait for its leader, and delete its index key."""
        deadline, is_elected = time.monotonic() + self._limit_s, False
        while time.monotonic() < deadline and not self.election.error:
            closed = self.election.closed
            if closed is not None and self.can_open(is_accepted=is_accepted):
                is_elected = closed.has_reports
                self._write(closed)
            elif not is_elected or (closed is None and self.election.leader):
                break
            self._poll()

        election = self.election
        if election.error or election.closed is not None:
            return election.finding
        with suppress(RequestError):  # an outdated index key does no harm
            key = index_key(election.api, election.scope)
            self._cluster.run(self._cluster.client.kv.delete(key, timeout=self._cluster.timeout_s))
        if election.leader:
            self._output.add_result(Note("election.leader", {"scope": election.name, "node": visible(election.leader)}))
        elif is_elected:
            return Finding(id="election-undecided", about=election.name, severity="error", remedy="patronictl list")
        elif is_accepted:
            self._output.add_result(Note("election.opened", {"scope": election.name}))
        return None

    @property
    def _limit_s(self) -> float:
        return min(TIMING.wait_s, TIMING.election_ttls * patroni.ttl_s(self.election.scope, self.election.values))

    def _write(self, closed: patroni.ClosedElection) -> None:
        """A key that has changed ends the attempt. The next one starts from the new values."""
        try:
            all(swap(self._cluster, self.election.api, write) for write in closed.opening)
        except (RequestError, V2Error) as error:
            self.election = replace(self.election, error=str(error))

    def _poll(self) -> None:
        if not self.election.error:
            time.sleep(TIMING.poll_s)
            self.election = _read_patiently(self._cluster, self.election)


def _read_patiently(cluster: ClusterClient, election: Election) -> Election:
    """Read an election again. A failure counts only if it outlasts a change of etcd's leader."""
    deadline = time.monotonic() + TIMING.settle_s
    while (read := read_election(cluster, election.api, election.scope)).error and time.monotonic() < deadline:
        time.sleep(TIMING.poll_s)
    return read
