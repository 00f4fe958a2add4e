"""Pipeline: posts single messages while there is no stream.

Four posts may be in flight, and 64 messages may wait; others are lost.
Source: etcd rafthttp pipeline.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

from balsad.server.observe.logs import get_logger
from balsad.server.peer.identity_headers import CLUSTER_ID, CLUSTER_ID_MISMATCH, INCOMPATIBLE_VERSION
from balsad.server.peer.stream_reader import REMOVED
from balsad.server.raft.codec import encode_message
from balsad.server.raft.kinds import MSG_SNAP
from balsad.server.raft.messages import Message
from balsad.server.transport.http1_client import HttpResponse, RequestFailedError
from balsad.server.transport.http1_response import reason
from balsad.server.transport.task_set import TaskSet

if TYPE_CHECKING:
    from balsad.server.config.urls import Url
    from balsad.server.peer.link import Link

log = get_logger(__name__)

WORKERS: Final = 4
QUEUE_MAX: Final = 64
POST_S_MAX: Final = 10.0
NAME: Final = "pipeline"


class PostRefusedError(Exception):
    """The other member refused a post."""

    def __init__(self, message: str = "", response_text: str = "") -> None:
        super().__init__(message)
        self.response_text = response_text
        """The other member's explanation, if `message` does not include it."""


async def post(link: Link, path: str, send: Callable[[Url], Awaitable[HttpResponse]]) -> None:
    """Post to the URL that worked last. After a failure the next post uses the next URL.

    Raises: PostRefusedError, and what `send` raises.
    """
    url = link.picker.pick()
    try:
        _check_response(link, await send(url), f"{url}{path}")
    except (RequestFailedError, PostRefusedError):
        link.picker.unreachable(url)
        raise


def _check_response(link: Link, response: HttpResponse, where: str) -> None:
    """Check the response to a post. Raises: PostRefusedError. Source: etcd checkPostResponse."""
    status = response.status
    if status == 204:
        return
    if status == 403:
        link.transport.backend.on_removed()
        raise PostRefusedError(REMOVED)
    if status != 412:
        raise PostRefusedError(f'unexpected http status {reason(status)} while posting to "{where}"', response.text)
    text = response.text
    if text == INCOMPATIBLE_VERSION:
        log.error("request sent was ignored by peer", extra={"remote-peer-id": link.peer_name})
    elif text == CLUSTER_ID_MISMATCH:
        log.error(
            "request sent was ignored due to cluster ID mismatch",
            extra={
                "remote-peer-id": link.peer_name,
                "remote-peer-cluster-id": response.headers.get(CLUSTER_ID.lower(), ""),
                "local-member-cluster-id": link.identity.cluster_id_text,
            },
        )
    else:
        text = f'unhandled error "{text}" when precondition failed'
    raise PostRefusedError(text)


class Pipeline:
    """Posts messages to one member."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._headers = link.identity.post_headers("application/protobuf")
        self._queue: asyncio.Queue[Message] = asyncio.Queue(QUEUE_MAX)
        self._tasks = TaskSet()
        self._has_workers = False
        self._fields = {"local-member-id": link.identity.member_id_text, "remote-peer-id": link.peer_name}
        log.info("started HTTP pipelining with remote peer", extra=self._fields)

    def send(self, message: Message) -> bool:
        """Queue a message; False if the queue is full."""
        if not self._has_workers:
            # Started on demand, as messages mostly use the streams.
            self._has_workers = True
            for number in range(WORKERS):
                self._tasks.start(self._work(), f"pipeline {number} to {self._link.peer_name}")
        try:
            self._queue.put_nowait(message)
        except asyncio.QueueFull:
            return False
        return True

    def stop(self) -> None:
        self._tasks.stop()
        log.info("stopped HTTP pipelining with remote peer", extra=self._fields)

    async def wait_closed(self) -> None:
        await self._tasks.wait()

    async def _work(self) -> None:
        link = self._link
        transport = link.transport
        while True:
            message = await self._queue.get()
            data = encode_message(message)
            try:
                await self._post(data)
            except (RequestFailedError, PostRefusedError) as error:
                link.status.deactivate(NAME, "write", str(error))
                link.counts.send_failures += 1
                transport.report_unreachable(link.peer_id)
                if message.type == MSG_SNAP:
                    transport.report_snapshot(link.peer_id, False)
                continue
            link.status.activate()
            link.counts.bytes_sent += len(data)
            if message.type == MSG_SNAP:
                transport.report_snapshot(link.peer_id, True)

    async def _post(self, data: bytes) -> None:
        client = self._link.transport.client
        await post(
            self._link,
            "/raft",
            lambda url: client.request("POST", url, "/raft", self._headers, data, timeout_s=POST_S_MAX),
        )
