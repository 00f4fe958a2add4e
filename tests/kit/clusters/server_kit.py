"""An in-process member, or parts of one, on real files; and a call that records its responses."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from balsad.server.config.build_info import is_compiled
from balsad.server.config.server_config import ServerConfig
from balsad.server.config.urls import parse_url
from balsad.server.core.kv.read import known_bytes, read_put, read_txn
from balsad.server.core.kv.requests import put_of, txn_of
from balsad.server.core.log.propose import PLAIN_PUT, PLAIN_TXN, Pending, Result
from balsad.server.core.member import Member
from balsad.server.env.protocols import Disk, Env
from balsad.server.env.real import RealDisk
from balsad.server.proto import raft_internal_pb2
from balsad.server.raft.messages import Entry, EntryType
from balsad.server.storage.wal.options import INLINE, WalOptions
from balsad.server.transport.methods import Headers
from tests.kit.fakes.wire import RawClient, Toy, window_update
from tests.kit.waiting import async_wait_until

WAIT_S = 120.0


class Clock:
    """A clock that only moves when the test advances it."""

    def __init__(self) -> None:
        self.now = 1_000.0

    def monotonic(self) -> float:
        return self.now

    def time(self) -> float:
        return 1_700_000_000.0 + self.now


class NoChance:
    def randrange(self, stop: int) -> int:
        return 0

    def token_bytes(self, count: int) -> bytes:
        return bytes(count)


class FakeCall:
    """A Call without a connection."""

    def __init__(self, **metadata: bytes) -> None:
        self.headers = Headers("", "", {name.encode(): value for name, value in metadata.items()}, [])
        self.messages: list[bytes] = []
        self.status: tuple[int, str] | None = None
        self.answers = 0
        self.closed = False
        self.deadline: float | None = None
        self.asked: bytes | None = None
        self.peer_name = ""
        self.certificate_name: str | None = None
        self.prepared: Any = None
        self.message: bytes | None = None
        self.pending_bytes = 0
        self.streamed_bytes = 0
        self.on_writable: Callable[[], None] | None = None
        self.on_cancel: Callable[[], None] | None = None

    @property
    def given(self) -> Any:
        """The object to pass to a handler."""
        return self

    def respond(self, message: bytes) -> None:
        self.messages.append(message)
        self._end(0, "")

    def send(self, message: bytes) -> None:
        self.messages.append(message)

    def send_shared(self, head: bytes, body: bytes) -> None:
        self.messages.append(head + body)

    def on_gone(self) -> None:
        self.closed = True
        if self.on_cancel is not None:
            self.on_cancel()

    def waits_for_budget(self) -> bool:
        return False

    def retain(self, size: int) -> None:
        pass

    def release_retained(self) -> None:
        pass

    def release_if_small(self) -> None:
        pass

    def has_capacity(self, most: int) -> bool:
        return self.pending_bytes <= most

    def capacity(self, most: int) -> int:
        return 1 << 20 if self.has_capacity(most) else 0

    def finish(self) -> None:
        self._end(0, "")

    def fail(self, code: int, text: str) -> None:
        self._end(int(code), text)

    def _end(self, code: int, text: str) -> None:
        self.answers += 1
        assert self.answers == 1, f"answered twice: {self.status}, then {(code, text)}"
        self.status = (code, text)
        self.closed = True


class RecordingCall:
    """A real Call that records its responses. Compiled modules accept no other class."""

    def __init__(self, **metadata: bytes) -> None:
        toy = Toy()
        # The windows are wide: it takes whatever comes, however much.
        self._client = RawClient(toy).open((4, (1 << 31) - 1)).send(window_update(0, 1 << 30))
        extra = tuple((name, value.decode()) for name, value in metadata.items())
        self._stream_id = self._client.call("/toy.Toy/Hold", b"", extra=extra)
        (self.given,) = toy.held

    @property
    def messages(self) -> list[bytes]:
        self._client.connection.flush()
        response = self._client.answers.get(self._stream_id)
        return response.messages if response is not None else []

    @property
    def status(self) -> tuple[int, str] | None:
        self._client.connection.flush()
        response = self._client.answers.get(self._stream_id)
        if response is None or not response.ended:
            return None
        return response.status, dict(response.headers[-1]).get("grpc-message", "")

    @property
    def answers(self) -> int:
        return int(self.status is not None)

    # What a test says of the client.

    @property
    def pending_bytes(self) -> int:
        return int(self.given.pending_bytes)

    @pending_bytes.setter
    def pending_bytes(self, count: int) -> None:
        self.given.pending_bytes = count

    @property
    def on_writable(self) -> Callable[[], None] | None:
        callback: Callable[[], None] | None = self.given.on_writable
        return callback

    @property
    def closed(self) -> bool:
        return bool(self.given.closed)

    @closed.setter
    def closed(self, closed: bool) -> None:
        self.given.closed = closed


def new_call(**metadata: bytes) -> Any:
    """A call to pass as `.given`. The fake one also reports responses that break the protocol."""
    return RecordingCall(**metadata) if is_compiled() else FakeCall(**metadata)


class InlineMember(Member):
    """Writes its WAL inline, in small segments, however slow the disk is."""

    def wal_options(self) -> WalOptions:
        return WalOptions(sync=INLINE, segment_bytes=1 << 16)


class StillMember(InlineMember):
    """Makes no proposals of its own. Requests for the NOSPACE alarm are kept in `wants_space`, or answered at once."""

    wants_space: list[Callable[[], None]] | None = None
    first_entries = 0  # of leaders

    def on_empty_entry(self) -> None:
        self.first_entries += 1

    def on_no_space(self, done: Callable[[], None]) -> None:
        if self.wants_space is None:
            done()
        else:
            self.wants_space.append(done)


def config_of(directory: Path | str, **fields: Any) -> ServerConfig:
    peer = "http://127.0.0.1:1"
    values: dict[str, Any] = {
        "data_dir": os.path.join(directory, "data"),
        "initial_advertise_peer_urls": (parse_url(peer),),
        "initial_cluster": f"default={peer}",
        "heartbeat_interval_ms": 10,
        "election_timeout_ms": 100,
        **fields,
    }
    return ServerConfig(**values)


class Running:
    """A running member and its fatal errors."""

    def __init__(
        self, config: ServerConfig, disk: Disk, clock: Clock | None, kind: type[Member] = InlineMember
    ) -> None:
        self.clock = clock if clock is not None else Clock()
        self.failures: list[BaseException] = []
        self.flush: Callable[[], None] = lambda: None
        env = Env(clock=self.clock, random=NoChance(), disk=disk)
        self.member = kind(config, env, self.failures.append, flush=lambda: self.flush())
        self.ready = False

    def start(self) -> None:
        self.member.start(self._on_ready)

    def _on_ready(self) -> None:
        self.ready = True

    def vanish(self) -> None:
        """Stop all activity, as in a power cut. The files stay as they are."""
        member = self.member
        member.driver.abandon()
        member.compactions.stop()
        member.commits.halt()
        member.snapshots.stop()
        member.timers.stop()

    async def until(self, happened: Callable[[], Any], what: str = "it") -> None:
        """Run the member until the condition holds or the member fails."""

        def is_so() -> Any:
            assert not self.failures, self.failures
            return happened()

        await until(is_so, what)

    async def answer(self, call: FakeCall) -> FakeCall:
        await self.until(lambda: call.status, "an answer")
        return call


@asynccontextmanager
async def running(
    directory: Path | str, *, disk: Disk | None = None, clock: Clock | None = None, **fields: Any
) -> AsyncIterator[Running]:
    """A member that serves requests until the block ends."""
    harness = Running(config_of(directory, **fields), disk if disk is not None else RealDisk(), clock)
    harness.start()
    try:
        await harness.until(lambda: harness.ready, "the start")
        yield harness
    finally:
        await harness.member.stop()


def in_loop(scenario: Coroutine[Any, Any, None]) -> None:
    asyncio.run(scenario)


async def until(happened: Callable[[], Any], what: str = "it") -> None:
    """Run the event loop until the condition holds."""
    await async_wait_until(lambda: bool(happened()), what, timeout_s=WAIT_S, interval_s=0.001)


# Entries, as the log would bring them.


def request_bytes(field: str, request: Any, request_id: int) -> bytes:
    """An InternalRaftRequest."""
    message = raft_internal_pb2.InternalRaftRequest()
    message.header.ID = request_id
    getattr(message, field).CopyFrom(request)
    getattr(message, field).SetInParent()
    return message.SerializeToString()


class Feed:
    """Feeds entries to an applier by one of four paths, which must all give the same result."""

    def __init__(self, member: Member, way: str = "decoded") -> None:
        self.member = member
        self.way = way
        self.term = 2
        self.log: list[Entry] = []
        self._ids = 0xABCD << 48 | 100  # as a member makes them
        first, last = member.booted.log_storage.first_index(), member.booted.log_storage.last_index()
        founding = member.booted.log_storage.entries(first, last + 1) if last >= first else []
        if founding and member.applier.applied_index == 0:
            member.applier.apply(founding, {})
        member.applier.set_term(self.term)
        if way == "sliced":
            member.applier.long_writes.keys_min = member.applier.long_writes.at_once = 1
            member.applier.long_writes.txn_keys_min = 1

    def entry(self, field: str, request: Any) -> tuple[Entry, Pending, FakeCall]:
        self._ids += 1
        call = new_call()
        data = request_bytes(field, request, self._ids)
        index = self.member.applier.applied_index + 1
        read = {"put": put_of, "txn": txn_of}.get(field)
        pending = Pending(self._ids, call.given, None, field, read(request) if read else request)
        carried: Pending | None = pending
        if self.way == "bytes":
            carried = None  # as on a follower, or in a replay
        elif self.way == "plain" and field == "put":
            raw = request.SerializeToString()
            plain = read_put(raw)
            if plain is not None:
                pending = carried = Pending(self._ids, call.given, None, PLAIN_PUT, plain)
        elif self.way == "plain" and field == "txn":
            raw = request.SerializeToString()
            plain_txn = read_txn(raw)
            if plain_txn is not None:
                pending = carried = Pending(self._ids, call.given, None, PLAIN_TXN, plain_txn)
        return Entry(EntryType.NORMAL, self.term, index, data, carried), pending, call

    def apply(self, field: str, request: Any) -> FakeCall:
        entry, pending, call = self.entry(field, request)
        waiting = {pending.id: pending}
        applier = self.member.applier
        applier.apply([entry], waiting)
        while applier.is_long:
            assert call.status is None and pending.id in waiting
            assert (applier.applied_index, applier.consistent_index) == (entry.index - 1, entry.index - 1)
            self.member.booted.backend.commit()
            applier.step(waiting)
        self.log.append(Entry(entry.type, entry.term, entry.index, entry.data))
        return call

    def result(self, field: str, request: Any) -> Result | tuple[int, str] | None:
        """The response's bytes, or the error's code and text."""
        call = self.apply(field, request)
        if call.messages:
            return call.messages[0]
        return call.status


@asynccontextmanager
async def still(
    directory: Path | str, *, way: str = "decoded", disk: Disk | None = None, **fields: Any
) -> AsyncIterator[Feed]:
    """A passive member; the test feeds it entries."""
    harness = Running(config_of(directory, **fields), disk if disk is not None else RealDisk(), None, StillMember)
    member = harness.member
    try:
        yield Feed(member, way)
        assert not harness.failures
    finally:
        await member.stop()


def serve(member: Any, method: str, call: FakeCall, request: Any) -> None:
    """Hand a request to a member's service, as the API does."""
    if method in ("put", "txn"):
        raw = known_bytes(request)
        getattr(member.service, method)(call.given, raw, put_of(request) if method == "put" else txn_of(request))
    else:
        getattr(member.service, method)(call.given, request)


def put(member: Any, call: FakeCall, request: Any) -> None:
    serve(member, "put", call, request)


def propose(member: Any, field: str, request: Any) -> list[Any]:
    """Have a member propose any internal request. Return a list that will receive the response."""
    responses: list[Any] = []
    request_id = member.proposals.next_id()
    member.proposals.propose_raw(request_bytes(field, request, request_id), request_id, responses.append)
    return responses
