"""Maintenance of members: status, alarms, hashes, defragmentation, snapshots.

Each call goes to one member. With several endpoints, the client picks any of them for alarms, `move_leader` and
`snapshot`; for the other calls, use a client of the intended endpoint (`Client.only`).

Source: etcd client/v3 maintenance.go.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

from balsad.client.messages import (
    ALARM_NONE,
    AlarmMember,
    AlarmRequest,
    AlarmResponse,
    DefragmentRequest,
    DefragmentResponse,
    DowngradeRequest,
    DowngradeResponse,
    HashKVRequest,
    HashKVResponse,
    MoveLeaderRequest,
    MoveLeaderResponse,
    SnapshotRequest,
    SnapshotResponse,
    StatusRequest,
    StatusResponse,
)

if TYPE_CHECKING:
    from balsad.client.channel import Channel


class Maintenance:
    """`client.maintenance`: per-member operations; `client.only(endpoint)` selects the member."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel

    async def status(self, *, timeout: float | None = None) -> StatusResponse:
        """Version, size, leader and progress of a member."""
        return await self._channel.call("Maintenance/Status", StatusRequest(), StatusResponse, timeout, repeatable=True)

    async def defragment(self, *, timeout: float | None = None) -> DefragmentResponse:
        """Return a member's free pages to its file system; it serves no requests meanwhile."""
        return await self._channel.call("Maintenance/Defragment", DefragmentRequest(), DefragmentResponse, timeout)

    async def hash_kv(self, revision: int = 0, *, timeout: float | None = None) -> HashKVResponse:
        """The hash of all keys up to `revision` (0: the current one)."""
        return await self._channel.call(
            "Maintenance/HashKV", HashKVRequest(revision=revision), HashKVResponse, timeout, repeatable=True
        )

    async def move_leader(
        self, target_id: int, *, timeout: float | None = None, retry: bool = False
    ) -> MoveLeaderResponse:
        """Transfer leadership; the call must go to the leader. Raises NotLeaderError."""
        return await self._channel.call(
            "Maintenance/MoveLeader",
            MoveLeaderRequest(targetID=target_id),
            MoveLeaderResponse,
            timeout,
            repeatable=retry,
        )

    async def alarms(self, *, timeout: float | None = None) -> AlarmResponse:
        """All alarms of all members."""
        return await self._alarm(AlarmRequest(action=AlarmRequest.GET), timeout, retry=True)

    async def disarm(
        self, member_id: int = 0, alarm: int = ALARM_NONE, *, timeout: float | None = None, retry: bool = False
    ) -> AlarmResponse:
        """Disarm an alarm, or all of them; the response lists those that were disarmed."""
        if member_id or alarm:
            request = AlarmRequest(action=AlarmRequest.DEACTIVATE, memberID=member_id, alarm=alarm)
            return await self._alarm(request, timeout, retry=retry)
        disarmed: list[AlarmMember] = []
        for active in (await self.alarms(timeout=timeout)).alarms:
            disarmed += (await self.disarm(active.memberID, active.alarm, timeout=timeout, retry=retry)).alarms
        return AlarmResponse(alarms=disarmed)

    async def _alarm(self, request: AlarmRequest, timeout: float | None, *, retry: bool) -> AlarmResponse:
        return await self._channel.call("Maintenance/Alarm", request, AlarmResponse, timeout, repeatable=retry)

    async def downgrade(self, action: int, version: str, *, timeout: float | None = None) -> DowngradeResponse:
        """Validate, enable or cancel a downgrade (DowngradeRequest.VALIDATE, ENABLE, CANCEL)."""
        return await self._channel.call(
            "Maintenance/Downgrade", DowngradeRequest(action=action, version=version), DowngradeResponse, timeout
        )

    async def snapshot(self, *, timeout: float | None = None) -> AsyncIterator[SnapshotResponse]:
        """A member's database in chunks, followed by its SHA-256."""
        deadline = self._channel.stream_deadline(timeout)
        path = "/etcdserverpb.Maintenance/Snapshot"
        stream, response = await self._channel.request_stream(path, SnapshotRequest(), SnapshotResponse, deadline)
        try:
            while response is not None:
                yield response
                response = await stream.receive(SnapshotResponse)
        finally:
            stream.cancel()
