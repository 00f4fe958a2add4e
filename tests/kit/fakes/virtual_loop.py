"""A SmallLoop on a virtual clock, and a channel whose server is the test."""

from __future__ import annotations

import heapq
from collections import deque
from typing import Any

from balsad.client.channel import Channel
from balsad.client.codec import Message
from balsad.client.login import Login
from balsad.client.loops import SmallLoop


class VirtualLoop(SmallLoop):
    """Waits take no time: when nothing is ready, the clock jumps to the next timer."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 1000.0

    def time(self) -> float:
        return self.now

    def _wait(self) -> None:
        timers = self._timers
        while timers and timers[0].callback is None:
            heapq.heappop(timers)
        assert timers, "everybody waits and nothing will happen"
        self.now = max(self.now, timers[0].when)
        while timers and timers[0].when <= self.now:
            self._ready.append(heapq.heappop(timers))


class FakeStream:
    """A stream whose other end is the test: what was sent is in `sent`, `answer` and `fail` are the server."""

    def __init__(self, loop: SmallLoop) -> None:
        self.sent: list[Any] = []
        self.cancelled = False
        self._loop = loop
        self._answers: deque[Any] = deque()
        self._waiter: Any = None

    def answer(self, *messages: Message) -> None:
        self._answers.extend(messages)
        self._wake()

    def fail(self, error: Exception | None) -> None:
        """End the stream, with an error or normally."""
        self._answers.append(error)
        self._wake()

    def _wake(self) -> None:
        waiter, self._waiter = self._waiter, None
        if waiter is not None and not waiter.done():
            waiter.set_result(None)

    # ---- what RpcStream offers

    def send(self, message: Message, *, last: bool = False) -> None:
        self.sent.append(message)

    async def receive(self, _kind: type[Message]) -> Any:
        while not self._answers:
            self._waiter = self._loop.create_future()
            await self._waiter
        response = self._answers.popleft()
        if isinstance(response, Exception):
            raise response
        return response

    async def read(self) -> bytes | None:
        from balsad.client import codec

        response = await self.receive(Message)
        return None if response is None else codec.encode(response)

    def cancel(self) -> None:
        self.cancelled = True
        self.fail(_Gone())


class _Gone(Exception):
    """What the reader of a cancelled stream receives."""


class FakeChannel:
    """Opens streams that the test answers, one after the other."""

    namespace = None
    attempts_max = Channel.attempts_max
    waits_for_connection = True
    stream_deadline = Channel.stream_deadline
    request_stream = Channel.request_stream
    pause = Channel.pause

    def __init__(self) -> None:
        self.loop = VirtualLoop()
        self.streams: list[FakeStream] = []
        self.require_leader: list[bool] = []
        self.login = Login()
        self.links: list[Any] = [None]

    def leave(self, _stream: FakeStream) -> bool:
        return False

    def deadline(self, timeout: float | None) -> float | None:
        return None if timeout is None else self.loop.time() + timeout

    async def stream(self, _path: str, *, deadline: float | None = None, require_leader: bool = False) -> FakeStream:
        del deadline
        stream = FakeStream(self.loop)
        stream.token = self.login.token
        self.streams.append(stream)
        self.require_leader.append(require_leader)
        return stream

    open_stream = stream
