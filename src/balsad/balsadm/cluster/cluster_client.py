"""The cluster's API as repairs need it: calls that wait, and requests to single members."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from http.client import HTTPException
from typing import Any, Final, TypeVar

from balsad.balsadm.base.problem import FAILED, USAGE, Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.call_problem import problem_of_call
from balsad.balsadm.cluster.connection import Connection, make_client, page_tls
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.cluster.members import (
    ALARMS,
    MemberStatus,
    call_endpoint,
    log_in,
    probe_cluster,
    run_concurrently,
    serves,
    single_endpoint,
    without_foreign_endpoints,
)
from balsad.balsadm.cluster.metrics import Metrics
from balsad.balsadm.cluster.metrics_endpoint import fetch_metrics
from balsad.balsadm.cluster.probing import reach, read_linearizably
from balsad.balsadm.cluster.server_reports import ask_server
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Read
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.texts import Texts
from balsad.client.client import Client
from balsad.client.kv import compare, delete_request
from balsad.client.loops import SmallLoop, sleep
from balsad.errors import NoSpaceError, PermissionDeniedError, RequestError, UserEmptyError

T = TypeVar("T")
_CONNECT_S: Final = 1.5
_RESPONSE_S: Final = 3.0
_PROBE_KEY_BYTES: Final = 256
_PROBE_TTL_S: Final = 60
LONG_S: Final = 1800.0
"""Defragmenting and hashing take as long as the file is large."""


class WaitExpired(Problem):
    """The cluster did not reach a state in time."""


class BlockingClient:
    """A client with its event loop."""

    def __init__(self, client: Client, loop: SmallLoop, timeout_s: float) -> None:
        self.client = client
        self.loop = loop
        self.timeout_s = timeout_s
        self.output: Reporter | None = None
        """Where waits are announced."""
        self._watch: Callable[[], None] = lambda: None
        self._errors: dict[str, Problem] = {}
        """Why endpoints did not respond to the last `memberships`."""

    def run(self, call: Coroutine[Any, Any, T]) -> T:
        return self.loop.run(call)

    def until(self, what: str, check: Callable[[], T | None], seconds: float | None = None, *, member: str = "") -> T:
        """Call `check` until it returns something other than None, ignoring RequestError. Raises Problem.

        `what` selects the text `wait.WHAT`, which may name the `member`.
        """
        seconds = TIMING.wait_s if seconds is None else seconds
        began, last_error, is_announced = self.loop.time(), "", False
        watched_at = began
        pause_s = TIMING.poll_s / 8  # most waits are short
        while True:
            try:
                result = check()
                if result is not None:
                    return result
            except RequestError as error:
                last_error = error.text
            waited_s = self.loop.time() - began
            if waited_s > seconds:
                raise self._expired(what, member, seconds, last_error)
            if waited_s >= TIMING.quiet_s and not is_announced:
                self.announce_wait(what, seconds, member=member)
                is_announced = True
            if self.loop.time() - watched_at >= TIMING.quiet_s:
                self._watch()
                watched_at = self.loop.time()
            self.run(sleep(self.loop, pause_s))
            pause_s = min(1.5 * pause_s, TIMING.poll_s)

    @contextmanager
    def watching(self, watch: Callable[[], None]) -> Iterator[None]:
        """During the block, `until` calls this every few seconds. It ends a hopeless wait by raising Problem."""
        previous, self._watch = self._watch, watch
        try:
            yield
        finally:
            self._watch = previous

    def announce_wait(self, what: str, seconds: float, *, member: str = "") -> None:
        """Show the operator what is being waited for, and for how long at most."""
        if self.output is not None:
            awaited = self.output.text(wait_text_id(what), member=member)
            self.output.status("wait.notice", awaited=awaited, seconds=int(seconds))

    def _expired(self, what: str, member: str, seconds: float, last_error: str) -> WaitExpired:
        texts = Texts("en") if self.output is None else self.output.text
        reasons = (str(problem.facts.get("reason", "timed out")) for problem in self._errors.values())
        reason = last_error or next(reasons, "")
        return WaitExpired(
            "not-in-time",
            code=FAILED,
            what=what,
            seconds=int(seconds),
            reason=reason or "timed out",
            awaited=texts(wait_text_id(what), member=member),
            detail=texts("wait.last-error", reason=reason) if reason else "",
        )


def wait_text_id(what: str) -> str:
    """`wait.storage-version` for "storage version 3.6"."""
    return "wait." + what.rstrip("0123456789. ").replace(" ", "-")


def _read_metrics(connection: Connection, member: MemberStatus) -> Metrics:
    try:
        return fetch_metrics(connection.metrics_url(member.name, member.endpoint), page_tls(connection))[0]
    except (OSError, HTTPException, ValueError):
        return Metrics("")


def read_quota_bytes(connection: Connection, member: MemberStatus) -> int | None:
    """0 without a limit; None if the member does not expose it. Before 3.6, only its metrics do. It blocks."""
    if member.status is not None and member.status.dbSizeQuota:
        return max(0, member.status.dbSizeQuota)
    quota = _read_metrics(connection, member).value("etcd_server_quota_backend_bytes")
    return None if quota is None else max(0, int(quota))


class ClusterClient(BlockingClient):
    """A cluster, by its API. Calls raise RequestError for a refusal, and Problem for a timeout."""

    def __init__(self, client: Client, loop: SmallLoop, session: ClusterSession) -> None:
        super().__init__(client, loop, session.timeout_s)
        self.session = session

    def at(self, endpoint: str, action: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
        """Ask one member. A long timeout of the action is not spent on a member that is down."""
        return self.run(self._call(endpoint, action))

    def at_each(self, endpoints: Sequence[str], action: Callable[[Client], Coroutine[Any, Any, T]]) -> list[T]:
        """Ask members at the same time. All calls end before the first error is raised."""

        async def attempt(endpoint: str) -> T | RequestError:
            try:
                return await self._call(endpoint, action)
            except RequestError as error:
                return error

        results = []
        for result in self.run(run_concurrently(self.client, map(attempt, endpoints))):
            if isinstance(result, RequestError):
                raise result
            results.append(result)
        return results

    async def _call(self, endpoint: str, action: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
        async def call(client: Client) -> T:
            await reach(client, self.timeout_s)
            return await action(client)

        return await call_endpoint(self.client, endpoint, call)

    @contextmanager
    def reconnected(self) -> Iterator[ClusterClient]:
        """A client with its own event loop and the current certificate files. It has not logged in yet."""
        session, loop = self.session, SmallLoop()
        connection = replace(session.connection, endpoints=tuple(self.client.endpoints), discovery_srv="")
        client = make_client(connection, loop, session.console)
        fresh = ClusterClient(client, loop, session)
        fresh.output = self.output
        try:
            yield fresh
        finally:
            loop.run(client.close())
            loop.run(fresh.client.close())

    def serving(self, endpoints: Sequence[str]) -> list[str]:
        """The endpoints that serve a linearizable read now. Unlike `has_quorum`, it waits for no election."""

        async def read(endpoint: str) -> str:
            with suppress(RequestError):
                async with single_endpoint(self.client, endpoint) as client:
                    await reach(client, _CONNECT_S)
                    if await read_linearizably(client, _RESPONSE_S) is Read.SERVED:
                        return endpoint
            return ""

        return list(filter(None, self.run(run_concurrently(self.client, map(read, dict.fromkeys(endpoints))))))

    def has_quorum(self) -> bool:
        """Whether a request that needs a quorum succeeds within the timeout.

        Raises RequestError if the cluster requires a user.
        """
        until = self.loop.time() + self.timeout_s
        while not self.run(serves(self.client, self.timeout_s)):
            if self.loop.time() > until:
                return False
        with suppress(PermissionDeniedError):
            self.run(self.client.kv.get("balsadm", count_only=True, timeout=self.timeout_s))
        return True

    def follow(self, endpoints: Sequence[str]) -> None:
        """Ask at these endpoints from now on: members may have moved."""
        if (wanted := list(dict.fromkeys(endpoints))) and wanted != self.client.endpoints:
            self.client.channel.disconnect()
            self.client = self.client.only(*wanted)

    def disconnect(self) -> None:
        """Close all connections, before a member is stopped: etcd waits 6 s for a client that ignores its GOAWAY."""
        self.client.channel.disconnect()
        self.session.disconnect()

    def memberships(self, endpoints: Sequence[str]) -> list[Membership]:
        """The member list of each server that responds at these endpoints."""

        async def members_at(endpoint: str) -> Membership | None:
            try:
                return (await ask_server(self.client, endpoint, _RESPONSE_S)).membership
            except RequestError as error:
                self._errors[endpoint] = problem_of_call(error, [endpoint], "")
                return None

        routes.prepare(endpoints)
        self._errors = {}
        responses = self.run(run_concurrently(self.client, map(members_at, dict.fromkeys(endpoints))))
        return [response for response in responses if response is not None]

    def credentials_problem(self) -> Problem | None:
        """The first error of the last `memberships` that only other credentials can fix."""
        return next((problem for problem in self._errors.values() if problem.code == USAGE), None)

    def accepts_writes(self) -> bool:
        """Whether the database is below its quota. A full cluster refuses a lease like a put, and no key is touched."""
        try:
            self.run(self.probe_write(self.client))
        except NoSpaceError:
            return False
        return True

    async def probe_write(self, client: Client) -> None:
        """Commit a write that leaves nothing behind."""
        lease = await client.lease.grant(_PROBE_TTL_S, timeout=self.timeout_s, retry=True)
        await client.lease.revoke(lease.ID, timeout=self.timeout_s, retry=True)

    async def probe_request_limits(self, client: Client) -> None:
        """Send a write of an ordinary size whose condition never holds. A lease passes limits that no put does."""
        key = "/balsad/probe/".ljust(_PROBE_KEY_BYTES, "-")
        with suppress(PermissionDeniedError, UserEmptyError):  # etcd checks the limits first
            await client.kv.txn([compare(key, "version", "<", 0)], [delete_request(key)], timeout=self.timeout_s)

    def probe(self) -> list[MemberStatus]:
        """All members, each queried directly."""
        return self.run(probe_cluster(self.client, self.timeout_s))

    def probe_if_up(self) -> list[MemberStatus]:
        """All members; empty if none responds."""
        try:
            return self.probe()
        except RequestError:
            return []

    def metrics(self, member: MemberStatus) -> Metrics:
        """Read a member's metrics at its `metrics-url`, or else at its client URL. Empty if that fails."""
        return _read_metrics(self.session.connection, member)

    def quota_bytes(self, member: MemberStatus) -> int | None:
        return read_quota_bytes(self.session.connection, member)

    def alarms(self) -> list[tuple[int, str]]:
        """Member IDs and the names of their alarms."""
        response = self.settled(lambda: self.run(self.client.maintenance.alarms(timeout=self.timeout_s)))
        return [(alarm.memberID, ALARMS.get(alarm.alarm, str(alarm.alarm))) for alarm in response.alarms]

    def has_alarm(self, name: str) -> bool:
        return any(alarm == name for _, alarm in self.alarms())

    def settled(self, check: Callable[[], T]) -> T:
        """Repeat a failing check for as long as an election or a reconnect may take. Raises its last Problem."""
        deadline = self.loop.time() + TIMING.settle_s
        while True:
            try:
                return check()
            except (Problem, RequestError) as error:
                if self.loop.time() > deadline:
                    raise self.session.problem_of(error) from None
            self.run(sleep(self.loop, TIMING.poll_s))

    def clear_alarm(self, alarm: str, *of: int) -> None:
        """Clear the alarms of this name: of all members, or of those with these ids."""
        (kind,) = (number for number, name in ALARMS.items() if name == alarm)
        for member_id, raised in self.alarms():
            if raised == alarm and (not of or member_id in of):
                self.run(self.client.maintenance.disarm(member_id, kind, timeout=self.timeout_s, retry=True))

    def leader(self) -> MemberStatus:
        """The member that leads, as soon as one does."""
        return self.leader_and_members()[0]

    def leader_and_members(self) -> tuple[MemberStatus, list[MemberStatus]]:
        """Like `leader`, with the probe that has shown it. Between distant hosts, each probe costs six round trips."""

        def attempt() -> tuple[MemberStatus, list[MemberStatus]] | None:
            members = self.probe()
            return next(((member, members) for member in members if member.role == "leader"), None)

        return self.until("leader", attempt)

    def caught_up(
        self, member_id: int, name: str = "", require_alive: Callable[[], None] = lambda: None
    ) -> MemberStatus:
        """A member, once it has applied what the leader had when it was asked. `require_alive`: see `await_member`."""
        leader, probed = self.leader_and_members()
        assert leader.status is not None
        leader_index = leader.status.raftAppliedIndex

        def check(members: list[MemberStatus]) -> MemberStatus | None:
            for member in members:
                if member_id == member.member.ID and member.status is not None and member.status.leader:
                    return member if member.status.raftAppliedIndex >= leader_index else None
                if member_id == member.member.ID and member.member.isLearner:
                    # A learner that has got a snapshot knows no earlier token, and cannot issue one itself.
                    # It accepts a token that a voter issues now.
                    self.run(log_in(self.client))
            return None

        return self.await_member(name or f"{member_id:x}", check, require_alive=require_alive, probed=probed)

    def await_member(
        self,
        name: str,
        check: Callable[[list[MemberStatus]], T | None],
        seconds: float | None = None,
        *,
        require_alive: Callable[[], None] = lambda: None,
        probed: list[MemberStatus] | None = None,
    ) -> T:
        """Wait for a member to catch up: until `check` returns a result for the state of all members. Raises Problem.

        After a snapshot, etcd keeps its old applied index until it applies an entry. From 3.6 on, a starting member
        with such an index also refuses its own request to publish its URLs, and never serves. An idle cluster has no
        further entry, so the leader is asked for the alarms: that request goes through the log and changes nothing.

        `require_alive` ends the wait by raising Problem. Unlike `check`, it is also called while no member responds.
        `probed` is a probe that the caller has just made, and serves as the first.
        """

        def attempt() -> T | None:
            nonlocal probed
            require_alive()
            members, probed = probed or self.probe(), None
            result = check(members)
            if result is None and (leader := next((member for member in members if member.role == "leader"), None)):
                with suppress(RequestError):  # the leader may need this member for a quorum
                    self.at(leader.endpoint, lambda client: client.maintenance.alarms(timeout=_RESPONSE_S))
            return result

        return self.until("catch-up", attempt, seconds, member=name)


def connect(session: ClusterSession, *, may_be_down: bool = False) -> ClusterClient:
    """A client for the selected cluster. With `may_be_down`, neither a response nor a login is required yet."""
    if not may_be_down:
        return ClusterClient(session.client, session.loop, session)
    session.expect_members()
    client = make_client(session.connection, session.loop, session.console)
    endpoints = session.connection.endpoints
    client = session.call(
        without_foreign_endpoints(
            client,
            endpoints,
            session.recorded_id,
            session.other_urls,
            may_be_silent=True,
            needs_one_cluster=session.needs_one_cluster,
        )
    )
    with suppress(RequestError):
        if session.connection.user:  # unlike this, a login would wait for members that are down
            session.loop.run(reach(client, session.connection.dial_timeout_s))
        session.loop.run(client.connect())
    return ClusterClient(client, session.loop, session)
