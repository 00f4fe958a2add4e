"""Sender of snapshots to members that are too far behind: message and database file in one POST.

    u64 length, raftpb.Message (MsgSnap)   the bytes of the bbolt file

Raft sends a member nothing but heartbeats until the result of its snapshot is reported, and retries a failure with the
next heartbeat. To back off, the sender therefore delays the report of a failure. The database is closed meanwhile.

Source: etcd rafthttp snapshot_sender.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Final

from balsad.base.go.durations import format_seconds
from balsad.base.go.sizes import humanize_bytes
from balsad.server.observe.logs import get_logger
from balsad.server.peer.codec import frame_message
from balsad.server.peer.pipeline import PostRefusedError, post
from balsad.server.peer.snapshot_backoff import SnapshotBackoff
from balsad.server.raft.messages import Message
from balsad.server.transport.http1_client import go_error
from balsad.server.transport.task_set import TaskSet

if TYPE_CHECKING:
    from balsad.server.peer.backend import DbSnapshot
    from balsad.server.peer.link import Link

log = get_logger(__name__)

CHUNK_BYTES: Final = 4 << 20
"""About one chunk is sent in an event-loop iteration, and a busy leader has few of those."""
RESPONSE_S_MAX: Final = 600.0
"""Timeout for the response, before which the other member syncs the file to its disk."""
NAME: Final = "sendMsgSnap"
PATH: Final = "/raft/snapshot"
REMOTE_ERROR_CHARS_MAX: Final = 500


class SnapshotSender:
    """Sends snapshots to one member, one at a time."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._tasks = TaskSet()
        self._backoff = SnapshotBackoff()
        self._delayed_report: asyncio.TimerHandle | None = None

    def send(self, message: Message, db: DbSnapshot) -> None:
        """Send a snapshot and report the result; `db` is closed at the end."""
        counts = self._link.counts
        if counts.snapshot_sends_in_flight or self._delayed_report is not None:
            # Raft continues when the result of the earlier snapshot is reported.
            db.close()
            return
        counts.snapshot_sends_in_flight += 1

        def end() -> None:
            counts.snapshot_sends_in_flight -= 1
            db.close()

        self._tasks.start(self._send(message, db), f"snapshot to {self._link.peer_name}", end)

    def on_reconnect(self) -> None:
        """End the delay: the cause may be gone. The failures still count, in case it is not."""
        if self._delayed_report is not None:
            self._delayed_report.cancel()
            self._report_failure()

    def stop(self) -> None:
        self._tasks.stop()
        if self._delayed_report is not None:
            self._delayed_report.cancel()

    async def wait_closed(self) -> None:
        await self._tasks.wait()

    async def _send(self, message: Message, db: DbSnapshot) -> None:
        loop = asyncio.get_running_loop()
        begun = loop.time()
        link = self._link
        transport, counts = link.transport, link.counts
        snapshot = message.snapshot
        frame = frame_message(message)
        size = len(frame) - 8 + db.size
        fields: dict[str, object] = {
            "snapshot-index": 0 if snapshot is None else snapshot.index,
            "remote-peer-id": link.peer_name,
            "bytes": size,
            "size": humanize_bytes(size),
        }
        log.info("sending database snapshot", extra=fields)
        try:
            await self._post(frame, db)
        except Exception as error:  # without a report, raft would never send this member another snapshot
            self._on_failure(error, begun, fields)
        else:
            self._backoff.reset()
            link.status.activate()
            transport.report_snapshot(link.peer_id, True)
            log.info("sent database snapshot", extra=fields)
            counts.bytes_sent += size
            counts.snapshot_sends += 1
            transport.observe_snapshot_send(link.peer_id, loop.time() - begun)

    def _on_failure(self, error: Exception, started_at: float, fields: dict[str, object]) -> None:
        """Log and count a failed attempt, and report it to raft when the next attempt is due."""
        loop = asyncio.get_running_loop()
        link = self._link
        delay_s = self._backoff.record_failure(started_at=started_at, failed_at=loop.time())
        text = go_error(error)
        details: dict[str, object] = {"error": text}
        if isinstance(error, PostRefusedError) and error.response_text:
            details["remote-error"] = error.response_text[:REMOTE_ERROR_CHARS_MAX]
        details["consecutive-failures"] = self._backoff.failures
        details["retry-after"] = format_seconds(round(delay_s, 3))
        log.warning("failed to send database snapshot", extra={**fields, **details})
        link.status.deactivate(NAME, "post", text)
        link.counts.send_failures += 1
        link.counts.snapshot_send_failures += 1
        link.transport.report_unreachable(link.peer_id)
        if delay_s:
            self._delayed_report = loop.call_later(delay_s, self._report_failure)
        else:
            self._report_failure()

    def _report_failure(self) -> None:
        self._delayed_report = None
        self._link.transport.report_snapshot(self._link.peer_id, False)

    async def _post(self, frame: bytes, db: DbSnapshot) -> None:
        client = self._link.transport.client
        headers = self._link.identity.post_headers("application/octet-stream")
        await post(
            self._link,
            PATH,
            lambda url: client.post_chunks(url, PATH, headers, _body(frame, db), response_timeout_s=RESPONSE_S_MAX),
        )


async def _body(frame: bytes, db: DbSnapshot) -> AsyncIterator[bytes]:
    """The next chunk is read in a thread meanwhile, so that the event loop never waits for the disk."""
    yield frame
    loop = asyncio.get_running_loop()
    offset = 0
    reading = loop.run_in_executor(None, db.read, offset, CHUNK_BYTES)
    try:
        while chunk := await reading:
            offset += len(chunk)
            reading = loop.run_in_executor(None, db.read, offset, CHUNK_BYTES)
            yield chunk
    finally:
        if not reading.cancel() and not reading.cancelled():
            reading.exception()  # The transfer has ended already; an error of this read is of no interest.
