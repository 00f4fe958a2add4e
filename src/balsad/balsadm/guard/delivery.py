"""`DeliveryQueue`: messages wait on disk until their channel accepts them.

Each channel has its own thread, so a slow one delays no other. Delivery is at least once: a message that was being
sent when the guard was killed is sent again. A channel's messages are sent in order, except that a message which the
destination rejects holds back only the later ones of the same incident.

An *incident* is one alert with its escalation and its resolution. Their messages have the same `incident` field.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.guard import state
from balsad.balsadm.guard.channels import Channel, DeliveryError, send
from balsad.balsadm.guard.formats import SPACING_S, Message
from balsad.balsadm.guard.state import QueuedMessage, QueueState

MESSAGES_MAX: Final = 1000
"""Per channel. Beyond this, the oldest are dropped and the loss is logged."""
_RETRY_S_MIN: Final = 1.0


@dataclass(slots=True, eq=False)
class _Pending:
    message: Message
    attempts: int = 0
    """How often sending it has failed."""
    not_before: float = 0.0
    """The monotonic time of its next attempt."""


@dataclass(frozen=True, slots=True)
class Outage:
    """A channel's failure. `since` is monotonic time."""

    since: float
    error: DeliveryError


class _Lane:
    """The messages of one channel."""

    def __init__(self, name: str, channel: Channel) -> None:
        self.name = name
        self.channel = channel
        self.pending: list[_Pending] = []
        self.not_before = 0.0
        """The monotonic time before which nothing is sent, because of the rate limit or a failure of the channel."""
        self.outage: Outage | None = None
        self.is_closed = False
        """Whether the lane's thread must end, because the channel was removed or the guard stops."""

    def next_message(self) -> tuple[_Pending | None, float]:
        """The message to send next, and the earliest time for it."""
        heads: dict[str, _Pending] = {}  # the oldest message of each incident
        for pending in self.pending:
            heads.setdefault(pending.message["incident"], pending)
        head = min(heads.values(), key=lambda pending: pending.not_before, default=None)
        return head, max(self.not_before, head.not_before if head else 0.0)


class DeliveryQueue:
    """Thread-safe. `report` receives failures, to be logged."""

    def __init__(
        self, path: str, channels: Mapping[str, Channel], report: Callable[[Problem], None], retry_s_max: float
    ) -> None:
        self._path, self._report, self._retry_s_max = path, report, retry_s_max
        self._changed = threading.Condition()
        self._lanes: dict[str, _Lane] = {}
        stored = state.read(QueueState, path, report).messages
        self.set_channels(channels)
        self.add(stored)

    def set_channels(self, channels: Mapping[str, Channel]) -> None:
        """Queued messages go to the new destination of their channel, without waiting for the next retry."""
        with self._changed:
            for name in self._lanes.keys() - channels.keys():
                lane = self._lanes.pop(name)
                lane.is_closed = True
                self._report_dropped(name, len(lane.pending))
                self._save()
            for name, channel in channels.items():
                if name not in self._lanes:
                    self._lanes[name] = _Lane(name, channel)
                    threading.Thread(target=self._work, args=(self._lanes[name],), name="deliver", daemon=True).start()
                elif (lane := self._lanes[name]).channel != channel:
                    lane.channel, lane.not_before = channel, 0.0
                    for pending in lane.pending:
                        pending.not_before = 0.0
            self._changed.notify_all()

    def add(self, messages: Iterable[QueuedMessage]) -> None:
        """Store the messages. If the disk is full, they are still delivered from memory."""
        messages = list(messages)
        if not messages:
            return
        with self._changed:
            for name in dict.fromkeys(queued.channel for queued in messages):
                added = [_Pending(queued.message) for queued in messages if queued.channel == name]
                lane = self._lanes.get(name)
                if lane is None:
                    self._report_dropped(name, len(added))
                    continue
                lane.pending += added
                self._report_dropped(name, len(lane.pending) - MESSAGES_MAX)
                del lane.pending[:-MESSAGES_MAX]
            self._save()
            self._changed.notify_all()

    def outages(self) -> dict[str, Outage]:
        """The channels that have messages which they failed to deliver."""
        with self._changed:
            return {name: lane.outage for name, lane in self._lanes.items() if lane.outage}

    def close(self, timeout_s: float) -> None:
        """Let the working channels finish for at most `timeout_s`. Everything else is sent after the next start."""
        with self._changed:
            lanes = self._lanes.values()
            self._changed.wait_for(lambda: all(lane.outage or not lane.pending for lane in lanes), timeout_s)
            for lane in lanes:
                lane.is_closed = True
            self._changed.notify_all()

    def _work(self, lane: _Lane) -> None:
        """Send the lane's messages until it is closed. This is the body of the lane's thread."""
        while (pending := self._wait_for_message(lane)) is not None:
            try:
                send(lane.channel, pending.message, lane.name)
            except DeliveryError as error:
                self._finish(lane, pending, error)
            else:
                self._finish(lane, pending, None)

    def _wait_for_message(self, lane: _Lane) -> _Pending | None:
        """Block until a message of the lane is due, and return it. Returns None once the lane is closed."""
        with self._changed:
            while not lane.is_closed:
                pending, due = lane.next_message()
                if pending is not None and due <= time.monotonic():
                    return pending
                self._changed.wait(None if pending is None else due - time.monotonic())
        return None

    def _finish(self, lane: _Lane, pending: _Pending, error: DeliveryError | None) -> None:
        """Remove a message that was delivered. After an `error`, schedule its retry with exponential backoff."""
        with self._changed:
            if lane.is_closed:
                return
            now = time.monotonic()
            lane.not_before = now + SPACING_S.get(lane.channel.form, 0.0)
            if error is None:
                lane.pending = [other for other in lane.pending if other is not pending]
                if not any(other.attempts for other in lane.pending):
                    lane.outage = None
                self._save()
            else:
                delay_s = min(self._retry_s_max, _RETRY_S_MIN * 2 ** min(pending.attempts, 16))
                pending.attempts += 1
                # A rejection delays only this message. Any other error delays the whole channel.
                if error.is_rejected:
                    pending.not_before = now + delay_s
                else:
                    lane.not_before = max(lane.not_before, now + max(delay_s, error.retry_after_s))
                if lane.outage is None:
                    self._report(error)
                lane.outage = Outage(lane.outage.since if lane.outage else now, error)
            self._changed.notify_all()

    def _save(self) -> None:
        messages = [
            QueuedMessage(channel=name, message=pending.message)
            for name, lane in self._lanes.items()
            for pending in lane.pending
        ]
        try:
            state.write(self._path, QueueState(messages=messages))
        except Problem as problem:
            self._report(problem)

    def _report_dropped(self, channel: str, count: int) -> None:
        if count > 0:
            self._report(Problem("guard-dropped", channel=channel, count=count))
