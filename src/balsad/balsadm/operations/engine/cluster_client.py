"""The cluster's API as repairs need it: calls that wait, and requests to single members."""

from __future__ import annotations

import os
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any, Final, TypeVar

from balsad.balsadm.backup.source import Source
from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.problem import FAILED, REFUSED, USAGE, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cluster.call_problem import problem_of_call
from balsad.balsadm.cluster.member_records import Membership, listed_members
from balsad.balsadm.cluster.members import (
    ALARMS,
    MemberStatus,
    alarms,
    call_endpoint,
    foreign_member_error,
    probe_cluster,
    run_concurrently,
    serves,
    single_endpoint,
)
from balsad.balsadm.cluster.verdict import Health
from balsad.client.client import Client
from balsad.client.loops import SmallLoop, sleep
from balsad.errors import NoSpaceError, PermissionDeniedError, RequestError

T = TypeVar("T")
PAUSE_S: Final = 0.25
SETTLE_S: Final = 120.0
_RESPONSE_S: Final = 3.0
_PROBE_TTL_S: Final = 60
LONG_S: Final = 1800.0
"""Defragmenting and hashing take as long as the file is large."""


class ClusterClient:
    """A cluster, by its API. Calls raise RequestError for a refusal, and Problem for a timeout."""

    def __init__(self, client: Client, loop: SmallLoop, timeout_s: float) -> None:
        self.client = client
        self._loop = loop
        self.timeout_s = timeout_s
        self._errors: dict[str, Problem] = {}
        """Why endpoints did not respond to the last `memberships`."""

    def run(self, call: Coroutine[Any, Any, T]) -> T:
        return self._loop.run(call)

    def at(self, endpoint: str, action: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
        """Ask one member."""
        return self.run(call_endpoint(self.client, endpoint, action))

    def has_quorum(self) -> bool:
        """Whether a request that needs a quorum succeeds within the timeout. Raises RequestError if it requires a
        user.
        """
        until = self._loop.time() + self.timeout_s
        while not self.run(serves(self.client, self.timeout_s)):
            if self._loop.time() > until:
                return False
        with suppress(PermissionDeniedError):
            self.run(self.client.kv.get("balsadm", count_only=True, timeout=self.timeout_s))
        return True

    def follow(self, endpoints: Sequence[str]) -> None:
        """Ask at these endpoints from now on: members may have moved."""
        if wanted := list(dict.fromkeys(endpoints)):
            self.client = self.client if wanted == self.client.endpoints else self.client.only(*wanted)

    def memberships(self, endpoints: Sequence[str]) -> list[Membership]:
        """The member list of each server that responds at these endpoints."""

        async def members_at(endpoint: str) -> Membership | None:
            try:
                async with single_endpoint(self.client, endpoint) as client:
                    status = await client.maintenance.status(timeout=_RESPONSE_S)
                    listed = await client.cluster.members(linearizable=False, timeout=_RESPONSE_S)
            except RequestError as error:
                self._errors[endpoint] = problem_of_call(error, [endpoint], "")
                return None
            return listed_members(listed, status.raftAppliedIndex, endpoint)

        self._errors = {}
        responses = self.run(run_concurrently(self.client, map(members_at, dict.fromkeys(endpoints))))
        return [response for response in responses if response is not None]

    def credentials_problem(self) -> Problem | None:
        """The first error of the last `memberships` that only other credentials can fix."""
        return next((problem for problem in self._errors.values() if problem.code == USAGE), None)

    def accepts_writes(self) -> bool:
        """Whether the database is below its quota. A full cluster refuses a lease like a put, and no key is touched."""
        try:
            lease = self.run(self.client.lease.grant(_PROBE_TTL_S, timeout=self.timeout_s))
        except NoSpaceError:
            return False
        self.run(self.client.lease.revoke(lease.ID, timeout=self.timeout_s))
        return True

    def look(self) -> list[MemberStatus]:
        """All members, each queried directly."""
        return self.run(probe_cluster(self.client, self.timeout_s))

    def alarms(self) -> dict[int, str]:
        return self.run(alarms(self.client))

    def clear_alarm(self, alarm: str, *of: int) -> None:
        """Clear the alarms of this name: of all members, or of those with these ids."""
        (kind,) = (number for number, name in ALARMS.items() if name == alarm)
        for id, raised in self.alarms().items():
            if raised == alarm and (not of or id in of):
                self.run(self.client.maintenance.disarm(id, kind, timeout=self.timeout_s))

    def until(self, what: str, check: Callable[[], T | None], seconds: float = SETTLE_S) -> T:
        """Retry until there is a response, ignoring refusals and timeouts. Raises Problem."""
        until = self._loop.time() + seconds
        last = ""
        while True:
            try:
                result = check()
                if result is not None:
                    return result
            except RequestError as error:
                last = error.text
            if self._loop.time() > until:
                reasons = (str(problem.facts.get("reason", "timed out")) for problem in self._errors.values())
                last = last or next(reasons, "-")
                raise Problem("not-in-time", code=FAILED, what=what, seconds=int(seconds), reason=last)
            self.run(sleep(self._loop, PAUSE_S))

    def leader(self) -> MemberStatus:
        """The member that leads, as soon as one does."""
        return self.until("leader", lambda: next((member for member in self.look() if member.role == "leader"), None))

    def caught_up(self, member_id: int) -> MemberStatus:
        """A member, once it has applied what the leader had when it was asked."""
        goal = self.leader()
        assert goal.status is not None
        index = goal.status.raftAppliedIndex

        def check() -> MemberStatus | None:
            for member in self.look():
                if member_id == member.member.ID and member.status is not None and member.status.leader:
                    return member if member.status.raftAppliedIndex >= index else None
            return None

        return self.until("catch-up", check)

    def save(self, seen: MemberStatus, path: str) -> None:
        """Write a member's snapshot, synced. Raises OSError, too."""
        require_space(path, 0 if seen.status is None else seen.status.dbSize)
        Source(self.client, self._loop, self.timeout_s).save(seen, path + ".part")
        with open(path + ".part", "rb") as file:
            os.fsync(file.fileno())
        os.rename(path + ".part", path)


def refuse_silent(seen: list[MemberStatus]) -> None:
    """Raises Problem if a voter does not respond: no other one may be kept busy then."""
    for member in seen:
        if member.status is not None and not member.is_alive:
            raise foreign_member_error(member)
        if member.is_hidden:
            raise Problem(
                "member-hidden", code=REFUSED, name=member.name, endpoint=member.endpoint or "-", reason=member.error
            )
        if member.status is None and not member.member.isLearner:
            raise not_healthy(member)


def not_healthy(member: MemberStatus) -> Problem:
    """The refusal to pause another member while this one is unhealthy."""
    reason = member.error or str(member.health)
    return Problem("member-silent-first", code=REFUSED, name=member.name, quoted=quote(member.name), reason=reason)


def is_in_quorum(member: MemberStatus) -> bool:
    """Whether a member keeps the cluster available. A corrupt one has wrong keys but still votes."""
    return member.is_healthy or member.health is Health.CORRUPT
