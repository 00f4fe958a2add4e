"""`Sampler`: reads all members at intervals, and returns what happened in between. It writes nothing to the cluster.

Each member has a `MemberReader`. balsad counts its own load by prefix and client. etcd does not, so the sampler watches
its writes through one member (`WriteWatch`), and reads its slow-request log when the diagnosis needs that.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.cluster.connection import Connection, page_tls
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import PROBE_TIMEOUT_S, MemberStatus, probe_cluster, run_concurrently
from balsad.balsadm.cluster.routes import member_urls
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.performance import diagnosis, loads
from balsad.balsadm.performance.calls import total_calls, without_own_watches
from balsad.balsadm.performance.host_probe import probe_of
from balsad.balsadm.performance.member_reader import MemberReader
from balsad.balsadm.performance.samples import ClusterSample, Gap, MemberSample, merge
from balsad.balsadm.performance.write_watch import WriteWatch
from balsad.balsadm.texts import Texts
from balsad.base.load import PROBE_KEY
from balsad.client.client import Client
from balsad.client.loops import sleep
from balsad.errors import RequestError

STEP_S: Final = 2.0
WINDOW_S: Final = 6.0
"""The shortest time on which a finding is based."""
TAIL_PROBES: Final = 10
"""Enough timed reads for each reading to show the tail of their latency within WINDOW_S."""
_ROUND_TRIP_WAIT_S: Final = 35.0
_DISCOVERY_INTERVAL_S: Final = 60.0
_HOST_PAUSE_S: Final = 120.0
_BUSY_HOST_PAUSE_S: Final = 30.0
"""Between the readings of a host while a finding needs its socket table."""
_STEPS_FOR_CLIENTS: Final = 4
_HOST_WAIT_S: Final = 15.0
_CLOSE_WAIT_S: Final = 2.0
_POLL_S: Final = 0.02


def reachable_members(statuses: Sequence[MemberStatus]) -> list[KnownMember]:
    """The started members, each with the one client URL at which it responded or was last tried."""
    return [replace(status.known, client_urls=(status.endpoint,)) for status in statuses if status.endpoint]


class Sampler:
    """Call `start`, then `next` or `observe` for each sample, and finally `close`."""

    def __init__(
        self,
        client: Client,
        connection: Connection,
        texts: Texts,
        *,
        uses_ssh: bool,
        names_load: bool = True,
        lists_clients: bool = False,
        probes: int = 1,
        installations: Mapping[str, Installation] | None = None,
    ) -> None:
        """`names_load`: find out who causes the load. Without it, no watch, log or host usage is read.

        `lists_clients`: read the hosts' socket tables also without a finding, and as often as their budget allows.
        `probes` is the number of timed reads in each reading of a member. `installations` are those already inspected.
        """
        self._probes = probes
        self._client, self._connection, self._texts = client, connection, texts
        self._uses_ssh, self._installations = uses_ssh, dict(installations or {})
        self._lists_clients = self._wants_clients = lists_clients
        self._names_load = names_load
        self._tls = page_tls(connection)
        self._readers: list[MemberReader] = []
        self._watch: WriteWatch | None = None
        self._read_at = self._discovered_at = 0.0

    async def start(self, members: Sequence[KnownMember]) -> None:
        """Take the first reading."""
        await self._set_members(members)
        await self._read()

    async def close(self) -> None:
        if self._watch is not None:
            self._watch.close()
        await self._await_hosts(_CLOSE_WAIT_S)
        await self._set_members(())

    async def next(self, interval_s: float, *, host_wait_s: float = 0.0) -> ClusterSample:
        """The sample that ends `interval_s` after the previous one, or later if the members respond slowly.

        A host that takes more than `host_wait_s` longer is in a later sample.
        """
        if time.monotonic() > self._discovered_at + _DISCOVERY_INTERVAL_S or not self._readers:
            self._discovered_at = time.monotonic()
            with suppress(RequestError):  # the known members are still read, and their errors reported
                await self._set_members(reachable_members(await probe_cluster(self._client, PROBE_TIMEOUT_S)))
        self._begin_host_readings()
        await sleep(self._client.loop, max(0.0, self._read_at + interval_s - time.monotonic()))
        await self._await_hosts(host_wait_s)
        sample = await self._with_host_reports(await self._read())
        self._wants_clients = self._needs_clients(sample)
        return sample

    async def observe(self, seconds: float) -> ClusterSample:
        """One sample of at least this duration. It is extended while a suspicion needs more evidence."""
        sample = await self.next(min(seconds, STEP_S), host_wait_s=_HOST_WAIT_S)
        steps = [sample]
        if any(reader.has_been_slow for reader in self._readers):
            seconds = max(seconds, WINDOW_S)  # a shorter sample can fall between two requests of a heavy client
        while sample.seconds < seconds or self._needs_evidence(sample, len(steps)):
            self._wants_clients |= diagnosis.needs_sockets(sample)
            steps.append(await self.next(STEP_S, host_wait_s=STEP_S if self._silent_hosts() else _HOST_WAIT_S))
            sample = merge(steps)
        reason = self._texts("problem.top-host-slow", seconds=int(_HOST_WAIT_S))
        silent = [Gap("resources", reader.member.name, reason) for reader in self._silent_hosts()]
        return replace(sample, gaps=(*sample.gaps, *silent))

    def _needs_evidence(self, sample: ClusterSample, step_count: int) -> bool:
        """Whether to observe longer: to confirm a suspicion, to name a client, or until round trips are reported."""
        if sample.seconds < WINDOW_S and diagnosis.is_suspicious(sample):
            return True
        if step_count < _STEPS_FOR_CLIENTS and self._needs_clients(sample) and diagnosis.awaits_sockets(sample):
            return True
        return sample.seconds < _ROUND_TRIP_WAIT_S and diagnosis.awaits_round_trips(sample)

    def _needs_clients(self, sample: ClusterSample) -> bool:
        return self._lists_clients or diagnosis.needs_sockets(sample)

    def _begin_host_readings(self) -> None:
        """Let each host's monitor begin a reading in the background, if its pause since the last one is over."""
        if self._lists_clients:
            pause_s = 0.0
        else:
            pause_s = _BUSY_HOST_PAUSE_S if self._wants_clients else _HOST_PAUSE_S
        for reader in self._readers:
            if self._names_load and reader.monitor is not None and not reader.sample.error:
                reader.monitor.begin(pause_s, wants_clients=self._wants_clients)

    def _silent_hosts(self) -> list[MemberReader]:
        """The readers whose host has not yet returned the reading that was begun."""
        return [reader for reader in self._readers if reader.monitor is not None and reader.monitor.is_reading]

    async def _await_hosts(self, timeout_s: float) -> None:
        deadline = time.monotonic() + timeout_s
        while self._silent_hosts() and time.monotonic() < deadline:
            await sleep(self._client.loop, _POLL_S)

    async def _set_members(self, members: Sequence[KnownMember]) -> None:
        """Keep the readers of the members that are unchanged, create the others, and close those that are left."""
        previous = {reader.member: reader for reader in self._readers}
        self._readers = [previous.pop(member) if member in previous else self._new_reader(member) for member in members]
        self._discovered_at = time.monotonic()
        for reader in previous.values():
            await reader.client.close()

    def _new_reader(self, member: KnownMember) -> MemberReader:
        known = self._installations.pop(member.name, None)
        host = probe_of(member, self._connection, uses_ssh=self._uses_ssh, known=known)
        url = member_urls(member.client_urls)[0]
        metrics_url = self._connection.metrics_url(member.name, url)
        return MemberReader(member, self._client.only(url), metrics_url, self._tls, host, self._probes)

    async def _read(self) -> ClusterSample:
        """Read all members at once, and return the sample since the previous call, without the sampler's own load."""
        readers, end, own_requests = self._readers, time.time(), 0
        previous, self._read_at = self._read_at, time.monotonic()
        names = {reader.member.id: reader.member.name for reader in readers}
        await run_concurrently(self._client, (reader.read(names) for reader in readers))
        for reader in readers:
            if self._watch is not None and self._watch.client is reader.client:
                own_requests = self._watch.take_requests()
                reader.sample = _without_own_watches(reader.sample, own_requests, is_open=self._watch.is_open)
            reader.add_usage(self._client)
        sample = ClusterSample(
            start=end - (self._read_at - previous),
            end=end,
            members=tuple(reader.sample for reader in readers),
            prefixes=loads.total(reader.prefixes for reader in readers),
            clients=loads.trimmed(loads.total(reader.clients for reader in readers), loads.parent_client),
            calls=total_calls(reader.calls for reader in readers),
            gaps=tuple(gap for reader in readers for gap in reader.gaps(self._texts)),
        )
        if self._watch is not None:
            sample = replace(sample, calls=without_own_watches(sample.calls, own_requests))
            sample = _with_watched_writes(sample, self._watch)
        if self._names_load:
            self._place_watch()
        return replace(sample, prefixes=_trimmed_prefixes(sample.prefixes))

    def _place_watch(self) -> None:
        """Watch a responsive member, preferably a follower, unless all members count their own load."""
        usable = [reader for reader in self._readers if reader.serves_reads]
        if all(reader.is_balsad and not reader.counters_error for reader in usable):
            usable = []
        clients = [reader.client for reader in usable if not reader.sample.is_leader]
        clients = clients or [reader.client for reader in usable]
        if self._watch is not None and self._watch.client not in clients:
            self._watch.close()
            self._watch = None
        if self._watch is None and clients:
            self._watch = WriteWatch(clients[0])

    async def _with_host_reports(self, sample: ClusterSample) -> ClusterSample:
        """Add the slow-request logs, the hanging syncs, and the gaps for the hosts that could not be read."""
        readers = self._readers
        wanting_log = [reader for reader in readers if self._names_load and diagnosis.needs_log(sample, reader.sample)]
        calls = (reader.ask_host(wants_log=reader in wanting_log) for reader in readers)
        logs = [report.log for report in await run_concurrently(self._client, calls) if report.log is not None]
        gaps = [
            Gap("host", reader.member.name, self._texts.reason(reader.host_error.id, reader.host_error.facts))
            for reader in readers
            if reader.host_error is not None and (reader in wanting_log or reader.is_blocked)
        ]
        gaps += [gap for reader in readers if self._names_load for gap in reader.usage_gaps(self._texts)]
        return replace(
            sample,
            members=tuple(reader.sample for reader in readers),
            logged_prefixes=_trimmed_prefixes(loads.total(log.prefixes for log in logs)),
            logged_clients=loads.trimmed(loads.total(log.clients for log in logs), loads.parent_client),
            gaps=(*sample.gaps, *gaps),
        )


def _trimmed_prefixes(prefixes: loads.Loads) -> loads.Loads:
    """Without the sampler's own reads."""
    others = {name: load for name, load in prefixes.items() if name != PROBE_KEY and load.weight}
    return loads.trimmed(others, loads.parent_prefix)


def _without_own_watches(member: MemberSample, requests: int, *, is_open: bool) -> MemberSample:
    """The sampler creates and cancels each of its watches with a request."""
    return replace(
        member,
        calls=max(0, member.calls - requests),
        new_watches=max(0, member.new_watches - (requests + 1) // 2),
        watches=max(0, member.watches - is_open),
    )


def _with_watched_writes(sample: ClusterSample, watch: WriteWatch) -> ClusterSample:
    """The watch sees the writes through all members, so it replaces those that some members have counted."""
    written = watch.take(sample.applied(lambda member: member.puts), sample.applied(lambda member: member.put_bytes))
    if watch.error:
        return replace(sample, gaps=(*sample.gaps, Gap("watch", watch.client.endpoints[0], watch.error)))
    counted = {name: replace(load, writes=0, write_bytes=0, write_s=0) for name, load in sample.prefixes.items()}
    return replace(sample, prefixes=loads.total([counted, written]))
