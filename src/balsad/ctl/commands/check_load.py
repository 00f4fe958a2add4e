"""Load generator for `check perf` and `check datascale`: rate-limited concurrent writers that record latencies.

Source: etcdctl check.go, pkg/report/report.go.
"""

from __future__ import annotations

import math
import os
from collections import Counter, deque
from typing import Any

from balsad.base.go.durations import SECOND, format_duration
from balsad.base.go.quote import quote_go
from balsad.client.client import Client
from balsad.client.kv import put_request
from balsad.client.loops import SmallLoop, sleep
from balsad.ctl.console import EXIT_BAD_FEATURE, EXIT_ERROR, EXIT_INVALID_INPUT, Console, Failure
from balsad.ctl.context import Context

_MODELS = {"small": "s", "medium": "m", "large": "l", "xLarge": "xl"}
_TICK_S = 0.005
_BAR_WIDTH = 80
_NEW_BAR_WIDTH = 100
_BAR_TICK_S = 0.2


def load_model(name: str) -> str:
    """The load of --load: s, m, l or xl."""
    model = _MODELS.get(name, name)
    if model not in _MODELS.values():
        raise Failure(EXIT_BAD_FEATURE, f"unknown load option {name}")
    return model


class Results:
    """The latencies of the responses in seconds, and the errors."""

    def __init__(self) -> None:
        self.latencies: list[float] = []
        self.errors: Counter[str] = Counter()
        self.seconds = 0.0

    @property
    def rate(self) -> float:
        return len(self.latencies) / self.seconds if self.seconds else 0.0

    @property
    def slowest(self) -> float:
        return max(self.latencies, default=0.0)

    @property
    def stddev(self) -> float:
        if not self.latencies:
            return 0.0
        mean = sum(self.latencies) / len(self.latencies)
        return math.sqrt(sum((latency - mean) ** 2 for latency in self.latencies) / len(self.latencies))


class Load:
    """Clients that put random keys under a prefix.

    `run` generates the keys and puts them into a queue. One worker for each client takes them from there and writes
    them.
    """

    def __init__(
        self, loop: SmallLoop, clients: list[Client], prefix: bytes, *, key_size: int, value_size: int
    ) -> None:
        self.results = Results()
        self.stopped = False
        self._loop = loop
        self._clients = clients
        self._prefix = prefix
        self._padding = bytes(key_size)
        self._value = bytes(value_size)
        self._queue: deque[bytes] = deque()
        self._idle: deque[Any] = deque()  # the futures of workers that wait for a key
        self._ended = False

    async def run(self, *, rate: float = 0.0, seconds: float = 0.0, count: int = 0, bar: Bar | None = None) -> None:
        """Put `rate` keys a second for a time, or `count` keys as fast as possible."""
        began = self._loop.time()
        workers = [self._loop.create_task(self._work(client, bar if count else None)) for client in self._clients]
        sent = 0
        while not self.stopped:
            elapsed = self._loop.time() - began
            if seconds and elapsed >= seconds:
                break
            # `due` is the number of keys that should have been sent by now. The queue holds at most one key for each
            # worker.
            due = int(elapsed * rate) + 1 if rate else count
            while sent < due and len(self._queue) < len(self._clients):
                self._offer(os.urandom(8) + self._padding[8:])
                sent += 1
            if count and sent >= count:
                break
            if bar is not None and seconds:
                bar.show(int(elapsed))
            await sleep(self._loop, _TICK_S)
        self._ended = True
        while self._idle:
            self._idle.popleft().set_result(None)
        for worker in workers:
            await worker
        self.results.seconds = self._loop.time() - began

    def _offer(self, key: bytes) -> None:
        """Queue a key, and wake an idle worker."""
        self._queue.append(self._prefix + key)
        if self._idle:
            self._idle.popleft().set_result(None)

    async def _work(self, client: Client, bar: Bar | None) -> None:
        """Write queued keys with one client, and record each latency or error, until the run has ended."""
        from balsad.errors import RequestError

        while True:
            while not self._queue:
                if self._ended:
                    return
                waiter = self._loop.create_future()
                self._idle.append(waiter)
                await waiter
            key = self._queue.popleft()
            began = self._loop.time()
            try:
                await client.kv.do(put_request(key, self._value))
            except RequestError as error:
                self.results.errors[str(error)] += 1
            else:
                self.results.latencies.append(self._loop.time() - began)
            if bar is not None:
                bar.show(len(self.results.latencies))


class Bar:
    """A progress bar.

    To 3.5, standard output:  ` 12 / 60 Booooo      !  20.00% 00m48s`, without a bar where that is no terminal
    from 3.6, standard error: `12 / 60 [------>____] 20.00% 1 p/s`
    """

    def __init__(self, context: Context, total: int) -> None:
        self._console: Console = context.console
        self._loop = context.loop
        self._total = total
        self._began = context.loop.time()
        self._shown_at = -1.0
        self._is_new = context.layout.minor >= 6
        self._fd = 2 if self._is_new else 1
        self._is_terminal = os.isatty(self._fd)

    def show(self, value: int, *, last: bool = False) -> None:
        """Draw the bar, at most five times a second."""
        now = self._loop.time()
        if not last and now - self._shown_at < _BAR_TICK_S:
            return
        self._shown_at = now
        end = "\n" if last else ""
        if self._is_new:
            line = self._new_line(value, now - self._began)
            self._console.write_error(f"\r{line}{end}" if self._is_terminal else line)
        else:
            self._console.write(f"\r{self._old_line(value, now - self._began, last=last)}{end}".encode())
            self._console.flush()

    def _new_line(self, value: int, elapsed: float) -> str:
        """Format the bar as etcdctl 3.6 and later do."""
        left = f"{value} / {self._total} ["
        speed = round(value / elapsed) if value and elapsed > 1 else "?"
        right = f"] {value / self._total * 100:.2f}% {speed} p/s"
        width = (os.get_terminal_size(2).columns if self._is_terminal else _NEW_BAR_WIDTH) - len(left) - len(right)
        full = width * value // self._total
        tip = "-" if value == self._total else ">"
        arrow = "-" * (full - 1) + tip if full else ""
        return left + arrow.ljust(width, "_") + right

    def _old_line(self, value: int, elapsed: float, *, last: bool) -> str:
        """Format the bar as etcdctl 3.5 does. It ends with the estimated remaining time, or at last with the total."""
        left = f" {value} / {self._total} "
        share = value / self._total
        right = f" {share * 100:6.2f}%"
        if last:
            right += f" {format_duration(round(elapsed) * SECOND)}"
        elif value:
            minutes, seconds = divmod(int(elapsed / share - elapsed), 60)
            right += f" {minutes:02d}m{seconds:02d}s"
        width = (_BAR_WIDTH if self._is_terminal else 0) - len(left) - len(right) - 2
        if width > 0:
            full = int(width * share)
            filling = "o" * full + ("m" if full < width else "")
            left += "B" + filling.ljust(width)[:width] + "!"
        return left + right


def connected_clients(context: Context, count: int) -> list[Client]:
    """`count` clients as the flags describe them."""
    settings = context.settings()
    return [context.connect(settings) for _ in range(count)]


def check_empty(context: Context, client: Client, prefix: bytes, text: str) -> None:
    """Refuse to write below a prefix that already has keys.

    `text` is the error message. Its first PREFIX is replaced by the quoted prefix, any other by the plain one.
    """
    response = context.call(client.kv.get(prefix, prefix=True, limit=1))
    if response.kvs:
        name = context.flags.text("prefix")
        raise Failure(EXIT_INVALID_INPUT, text.replace("PREFIX", quote_go(name), 1).replace("PREFIX", name))


def compact(context: Context, client: Client, revision: int) -> None:
    context.console.print(f"Compacting with revision {revision}")
    context.call(client.kv.compact(revision, physical=True, timeout=30.0))
    context.console.print(f"Compacted with revision {revision}")


def defragment_all(context: Context, client: Client) -> None:
    for endpoint in client.endpoints:
        context.console.print(f"Defragmenting {quote_go(endpoint)}")
        context.call(client.only(endpoint).maintenance.defragment(timeout=30.0), status=EXIT_ERROR)
        context.console.print(f"Defragmented {quote_go(endpoint)}")


def print_errors(context: Context, results: Results) -> None:
    context.console.print("FAIL: too many errors")
    for text, count in results.errors.items():
        context.console.print(f"FAIL: ERROR({text}) -> {count}")
