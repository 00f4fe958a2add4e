"""Non-raft peer requests without HTTP. The production code generates the responses.

A request travels to the other machine, is handled in its process, and the response travels back. Where a packet is
lost, or no member runs there, the request fails after a while.

`joint` is the `MemberPeers` of the other machine, which is its member's side of the peer protocol. An `Ask` is a
request: a function that runs there with that object.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from typing import TYPE_CHECKING, Any, Final, TypeVar

from balsad.errors import (
    CompactedError,
    FutureRevError,
    LearnerNotReadyError,
    LeaseNotFoundError,
    MemberNotFoundError,
    MemberNotLearnerError,
    RequestError,
    RequestTimedOutError,
)
from balsad.server.core.maintenance.corruption import HashKv
from balsad.server.lease.lessor import LeaseExpiredError, NotPrimaryError
from balsad.server.membership.member import Member as ClusterMember
from balsad.server.peer.backend import LeaseTimes
from balsad.server.peer.peer_client import REQUEST_S_MAX, PeerClient, PeerRequestError, Versions

if TYPE_CHECKING:
    from balsad.server.peer.member_adapter import MemberPeers
    from sim.machine import Machine
    from sim.world import World

T = TypeVar("T")

NOTICED_AFTER_S: Final = 1.0
APPLY_S_MAX: Final = 1.0
# The errors that HTTP distinguishes.
_FORWARDED_ERRORS: Final = (
    CompactedError,
    FutureRevError,
    LearnerNotReadyError,
    LeaseNotFoundError,
    MemberNotFoundError,
    MemberNotLearnerError,
    RequestTimedOutError,
)

Ask = Callable[["MemberPeers"], Coroutine[Any, Any, T]]


class SimPeerClient(PeerClient):
    """peer.PeerClient over the simulated network."""

    def __init__(self, world: World, own: Machine) -> None:
        self._world = world
        self._own = own
        assert own.process is not None
        self._process = own.process

    def close(self) -> None:
        pass

    async def _ask_one(self, urls: Iterable[str], ask: Ask[T], timeout_s: float) -> T:
        """Try the URLs in order, and return the first response. Raises: RequestError, PeerRequestError."""
        error: Exception = PeerRequestError("no peer URLs")
        for url in urls:
            try:
                return await self._ask_at(url, ask, timeout_s)
            except (PeerRequestError, RequestTimedOutError) as raised:
                error = raised
        raise error

    async def _ask_at(self, url: str, ask: Ask[T], timeout_s: float) -> T:
        """Run `ask` at the machine with this URL. The first of its response, a failure and the timeout counts."""
        world, process = self._world, self._process
        network, timeline = world.network, world.timeline
        peer = world.peer_at(url)
        reply: asyncio.Future[T] = process.create_future()

        def settle(result: Any, error: Exception | None) -> None:
            if reply.done():
                return
            if error is not None:
                reply.set_exception(error)
            else:
                reply.set_result(result)

        def fail_in(seconds: float, why: str) -> None:
            timeline.put(process.now + seconds, process, settle, (None, PeerRequestError(why)), None)

        def arrive(there: Machine) -> None:
            target, joint = there.process, there.joint
            if target is None or joint is None:
                fail_in(timeline.now - process.now + network.delay(), "connection refused")
                return

            async def respond() -> None:
                outcome = await _outcome(ask, joint)
                if not network.is_lost(there.name, self._own.name):
                    timeline.put(target.now + network.delay(), process, settle, outcome, None)

            timeline.put(timeline.now, target, lambda: target.create_task(respond()), (), None)

        if peer is None or network.is_lost(self._own.name, peer.name):
            fail_in(NOTICED_AFTER_S, "no answer")
        else:
            timeline.at(process.now + network.delay(), arrive, peer)
        fail_in(timeout_s, "deadline exceeded")
        return await reply

    # The requests.

    async def renew_lease(self, urls: Iterable[str], lease_id: int, *, timeout_s: float = REQUEST_S_MAX) -> int:
        async def ask(joint: MemberPeers) -> int:
            return await joint.renew_lease(lease_id)

        return await self._ask_one(urls, ask, timeout_s)

    async def lease_time_to_live(
        self, urls: Iterable[str], lease_id: int, keys: bool, *, timeout_s: float = REQUEST_S_MAX
    ) -> LeaseTimes:
        async def ask(joint: MemberPeers) -> LeaseTimes:
            await _catch_up(joint)
            return joint.lease_times(lease_id, with_keys=keys)

        return await self._ask_one(urls, ask, timeout_s)

    async def promote_member(
        self, urls: Iterable[str], member_id: int, *, token: str = "", timeout_s: float = REQUEST_S_MAX
    ) -> list[ClusterMember]:
        async def ask(joint: MemberPeers) -> list[ClusterMember]:
            return list(await joint.promote_member(member_id, token))

        return await self._ask_one(urls, ask, timeout_s)

    async def hashkv(
        self, urls: Iterable[str], revision: int, cluster_id: int, *, timeout_s: float = REQUEST_S_MAX
    ) -> HashKv:
        return await self._ask_one(urls, lambda joint: joint.hash_kv(revision), timeout_s)

    async def get_versions(
        self, members: Iterable[ClusterMember], *, timeout_s: float = REQUEST_S_MAX
    ) -> dict[int, Versions | None]:
        async def ask(joint: MemberPeers) -> Versions:
            return Versions(server=joint.member.config.level.release, cluster=joint.cluster_version or "not_decided")

        versions: dict[int, Versions | None] = {}
        for member in members:
            try:
                versions[member.id] = await self._ask_one(member.peer_urls, ask, timeout_s)
            except PeerRequestError:
                versions[member.id] = None
        return versions


async def _catch_up(joint: MemberPeers) -> None:
    """Wait for `MemberPeers.wait_applied`, for at most APPLY_S_MAX. Raises: TimeoutError."""
    async with asyncio.timeout(APPLY_S_MAX):
        await joint.wait_applied()


async def _outcome(ask: Ask[Any], joint: MemberPeers) -> tuple[Any, Exception | None]:
    """Run a request, and return its result and its error as the sender would see them over HTTP."""
    try:
        return await ask(joint), None
    except _FORWARDED_ERRORS as error:
        return None, error
    except TimeoutError:
        return None, RequestTimedOutError()
    except (RequestError, NotPrimaryError, LeaseExpiredError) as error:
        return None, PeerRequestError(str(error))
