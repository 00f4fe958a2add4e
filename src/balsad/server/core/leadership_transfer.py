"""Leadership transfer at shutdown, so that the other voters need not wait for an election timeout.

    longest connected voter --its connection ends--> the next one --> ... --> none is left
              |
              +--> it leads, or the transfer has timed out

If all members are stopped simultaneously, their connections end one after the other, and the leader waits for none.

Source: etcd server/etcdserver/server.go (TryTransferLeadershipOnShutdown), which tries one voter.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Final

from balsad.base.error_values import without_frames
from balsad.errors import RequestError
from balsad.server.core.callbacks import await_callback

if TYPE_CHECKING:
    from collections.abc import Callable

    MoveLeader = Callable[[int, Callable[[RequestError | None], None]], None]

log = logging.getLogger(__name__)

CHECK_INTERVAL_S: Final = 0.05


async def hand_over(
    candidate: Callable[[], int], move_leader: MoveLeader, active_since: Callable[[int], float]
) -> None:
    """Transfer leadership to a connected voter.

    candidate: returns the voter to try next; 0 if none is connected.
    move_leader: starts a transfer; calls back when it is done or has failed. May raise RequestError.
    active_since: returns when a member connected; 0 while it is not connected.
    """
    tried: set[int] = set()
    while (target := candidate()) and target not in tried:
        tried.add(target)
        if await _has_ended(target, move_leader, active_since):
            return
    log.warning("leadership transfer failed: no other voter is connected")


async def _has_ended(target: int, move_leader: MoveLeader, active_since: Callable[[int], float]) -> bool:
    """Transfer leadership to `target`; returns False if the connection to it ends before the transfer."""

    async def move() -> RequestError | None:
        return await await_callback(lambda done: move_leader(target, done))

    transfer = asyncio.ensure_future(move())
    try:
        while not (await asyncio.wait((transfer,), timeout=CHECK_INTERVAL_S))[0]:
            if not active_since(target):
                return False
        refusal = await transfer
    except RequestError as error:
        refusal = without_frames(error)
    finally:
        transfer.cancel()
    if refusal is not None:
        log.warning("leadership transfer failed", extra={"error": refusal.text})
    return True
