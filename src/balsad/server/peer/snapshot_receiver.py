"""Receiver of snapshots: first the message, then the database file, which is written directly to the disk.

    length ──> message ──> db, into tmp-... ──(body ends)──> fsync, rename to %016x.snap.db ──> prepared, raft, 204
       └──────────┴──────────┴──(invalid data, connection lost, disk full)──> the temporary file is removed

The file is durable before raft gets the message. Only the message is held in
memory.

Source: etcd rafthttp http.go (snapshotHandler), snap/db.go (SaveDBFrom).
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterator
from itertools import count
from typing import TYPE_CHECKING, Final

from balsad.base.go.durations import format_seconds
from balsad.base.go.sizes import humanize_bytes
from balsad.base.wire import WireError
from balsad.server.membership.ids import format_id
from balsad.server.observe.logs import get_logger
from balsad.server.raft.codec import decode_message
from balsad.server.raft.kinds import MESSAGE_NAMES, MSG_SNAP
from balsad.server.raft.messages import Message, Snapshot
from balsad.server.storage.snap import DB_FSYNC, DB_SAVE

if TYPE_CHECKING:
    from balsad.server.env.protocols import Disk
    from balsad.server.peer.exchange import PeerResponder
    from balsad.server.peer.metrics import PeerCounts
    from balsad.server.peer.transport import PeerTransport
    from balsad.server.storage.snap import Snapshotter

log = get_logger(__name__)

MESSAGE_BYTES_MAX: Final = 64 << 20
"""Limit of the message before a database, which has the membership and the v2 tree."""

_NUMBERS: Final[Iterator[int]] = count()

_AT_LENGTH: Final = 0
_AT_MESSAGE: Final = 1
_AT_DB: Final = 2
_ENDED: Final = 3


class SnapshotReceiver:
    """Reads the body of one POST; implements BodyReader."""

    def __init__(
        self,
        response: PeerResponder,
        transport: PeerTransport,
        disk: Disk,
        snapshotter: Snapshotter,
        *,
        is_refused: Callable[[Message], bool],
        process: Callable[[Message], Awaitable[bool]],
    ) -> None:
        """`is_refused` returns whether it has refused the message with a response.

        `process` passes the message to raft; False if that failed and it has responded.
        """
        self._responder = response
        self._transport = transport
        self._local_id = transport.identity.member_id_text
        self._disk = disk
        self._snapshotter = snapshotter
        self._is_refused = is_refused
        self._process = process
        self._clock = transport.clock.monotonic
        self._begun = self._clock()
        self._state = _AT_LENGTH
        self._parts: list[bytes] = []
        self._have = 0
        self._need = 8
        self._message: Message | None = None
        self._fields: dict[str, object] = {}
        self._counts: PeerCounts | None = None
        self._fd = -1
        self._temporary_path = ""
        self._size = 0

    def feed(self, data: bytes) -> None:
        """Take the next bytes of the body.

        Length and message are collected in `_parts` until `_need` bytes are there. Everything after them is written to
        the file.
        """
        if self._state == _AT_DB:
            self._write(data)
            return
        if self._state == _ENDED:
            return
        self._parts.append(data)
        self._have += len(data)
        while self._have >= self._need and self._state in (_AT_LENGTH, _AT_MESSAGE):
            data = b"".join(self._parts)
            head, rest = data[: self._need], data[self._need :]
            self._parts = [rest]
            self._have = len(rest)
            if self._state == _AT_LENGTH:
                self._read_length(int.from_bytes(head, "big"))
            else:
                self._read_message(head)
        if self._state == _AT_DB and self._parts:
            rest = b"".join(self._parts)
            self._parts = []
            self._write(rest)

    def end(self) -> None:
        if self._state == _AT_DB:
            self._transport.tasks.start(self._finish(), "received snapshot")
        elif self._state != _ENDED:
            self._refuse_message("unexpected EOF" if self._have else "EOF")

    def lost(self) -> None:
        """Handle the loss of the connection."""
        if self._state == _AT_DB:
            self._fail_db("unexpected EOF")
        self._state = _ENDED

    async def _finish(self) -> None:
        """Make the file durable, pass the message to raft, and respond."""
        message = self._message
        counts = self._counts
        assert message is not None
        assert message.snapshot is not None
        assert counts is not None
        loop = asyncio.get_running_loop()
        path = self._snapshotter.db_path(message.snapshot.index)
        self._state = _ENDED
        try:
            try:
                # In a thread, as the file may be large.
                began = self._clock()
                await loop.run_in_executor(None, self._disk.fsync, self._fd)
                self._snapshotter.observe(DB_FSYNC, self._clock() - began)
            finally:
                self._close()
            if self._disk.exists(path):
                self._disk.unlink(self._temporary_path)
            else:
                self._disk.rename(self._temporary_path, path)
                self._disk.sync_dir(os.path.dirname(path))
        except OSError as error:
            self._fail_db(error.strerror or str(error))
            return
        except BaseException:
            self._discard()
            raise
        took = self._clock() - self._begun
        self._snapshotter.observe(DB_SAVE, took)
        log.info("saved database snapshot to disk", extra={"path": path, **self._size_fields("bytes", "size")})
        log.info(
            "received and saved database snapshot",
            extra={
                **self._fields,
                **self._size_fields("incoming-snapshot-size-bytes", "incoming-snapshot-size"),
                "download-took": format_seconds(took),
            },
        )
        counts.bytes_received += self._size
        counts.snapshot_receives_in_flight -= 1
        if not await self._process(message):
            counts.snapshot_receive_failures += 1
            return
        self._responder.respond(204)
        counts.snapshot_receives += 1
        self._transport.observe_snapshot_receive(message.from_, self._clock() - self._begun)

    def _read_length(self, length: int) -> None:
        if length > MESSAGE_BYTES_MAX:
            self._refuse_message("rafthttp: error limit exceeded")
            return
        self._need = length
        self._state = _AT_MESSAGE

    def _read_message(self, data: bytes) -> None:
        """Decode and check the MsgSnap, then create the temporary file for the db."""
        try:
            message = decode_message(data)
        except (WireError, RecursionError) as error:
            self._refuse_message(str(error))
            return
        sender = format_id(message.from_)
        counts = self._transport.counts_of(message.from_)
        counts.bytes_received += len(data)
        self._fields = {"local-member-id": self._local_id, "remote-snapshot-sender-id": sender}
        if message.type != MSG_SNAP:
            kind = MESSAGE_NAMES[message.type] if message.type < len(MESSAGE_NAMES) else str(message.type)
            log.warning("unexpected Raft message type", extra={**self._fields, "message-type": kind})
            counts.snapshot_receive_failures += 1
            self._state = _ENDED
            self._responder.fail(400, "wrong raft message type")
            return
        if self._is_refused(message):
            # Before the database is written, which would not be used.
            counts.snapshot_receive_failures += 1
            self._state = _ENDED
            return
        if message.snapshot is None:
            message.snapshot = Snapshot()
        index = message.snapshot.index
        self._fields["incoming-snapshot-index"] = index
        log.info(
            "receiving database snapshot",
            extra={
                **self._fields,
                "incoming-snapshot-message-size-bytes": len(data),
                "incoming-snapshot-message-size": humanize_bytes(len(data)),
            },
        )
        self._message = message
        self._counts = counts
        counts.snapshot_receives_in_flight += 1
        self._state = _AT_DB
        # The name that `Snapshotter.clean_up` removes after a crash.
        self._temporary_path = os.path.join(self._snapshotter.path, f"tmp-{index:016x}-{next(_NUMBERS)}")
        try:
            self._fd = self._disk.open(self._temporary_path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        except OSError as error:
            self._fail_db(error.strerror or str(error))

    def _write(self, data: bytes) -> None:
        try:
            written = 0
            while written < len(data):
                written += self._disk.write(self._fd, data[written:] if written else data)
        except OSError as error:
            self._fail_db(error.strerror or str(error))
            return
        self._size += len(data)

    def _refuse_message(self, problem: str) -> None:
        log.warning(
            "failed to decode Raft message",
            extra={"local-member-id": self._local_id, "remote-snapshot-sender-id": "0", "error": problem},
        )
        self._state = _ENDED
        self._parts = []
        self._responder.fail(400, f"failed to decode raft message ({problem})")

    def _fail_db(self, problem: str) -> None:
        self._state = _ENDED
        self._discard()
        counts = self._counts
        assert counts is not None
        counts.snapshot_receives_in_flight -= 1
        counts.snapshot_receive_failures += 1
        log.warning("failed to save incoming database snapshot", extra={**self._fields, "error": problem})
        self._responder.fail(500, f"failed to save KV snapshot ({problem})")

    def _close(self) -> None:
        if self._fd >= 0:
            fd, self._fd = self._fd, -1
            self._disk.close(fd)

    def _discard(self) -> None:
        try:
            self._close()
            self._disk.unlink(self._temporary_path)
        except OSError:
            pass

    def _size_fields(self, bytes_name: str, text_name: str) -> dict[str, object]:
        return {bytes_name: self._size, text_name: humanize_bytes(self._size)}
